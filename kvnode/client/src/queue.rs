//! The queue of a lock's waiters, which the Python client shares (`docs/adr/0031-clients-hedge-and-queue.md`).
//!
//! A waiter draws a number from a counter, keeps a ticket key alive, and watches the nearest ticket before its own. The
//! queue decides only who tries next. The lock's own key excludes other holders, so if a request to the queue fails,
//! the waiter can safely try the lock out of turn.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvnode_api::key_text;
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResult};
use tokio::task::JoinHandle;

use super::call::ApiCall;
use super::operations::{delete_call, put_call};
use super::{Client, Error, Options, Precondition, PutOptions};
use crate::clock;

const COUNTER_SUFFIX: &[u8] = b".~queue";
const COUNTER_TTL: Duration = Duration::from_secs(86_400);
/// A waiter that dies delays the others for at most this long.
const TICKET_TTL: Duration = Duration::from_secs(6);
const TICKET_RENEWALS_PER_TTL: u32 = 4;
/// Ticket keys are reused, which bounds the tombstones of a busy lock.
const TICKET_KEYS: u64 = 4096;
/// A waiter counts as the first if this many tickets before its own are gone.
const LOOK_BACK: usize = 8;
/// The number of a waiter that is not in the queue. The counter hands out numbers from 1.
const NOT_QUEUED: u64 = 0;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A place in the queue of a lock. Dropping it leaves the queue.
pub(super) struct Ticket {
    client: Client,
    name: Vec<u8>,
    counter: Vec<u8>,
    /// [`NOT_QUEUED`] while this waiter is not in the queue.
    number: u64,
    /// The ETag that the counter has while this waiter is the last one.
    counter_etag: Option<String>,
    renew_at: Instant,
    ahead: Option<u64>,
    is_first: bool,
}

impl Ticket {
    pub(super) fn new(client: &Client, name: &[u8]) -> Self {
        let client = Client { timeout: client.timeout.min(REQUEST_TIMEOUT), ..client.for_locks() };
        let counter = [name, COUNTER_SUFFIX].concat();
        let renew_at = clock::monotonic_now();
        Self {
            client,
            name: name.to_vec(),
            counter,
            number: NOT_QUEUED,
            counter_etag: None,
            renew_at,
            ahead: None,
            is_first: false,
        }
    }

    pub(super) async fn has_waiters(&self) -> bool {
        matches!(self.client.get(&self.counter, Options::default()).await, Ok(Some(_)))
    }

    /// Joins the queue or stays in it. Returns the ticket or lock to wait for, or `None` to try the lock.
    /// A failed request also gives `None`, because trying the lock out of turn is safe. `queue_has_moved` means that
    /// the caller's watch saw the previously awaited key disappear.
    pub(super) async fn find_ahead(&mut self, queue_has_moved: bool) -> Option<Vec<u8>> {
        if self.number == NOT_QUEUED {
            let drawn =
                self.client.send_increment(&self.counter, 1, Some(COUNTER_TTL), Options::default()).await.ok()?;
            self.counter_etag = drawn.required_header(&http::header::ETAG).ok();
            self.number = drawn.text().parse().ok()?;
        }

        if clock::monotonic_now() >= self.renew_at {
            self.put_ticket().await?;
        }

        if self.is_first {
            return None;
        }

        // One read of the known ticket ahead usually saves searching all earlier tickets.
        if !queue_has_moved && let Some(ahead) = self.ahead {
            let results = self.read(&[self.key(ahead)]).await?;
            let is_still_queued = results.iter().any(|result| value_equals(result, ahead));
            if is_still_queued {
                return Some(self.key(ahead));
            }
        }
        self.find_key_to_wait_for().await
    }

    /// Returns the key to wait for: the nearest earlier ticket, or else the lock if it is held. Returns `None` if there
    /// is neither, or the read fails. It also updates this waiter's record of its place in the queue.
    async fn find_key_to_wait_for(&mut self) -> Option<Vec<u8>> {
        // One batch reads the lock, the counter and the preceding tickets, nearest first.
        let earlier = (1..self.number).rev().take(LOOK_BACK);
        let mut keys = vec![self.name.clone(), self.counter.clone()];
        keys.extend(earlier.clone().map(|number| self.key(number)));
        let results = self.read(&keys).await?;
        let [lock, counter, tickets @ ..] = &results[..] else { return None };

        // Only the last waiter keeps the counter's ETag, with which it deletes the counter when it leaves.
        let is_last = value_equals(counter, self.number);
        if !is_last {
            self.counter_etag = None;
        }

        // Ticket keys are reused, so a ticket counts only if its value is the expected number.
        let nearest_ticket = earlier.zip(tickets).find(|(number, result)| value_equals(result, *number));
        self.ahead = nearest_ticket.map(|(number, _)| number);
        self.is_first = self.ahead.is_none();

        let is_locked = lock.status == 200;
        match self.ahead {
            Some(number) => Some(self.key(number)),
            None if is_locked => Some(self.name.clone()),
            None => None,
        }
    }

    /// Deletes this waiter's ticket in a background task, and returns that task if one was started.
    pub(super) fn leave(&mut self) -> Option<JoinHandle<()>> {
        let number = std::mem::replace(&mut self.number, NOT_QUEUED);
        if number == NOT_QUEUED {
            return None;
        }

        let client = self.client.clone();
        let key = self.key(number);
        let counter = self.counter.clone();

        // A waiter that leaves the queue empty also deletes the counter. That waiter is the first one, and the
        // counter's unchanged ETag proves that it is also the last.
        let counter_etag = self.counter_etag.take();
        let if_still_last = if self.is_first { counter_etag.map(Precondition::Is) } else { None };

        self.client.spawn_cleanup(async move {
            send_ticket_change(&client, delete_call(&key, Options::default())).await;
            if let Some(if_still_last) = if_still_last {
                let _expires_anyway =
                    client.compare_and_set(&counter, &if_still_last, None, &PutOptions::default()).await;
            }
        })
    }

    /// Creates or renews this waiter's ticket. Returns `None` if the write fails.
    async fn put_ticket(&mut self) -> Option<()> {
        let put = PutOptions { ttl: Some(TICKET_TTL), ..PutOptions::default() };
        let call = put_call(&self.key(self.number), self.number.to_string().into(), &put);
        send_ticket_change(&self.client, call).await?;
        self.renew_at = clock::monotonic_now() + TICKET_TTL / TICKET_RENEWALS_PER_TTL;
        Some(())
    }

    fn key(&self, number: u64) -> Vec<u8> {
        [self.counter.as_slice(), format!(".{}", number % TICKET_KEYS).as_bytes()].concat()
    }

    async fn read(&self, keys: &[Vec<u8>]) -> Option<Vec<BatchResult>> {
        let operations = keys.iter().map(|key| BatchOperation::Get { key: key_text::encode(key) }).collect();
        Some(self.client.batch(&BatchRequest { operations }, Options::default()).await.ok()?.results)
    }
}

fn value_equals(result: &BatchResult, number: u64) -> bool {
    result.value == Some(STANDARD.encode(number.to_string()))
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.leave();
    }
}

/// A ticket that is written twice costs at most some waiting, so it is retried and hedged like a read.
async fn send_ticket_change(client: &Client, call: Result<ApiCall, Error>) -> Option<()> {
    client.write(ApiCall { is_read: true, ..call.ok()? }).await.ok().map(drop)
}
