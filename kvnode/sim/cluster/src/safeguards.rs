//! Proves that the checks notice a missing safeguard: finds a plan that fails without it and passes with it.
//!
//! The switches are in the daemon's own sources; see `kvnode/src/runtime/safeguard.rs`.

use kvsim_daemon::Safeguard;

use crate::plan::Plan;
use crate::run::{self, RuleViolation, TraceDetail};

const ALL_SAFEGUARDS: [Safeguard; 88] = [
    Safeguard::FencedHints,
    Safeguard::EmptiedOnReturn,
    Safeguard::CopyPastCorrupt,
    Safeguard::ConfirmedClocks,
    Safeguard::SettledExpiry,
    Safeguard::UnsettledValuesStay,
    Safeguard::EpochInEtags,
    Safeguard::UnknownRetries,
    Safeguard::OldCursorsReset,
    Safeguard::RefusalBeforeQueue,
    Safeguard::Fence,
    Safeguard::TwoSources,
    Safeguard::OldSet,
    Safeguard::NewSet,
    Safeguard::MergeBeforeVote,
    Safeguard::VotesMove,
    Safeguard::RecordBeforeVotes,
    Safeguard::TombstonesMove,
    Safeguard::PromiseCheck,
    Safeguard::Reproposal,
    Safeguard::OperationIds,
    Safeguard::Fingerprints,
    Safeguard::RequestInId,
    Safeguard::FloorAtMerge,
    Safeguard::HintsOfReplicasOnly,
    Safeguard::TwoPhaseCollection,
    Safeguard::ExpiryKeepsStamp,
    Safeguard::RingVotes,
    Safeguard::SyncBeforeAck,
    Safeguard::AntiEntropy,
    Safeguard::SyncBeforeReuse,
    Safeguard::TotalsInEveryBatch,
    Safeguard::ScrubRecounts,
    Safeguard::HardFloor,
    Safeguard::DiskReserve,
    Safeguard::RefusalForFullReplicas,
    Safeguard::ReadFromFullReplicas,
    Safeguard::KeptBallotReads,
    Safeguard::RoundZeroOwner,
    Safeguard::RoundZeroOwnVote,
    Safeguard::AgreeingPromises,
    Safeguard::OwnVoteFirst,
    Safeguard::MajorityOfTwo,
    Safeguard::OutbidStoresNothing,
    Safeguard::DecidedRecordOnQuorum,
    Safeguard::VoteScanBarrier,
    Safeguard::LateOwnVote,
    Safeguard::ContendedKeys,
    Safeguard::ForwardHedging,
    Safeguard::HedgeKeepsName,
    Safeguard::HedgedRefusals,
    Safeguard::OutbidVotesEnd,
    Safeguard::RepeatedHedges,
    Safeguard::DirectPuts,
    Safeguard::IssueTimes,
    Safeguard::IssueTimeRange,
    Safeguard::RecordedRefusals,
    Safeguard::SessionKeepsTime,
    Safeguard::EvictionMark,
    Safeguard::ContiguousResults,
    Safeguard::IssueHorizon,
    Safeguard::SavedResults,
    Safeguard::ReportedByQuorum,
    Safeguard::FreshReports,
    Safeguard::ReadAfterFeedGap,
    Safeguard::HealthFromOutcomes,
    Safeguard::StoreFilesChecked,
    Safeguard::ZoneClockVotes,
    Safeguard::ErasedValuesRestored,
    Safeguard::ErasuresInFeed,
    Safeguard::SettledBeforeGc,
    Safeguard::OrphanedVotesDropped,
    Safeguard::ReadsSpareGc,
    Safeguard::SlowCommitsFail,
    Safeguard::VotedWritesCount,
    Safeguard::CachedBeforeEviction,
    Safeguard::OwnCopyLast,
    Safeguard::OffersAboveOwnVersion,
    Safeguard::OffersCompared,
    Safeguard::BothRefusals,
    Safeguard::UnsettledPutsCompleted,
    Safeguard::LatePutsRefused,
    Safeguard::NoOffersOnBusyKeys,
    Safeguard::OffersSentAtOnce,
    Safeguard::FirstHorizon,
    Safeguard::LivenessChallenges,
    Safeguard::RestoredBelowClients,
    Safeguard::SummariesCompared,
];

pub(crate) fn parse(name: &str) -> Result<Safeguard, String> {
    let found = ALL_SAFEGUARDS.into_iter().find(|safeguard| format!("{safeguard:?}") == name);
    found.ok_or_else(|| format!("no such safeguard; choose one of {ALL_SAFEGUARDS:?}"))
}

/// Returns the seed and violations of the first plan that fails only without the safeguard.
pub(crate) fn refute(safeguard: Safeguard, mut plans: impl Iterator<Item = Plan>) -> Option<(u64, Vec<RuleViolation>)> {
    plans.find_map(|plan| {
        let seed = plan.seed;
        let without = Some(safeguard);
        let violations = run::execute(Plan { without, ..plan.clone() }, TraceDetail::Nothing).violations;
        let is_the_cause = !violations.is_empty() && run::execute(plan, TraceDetail::Nothing).violations.is_empty();
        is_the_cause.then_some((seed, violations))
    })
}
