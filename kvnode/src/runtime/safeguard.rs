//! The safeguards that the simulator can switch off, one at a time, to prove that its checks notice.
//!
//! In the daemon [`Safeguard::is_on`] is the constant `true`, so the compiler removes the other branch. Only the
//! simulator's own `runtime` has a switch. `docs/internals/simulator.md` says how each one is tested.

/// A rule without which some schedule breaks a guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A stale or not yet rebuilt partition is not used to validate hints, and is not pushed.
    FencedHints,
    /// A partition that returns to a node is emptied before the node serves it.
    EmptiedOnReturn,
    /// A copy that has too few intact sources skips corrupt records.
    CopyPastCorrupt,
    /// Values expire only by a clock that another node has confirmed.
    ConfirmedClocks,
    /// A read settles pending proposals before it reports a value as expired.
    SettledExpiry,
    /// Background expiry keeps a value whose votes are not settled.
    UnsettledValuesStay,
    /// The stamp of a conditional write depends on the epoch.
    EpochInEtags,
    /// A failed write with an idempotency key has an unknown outcome.
    UnknownRetries,
    /// A watcher whose cursor is older than the kept expiries gets a reset.
    OldCursorsReset,
    /// A conditional write that cannot reach enough replicas is refused before it queues.
    RefusalBeforeQueue,
    /// Replicas refuse requests of other epochs.
    Fence,
    /// A partition is copied from every replica that may hold the last copy of a write.
    TwoSources,
    /// While a replica moves, its old node takes part in quorums.
    OldSet,
    /// While a replica moves, its new node takes part in quorums.
    NewSet,
    /// A replaced node serves a partition only after it has copied it.
    MergeBeforeVote,
    /// Votes are copied with their partition.
    VotesMove,
    /// A vote that no longer holds its record is copied after that record.
    RecordBeforeVotes,
    /// A copy includes the tombstones below the GC horizon.
    TombstonesMove,
    /// A replica accepts no proposal below the ballot that it promised.
    PromiseCheck,
    /// A proposer finishes the proposal that another one left.
    Reproposal,
    /// Proposals remember idempotency keys.
    OperationIds,
    /// The result of a conditional write is replayed only to a request with the same fingerprint.
    Fingerprints,
    /// The id of a write with an `Idempotency-Key` depends on the whole request.
    RequestInId,
    /// Hints from before the GC horizon are dropped, unless the local replica still holds their record.
    FloorAtMerge,
    /// Leftover data of a partition that moved away is not used to validate hints, and is not pushed.
    HintsOfReplicasOnly,
    /// A GC horizon is enforced only after a full repair on every node.
    TwoPhaseCollection,
    /// An expired value leaves a tombstone with its stamp.
    ExpiryKeepsStamp,
    /// Voters remember their votes on the next epoch.
    RingVotes,
    /// A write is acknowledged only after its sync.
    SyncBeforeAck,
    /// Replicas compare their digests every few seconds.
    AntiEntropy,
    /// A half of the write-ahead log is reused only after the engine has synced its rows.
    SyncBeforeReuse,
    /// A batch that changes the numbers of records and tombstones stores them.
    TotalsInEveryBatch,
    /// A scrub corrects the record and tombstone counts.
    ScrubRecounts,
    /// No value or hint is stored below the hard floor.
    HardFloor,
    /// A node keeps disk space in reserve.
    DiskReserve,
    /// A value is sent to no replica if too many are known to be full.
    RefusalForFullReplicas,
    /// A read that cannot write back to full replicas is repeated with them as its quorum.
    ReadFromFullReplicas,
    /// A proposer with a kept ballot still reads the newest version from a quorum.
    KeptBallotReads,
    /// Only a key's first replica proposes in round 0.
    RoundZeroOwner,
    /// A proposer uses round 0 only if its own replica has no vote on the key.
    RoundZeroOwnVote,
    /// Promises replace the read only if they all report the same version.
    AgreeingPromises,
    /// A proposer asks for deciding votes only after its own vote is granted and durable.
    OwnVoteFirst,
    /// A vote decides only where two votes are a majority.
    MajorityOfTwo,
    /// A replica that refuses a deciding vote does not store its record.
    OutbidStoresNothing,
    /// The response to a decided write waits until its record is on a quorum in two zones.
    DecidedRecordOnQuorum,
    /// A scan of votes waits for the votes that are queued for the disk.
    VoteScanBarrier,
    /// A proposer does not wait for its own vote if its disk is slow.
    LateOwnVote,
    /// Replicas forward the writes of a contended key to one of them.
    ContendedKeys,
    /// Forwarded work goes to the next replica too if the first one is silent.
    ForwardHedging,
    /// All attempts of forwarded work have the same idempotency key.
    HedgeKeepsName,
    /// The refusal of an attempt is ignored once a later attempt was sent.
    HedgedRefusals,
    /// An outbid vote does not wait for a silent replica.
    OutbidVotesEnd,
    /// Every round of a read can be hedged, not only the first.
    RepeatedHedges,
    /// A node coordinates a put itself, even if it is not a replica of the key.
    DirectPuts,
    /// Proposers use the client's issue time instead of each attempt's arrival time.
    IssueTimes,
    /// The entry node rejects an issue time that is too old or in the future.
    IssueTimeRange,
    /// The history stores the refusals of conditional writes too.
    RecordedRefusals,
    /// A result that replaces an earlier one of its session keeps the higher issue time.
    SessionKeepsTime,
    /// A request without a stored result is new only if it was issued after all evicted ones.
    EvictionMark,
    /// Cached results count only if they have no gap.
    ContiguousResults,
    /// A request is never new if tombstone GC may have dropped its result.
    IssueHorizon,
    /// Cached results survive a graceful restart.
    SavedResults,
    /// A watcher gets the local record without a read only if a quorum reported exactly its version.
    ReportedByQuorum,
    /// Version reports count only if they were requested after the key's watchers had caught up.
    FreshReports,
    /// A watcher of one key reads it after a new epoch, and when a replica's feed starts, fails or has a gap.
    ReadAfterFeedGap,
    /// A node derives its health from the outcomes of its commits, requests and self-tests.
    HealthFromOutcomes,
    /// A store whose files are no longer in the data directory refuses writes.
    StoreFilesChecked,
    /// Each zone has one vote on the time, and keeps it while it is down.
    ZoneClockVotes,
    /// A repair restores a live value that a replica erased as expired.
    ErasedValuesRestored,
    /// A value that is erased within an hour of its expiry appears in the change feed.
    ErasuresInFeed,
    /// Each replica settles its unfinished conditional writes before a GC horizon is enforced.
    SettledBeforeGc,
    /// GC drops the votes of keys that have no record.
    OrphanedVotesDropped,
    /// A read asks further replicas before it writes back a tombstone that GC may have dropped.
    ReadsSpareGc,
    /// After a slow self-test, commits count as failing until one is prompt again.
    SlowCommitsFail,
    /// Health counts the results of conditional writes and updates, and not only those of plain writes.
    VotedWritesCount,
    /// A proposal evicts recent results only once they are cached.
    CachedBeforeEviction,
    /// A coordinator stores a put, or a hint of it, only after a peer has.
    OwnCopyLast,
    /// An offer is stamped above the coordinator's own version.
    OffersAboveOwnVersion,
    /// A replica refuses an offer if it has a higher stamp.
    OffersCompared,
    /// An offered put gets a new stamp only if neither peer has stored it.
    BothRefusals,
    /// A replica completes the puts that their coordinator does not report as settled.
    UnsettledPutsCompleted,
    /// A replica drops a put that reaches its disk long after its deadline.
    LatePutsRefused,
    /// A put takes two rounds while its key is busy.
    NoOffersOnBusyKeys,
    /// The offers of a batch do not wait for the first round of its other puts.
    OffersSentAtOnce,
    /// A new ring's GC horizon is the time of its creation.
    FirstHorizon,
    /// A process counts as a live duplicate only if it answers a ping.
    LivenessChallenges,
    /// A key that is restored without a vote gets a stamp below those of all clients.
    RestoredBelowClients,
    /// A count lists the partitions whose replicas have different summaries.
    SummariesCompared,
}

impl Safeguard {
    /// Whether the safeguard is enabled. Always true outside the simulator.
    #[inline(always)]
    #[must_use]
    pub(crate) fn is_on(self) -> bool {
        super::disabled_safeguard() != Some(self)
    }
}
