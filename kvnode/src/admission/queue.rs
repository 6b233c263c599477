//! Decides when one token's requests of one kind start, while they must take turns.
//!
//! A request starts at once if the running work is below the `window`, so a light token does not wait. A busy token's
//! backlog waits here in order, and other tokens pass it. The next request starts as soon as one ends, so the node is
//! never left idle. This is a state machine: the caller supplies the time, and wakes the requests that have started.

use std::collections::BTreeMap;
use std::time::Duration;

use super::window::{MIN_WINDOW, Window};

/// A request that has run this long probably waits for a replica, and no longer counts against the window.
pub(super) const STALL_TIME: Duration = Duration::from_millis(250);
/// The same for a request that fills a window by itself, and can take that long on a slow node.
const LARGE_STALL_TIME: Duration = Duration::from_secs(1);
/// The assumed size of responses until one has been seen. It makes a flood begin with four requests.
const FIRST_RESPONSE_ESTIMATE: usize = MIN_WINDOW / 4;
/// Larger results count as this size, so that one long count does not distort the estimates for long.
const MAX_RESPONSE_ESTIMATE: usize = 8 * MIN_WINDOW;
/// Number of responses over which their size is averaged.
const AVERAGED_RESPONSES: usize = 8;

/// Running and waiting requests, by ids that follow their arrival. `W` wakes a waiting request.
#[derive(Debug)]
pub(super) struct TurnQueue<W> {
    window: Window,
    next_id: u64,
    /// The work of each waiting request, without its response.
    waiting: BTreeMap<u64, (usize, W)>,
    running: BTreeMap<u64, RunningRequest>,
    stalled: BTreeMap<u64, RunningRequest>,
    /// The sum of the running requests' estimates.
    running_work: usize,
    /// A moving average, because the size of a response is known only afterwards.
    response_bytes: Option<usize>,
}

#[derive(Debug)]
struct RunningRequest {
    began: Duration,
    request_work: usize,
    /// The work including the expected response.
    estimate: usize,
}

impl RunningRequest {
    fn has_stalled(&self, now: Duration) -> bool {
        now >= self.began + if self.estimate < MIN_WINDOW { STALL_TIME } else { LARGE_STALL_TIME }
    }
}

impl<W> Default for TurnQueue<W> {
    fn default() -> Self {
        Self {
            window: Window::default(),
            next_id: 0,
            waiting: BTreeMap::new(),
            running: BTreeMap::new(),
            stalled: BTreeMap::new(),
            running_work: 0,
            response_bytes: None,
        }
    }
}

impl<W> TurnQueue<W> {
    /// Adds a waiting request and returns its id.
    pub(super) fn push(&mut self, request_work: usize, waker: W) -> u64 {
        self.next_id += 1;
        self.waiting.insert(self.next_id, (request_work, waker));
        self.next_id
    }

    /// Starts the first waiting request if the window has any room, and returns its waker and its estimated work. Call
    /// it until it returns `None` after each change, and from time to time while requests wait.
    pub(super) fn start_next(&mut self, now: Duration) -> Option<(W, usize)> {
        // A request that has run for long probably waits for a replica, so it no longer counts against the window.
        while let Some(stalled) = self.running.first_entry().filter(|oldest| oldest.get().has_stalled(now)) {
            let (id, request) = stalled.remove_entry();
            self.running_work -= request.estimate;
            self.stalled.insert(id, request);
        }
        if self.running_work >= self.window.limit(now) {
            return None;
        }
        let (id, (request_work, waker)) = self.waiting.pop_first()?;
        let estimate = request_work + self.response_bytes.unwrap_or(FIRST_RESPONSE_ESTIMATE);
        self.running.insert(id, RunningRequest { began: now, request_work, estimate });
        self.running_work += estimate;
        Some((waker, estimate))
    }

    /// Removes a request that never ran. It says nothing about latencies or sizes.
    pub(super) fn cancel(&mut self, id: u64) {
        self.waiting.remove(&id);
        self.remove_started(id);
    }

    /// Removes a request that has run. Its response size updates the estimate for later ones, and its latency resizes
    /// the window.
    pub(super) fn finish(&mut self, id: u64, response_bytes: usize, now: Duration) {
        let response_bytes = response_bytes.min(MAX_RESPONSE_ESTIMATE);
        let average = self.response_bytes.unwrap_or(response_bytes);
        let moving_average = ((AVERAGED_RESPONSES - 1) * average + response_bytes) / AVERAGED_RESPONSES;
        self.response_bytes = Some(moving_average);

        if let Some(request) = self.remove_started(id) {
            let took = now.saturating_sub(request.began);
            let has_backlog = !self.waiting.is_empty();
            self.window.observe(request.request_work + response_bytes, took, has_backlog);
        }
    }

    fn remove_started(&mut self, id: u64) -> Option<RunningRequest> {
        let Some(request) = self.running.remove(&id) else { return self.stalled.remove(&id) };
        self.running_work -= request.estimate;
        Some(request)
    }

    /// Returns the number of running requests if others wait for them.
    pub(super) fn running_when_full(&self) -> Option<usize> {
        (!self.waiting.is_empty()).then_some(self.running.len())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::admission::window::OPERATION_WORK;

    const MS: Duration = Duration::from_millis(1);

    fn start_all(queue: &mut TurnQueue<u64>, now: Duration) -> Vec<u64> {
        std::iter::from_fn(|| queue.start_next(now)).map(|(id, _)| id).collect()
    }

    /// Adds requests whose wakers are their ids.
    fn push(queue: &mut TurnQueue<u64>, count: u32, work: usize) {
        for _ in 0..count {
            queue.push(work, queue.next_id + 1);
        }
    }

    /// Models 20 s in which clients repeat a request. Each request occupies a first-come server for `service`, and
    /// then travels for `distance`. Returns the share of the unlimited throughput, and the longest wait for the server,
    /// which is what another token would see.
    fn flood(clients: u32, response_bytes: usize, service: Duration, distance: Duration) -> (f64, Duration) {
        let (mut queue, mut ends, mut served) = (TurnQueue::default(), VecDeque::new(), 0);
        let [mut now, mut free_at, mut longest_wait] = [Duration::ZERO; 3];
        push(&mut queue, clients, OPERATION_WORK);
        while now < 20_000 * MS {
            for id in start_all(&mut queue, now) {
                free_at = free_at.max(now) + service;
                longest_wait = longest_wait.max(free_at.saturating_sub(now));
                ends.push_back((id, free_at + distance));
            }
            let (id, end) = ends.pop_front().expect("a request runs whenever one waits");
            (now, served) = (end, served + 1);
            queue.finish(id, response_bytes, now);
            push(&mut queue, 1, OPERATION_WORK);
        }
        ((service.max((service + distance) / clients) * served).div_duration_f64(now), longest_wait)
    }

    #[test]
    fn a_flood_keeps_its_throughput_and_leaves_only_a_short_queue_in_front_of_others() {
        for (response_bytes, service) in [(100, MS / 4), (64 << 10, 2 * MS), (1 << 20, 5 * MS)] {
            for distance in [Duration::ZERO, 2 * MS, 20 * MS] {
                let (kept, wait) = flood(900, response_bytes, service, distance);
                // The smallest window takes up to 16 ms. The target is twice that plus 5 ms, and is overshot by half.
                assert!(kept > 0.9 && wait < 56 * MS + distance, "{service:?}, {distance:?}: {kept}, {wait:?}");
            }
        }
    }

    #[test]
    fn the_window_grows_to_all_clients_if_they_only_wait_for_distant_zones() {
        for response_bytes in [100, 1 << 20] {
            let (kept, _) = flood(128, response_bytes, MS / 100, 50 * MS);
            assert!(kept > 0.9, "{response_bytes}: {kept}");
        }
    }

    #[test]
    fn requests_start_in_order_when_one_finishes_is_cancelled_or_stalls() {
        let mut queue = TurnQueue::default();
        push(&mut queue, 6, 8 * MIN_WINDOW);
        assert_eq!(start_all(&mut queue, Duration::ZERO), [1]);
        queue.cancel(2);
        assert!(start_all(&mut queue, MS).is_empty());
        queue.finish(1, 0, MS);
        assert_eq!(start_all(&mut queue, MS), [3]);
        queue.cancel(3);
        assert_eq!(start_all(&mut queue, MS), [4]);
        assert!(start_all(&mut queue, LARGE_STALL_TIME).is_empty());
        assert_eq!(start_all(&mut queue, LARGE_STALL_TIME + MS), [5]);
        queue.finish(4, 0, LARGE_STALL_TIME + MS);
        assert!(start_all(&mut queue, LARGE_STALL_TIME + MS).is_empty(), "a stalled request makes room only once");
    }

    #[test]
    fn a_token_saves_up_no_window_while_it_is_light_or_idle() {
        for (clients, pause) in [(1, Duration::ZERO), (900, 10_000 * MS)] {
            let mut queue = TurnQueue::default();
            for _ in 0..3600 / clients {
                push(&mut queue, clients, OPERATION_WORK);
                while let Some((id, _)) = queue.start_next(MS) {
                    queue.finish(id, 0, MS);
                }
            }
            push(&mut queue, 900, OPERATION_WORK);
            assert_eq!(start_all(&mut queue, MS + pause).len(), MIN_WINDOW / OPERATION_WORK);
        }
    }
}
