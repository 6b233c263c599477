//! Keeps the target equal to the source: one pass, and then each change as it arrives.
//!
//! Both watches start before the pass, and their changes wait until it has ended. So a pass never writes an older value
//! over a newer change. After any failure, the follower starts again in the same way.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use formats::backup::decode_key;
use kvclient::Options;
use kvclient::line::Line;
use kvnode_api::key_text;
use kvnode_api::limits::MAX_BATCH_OPERATIONS;
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResult};
use kvnode_runtime::clock;

use crate::Progress;
use crate::entry::{Content, DifferenceKind, Entry, PlannedWrite, TargetKey, find_difference};
use crate::error::{Error, ErrorKind};
use crate::guards::DeleteWindow;
use crate::inbox::Inbox;
use crate::lease::{Lease, target_seconds};
use crate::pass::{KnownKeys, Mirror, describe_write, locked_error, remember};
use crate::record::Role;
use crate::source::cluster;
use crate::writer::{self, Outcome};

const RECONNECT_DELAY: Duration = Duration::from_secs(1);

impl Mirror<'_> {
    /// Follows the source until the run is interrupted, a cutover begins, or a guard stops it.
    pub async fn follow(&self) -> Result<Infallible, Error> {
        let lease = self.open(Role::Follow).await?;
        let (known, deletes) = Default::default();
        let mut follower = Follower { mirror: self, lease, known, permanent_keys: 0, deletes, is_in_sync: false };
        let result = follower.run().await;
        follower.lease.release(result).await
    }
}

struct Follower<'a> {
    mirror: &'a Mirror<'a>,
    lease: Lease<'a>,
    known: KnownKeys,
    /// The number of known keys without a TTL.
    permanent_keys: u64,
    deletes: DeleteWindow,
    is_in_sync: bool,
}

fn count_permanent(contents: impl Iterator<Item = Option<Content>>) -> u64 {
    contents.flatten().filter(|content| content.is_permanent()).count() as u64
}

impl Follower<'_> {
    async fn run(&mut self) -> Result<Infallible, Error> {
        let mut last_failure = None;
        loop {
            let Err(error) = self.follow_until_failure().await;
            if error.kind != ErrorKind::Unavailable {
                return Err(error);
            }

            let was_in_sync = std::mem::take(&mut self.is_in_sync);
            if was_in_sync || last_failure.as_ref() != Some(&error) {
                self.mirror.operator.report(Progress::Behind(&error.message));
            }
            last_failure = Some(error);
            self.lease.during(clock::sleep(RECONNECT_DELAY)).await?;
        }
    }

    async fn follow_until_failure(&mut self) -> Result<Infallible, Error> {
        let Mirror { source, target, prefix, .. } = self.mirror;
        let source_id = self.lease.record.source_id.clone();
        let watches =
            async { tokio::try_join!(source.watch(prefix, &source_id), cluster::watch_target(target, prefix)) };
        let (source_feed, target_feed) = self.lease.during(watches).await??;

        let (inbox, now) = (Inbox::default(), || target_seconds(target));
        inbox.request_pass();
        let receive = async {
            tokio::join!(inbox.fill(source_feed, now), inbox.fill(target_feed, now));
            std::future::pending().await
        };
        tokio::select! {
            never = receive => never,
            failure = self.apply_changes(&inbox) => failure,
        }
    }

    async fn apply_changes(&mut self, inbox: &Inbox) -> Result<Infallible, Error> {
        loop {
            let mut changes = self.lease.during(inbox.take()).await?;
            if let Some(failure) = changes.failure {
                return Err(failure);
            }

            // A pass would overwrite another client's key with a TTL, which the checksum does not cover.
            changes.of_target.retain(|key, etag| self.known.get(key).map(|known| &known.etag) != etag.as_ref());
            let is_known_current = self.verify(Vec::from_iter(changes.of_target.into_keys())).await?;
            let needs_pass = changes.needs_pass
                || !is_known_current
                || self.lease.record.needs_settling_pass(target_seconds(self.mirror.target));
            let conflicts = if needs_pass { self.make_pass().await? } else { self.write(changes.of_source).await? };

            if conflicts.is_empty() {
                self.lease.record.in_sync_at = self.lease.record.in_sync_at.max(changes.source_seen_at);
                if !std::mem::replace(&mut self.is_in_sync, true) {
                    self.lease.save().await?;
                    self.mirror.operator.report(Progress::InSync);
                }
            } else {
                self.verify(conflicts).await?;
                inbox.request_pass();
            }
        }
    }

    /// Returns a key whose write has met another version, if there is one.
    async fn make_pass(&mut self) -> Result<Vec<Vec<u8>>, Error> {
        let (_, conflict) = self.mirror.pass(&mut self.lease, Some((&mut self.known, &mut self.deletes))).await?;
        self.permanent_keys = count_permanent(self.known.values().map(|known| known.content));
        Ok(Vec::from_iter(conflict))
    }

    /// Writes the source's changes, and returns the keys whose write has met another version.
    async fn write(&mut self, changes: HashMap<Vec<u8>, Option<Line>>) -> Result<Vec<Vec<u8>>, Error> {
        let now = target_seconds(self.mirror.target);
        let mut writes = Vec::new();
        for (key, line) in changes {
            let (entry, stored) = (line.and_then(|line| Entry::new(&key, line)), self.known.get(&key));
            let wanted = entry.as_ref().map(|entry| entry.content);
            let Some(kind) = find_difference(wanted, stored.and_then(|it| it.content), now) else { continue };
            if stored.is_some_and(|stored| stored.is_locked) {
                return Err(locked_error(&key));
            }
            writes.push(PlannedWrite::new(&key, entry.filter(|_| kind != DifferenceKind::Delete), stored));
        }

        let keys_after = self.permanent_keys + count_permanent(writes.iter().map(|write| write.new))
            - count_permanent(writes.iter().map(|write| write.old));
        if !self.mirror.trusts_source {
            self.deletes.check(self.permanent_keys, keys_after, now)?;
        }
        self.permanent_keys = keys_after;

        let mut conflicts = Vec::new();
        let record_outcome = |write: &PlannedWrite, outcome| match outcome {
            Outcome::Applied(etag) => remember(&mut self.known, write, etag),
            Outcome::Conflict => conflicts.push(write.key()),
            Outcome::Expired | Outcome::Rejected(_) => {}
        };
        writer::write_all(self.mirror.target, &mut self.lease, writes.into_iter().map(Ok), record_outcome).await?;
        Ok(conflicts)
    }

    /// Reads keys that may differ from what the follower has written, and stops the mirror if another client has changed
    /// one. Returns false if only a pass can bring the follower's view up to date.
    async fn verify(&mut self, keys: Vec<Vec<u8>>) -> Result<bool, Error> {
        // Before the first pass has ended, there is nothing to compare with.
        if !self.is_in_sync {
            return Ok(keys.is_empty());
        }

        let mut is_current = true;
        for keys in keys.chunks(MAX_BATCH_OPERATIONS) {
            let operations = keys.iter().map(|key| BatchOperation::Get { key: key_text::encode(key) }).collect();
            let request = BatchRequest { operations };
            let read = self.lease.during(self.mirror.target.batch_results(&request, Options::default())).await?;
            for result in read.map_err(|error| Error::of_target(&error))?.results {
                is_current &= self.verify_key(result)?;
            }
        }
        Ok(is_current)
    }

    fn verify_key(&mut self, result: BatchResult) -> Result<bool, Error> {
        let BatchResult { key: text, status, etag, value, content_type, content_encoding, .. } = result;
        let key = decode_key(&text);
        let found = match (status, etag, value) {
            (404, ..) => None,
            (200, Some(etag), Some(value)) => {
                let line = Line { key: text, value, content_type, content_encoding, expires_at: None };
                Some(TargetKey::new(&key, line, etag))
            }
            _ => return Ok(false),
        };

        let expected = self.known.get(&key).and_then(|known| known.content);
        let has_expired =
            found.is_none() && expected.is_some_and(|it| it.is_ending(target_seconds(self.mirror.target)));
        let is_same = found.as_ref().and_then(|found| found.content).map(|it| it.hash) == expected.map(|it| it.hash);
        if !is_same && !has_expired {
            let is_own_late_write = self.lease.record.checksum.is_in_flight(&key);
            return if is_own_late_write { Ok(false) } else { Err(self.lease.stop(describe_write(&key))) };
        }

        // A lock changes the ETag, but not the content.
        match found {
            Some(found) => self.known.insert(key, TargetKey { content: expected, ..found }),
            None => self.known.remove(&key),
        };
        Ok(true)
    }
}
