//! Runs scans on the blocking pool, a few at a time, for this node's coordinator and its peers alike.
//!
//! A scan holds a page of up to 3 MiB and a thread. The limit bounds both, however many listings, watches and transfers
//! ask at once; the others wait in order until their deadline.
//!
//! Listings read the store's key index, and their short pages need neither a thread nor a permit. Repairs and
//! transfers always read the engine, because they must notice lost and corrupt records.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::key::Partitioner;
use protocol::ring::epoch::RingEpoch;
use tokio::sync::{Semaphore, oneshot};

use super::replica_sets::ReplicaSets;
use super::{local, summaries};
use crate::node::membership::clocks;
use crate::node::membership::members::Members;
use crate::node::parts::NodeParts;
use crate::peer::{PeerReply, ScanRequest};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::runtime::tasks::Tasks;
use crate::storage::{IndexBuild, PageOptions, ScanPage, Storage, WriteError};

/// Maximum number of concurrent scans: enough to overlap disk reads.
const MAX_SCANS: usize = 8;
/// Maximum number of items in a listing's page, regardless of the request: the API's limit, and one for the cursor.
const MAX_ITEMS: usize = 1001;
/// The pause between steps of the index build, which leaves disk and CPU to requests.
const BUILD_PAUSE: Duration = Duration::from_millis(1);
/// The delay before a failed index build may start again.
const BUILD_RETRY: Duration = Duration::from_secs(60);

/// The kind of data that a scan reads.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) enum ScanKind {
    Records,
    Votes,
    /// The summaries of live keys in the partitions of a ring.
    Summary(Partitioner),
}

impl ScanKind {
    /// Returns what a `Scan` request asks for. A node without a ring refuses either kind.
    pub(in crate::node) fn of_scan(request: &ScanRequest, ring: Option<&RingEpoch>) -> Self {
        match ring {
            Some(ring) if request.has(ScanRequest::SUMMARY) => Self::Summary(*ring.partitioner()),
            _ => Self::Records,
        }
    }
}

/// The scans of this replica. Cheap to clone; clones share the limit.
#[derive(Clone)]
pub(in crate::node) struct ScanRunner {
    storage: Storage,
    tasks: Tasks,
    members: Arc<Members>,
    permits: Arc<Semaphore>,
    pub(in crate::node) replica_sets: Arc<ReplicaSets>,
}

impl ScanRunner {
    pub(super) fn new(parts: &NodeParts, members: &Arc<Members>) -> Self {
        let storage = parts.storage.clone();
        let tasks = parts.tasks.clone();
        let members = Arc::clone(members);
        Self { storage, tasks, members, permits: Arc::new(Semaphore::new(MAX_SCANS)), replica_sets: Arc::default() }
    }

    /// Returns a listing's page if the key index can supply it cheaply enough for the event loop. A miss may start a
    /// build of the index.
    pub(super) fn short_page(&self, request: &ScanRequest) -> Option<PeerReply> {
        let options = listing_options(request, || clocks::time_lower_bound_micros(&self.members))?;
        let page = self.storage.short_indexed_page(&request.partitions, &request.start, &request.end, options);
        // Once enough listings have missed the index, the whole store is indexed in the background.
        if page.is_none() && self.storage.is_whole_index_due() {
            self.start_index_build();
        }
        page.map(|page| self.reply_to_listing(request, options, page))
    }

    /// Returns a count's summary if that is cheap enough for the event loop.
    pub(super) fn short_summary(&self, partitioner: Partitioner, request: &ScanRequest) -> Option<PeerReply> {
        summaries::read_short(&self.storage, partitioner, request, clocks::time_lower_bound_micros(&self.members))
    }

    /// Indexes the whole store in the background, unless that index exists or would not fit.
    pub(in crate::node) fn start_index_build(&self) {
        if let Some(build) = self.storage.begin_index() {
            self.tasks.spawn("index", build_index(build, self.storage.clone(), self.tasks.clone()));
        }
    }

    /// Turns a page into the reply. If the listing walks many keys and a permit is free, the keys that follow are
    /// loaded into the index in the background.
    fn reply_to_listing(&self, request: &ScanRequest, options: PageOptions, page: ScanPage) -> PeerReply {
        if let Some(start) = self.storage.take_read_ahead(&page, options)
            && let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned()
        {
            let storage = self.storage.clone();
            let ScanRequest { partitions, end, .. } = request.clone();
            self.tasks.spawn_blocking("read ahead", move || {
                let _permit = permit;
                storage.fill_index(&partitions, &start, &end, options);
            });
        }
        PeerReply::Scanned { items: page.items, more: page.more }
    }

    /// Reads one page; none if the deadline comes first, for example because the disk hangs.
    pub(super) async fn page(&self, kind: ScanKind, request: ScanRequest, deadline: Instant) -> Option<PeerReply> {
        if matches!(kind, ScanKind::Votes) && Safeguard::VoteScanBarrier.is_on() {
            // The scan waits for the store's queue to drain. A queued vote of the previous epoch may still decide a
            // write, so the replica that copies the votes must get it.
            let (done, settled) = oneshot::channel();
            self.storage.settle(move |outcome| drop(done.send(outcome)));
            let barrier_result = clock::until(deadline, settled).await?.ok()?;
            // The two errors for lack of space are harmless, because they too arrive only after every earlier vote.
            match barrier_result {
                Ok(()) | Err(WriteError::DiskFull | WriteError::BelowFloor) => {}
                Err(error) => return Some(PeerReply::Refused(local::to_refusal(&error))),
            }
        }

        let permit = clock::until(deadline, Arc::clone(&self.permits).acquire_owned()).await?.ok()?;
        let runner = self.clone();
        let now = clocks::time_lower_bound_micros(&self.members);
        let scanned = self.tasks.run_blocking("scan", move || {
            let _permit = permit;
            match kind {
                ScanKind::Records => runner.scan_records(&request, now),
                ScanKind::Votes => local::scan_votes(&runner.storage, &request),
                ScanKind::Summary(partitioner) => summaries::read(&runner.storage, partitioner, &request, now),
            }
        });
        clock::until(deadline, scanned).await?
    }

    /// Reads a page from the key index if it is for a listing and the index has it, and otherwise from the engine.
    fn scan_records(&self, request: &ScanRequest, now: u64) -> PeerReply {
        if let Some(options) = listing_options(request, || now)
            && let Some(page) = self.storage.indexed_page(&request.partitions, &request.start, &request.end, options)
        {
            return self.reply_to_listing(request, options, page);
        }
        local::scan(&self.storage, request, now)
    }
}

/// Returns the page options for a listing or a watch, which are the only scans that set a byte limit. Returns `None`
/// for a scan that must read the engine: one without that limit, or one that asks for corrupt records to be marked.
fn listing_options(request: &ScanRequest, now: impl FnOnce() -> u64) -> Option<PageOptions> {
    // `limit` packs both limits and the flags. With all bits set, it means "as many as possible".
    let is_unlimited = request.limit == u32::MAX;
    let lacks_byte_limit = is_unlimited || request.max_bytes() == usize::MAX;
    if lacks_byte_limit || request.has(ScanRequest::MARK_CORRUPT) {
        return None;
    }
    Some(PageOptions {
        max_bytes: request.max_bytes(),
        live_at: request.has(ScanRequest::LIVE_ONLY).then(now),
        ..PageOptions::new(request.max_items().clamp(1, MAX_ITEMS), request.with_values)
    })
}

/// Builds the key index in steps on the blocking pool, and pauses between them.
async fn build_index(mut build: IndexBuild, storage: Storage, tasks: Tasks) {
    loop {
        let run_step = move || (build.step(), build);
        let Some((step_result, returned_build)) = tasks.run_blocking("index", run_step).await else { return };
        build = returned_build;

        match step_result {
            Ok(is_finished) => {
                if is_finished {
                    return storage.finish_index(build);
                }
                clock::sleep(BUILD_PAUSE).await;
            }
            Err(error) => {
                tracing::warn!(%error, "the key index could not be built for all keys; it keeps the ranges that are listed");
                // No other build can start until `build` is dropped, so this sleep delays the retry.
                return clock::sleep(BUILD_RETRY).await;
            }
        }
    }
}
