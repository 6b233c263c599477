//! The entry points: a dry run, a single pass, the cutover, and the commands that need only the target.
//!
//! Each run that may write takes the lease first, and releases it however the run ends.

use std::time::Duration;

use kvclient::Client;
use kvnode_api::key_text;
use kvnode_runtime::clock;

use crate::Operator;
use crate::error::{Error, ErrorKind};
use crate::guards::{self, KeyCounts};
use crate::lease::{self, Lease, target_seconds};
use crate::pass::{Mirror, describe_write};
use crate::record::{MirrorState, MirrorStatus, Record, Role, describe_prefix};
use crate::source::{Source, cluster};

/// The time between two passes of a cutover. A small prefix is compared so fast that a writer could otherwise go unseen.
const QUIET_TIME: Duration = Duration::from_secs(2);
const MAX_FINAL_PASSES: usize = 3;

impl<'a> Mirror<'a> {
    /// Returns this mirror's record as it would be created, and the target's records.
    async fn identify(&self) -> Result<(Record, Vec<Record>), Error> {
        let target_id = cluster::identity(self.target, Error::of_target).await?;
        let wanted = Record::new(self.source_name, &self.source.identity().await?, &target_id, self.prefix);
        Ok((wanted, lease::list_records(self.target, Error::of_target, "write").await?))
    }

    /// Checks that the mirror may run, and takes its lease if it is recorded.
    pub(crate) async fn open(&self, role: Role) -> Result<Lease<'a>, Error> {
        let (wanted, records) = self.identify().await?;
        if let Source::Cluster(source) = &self.source {
            guards::check_source_records(&wanted, &lease::list_records(source, Error::of_source, "read").await?)?;
        }
        guards::check_target_records(&wanted, !self.source.is_backup(), &records)?;

        let is_recorded = !self.source.is_backup() && records.iter().any(|record| record.prefix == wanted.prefix);
        let mut lease = Lease::unrecorded(self.target, self.operator, role, wanted);
        if is_recorded {
            lease.acquire().await?;
        }
        Ok(lease)
    }

    /// Compares every key, and changes nothing. It also works beside a follower, and after a cutover.
    pub async fn dry_run(&self) -> Result<KeyCounts, Error> {
        let target_id = cluster::identity(self.target, Error::of_target).await?;
        let wanted = Record::new(self.source_name, &self.source.identity().await?, &target_id, self.prefix);
        guards::check_source_records(&wanted, &[])?;
        let spools_writes = false;
        Ok(self.compare(&wanted.source_id, &wanted.checksum, None, spools_writes).await?.counts)
    }

    /// Makes the keys equal once, and returns the differences that there were.
    pub async fn copy(&self) -> Result<KeyCounts, Error> {
        let mut lease = self.open(Role::Pass).await?;
        let result = self.complete_pass(&mut lease).await;
        lease.release(result).await
    }

    async fn complete_pass(&self, lease: &mut Lease<'_>) -> Result<KeyCounts, Error> {
        match self.pass(lease, None).await? {
            (counts, None) => Ok(counts),
            (_, Some(key)) if lease.is_recorded() && !lease.record.checksum.is_in_flight(&key) => {
                Err(lease.stop(describe_write(&key)))
            }
            (_, Some(key)) => Err(Error::unavailable(format!("{} changed during the pass", key_text::encode(&key)))),
        }
    }

    /// Makes the last passes, and marks the mirror as finished. Returns `None` if it was finished already.
    pub async fn finish(&self) -> Result<Option<KeyCounts>, Error> {
        let (wanted, records) = self.identify().await?;
        guards::check_target_records(&wanted, true, &records)?;
        if records.iter().any(|record| record.prefix == wanted.prefix && record.state == MirrorState::Finished) {
            return Ok(None);
        }

        let mut lease = self.open(Role::Finish).await?;
        let result = self.make_last_passes(&mut lease).await;
        lease.release(result).await.map(Some)
    }

    async fn make_last_passes(&self, lease: &mut Lease<'_>) -> Result<KeyCounts, Error> {
        lease.wait_for_late_writes().await?;
        self.complete_pass(lease).await?;

        for _ in 0..MAX_FINAL_PASSES {
            lease.during(clock::sleep(QUIET_TIME)).await?;
            let counts = self.complete_pass(lease).await?;
            if counts.differences() == 0 {
                lease.record.state = MirrorState::Finished;
                return Ok(counts);
            }
        }
        Err(Error::unavailable("the source keeps changing, so the mirror is not finished")
            .hint("stop the source's writers first; a follower that was running has ended, so start it again if the cutover must wait"))
    }
}

async fn find_record(target: &Client, prefix: &[u8]) -> Result<Record, Error> {
    let prefix = key_text::encode(prefix);
    let records = lease::list_records(target, Error::of_target, "write").await?;
    records.into_iter().find(|record| record.prefix == prefix).ok_or_else(|| {
        Error::new(ErrorKind::Usage, format!("the cluster has no mirror of {}", describe_prefix(&prefix)))
            .hint("to see the prefixes of its mirrors: kvctl mirror --status")
    })
}

/// Finishes a mirror without its source, and returns its last status.
pub async fn promote(target: &Client, prefix: &[u8], operator: &dyn Operator) -> Result<MirrorStatus, Error> {
    let record = find_record(target, prefix).await?;
    if record.state == MirrorState::Finished {
        return Ok(record.status(target_seconds(target)));
    }

    let mut lease = Lease::unrecorded(target, operator, Role::Promote, record);
    lease.acquire().await?;
    let waited = lease.wait_for_late_writes().await;
    if waited.is_ok() {
        lease.record.state = MirrorState::Finished;
    }
    let mut record = lease.record.clone();
    record.holder = None;
    lease.release(waited).await.map(|()| record.status(target_seconds(target)))
}

/// Removes the record of a mirror that does not run. Its keys stay.
pub async fn forget(target: &Client, prefix: &[u8], operator: &dyn Operator) -> Result<(), Error> {
    let mut lease = Lease::unrecorded(target, operator, Role::Forget, find_record(target, prefix).await?);
    lease.acquire().await?;

    // Without the record, no later run would wait for these writes.
    let result = match lease.wait_for_late_writes().await {
        Ok(()) => lease.delete_record().await,
        failed => failed,
    };
    lease.release(result).await
}

pub async fn status(target: &Client) -> Result<Vec<MirrorStatus>, Error> {
    let mut records = lease::list_records(target, Error::of_target, "read").await?;
    records.sort_by(|left, right| left.prefix.cmp(&right.prefix));
    Ok(records.into_iter().map(|record| record.status(target_seconds(target))).collect())
}
