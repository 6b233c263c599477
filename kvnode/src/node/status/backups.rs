//! Remembers the cluster's last complete backup.
//!
//! One node receives the record, and the others copy it from its health reports, so it survives the loss of any node.
//! No decision of a node depends on it.

use kvnode_api::types::{BackupDocument, BackupRequest};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::runtime::clock;
use crate::storage::{Storage, WriteError};

/// The document that holds the last backup's [`BackupDocument`] as JSON.
const DOCUMENT: &str = "last-backup";

pub(in crate::node) struct LastBackup {
    storage: Storage,
    known: Mutex<Option<BackupDocument>>,
}

impl LastBackup {
    pub(super) fn load(storage: &Storage) -> Self {
        let stored = storage.document(DOCUMENT).ok().flatten();
        Self { storage: storage.clone(), known: Mutex::new(stored.and_then(|it| serde_json::from_slice(&it).ok())) }
    }

    pub(super) fn get(&self) -> Option<BackupDocument> {
        *self.known.lock()
    }

    /// Adopts a peer's backup record if it is newer.
    pub(super) fn adopt(&self, record: Option<BackupDocument>) {
        let Some(record) = record else { return };
        let mut known = self.known.lock();
        let newest = BackupDocument::newest(known.iter().copied().chain([record]), clock::wall_micros());
        let is_newer = newest == Some(record) && *known != Some(record);
        if is_newer {
            // The write is not awaited, because the peers report the record again if it is lost.
            drop(self.store(&mut known, record));
        }
    }

    /// Records a backup, and returns the newest record once it is durable.
    pub(in crate::node) async fn record(&self, request: BackupRequest) -> Result<BackupDocument, String> {
        let (newest, stored) = {
            let mut known = self.known.lock();
            let now = clock::wall_micros();
            let new = BackupDocument::of(request, *known, now);
            // `newest` ignores records that are dated in the future. If that leaves none, the new one is kept.
            let newest = BackupDocument::newest(known.iter().copied().chain([new]), now).unwrap_or(new);
            (newest, self.store(&mut known, newest))
        };
        let write_result = stored.await.unwrap_or(Err(WriteError::Closed));
        write_result.map_err(|error| error.to_string())?;
        Ok(newest)
    }

    /// Sets `known` and starts to persist the record; the receiver gets the result. The caller holds the lock of
    /// `known`, so that an older record never overwrites a newer one.
    fn store(
        &self,
        known: &mut Option<BackupDocument>,
        record: BackupDocument,
    ) -> oneshot::Receiver<Result<(), WriteError>> {
        *known = Some(record);
        let (done, stored) = oneshot::channel();
        let bytes = serde_json::to_vec(&record).expect("invariant: numbers serialize");
        self.storage.put_document(DOCUMENT, bytes.into(), move |result| drop(done.send(result)));
        stored
    }
}
