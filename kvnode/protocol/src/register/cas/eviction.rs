//! Brings results into the replicas' caches before a proposal evicts them from the key's history.
//!
//! A proposer reports its results once it knows that its proposal is chosen. If it times out or crashes first, they are
//! only in the history, so the proposer that is about to evict them reports them instead. A cache keeps the first report
//! of a serial, and an unchosen one could make a retry look new. That proposer therefore first has the history chosen
//! again, unless it has kept the ballot under which it was chosen.

use super::{Cas, CasStep, ProposalPurpose};
use crate::register::acceptor::Proposal;
use crate::register::history::{EvictedResults, micros_to_seconds};
use crate::register::result_cache::CachedResults;

impl Cas {
    /// Sets the serials of the key that this node's cache covers. Call it before [`Cas::on_prepared`] and
    /// [`Cas::resume`], and send what [`Cas::take_news`] returns before each vote.
    pub fn set_cache_coverage(&mut self, coverage: CachedResults) {
        self.cache_coverage = Some(coverage);
    }

    /// Returns the results in `latest`, if this operation could evict recent ones that the cache lacks.
    pub(super) fn uncached_results(&self, latest: &Proposal, now_micros: u64) -> Option<EvictedResults> {
        let coverage = self.cache_coverage.as_ref()?;
        let history = self.history_of(latest, now_micros);

        let updates = self.batch.iter().flat_map(|batch| &batch.updates);
        let names = updates.filter_map(|update| update.name).chain(self.change.history_name());
        let slots: Vec<_> = names.map(|name| name.slot).collect();
        let at_risk = history.recent_serials_evicted_by(&slots, micros_to_seconds(now_micros))?;
        if coverage.covers(at_risk) { None } else { Some(history.snapshot_for_caches()) }
    }

    /// Returns the vote that must precede this operation's proposal, if any. The record of `latest` must be on a quorum,
    /// because the vote omits it.
    pub(super) fn cache_before_evicting(&mut self, latest: &Proposal, now_micros: u64) -> Option<CasStep> {
        let results = self.uncached_results(latest, now_micros)?;
        let is_known_chosen = self.kept_ballot.is_some();
        if is_known_chosen {
            self.results_to_cache = Some(results);
            return None;
        }

        self.evicted_results = Some(results);
        Some(self.accept(ProposalPurpose::Finish, Proposal { record: None, ..latest.clone() }))
    }
}
