//! One pass: compares every key of the source with the target's, and then writes the differences.
//!
//! The guards and the user need the counts before the first write, so the writes wait in a temporary file. Memory then
//! does not grow with the number of keys.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, Write};

use futures_util::TryStreamExt;
use kvclient::Client;
use kvclient::line::Line;
use kvnode_api::key_text;
use kvnode_api::types::ListItem;
use protocol::stamp::Stamp;

use crate::entry::{DifferenceKind, Entry, PlannedWrite, TargetKey, find_difference};
use crate::error::Error;
use crate::guards::{self, DeleteWindow, KeyCounts};
use crate::lease::{self, Lease, target_seconds};
use crate::record::{CLOCK_SKEW_SECONDS, Checksum, Role};
use crate::source::{Source, cluster};
use crate::writer::{self, Outcome};
use crate::{Operator, Progress};

/// The number of keys between two reports, and between two chances for other tasks to run.
const KEYS_PER_REPORT: u64 = 1000;

/// The target's keys, as a follower has last seen or written them.
pub(crate) type KnownKeys = HashMap<Vec<u8>, TargetKey>;

/// A source, a target and the keys that are mirrored.
pub struct Mirror<'a> {
    pub source: Source<'a>,
    /// The source as the command line has named it.
    pub source_name: &'a str,
    pub target: &'a Client,
    pub prefix: &'a [u8],
    /// Whether keys are deleted even if the source looks empty or incomplete.
    pub trusts_source: bool,
    pub operator: &'a dyn Operator,
    /// A temporary file for the writes of a pass.
    pub spool: File,
}

/// The findings of one comparison of both sides.
#[derive(Default)]
pub(crate) struct Comparison {
    pub(crate) counts: KeyCounts,
    /// The checksum of the target with and without the keys that are in flight.
    whole_sum: u64,
    settled_sum: u64,
    /// A key that was written after the mirror's last write.
    later_key: Option<Vec<u8>>,
    /// Whether there is such a key with a TTL, which the checksum does not cover.
    has_later_expiring_key: bool,
    /// A Terraform state that differs, and is locked in the target.
    locked_key: Option<Vec<u8>>,
}

impl Comparison {
    fn add_target_key(&mut self, key: &[u8], stored: &TargetKey, checksum: &Checksum) {
        let Some(content) = stored.content else { return };
        self.whole_sum = self.whole_sum.wrapping_add(Checksum::share(stored.content));
        if checksum.is_in_flight(key) {
            return;
        }
        self.settled_sum = self.settled_sum.wrapping_add(Checksum::share(stored.content));

        let written_at = stored.etag.trim_matches('"').parse::<Stamp>().map_or(0, |stamp| stamp.time / 1_000_000);
        if written_at > checksum.updated_at + CLOCK_SKEW_SECONDS {
            self.later_key.get_or_insert_with(|| key.to_vec());
            self.has_later_expiring_key |= !content.is_permanent();
        }
    }

    /// Describes what another client has written since the mirror recorded `checksum`.
    fn describe_other_writes(&self, checksum: &Checksum) -> Option<String> {
        if self.settled_sum == checksum.sum && !self.has_later_expiring_key {
            return None;
        }
        Some(
            self.later_key
                .as_deref()
                .map_or_else(|| "another client has changed keys in the target".into(), describe_write),
        )
    }
}

pub(crate) fn describe_write(key: &[u8]) -> String {
    format!("another client has changed {} in the target", key_text::encode(key))
}

pub(crate) fn locked_error(key: &[u8]) -> Error {
    Error::unavailable(format!("the Terraform state {} is locked in the target", key_text::encode(key)))
        .hint("wait for that run of Terraform, or release its lock")
}

fn spool_error(error: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("cannot use a temporary file in the state directory: {error}"))
}

impl Mirror<'_> {
    /// Makes a pass under the lease, and records a new mirror before its first write. Returns the counts, and the first
    /// key that has changed in the target meanwhile. A follower passes its known keys, which are filled again, and its
    /// recent deletes.
    pub(crate) async fn pass(
        &self,
        lease: &mut Lease<'_>,
        follower: Option<(&mut KnownKeys, &mut DeleteWindow)>,
    ) -> Result<(KeyCounts, Option<Vec<u8>>), Error> {
        let (mut known, deletes) = follower.unzip();
        let began_at = target_seconds(self.target);
        let (source_id, checksum) = (lease.record.source_id.clone(), lease.record.checksum.clone());
        let compared = self.compare(&source_id, &checksum, known.as_deref_mut(), true);
        let comparison = lease.during(compared).await??;
        if let Some(reason) = comparison.describe_other_writes(&checksum).filter(|_| lease.is_recorded()) {
            return Err(lease.stop(reason));
        }

        let record = &mut lease.record;
        record.checksum.updated_at = target_seconds(self.target);
        if record.unsettled_seconds(began_at) == 0 {
            (record.checksum.sum, record.unsettled_until) = (comparison.whole_sum, 0);
            record.checksum.in_flight.clear();
        }
        if let Some(deletes) = deletes.filter(|_| !self.trusts_source) {
            deletes.check(comparison.counts.permanent_keys, comparison.counts.permanent_source_keys, began_at)?;
        }
        self.admit(lease, &comparison).await?;

        let (mut done, total, mut conflict) = (0, comparison.counts.differences(), None);
        (&self.spool).rewind().map_err(spool_error)?;
        let lines = BufReader::new(&self.spool).lines();
        let writes = lines.map(|line| serde_json::from_str(&line.map_err(spool_error)?).map_err(spool_error));
        let record_outcome = |write: &PlannedWrite, outcome| {
            done += 1;
            if done % KEYS_PER_REPORT == 0 {
                self.operator.report(Progress::Writing { done, total });
            }
            match (outcome, known.as_deref_mut()) {
                (Outcome::Conflict, _) => drop(conflict.get_or_insert_with(|| write.key())),
                (Outcome::Applied(etag), Some(known)) => remember(known, write, etag),
                _ => {}
            }
        };
        writer::write_all(self.target, lease, writes, record_outcome).await?;

        if conflict.is_none() {
            lease.record.in_sync_at = Some(began_at);
        }
        Ok((comparison.counts, conflict))
    }

    /// Applies the guards, asks the user, and records a new mirror.
    async fn admit(&self, lease: &mut Lease<'_>, comparison: &Comparison) -> Result<(), Error> {
        let (counts, is_first) = (&comparison.counts, !lease.is_recorded());
        if is_first && lease.role == Role::Follow && counts.target_keys > 0 {
            return Err(Error::refused(
                format!("the target has {} keys of its own with this prefix", counts.target_keys),
                "nothing was changed; to replace them, first run the command without --follow",
            ));
        }
        if !self.trusts_source {
            guards::check_pass(counts, is_first, self.source.hiding_reason())?;
        }
        if let Some(key) = &comparison.locked_key {
            return Err(locked_error(key));
        }
        let replaces_keys = counts.overwrite + counts.delete > 0;
        self.operator.approve(counts, replaces_keys && (is_first || lease.role == Role::Pass))?;
        if !is_first || self.source.is_backup() {
            return Ok(());
        }

        // A mirror of an overlapping prefix may have been recorded since this run checked.
        lease.create().await?;
        let records = lease::list_records(self.target, Error::of_target, "write").await?;
        let checked = guards::check_target_records(&lease.record, true, &records);
        if checked.is_err() {
            lease.delete_record().await?;
        }
        checked
    }

    /// Merges the two listings. With `spools_writes`, it leaves the writes in the temporary file.
    pub(crate) async fn compare(
        &self,
        source_id: &str,
        checksum: &Checksum,
        mut known: Option<&mut KnownKeys>,
        spools_writes: bool,
    ) -> Result<Comparison, Error> {
        self.spool.set_len(0).and_then(|()| (&self.spool).rewind()).map_err(spool_error)?;
        let mut spool = BufWriter::new(&self.spool);
        known.iter_mut().for_each(|known| known.clear());

        let (mut comparison, mut keys, mut now) = (Comparison::default(), 0, target_seconds(self.target));
        let mut source = self.source.list(self.prefix);
        let mut target = cluster::list(self.target, self.prefix, Error::of_target);
        let mut next = tokio::try_join!(source.try_next(), target.try_next())?;
        while let Some((key, line, item)) = take_first(&mut next) {
            if line.is_some() {
                next.0 = source.try_next().await?;
                check_order(&key, next.0.as_ref().map(|(next_key, _)| next_key))?;
            }
            if item.is_some() {
                next.1 = target.try_next().await?;
            }

            let stored = item.as_ref().map(|item| cluster::to_target_key(&key, item.clone())).transpose()?;
            let entry = line.and_then(|line| Entry::new(&key, line));
            let (wanted, current) = (entry.as_ref().map(|it| it.content), stored.as_ref().and_then(|it| it.content));
            let difference = find_difference(wanted, current, now);
            comparison.counts.add(wanted, current, difference);
            stored.iter().for_each(|stored| comparison.add_target_key(&key, stored, checksum));

            if let Some(kind) = difference {
                self.operator.note_difference(kind, &key, item)?;
                if stored.as_ref().is_some_and(|stored| stored.is_locked) {
                    comparison.locked_key = Some(key.clone());
                } else if spools_writes {
                    let write =
                        PlannedWrite::new(&key, entry.filter(|_| kind != DifferenceKind::Delete), stored.as_ref());
                    serde_json::to_writer(&mut spool, &write).map_err(spool_error)?;
                    spool.write_all(b"\n").map_err(spool_error)?;
                }
            }
            if let Some((known, stored)) = known.as_deref_mut().zip(stored) {
                known.insert(key, stored);
            }

            keys += 1;
            if keys % KEYS_PER_REPORT == 0 {
                now = target_seconds(self.target);
                self.operator.report(Progress::Comparing(keys));
                tokio::task::yield_now().await;
            }
        }

        spool.flush().map_err(spool_error)?;
        self.source.check_identity(source_id).await?;
        Ok(comparison)
    }
}

type Heads = (Option<(Vec<u8>, Line)>, Option<(Vec<u8>, ListItem)>);

/// Takes the lowest key from the heads of the source's and the target's listing.
fn take_first((source, target): &mut Heads) -> Option<(Vec<u8>, Option<Line>, Option<ListItem>)> {
    let order = match (&*source, &*target) {
        (Some((source_key, _)), Some((target_key, _))) => source_key.cmp(target_key),
        (Some(_), None) => Ordering::Less,
        (None, _) => Ordering::Greater,
    };
    let (source_key, line) = source.take_if(|_| order.is_le()).unzip();
    let (target_key, item) = target.take_if(|_| order.is_ge()).unzip();
    Some((source_key.or(target_key)?, line, item))
}

/// In another order, the merge would take a key of the source for deleted.
fn check_order(key: &[u8], next_key: Option<&Vec<u8>>) -> Result<(), Error> {
    if next_key.is_some_and(|next_key| next_key.as_slice() <= key) {
        let message = format!("the source lists its keys out of order after {}", key_text::encode(key));
        return Err(Error::refused(message, "nothing was changed"));
    }
    Ok(())
}

/// Updates a follower's view with a write that was applied.
pub(crate) fn remember(known: &mut KnownKeys, write: &PlannedWrite, etag: Option<String>) {
    match etag {
        Some(etag) => known.insert(write.key(), TargetKey { etag, content: write.new, is_locked: false }),
        None => known.remove(&write.key()),
    };
}
