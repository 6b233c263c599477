//! Puts, deletes and transactions: read the key, decide, and write if the key is unchanged.
//!
//! Even a plain put is conditional, because it must keep the key's holder.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvnode_runtime::clock;

use super::claims::{KeyWrite, StoredRecord};
use super::sessions::SessionState;
use super::{Engine, Safeguard, Subject, VisibleKey};
use crate::failure::{Denial, Failure};
use crate::indexes::ReadStart;
use crate::metadata::{self, Claim};
use crate::rules::{Holder, Situation, Write};
use crate::session::SessionId;
use crate::store::{Change, Entry, Store};
use crate::transaction::{self, Plan, Refusal, Step, Verdict};

/// A record without the key's claim usually belongs to a request between its two writes. Others wait this long for it,
/// because Go's client sleeps for 5 s if it is refused a key that shows no holder.
const HANDOVER_TIME: Duration = Duration::from_millis(250);
const HANDOVER_POLL: Duration = Duration::from_millis(10);

/// The results of a transaction's steps, or the step that has failed.
pub(crate) type Outcome = Result<Vec<VisibleKey>, Refusal>;

struct Request<'a> {
    key: &'a [u8],
    steps: &'a [Step],
    /// Whether the key is given an index, for `cas` or for the results. Without one there are no results.
    needs_index: bool,
    is_transaction: bool,
    began: Instant,
}

/// The results of an attempt's reads.
struct Before {
    entry: Option<Entry>,
    record: Option<StoredRecord>,
    situation: Situation,
}

enum Attempt {
    Done(Outcome),
    Conflict,
    Delayed(Duration),
}

impl<S: Store> Engine<S> {
    /// Returns Consul's `true` or `false`.
    pub(crate) async fn write(&self, store: &S, key: &[u8], write: &Write) -> Result<bool, Failure> {
        let steps = [Step::Write(write.clone())];
        let request = Request {
            key,
            steps: &steps,
            needs_index: write.cas().is_some(),
            is_transaction: false,
            began: (self.now)(),
        };
        match self.run(store, &request).await? {
            Ok(_) => Ok(true),
            Err(refusal) => refusal.failure.map_or(Ok(false), Err),
        }
    }

    /// Applies all steps or none.
    pub(crate) async fn transact(&self, store: &S, key: &[u8], steps: &[Step]) -> Result<Outcome, Failure> {
        self.run(store, &Request { key, steps, needs_index: true, is_transaction: true, began: (self.now)() }).await
    }

    async fn run(&self, store: &S, request: &Request<'_>) -> Result<Outcome, Failure> {
        self.check_is_not_session(request.key)?;

        let outcome = loop {
            match self.attempt(store, request).await? {
                Attempt::Done(outcome) => break outcome,
                Attempt::Conflict => {}
                Attempt::Delayed(rest) => store.pause(rest).await,
            }
        };

        // The session may have ended while the write was under way, and its lock delay may be running already.
        if let Some(id) = request.steps.iter().rev().find_map(Step::acquirer)
            && outcome.is_ok()
            && self.claim_of(store, id).await?.is_none()
        {
            return Err(Failure::InvalidSession(id.to_string()));
        }
        Ok(outcome)
    }

    async fn attempt(&self, store: &S, request: &Request<'_>) -> Result<Attempt, Failure> {
        let Request { key, steps, .. } = *request;
        let _turn = self.write_queue(key).lock().await;
        let Some(before) = self.read_before_write(store, request).await? else { return Ok(Attempt::Conflict) };
        if is_changing_hands(steps, &before.situation) && (self.now)() < request.began + HANDOVER_TIME {
            return Ok(Attempt::Delayed(HANDOVER_POLL));
        }

        let start = self.indexes.lock().begin_read();
        let plan = match transaction::plan(steps, before.situation.clone()) {
            Verdict::Commit(plan) => plan,
            Verdict::Wait(rest) => return Ok(Attempt::Delayed(rest)),
            Verdict::Refuse(refusal) => {
                let is_current = self.confirm_unchanged(store, request, &before).await?;
                return Ok(if is_current { Attempt::Done(Err(refusal)) } else { Attempt::Conflict });
            }
        };

        // The Content-Type of a locked key has no room for an index, and its lock can end without a write.
        let is_unlocked = plan.after.stored.as_ref().is_some_and(|key| key.holder == Holder::Nobody);
        let stores_index = request.is_transaction && plan.changes_key && is_unlocked;
        let index = stores_index.then(|| self.indexes.lock().next_index(clock::wall_micros()));

        let Some(etag) = self.commit(store, request, &before, &plan, index).await? else {
            return Ok(Attempt::Conflict);
        };
        if steps.iter().any(Step::affects_lock) {
            self.sweep_after_write(store, key, plan.after.holder());
        }
        let results =
            if request.needs_index { self.results_of(key, &before, plan, (&etag, index), start) } else { Vec::new() };
        Ok(Attempt::Done(Ok(results)))
    }

    /// Returns `None` if the reads must be repeated.
    async fn read_before_write(&self, store: &S, request: &Request<'_>) -> Result<Option<Before>, Failure> {
        let Request { key, steps, .. } = *request;
        self.settle(store, &Subject::Key(key.to_vec())).await?;

        let start = self.indexes.lock().begin_read();
        let entry = store.get(key).await?;
        let consults_record = steps.iter().any(Step::affects_lock) && !self.skips(Safeguard::RecordClaims);
        let record = match if consults_record { self.read_record(store, key).await } else { Ok(None) } {
            // Such a token can still delete unlocked keys. For any other, it fails to read the session.
            Err(Failure::Denied(Denial::Sessions, _)) => None,
            record => record?,
        };

        let recorded = record.as_ref().map(|stored| stored.record.claim);
        let claims = entry.iter().filter_map(|entry| self.claim_in(entry)).chain(recorded);
        let sessions = self.states_of(store, claims.collect()).await?;
        for session in sessions.values() {
            if let SessionState::Unmarked(denied) = session
                && has_write(steps)
            {
                return Err(denied.clone());
            }
        }

        let mut situation = Situation {
            stored: entry.as_ref().map(|entry| self.state_of(entry, &sessions)),
            recorded: recorded.map_or(Holder::Nobody, |claim| self.holder(claim, &sessions[&claim.session])),
            index: None,
            new_claims: BTreeMap::new(),
        };
        if request.needs_index {
            let etag = entry.as_ref().map(|entry| entry.etag.as_str());
            let stored = entry.as_ref().and_then(Entry::stored_index);
            let Some(index) = self.index_of(key, etag.zip(situation.visible()), stored, start) else { return Ok(None) };
            situation.index = Some(index);
        }
        for id in steps.iter().filter_map(Step::acquirer) {
            situation.new_claims.extend(self.claim_of(store, id).await?.map(|claim| (id, claim)));
        }
        Ok(Some(Before { entry, record, situation }))
    }

    /// For a request that leaves the key as it is. Returns whether its response still holds.
    async fn confirm_unchanged(&self, store: &S, request: &Request<'_>, before: &Before) -> Result<bool, Failure> {
        if has_write(request.steps) {
            self.check_may_write(store, request.key).await?;
        }
        // The key and its session were read at different times, and fit together only if the key is unchanged.
        Ok(before.situation.holder().claim().is_none() || store.get(request.key).await? == before.entry)
    }

    /// Writes the key and its record as far as they change. Returns the key's ETag, or `None` after a conflict.
    async fn commit(
        &self,
        store: &S,
        request: &Request<'_>,
        before: &Before,
        plan: &Plan,
        index: Option<u64>,
    ) -> Result<Option<String>, Failure> {
        let Request { key, steps, .. } = *request;
        let etag = before.entry.as_ref().map(|entry| entry.etag.as_str());
        let obsolete_record = before.record.as_ref().filter(|_| plan.after.holder().is_free());
        // A token that may only read the sessions must fail before it has deleted the key.
        let deletes = steps.iter().any(|step| matches!(step, Step::Write(Write::Delete { .. })));
        if obsolete_record.is_some() && deletes {
            self.check_may_write(store, &self.sessions.claim_key_of(key)).await.map_err(Failure::on_sessions)?;
        }

        if !plan.changes_key {
            if !self.confirm_unchanged(store, request, before).await? {
                return Ok(None);
            }
            if let Some(record) = obsolete_record {
                self.check_has_room()?;
                self.remove_record(store, key, record).await?;
                if deletes && store.get(key).await? != before.entry {
                    return Ok(None);
                }
            }
            return Ok(Some(etag.unwrap_or_default().to_owned()));
        }

        let change = plan.after.stored.as_ref().map_or(Change::Delete, |key| {
            let mut content_type = key.metadata().encode(&self.sessions);
            index.into_iter().for_each(|index| metadata::append_index(&mut content_type, index));
            Change::Put { value: key.value.clone(), content_type, ttl: None }
        });
        let acquires = steps.iter().any(|step| step.acquirer().is_some()) && !self.skips(Safeguard::RecordClaims);
        let write = KeyWrite { key, etag, change };
        match (plan.after.holder(), obsolete_record) {
            (Holder::Live(claim), _) if acquires => {
                Box::pin(self.take_lock(store, write, claim, before.record.as_ref())).await
            }
            (_, Some(record)) => Box::pin(self.free_lock(store, write, record)).await,
            _ => Ok(self.write_if_unchanged(store, key, etag, write.change).await?),
        }
    }

    /// Gives the written key an index, with which Terraform makes its next `cas`.
    fn results_of(
        &self,
        key: &[u8],
        before: &Before,
        plan: Plan,
        (etag, stored): (&str, Option<u64>),
        start: ReadStart,
    ) -> Vec<VisibleKey> {
        // If a later state has been seen already, the old index serves as well: a `cas` fails with either.
        let written =
            self.index_of(key, Some(etag).zip(plan.after.visible()), stored, start).or(before.situation.index);
        let number = |result: transaction::StepResult| VisibleKey {
            key: key.to_vec(),
            index: result.index.or(written).unwrap_or_default(),
            state: result.state,
        };
        plan.results.into_iter().map(number).collect()
    }

    /// Returns the claim that a session would put on a key, or `None` if it has ended.
    async fn claim_of(&self, store: &S, session: SessionId) -> Result<Option<Claim>, Failure> {
        match self.session_state(store, session).await? {
            SessionState::Live { settings, .. } => {
                Ok(Some(Claim { session, behavior: settings.behavior, delay_millis: settings.lock_delay_millis }))
            }
            SessionState::Ended { .. } => Ok(None),
            SessionState::Unmarked(denied) => Err(denied),
        }
    }
}

fn has_write(steps: &[Step]) -> bool {
    steps.iter().any(|step| matches!(step, Step::Write(_)))
}

/// Whether only the record says that another session holds the key.
fn is_changing_hands(steps: &[Step], situation: &Situation) -> bool {
    let Holder::Live(recorded) = situation.recorded else { return false };
    let is_own = steps.iter().any(|step| step.lock_session() == Some(recorded.session));
    !is_own && !matches!(situation.holder_in_key(), Holder::Live(_))
}
