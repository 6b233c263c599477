//! Opens a store on disk, and quarantines it if it cannot be trusted.
//!
//! A store is quarantined only if two attempts both find corruption. A full disk, an I/O error or a directory that is
//! in use fails the start and changes nothing. Nothing is ever deleted.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::acknowledged::AcknowledgedBatch;
use super::quarantine;
use crate::runtime::clock;
use crate::storage::disk::directory;
use crate::storage::disk::disk_guard::{DiskFloor, DiskGuard, disk_bytes};
use crate::storage::engine::engine_dir::OPEN_MARK;
use crate::storage::engine::fjall::Fjall;
use crate::storage::engine::on_disk::{Database, DiskEngine, Rewrite};
use crate::storage::engine::sled::Sled;
use crate::storage::engine::{self, Store};
use crate::storage::wal::{Wal, WalLimits};
use crate::storage::{Engine, OpenError, Storage, StorageConfig};

/// Free space needed to trust a corruption report, because engines also report corruption if they cannot write while
/// opening.
const MIN_SPACE_FOR_CORRUPTION_CHECK: DiskFloor = DiskFloor { percent: 100, most_bytes: 64 << 20 };

/// Attempts to reopen a corrupt store while its files are still in use: five seconds in total.
const REOPEN_ATTEMPTS: u32 = 20;
const REOPEN_RETRY_DELAY: Duration = Duration::from_millis(250);

impl Storage {
    /// Like [`Storage::open`], but quarantines a corrupt or [distrusted](Storage::distrust) store and opens an empty
    /// one instead. [`Storage::quarantined`] reports this from then on.
    pub(crate) fn open_or_quarantine(config: StorageConfig) -> Result<Self, OpenError> {
        let first_attempt = Self::open(config.clone());
        let is_on_disk = !matches!(config.engine, Engine::Memory(_));
        let may_need_quarantine = is_on_disk && matches!(first_attempt, Err(OpenError::Damaged { .. }));
        if !may_need_quarantine {
            return first_attempt;
        }

        let dir = config.directory.clone();
        // Engines also report corruption if they cannot write while opening, so a full disk proves nothing.
        if DiskGuard::new(Some(dir.clone()), MIN_SPACE_FOR_CORRUPTION_CHECK).is_full() {
            let reason = "the disk is full, and a store cannot be opened or checked without free space".into();
            return Err(OpenError::Failed { folder: dir, reason });
        }
        let second_attempt = open_once_unused(&config);
        let Err(OpenError::Damaged { reason, .. }) = &second_attempt else { return second_attempt };

        quarantine_store(&config, reason)?;
        Self::open(config)
    }

    /// Returns whether the disk has room for a second store of this size, since a quarantined one keeps its space.
    #[must_use]
    pub(crate) fn has_room_for_another(&self) -> bool {
        let shared = self.shared();
        let needed_bytes = shared.store.size_on_disk().saturating_add(MIN_SPACE_FOR_CORRUPTION_CHECK.most_bytes);

        // A guard reports a full disk if less than its floor is free.
        let floor = DiskFloor { most_bytes: needed_bytes, ..MIN_SPACE_FOR_CORRUPTION_CHECK };
        let guard = DiskGuard::new(Some(shared.config.directory.clone()), floor);
        !guard.is_full()
    }

    /// Runs [`Storage::open_or_quarantine`] on a new thread, so that the caller can handle signals. Exiting in the
    /// meantime is equivalent to a kill, which a store survives.
    pub(crate) fn open_in_background(
        config: StorageConfig,
        done: impl FnOnce(Result<Self, OpenError>) + Send + 'static,
    ) -> std::io::Result<()> {
        let open = move || done(Self::open_or_quarantine(config));
        std::thread::Builder::new().name("storage-open".to_owned()).spawn(open).map(drop)
    }
}

/// Moves the store into quarantine, with the data directory locked meanwhile.
fn quarantine_store(config: &StorageConfig, reason: &str) -> Result<(), OpenError> {
    let dir = &config.directory;
    tracing::error!(folder = %dir.display(), %reason, "quarantining the store");
    let _dir_lock = directory::lock_data_dir(dir)?;
    let engine_dir = dir.join(engine_in_use(config)?.name());
    quarantine::move_to_quarantine(dir, &engine_dir, reason, clock::wall_micros()).map_err(|error| {
        let reason = format!("{reason}; quarantining the store also failed: {error}").into();
        OpenError::Damaged { folder: dir.clone(), reason }
    })
}

/// Retries opening the store, because threads from the failed attempt may still hold its files.
fn open_once_unused(config: &StorageConfig) -> Result<Storage, OpenError> {
    // The last attempt follows the loop, and its error is final.
    for _ in 1..REOPEN_ATTEMPTS {
        match Storage::open(config.clone()) {
            Err(OpenError::Failed { .. }) => clock::pause_thread(REOPEN_RETRY_DELAY),
            opened => return opened,
        }
    }
    Storage::open(config.clone())
}

/// Returns the engine of the store in a locked data directory, or the configured one if there is no store yet.
pub(in crate::storage) fn engine_in_use(config: &StorageConfig) -> Result<Engine, OpenError> {
    let mut found = Engine::ON_DISK.into_iter().filter(|engine| config.directory.join(engine.name()).exists());
    match (found.next(), found.next()) {
        (Some(first), Some(second)) => {
            let reason =
                format!("it contains two stores, {}/ and {}/; move the older one away", first.name(), second.name());
            Err(OpenError::Failed { folder: config.directory.clone(), reason: reason.into() })
        }
        (found, _) => Ok(found.unwrap_or_else(|| config.engine.clone())),
    }
}

pub(in crate::storage) struct OpenedEngine {
    pub(in crate::storage) store: Box<dyn Store>,
    pub(in crate::storage) acknowledged: AcknowledgedBatch,
    pub(in crate::storage) disk: Option<DiskParts>,
}

/// The write-ahead log and the engine of a store on disk.
pub(in crate::storage) struct DiskParts {
    pub(in crate::storage) wal: Arc<Wal>,
    pub(in crate::storage) engine: Arc<dyn Rewrite>,
}

/// Opens the engine. A disk engine's data directory must already be locked.
pub(in crate::storage) fn open_engine(
    config: &StorageConfig,
    guard: &Arc<DiskGuard>,
) -> Result<OpenedEngine, OpenError> {
    match &config.engine {
        Engine::Sled => open_on_disk::<Sled>(config, guard),
        Engine::Fjall => open_on_disk::<Fjall>(config, guard),
        Engine::Memory(memory) => {
            Ok(OpenedEngine { store: Box::new(memory.clone()), acknowledged: AcknowledgedBatch::default(), disk: None })
        }
    }
}

/// Opens a disk engine and replays its write-ahead log. It first completes any interrupted quarantine, and reports a
/// store that is marked as distrusted as corrupt, so that it gets quarantined too.
fn open_on_disk<D: Database>(config: &StorageConfig, guard: &Arc<DiskGuard>) -> Result<OpenedEngine, OpenError> {
    let engine_dir = config.directory.join(config.engine.name());
    let io_error =
        |error: std::io::Error| open_error(config, &engine::Error::Failed { reason: error.to_string().into() });
    quarantine::finish_pending_moves(&config.directory, &engine_dir).map_err(io_error)?;
    if let Some(reason) = quarantine::read_distrust_reason(&engine_dir) {
        return Err(open_error(config, &engine::Error::Damaged { reason: reason.into() }));
    }

    let limits = WalLimits::new(config.cache_bytes, disk_bytes(&config.directory));
    let engine_error = |error: engine::Error| open_error(config, &error);
    let cache_bytes = limits.engine_cache(config.cache_bytes);
    let engine = DiskEngine::<D>::open(engine_dir.clone(), cache_bytes, Arc::clone(guard))
        .map(Arc::new)
        .map_err(engine_error)?;
    let acknowledged = AcknowledgedBatch::open(&engine_dir).map_err(io_error)?;

    // The log lives in the directory that marks the store as open. It wraps the engine, and so serves as the store.
    let log_dir = engine_dir.join(OPEN_MARK);
    let wal = open_wal_or_close(&engine, &log_dir, limits, guard).map_err(engine_error)?;
    Ok(OpenedEngine { store: Box::new(Arc::clone(&wal)), acknowledged, disk: Some(DiskParts { wal, engine }) })
}

/// Opens the write-ahead log in front of `engine`. If that fails, it closes the engine to release its files.
fn open_wal_or_close<D: Database>(
    engine: &Arc<DiskEngine<D>>,
    log_dir: &Path,
    limits: WalLimits,
    guard: &Arc<DiskGuard>,
) -> Result<Arc<Wal>, engine::Error> {
    Wal::open(engine.clone(), log_dir, limits, Arc::clone(guard)).map(Arc::new).inspect_err(|_| engine.close())
}

/// Converts an engine error into an [`OpenError`].
pub(in crate::storage) fn open_error(config: &StorageConfig, error: &engine::Error) -> OpenError {
    let dir = config.directory.clone();
    match error {
        engine::Error::Damaged { reason } => OpenError::Damaged { folder: dir, reason: reason.clone() },
        other => OpenError::Failed { folder: dir, reason: other.to_string().into() },
    }
}
