//! The resources that one request holds: memory, an in-flight slot, and a turn to run.
//!
//! Memory is reserved before it is used, for the worst case, and adjusted once the real size is known. A request waits
//! for memory and for its turn until a deadline. It holds a slot meanwhile, which bounds the queues. Dropping the
//! ticket releases everything.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::account::{AdmissionRefusal, NodeCapacity, TokenAccount};
use super::turn::{LARGE_WORK, RequestCost, Turn, WATCH_QUEUE};
use super::window::OPERATION_WORK;
use crate::runtime::clock;

/// Alone, a token gets 16/17 of the slots and 3/4 of the memory. Its watches get half of the memory, so that they leave
/// room for its requests.
const SLOT_ALPHA: usize = 16;
const REQUEST_ALPHA: usize = 3;
const WATCH_ALPHA: usize = 1;
/// If a token has more bytes of large uploads in flight, they take turns even if it is alone or exempt from pacing. They
/// would otherwise overflow the queues to the replicas, and fail after they have used the local disk.
const MAX_UNPACED_UPLOAD_BYTES: usize = 8 << 20;

/// The resources charged to an account for one request or watch.
#[derive(Debug)]
#[must_use = "dropping it gives the share back"]
pub(crate) struct AdmissionTicket {
    account: Arc<TokenAccount>,
    is_watch: bool,
    bytes: usize,
    has_slot: bool,
    /// The work that is known before the request runs, in bytes.
    work: usize,
    /// The size of a large upload, until the request has finished.
    upload: usize,
    /// `None` also while the request runs, if it needed no turn.
    turn: Option<Turn>,
}

/// Counts a request that waits for memory, and its claim, until it is dropped.
struct MemoryWaitGuard<'a> {
    capacity: &'a NodeCapacity,
    claim: usize,
}

impl<'a> MemoryWaitGuard<'a> {
    fn begin(capacity: &'a NodeCapacity, claim: usize) -> Self {
        capacity.waiting.fetch_add(1, Ordering::SeqCst);
        capacity.memory.claimed.fetch_add(claim, Ordering::SeqCst);
        Self { capacity, claim }
    }
}

impl Drop for MemoryWaitGuard<'_> {
    fn drop(&mut self) {
        self.capacity.waiting.fetch_sub(1, Ordering::SeqCst);
        if self.claim > 0 {
            self.capacity.memory.claimed.fetch_sub(self.claim, Ordering::SeqCst);
            self.capacity.wake_waiting();
        }
    }
}

impl AdmissionTicket {
    /// Creates a request's admission ticket, which holds no resources yet.
    pub(crate) fn new(account: Arc<TokenAccount>) -> Self {
        Self { account, is_watch: false, bytes: 0, has_slot: false, work: OPERATION_WORK, upload: 0, turn: None }
    }

    /// An empty ticket for a watch. It needs no in-flight slot, because watchers have their own limit.
    pub(crate) fn for_watch(account: Arc<TokenAccount>) -> Self {
        Self { account, is_watch: true, bytes: 0, has_slot: false, work: OPERATION_WORK, upload: 0, turn: None }
    }

    #[must_use]
    pub(crate) fn account(&self) -> &Arc<TokenAccount> {
        &self.account
    }

    /// Resizes the reservation to `bytes` without waiting. Returns false if the account may not have that much.
    pub(crate) fn try_hold(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes {
            self.hold(bytes);
            return true;
        }
        let memory = &self.account.capacity.memory;
        let held_by_token = &self.account.state.bytes;
        let is_taken = memory.try_take(held_by_token, bytes - self.bytes, self.share_factor());
        if is_taken {
            self.bytes = bytes;
        }
        is_taken
    }

    /// The token may take more memory while it holds at most this many times what stays free.
    fn share_factor(&self) -> usize {
        if self.is_watch { WATCH_ALPHA } else { REQUEST_ALPHA }
    }

    /// Resizes the reservation to `bytes` regardless of the limit, for data that is already in memory.
    pub(crate) fn hold(&mut self, bytes: usize) {
        let capacity = &self.account.capacity;
        let held_by_token = &self.account.state.bytes;
        if bytes > self.bytes {
            capacity.memory.force_take(held_by_token, bytes - self.bytes);
        } else if bytes < self.bytes {
            capacity.memory.release(held_by_token, self.bytes - bytes);
            capacity.wake_waiting();
        }
        self.bytes = bytes;
    }

    /// Resizes the reservation to `bytes`, waiting until the deadline. The size is capped at a fifth of the budget,
    /// which one greedy token always leaves free.
    pub(crate) async fn reserve(&mut self, bytes: usize, deadline: Instant) -> Result<(), AdmissionRefusal> {
        let bytes = bytes.min(self.account.capacity.memory.limit() / 5);
        let must_queue = bytes > self.bytes && self.would_overtake_waiter();
        if !must_queue && self.try_hold(bytes) {
            return Ok(());
        }

        // A waiting request holds a slot, which bounds the queue.
        let had_slot = self.has_slot;
        self.acquire_slot()?;
        let account = Arc::clone(&self.account);
        let reserved = clock::until(deadline, Box::pin(self.wait_for_memory(&account, bytes))).await;
        // Whatever its result, a wait marks the node as short of memory for some time.
        *account.capacity.last_wait.lock() = Some(clock::monotonic_now());
        if !had_slot {
            self.release_slot();
        }
        reserved.ok_or(AdmissionRefusal::Memory)
    }

    /// Whether an earlier request of its token waits for memory, which a stream of small ones would otherwise starve. A
    /// request that holds memory already may go first, since the others may be waiting for that.
    fn would_overtake_waiter(&self) -> bool {
        let queue = &self.account.state.memory_queues[usize::from(self.is_watch)];
        self.bytes == 0 && self.account.capacity.waiting.load(Ordering::Relaxed) > 0 && queue.try_lock().is_err()
    }

    /// Waits until the reservation can grow to `bytes`. A token's requests wait in one queue, its watches in another.
    async fn wait_for_memory(&mut self, account: &TokenAccount, bytes: usize) {
        let _head_of_queue = account.state.memory_queues[usize::from(self.is_watch)].lock().await;
        let capacity = &*account.capacity;
        let held_by_token = &account.state.bytes;
        let amount = bytes - self.bytes;

        // A token that holds less than it asks for claims the amount, so that busier tokens leave it free.
        let has_claim = held_by_token.load(Ordering::SeqCst) < amount;
        let _waiting = MemoryWaitGuard::begin(capacity, if has_claim { amount } else { 0 });
        loop {
            // The subscription comes first, so that memory freed right after a failed attempt still wakes this task.
            let freed = capacity.freed.notified();
            let is_taken = if has_claim {
                // A claimant leaves 0 bytes for other claims, or claimants would block each other.
                capacity.memory.try_take_beside_claims(held_by_token, amount, self.share_factor(), 0)
            } else {
                capacity.memory.try_take(held_by_token, amount, self.share_factor())
            };
            if is_taken {
                self.bytes = bytes;
                return;
            }
            freed.await;
        }
    }

    /// Declares work beyond one small operation, before the request starts.
    pub(crate) fn add_work(&mut self, bytes: usize) {
        self.work += bytes;
    }

    /// Declares the work of sending the request's values to the replicas.
    pub(crate) fn add_upload(&mut self, bytes: usize) {
        self.add_work(bytes);
        if bytes >= LARGE_WORK {
            self.upload += bytes;
            self.account.state.upload_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn has_excess_upload(&self) -> bool {
        self.upload > 0 && self.account.state.upload_bytes.load(Ordering::Relaxed) > MAX_UNPACED_UPLOAD_BYTES
    }

    /// Takes an in-flight slot and, if the token shares the node or uploads much, waits for a turn until the deadline.
    /// Fails with `Paced` if the turn does not come in time.
    pub(crate) async fn start(
        &mut self,
        cost_class: RequestCost,
        now: Instant,
        deadline: Instant,
    ) -> Result<(), AdmissionRefusal> {
        self.acquire_slot()?;
        let is_node_shared = self.account.record_presence(now);
        let must_take_turns = is_node_shared || self.has_excess_upload();
        if must_take_turns && self.turn.is_none() {
            let queue = if self.is_watch { WATCH_QUEUE } else { cost_class as usize };
            let turn = Box::pin(Turn::take(Arc::clone(&self.account), queue, self.work, deadline)).await;
            self.turn = Some(turn.ok_or(AdmissionRefusal::Paced)?);
        }
        Ok(())
    }

    /// Moves `bytes` of the reservation to a new ticket, for data that may outlive the request.
    pub(crate) fn split_off(&mut self, bytes: usize) -> Self {
        let mut other = Self::new(Arc::clone(&self.account));
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        other.bytes = bytes;
        other
    }

    /// Records the size of the result, which predicts the work of the token's next requests.
    pub(crate) fn note_response(&mut self, bytes: usize) {
        if let Some(turn) = &mut self.turn {
            turn.note_response(bytes);
        }
    }

    /// Releases the slot and the turn, but keeps the memory.
    pub(crate) fn finish(&mut self) {
        self.turn = None;
        if self.upload > 0 {
            self.account.state.upload_bytes.fetch_sub(std::mem::take(&mut self.upload), Ordering::Relaxed);
        }
        self.release_slot();
    }

    fn acquire_slot(&mut self) -> Result<(), AdmissionRefusal> {
        if self.has_slot || self.is_watch {
            return Ok(());
        }
        self.has_slot = self.account.capacity.request_slots.try_take(&self.account.state.request_slots, 1, SLOT_ALPHA);
        if self.has_slot { Ok(()) } else { Err(AdmissionRefusal::Requests) }
    }

    fn release_slot(&mut self) {
        if std::mem::take(&mut self.has_slot) {
            self.account.capacity.request_slots.release(&self.account.state.request_slots, 1);
        }
    }
}

impl Drop for AdmissionTicket {
    fn drop(&mut self) {
        self.finish();
        self.hold(0);
    }
}
