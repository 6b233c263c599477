//! Reads and writes the records in a cluster, and holds the lease of one.
//!
//! Every change of a record is conditional on its ETag. A run that has lost its lease therefore gets no further issue
//! time, and cannot mark the mirror as finished.

use std::pin::pin;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::TryStreamExt;
use kvclient::{Changed, Client, Options, Precondition, PutOptions};
use kvnode_api::MIRROR_RECORD_PREFIX;
use kvnode_runtime::clock;

use crate::error::{Error, ErrorKind};
use crate::record::{LEASE_SECONDS, LeaseHolder, LeaseStep, MirrorState, Record, Role, record_key};
use crate::source::cluster;
use crate::{Operator, Progress};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Long enough for a dead holder's lease to end, or for a follower to finish its writes and make way.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(4 * LEASE_SECONDS);
/// A change of the record is repeated if `--finish` or an attempt of unknown outcome has changed its ETag.
const SAVE_ATTEMPTS: usize = 5;

/// Returns the target's time. A response has shown it before any run begins.
pub(crate) fn target_seconds(target: &Client) -> u64 {
    target.cluster_seconds().unwrap_or_default()
}

/// Lists a cluster's records. `to_error` names the side, and `role` is that of the grant that its token needs.
pub(crate) async fn list_records(
    client: &Client,
    to_error: fn(&kvclient::Error) -> Error,
    role: &str,
) -> Result<Vec<Record>, Error> {
    let items: Result<Vec<_>, _> = cluster::list(client, MIRROR_RECORD_PREFIX.as_bytes(), to_error).try_collect().await;
    let items = items.map_err(|error| match error.kind {
        ErrorKind::Credentials => error.hint(format!("its token also needs the grant {role}=kvctl.mirror/")),
        _ => error,
    })?;

    let mut records = Vec::new();
    for (key, item) in items {
        records.push(Record::decode(&key, &STANDARD.decode(item.value.unwrap_or_default()).unwrap_or_default())?);
    }
    Ok(records)
}

async fn load(target: &Client, prefix: &str) -> Result<Option<(Record, String)>, Error> {
    let key = record_key(prefix);
    let found = target.get(&key, Options::default()).await.map_err(|error| Error::of_target(&error))?;
    found.map(|found| Ok((Record::decode(&key, &found.value)?, found.etag))).transpose()
}

/// Returns the new ETag, or `None` if the condition does not hold.
async fn store(target: &Client, record: &Record, condition: Precondition) -> Result<Option<String>, Error> {
    let value = serde_json::to_vec(record).expect("invariant: plain structs serialize");
    let key = record_key(&record.prefix);
    match target.put_if(&key, value.into(), &PutOptions::default(), &condition, None).await {
        Ok(Changed::Done(receipt)) => Ok(Some(receipt.etag)),
        Ok(Changed::NotMet { .. }) => Ok(None),
        Err(error) => Err(Error::of_target(&error)),
    }
}

/// One run's hold on a mirror.
pub(crate) struct Lease<'a> {
    target: &'a Client,
    operator: &'a dyn Operator,
    pub(crate) role: Role,
    id: u64,
    /// The run's own view. Its changes reach the target with the next [`Self::save`].
    pub(crate) record: Record,
    /// `None` until a new mirror has been recorded, and always for a backup.
    etag: Option<String>,
    next_renewal: Instant,
}

impl<'a> Lease<'a> {
    pub(crate) fn unrecorded(target: &'a Client, operator: &'a dyn Operator, role: Role, record: Record) -> Self {
        Self { target, operator, role, id: rand::random(), record, etag: None, next_renewal: clock::monotonic_now() }
    }

    pub(crate) fn is_recorded(&self) -> bool {
        self.etag.is_some()
    }

    fn as_holder(&self) -> LeaseHolder {
        LeaseHolder { id: self.id, role: self.role, renewed_at: target_seconds(self.target) }
    }

    /// Takes the lease of the stored record, which must be of the same mirror as this run's.
    pub(crate) async fn acquire(&mut self) -> Result<(), Error> {
        let deadline = clock::monotonic_now() + ACQUIRE_TIMEOUT;
        let mut first_holder = None;
        while clock::monotonic_now() < deadline {
            let stored = load(self.target, &self.record.prefix).await?;
            let stored = stored.filter(|(record, _)| record.source_id == self.record.source_id);
            let (mut record, etag) = stored.ok_or_else(|| self.lost_error(None))?;
            record.check_state(self.role)?;

            let now = target_seconds(self.target);
            match record.next_lease_step(self.role, now) {
                LeaseStep::Take => {
                    record.take_lease(self.as_holder());
                    if let Some(etag) = store(self.target, &record, Precondition::Is(etag)).await? {
                        (self.record, self.etag) = (record, Some(etag));
                        return Ok(());
                    }
                }
                LeaseStep::RequestFinish => {
                    record.finish_requested_at = Some(now);
                    store(self.target, &record, Precondition::Is(etag)).await?;
                }
                // A holder that renews its lease will not let it expire.
                LeaseStep::Wait
                    if !self.role.is_cutover() && *first_holder.get_or_insert(record.holder) != record.holder =>
                {
                    break;
                }
                LeaseStep::Wait => {
                    self.operator.report(Progress::WaitingForLease);
                    self.during(clock::sleep(POLL_INTERVAL)).await?;
                }
            }
        }
        Err(self.busy_error())
    }

    /// Stores the record of a new mirror, with this run as its holder.
    pub(crate) async fn create(&mut self) -> Result<(), Error> {
        self.record.holder = Some(self.as_holder());
        self.etag = store(self.target, &self.record, Precondition::Absent).await?;
        if self.is_recorded() { Ok(()) } else { Err(self.busy_error()) }
    }

    /// Stores the record, and returns the issue time for the next writes. That time is fixed before the lease is checked,
    /// so a successor knows when those writes have become too old to take effect.
    pub(crate) async fn save(&mut self) -> Result<u64, Error> {
        self.next_renewal = clock::monotonic_now() + RENEWAL_INTERVAL;
        for _ in 0..SAVE_ATTEMPTS {
            let issued_at = target_seconds(self.target);
            let Some(etag) = self.etag.clone() else { return Ok(issued_at) };
            if let Some(holder) = &mut self.record.holder {
                if !holder.role.is_cutover() && self.record.finish_requested_at.is_some() {
                    return Err(Error::new(
                        ErrorKind::HandedOver,
                        "this run ends, because the mirror is being finished",
                    ));
                }
                holder.renewed_at = holder.renewed_at.max(issued_at);
            }

            if let Some(etag) = store(self.target, &self.record, Precondition::Is(etag)).await? {
                self.etag = Some(etag);
                return Ok(issued_at);
            }
            match load(self.target, &self.record.prefix).await? {
                Some((stored, etag)) if stored == self.record => self.etag = Some(etag),
                Some((stored, etag)) if stored.holder.is_some_and(|holder| holder.id == self.id) => {
                    self.record.finish_requested_at = stored.finish_requested_at;
                    self.etag = Some(etag);
                }
                stored => return Err(self.lost_error(stored.map(|(record, _)| record))),
            }
        }
        Err(Error::unavailable("the record of the mirror keeps changing"))
    }

    /// Runs `work`, which writes no key, and renews the lease meanwhile.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        let (mut work, mut interruption) = (pin!(work), self.operator.interruption());
        loop {
            tokio::select! {
                biased;
                () = &mut interruption => return Err(Error::new(ErrorKind::Interrupted, "the mirror was interrupted")),
                () = clock::sleep_until(self.next_renewal) => {}
                result = &mut work => return Ok(result),
            }

            // A failed renewal does no harm, because each write needs a successful one first.
            match self.save().await {
                Err(error) if error.kind != ErrorKind::Unavailable => return Err(error),
                _ => self.next_renewal = clock::monotonic_now() + RENEWAL_INTERVAL,
            }
        }
    }

    /// Waits until no write of unknown outcome can take effect any more.
    pub(crate) async fn wait_for_late_writes(&mut self) -> Result<(), Error> {
        while let seconds @ 1.. = self.record.unsettled_seconds(target_seconds(self.target)) {
            self.operator.report(Progress::WaitingForWrites(seconds));
            self.during(clock::sleep(RENEWAL_INTERVAL)).await?;
        }
        Ok(())
    }

    /// Notes that another client has written to the target, and returns the error that ends the run.
    pub(crate) fn stop(&mut self, reason: String) -> Error {
        (self.record.state, self.record.stop_reason) = (MirrorState::Stopped, Some(reason));
        self.record.check_state(Role::Follow).expect_err("invariant: a stopped mirror admits no follower")
    }

    /// Stores the record without a holder, and returns the `result` of the run unless that fails.
    pub(crate) async fn release<T>(mut self, result: Result<T, Error>) -> Result<T, Error> {
        self.record.holder = None;
        let mut saved = self.save().await;
        if saved.as_ref().is_err_and(|error| error.kind == ErrorKind::Unavailable) {
            saved = self.save().await;
        }
        result.and_then(|value| saved.map(|_| value))
    }

    pub(crate) async fn delete_record(&mut self) -> Result<(), Error> {
        self.save().await?;
        let Some(etag) = self.etag.take() else { return Ok(()) };
        let key = record_key(&self.record.prefix);
        match self.target.delete_if(&key, Options::default(), &Precondition::Is(etag), None).await {
            Ok(Changed::Done(_)) => Ok(()),
            Ok(Changed::NotMet { .. }) => Err(self.busy_error()),
            Err(error) => Err(Error::of_target(&error)),
        }
    }

    fn busy_error(&self) -> Error {
        let message = format!("another run is working on {}", self.record.describe());
        Error::refused(message, "stop that run first; to see its state: kvctl mirror --status")
    }

    fn lost_error(&self, stored: Option<Record>) -> Error {
        match stored {
            Some(record) => record.check_state(Role::Follow).err().unwrap_or_else(|| self.busy_error()),
            None => {
                Error::refused(format!("{} has been forgotten", self.record.describe()), "this run writes nothing more")
            }
        }
    }
}
