//! How a store on disk is opened, and what is done when it cannot be trusted any more.
//!
//! Only proven damage costs a store its place, and only when it is met twice: a full disk, a disk that does not answer
//! or a folder of somebody else end the start and leave everything as it is. Nothing is ever deleted.

use std::sync::Arc;
use std::time::Duration;

use super::acknowledged::Acknowledged;
use super::directory;
use super::disk_guard::{DiskGuard, Floor, disk_bytes};
use super::engine::{self, Store};
use super::engine_folder::OPEN_MARK;
use super::fjall::Fjall;
use super::on_disk::{Database, OnDisk, Rewrite};
use super::sled::Sled;
use super::wal::{Limits, Wal};
use super::{Config, Engine, OpenError, Storage, quarantine};
use crate::runtime::clock;

/// Free space without which damage is not believed: an engine that cannot write while it opens calls that damage too.
const BELIEVED_WITH: Floor = Floor { percent: 100, most_bytes: 64 << 20 };

/// How often, and for how long between, a damaged store is tried again while its files are in use: five seconds in all.
const UNUSED_CHECKS: u32 = 20;
const UNUSED_CHECK_EVERY: Duration = Duration::from_millis(250);

impl Storage {
    /// [`Storage::open`]; but a store that is damaged, or was [distrusted](Storage::distrust), is put aside, and a new
    /// empty one opened in its place. [`Storage::put_aside`] tells of it from then on.
    pub fn open_or_put_aside(config: Config) -> Result<Self, OpenError> {
        let is_damage = |opened: &Result<Self, OpenError>| matches!(opened, Err(OpenError::Damaged { .. }));
        let first = Self::open(config.clone());
        if !is_damage(&first) || matches!(config.engine, Engine::Memory(_)) {
            return first;
        }
        let folder = config.directory.clone();
        if DiskGuard::new(Some(folder.clone()), BELIEVED_WITH).is_full() {
            let reason = "the disk is full, and a store cannot be opened or checked without free space".into();
            return Err(OpenError::Failed { folder, reason });
        }
        let again = open_once_unused(&config);
        let Err(OpenError::Damaged { reason, .. }) = &again else { return again };
        tracing::error!(folder = %folder.display(), %reason, "quarantining the store");
        let held = directory::hold(&folder)?;
        let engine = folder.join(engine_in_use(&config)?.name());
        quarantine::quarantine(&folder, &engine, reason, clock::wall_micros()).map_err(|error| {
            let reason = format!("{reason}; quarantining the store also failed: {error}").into();
            OpenError::Damaged { folder: folder.clone(), reason }
        })?;
        drop(held);
        Self::open(config)
    }

    /// Whether the disk has room for another store of this size: one that is put aside stays where it is.
    #[must_use]
    pub fn has_room_for_another(&self) -> bool {
        let shared = self.shared();
        let most_bytes = shared.store.size_on_disk().saturating_add(BELIEVED_WITH.most_bytes);
        !DiskGuard::new(Some(shared.config.directory.clone()), Floor { most_bytes, ..BELIEVED_WITH }).is_full()
    }

    /// [`Storage::open_or_put_aside`] on a thread of its own, for callers that must hear signals meanwhile. A process
    /// may end while it runs: that is like a kill, which a store survives.
    pub fn open_in_background(
        config: Config,
        done: impl FnOnce(Result<Self, OpenError>) + Send + 'static,
    ) -> std::io::Result<()> {
        let open = move || done(Self::open_or_put_aside(config));
        std::thread::Builder::new().name("storage-open".to_owned()).spawn(open).map(drop)
    }
}

/// Opens again what did not open: the engine's own threads may still hold its files.
fn open_once_unused(config: &Config) -> Result<Storage, OpenError> {
    for _ in 1..UNUSED_CHECKS {
        match Storage::open(config.clone()) {
            Err(OpenError::Failed { .. }) => clock::pause_thread(UNUSED_CHECK_EVERY),
            opened => return opened,
        }
    }
    Storage::open(config.clone())
}

/// The engine of the store in a data folder that is held; the configured one if there is no store yet.
pub(super) fn engine_in_use(config: &Config) -> Result<Engine, OpenError> {
    let mut found = Engine::ON_DISK.into_iter().filter(|engine| config.directory.join(engine.name()).exists());
    match (found.next(), found.next()) {
        (Some(one), Some(other)) => {
            let reason =
                format!("it contains two stores, {}/ and {}/; move the older one away", one.name(), other.name());
            Err(OpenError::Failed { folder: config.directory.clone(), reason: reason.into() })
        }
        (found, _) => Ok(found.unwrap_or_else(|| config.engine.clone())),
    }
}

/// An open engine.
pub(super) struct Opened {
    pub(super) store: Box<dyn Store>,
    pub(super) acknowledged: Acknowledged,
    pub(super) disk: Option<Disk>,
}

/// The two parts of a store on disk.
pub(super) struct Disk {
    pub(super) wal: Arc<Wal>,
    pub(super) engine: Arc<dyn Rewrite>,
}

/// Opens the engine; its data folder, if it has one, is held.
pub(super) fn open_engine(config: &Config, guard: &Arc<DiskGuard>) -> Result<Opened, OpenError> {
    match &config.engine {
        Engine::Sled => open_on_disk::<Sled>(config, guard),
        Engine::Fjall => open_on_disk::<Fjall>(config, guard),
        Engine::Memory(memory) => {
            Ok(Opened { store: Box::new(memory.clone()), acknowledged: Acknowledged::default(), disk: None })
        }
    }
}

fn open_on_disk<D: Database>(config: &Config, guard: &Arc<DiskGuard>) -> Result<Opened, OpenError> {
    let engine = config.directory.join(config.engine.name());
    let io_error =
        |error: std::io::Error| open_error(config, &engine::Error::Failed { reason: error.to_string().into() });
    quarantine::finish(&config.directory, &engine).map_err(io_error)?;
    if let Some(reason) = quarantine::distrusted(&engine) {
        return Err(open_error(config, &engine::Error::Damaged { reason: reason.into() }));
    }
    let limits = Limits::new(config.cache_bytes, disk_bytes(&config.directory));
    let store = OnDisk::<D>::open(engine.clone(), limits.engine_cache(config.cache_bytes), Arc::clone(guard));
    let store = Arc::new(store.map_err(|error| open_error(config, &error))?);
    let acknowledged = Acknowledged::open(&engine).map_err(io_error)?;
    let wal =
        Wal::open(store.clone(), &engine.join(OPEN_MARK), limits, Arc::clone(guard)).inspect_err(|_| store.close());
    let wal = Arc::new(wal.map_err(|error| open_error(config, &error))?);
    Ok(Opened { store: Box::new(Arc::clone(&wal)), acknowledged, disk: Some(Disk { wal, engine: store }) })
}

/// An engine's error for whoever opens a store.
pub(super) fn open_error(config: &Config, error: &engine::Error) -> OpenError {
    let folder = config.directory.clone();
    match error {
        engine::Error::Damaged { reason } => OpenError::Damaged { folder, reason: reason.clone() },
        other => OpenError::Failed { folder, reason: other.to_string().into() },
    }
}
