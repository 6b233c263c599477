//! Locks with a lease and a fencing token, and leader election, which is a lock whose value names the leader.
//!
//! The name of a lock is its key, and the lock is held while the key has a value. Ownership is decided by the ETag
//! alone. A lease counts from before its request was first sent, so it ends here before it expires in the cluster.
//! A lock is renewed only while [`Lock::keep`] or [`Lock::run`] is awaited.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvnode_api::types::Outcome;

use super::conditional::parse_conditional_result;
use super::queue::Ticket;
use super::update::{DEFAULT_ATTEMPT_TIMEOUT, NamedWrite, is_temporary};
use super::{Changed, Client, Error, Event, Options, Precondition, PutOptions, Watching, WriteError};
use crate::clock;

/// The interval at which a waiter renews its ticket and checks without its watch, in case the watched node hangs.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MIN_TTL: Duration = Duration::from_secs(1);
/// The pause after a temporary failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The lock is no longer held: its lease expired, or another client changed or deleted its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the lock was lost")]
pub struct Lost;

/// A held lock. If it is dropped without [`Lock::release`], others wait until its lease expires, unless
/// [`Lock::release_on_drop`] was called.
pub struct Lock {
    client: Client,
    name: Vec<u8>,
    value: Bytes,
    ttl: Duration,
    token: String,
    /// Empty before the lock is acquired and after it is released.
    etag: String,
    /// When the request for the current lease was first sent; `None` once the lock is lost.
    lease_start: Option<Instant>,
    /// The acquisition or renewal whose outcome is not known yet, and when it was first sent.
    pending_write: Option<(NamedWrite, Instant)>,
    renewal_error: Option<Error>,
    releases_on_drop: bool,
    leaving_queue: Option<tokio::task::JoinHandle<()>>,
}

impl Client {
    /// Takes a lock if it is free. `holder` becomes the value of its key. `ttl` is at least a second.
    pub async fn try_lock(&self, name: &[u8], holder: &[u8], ttl: Duration) -> Result<Option<Lock>, Error> {
        self.try_lock_until(name, holder, ttl, clock::monotonic_now() + self.timeout).await
    }

    /// Takes the lock by creating its key, and retries failed requests until `deadline`. Returns `None` if the lock is
    /// already held.
    async fn try_lock_until(
        &self,
        name: &[u8],
        holder: &[u8],
        ttl: Duration,
        deadline: Instant,
    ) -> Result<Option<Lock>, Error> {
        let value = Bytes::copy_from_slice(holder);
        let ttl = ttl.max(MIN_TTL);
        loop {
            let write = self.named_write(name, &Precondition::Absent, Some(value.clone()), &options_with_ttl(ttl))?;
            let sent = clock::monotonic_now();

            // If this future is dropped or fails, dropping the lock frees whatever the write may have taken.
            let mut lock = Lock::unacquired(self, name, value.clone(), ttl).release_on_drop();
            let (write, _sent) = lock.pending_write.insert((write, sent));
            let result = lock.client.retry_until_decided(write, attempt_timeout_for_ttl(ttl), deadline).await;
            // A write of unknown outcome stays pending, so that the cleanup can learn its ETag and delete the key.
            let is_outcome_unknown = result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown);
            if !is_outcome_unknown {
                lock.pending_write = None;
            }

            let response = result?;
            // A refused write need not have a version, so the error counts only once the write has succeeded.
            let fencing_token = response.version();
            let Changed::Done(receipt) = parse_conditional_result(response)? else { return Ok(None) };
            lock.token = fencing_token?;
            lock.etag = receipt.etag;
            lock.lease_start = Some(sent);

            // A late response leaves little of the lease, which is then renewed at once. If that fails, the loop frees
            // the key and starts again.
            let is_lease_fresh = clock::monotonic_now() < sent + renewal_interval(ttl);
            if is_lease_fresh || lock.renew().await.is_ok() {
                lock.releases_on_drop = false;
                return Ok(Some(lock));
            }
            lock.delete().await?;
        }
    }

    /// Like [`Client::try_lock`], but does not overtake waiters.
    #[doc(hidden)]
    pub async fn try_lock_in_turn(
        &self,
        name: &[u8],
        holder: &[u8],
        ttl: Duration,
        timeout: Duration,
    ) -> Result<Option<Lock>, Error> {
        let started = clock::monotonic_now();
        // A queue that cannot be read in half of the time counts as empty. The attempt on the lock gets the other half,
        // and reports the error if the cluster is unavailable.
        let has_waiters =
            clock::until(started + timeout / 2, Ticket::new(self, name).has_waiters()).await.unwrap_or(false);
        if has_waiters {
            return Ok(None);
        }
        self.try_lock_until(name, holder, ttl, started + timeout).await
    }

    /// Waits for a lock, also through outages of the cluster. Waiters are served roughly in order. Drop the future to
    /// stop waiting.
    pub async fn lock(&self, name: &[u8], holder: &[u8], ttl: Duration) -> Result<Lock, Error> {
        match Box::pin(self.try_lock_in_turn(name, holder, ttl, self.timeout)).await {
            Ok(Some(lock)) => Ok(lock),
            Err(error) if !is_temporary(&error) || error.is_untrusted() => Err(error),
            _ => Box::pin(self.queue_for_lock(name, holder, ttl)).await,
        }
    }

    /// Joins the lock's queue of waiters with a ticket, and takes the lock once no earlier ticket is left.
    /// [`Client::lock`] calls this if [`Client::try_lock_in_turn`] did not get the lock.
    #[doc(hidden)]
    pub async fn queue_for_lock(&self, name: &[u8], holder: &[u8], ttl: Duration) -> Result<Lock, Error> {
        let mut ticket = Ticket::new(self, name);
        let mut watch = KeyWatch::new(self, name);
        let mut queue_has_moved = false;
        loop {
            let blocking_key = ticket.find_ahead(queue_has_moved).await;
            if blocking_key.is_none() {
                match self.try_lock(name, holder, ttl).await {
                    Ok(Some(mut lock)) => {
                        lock.leaving_queue = ticket.leave();
                        return Ok(lock);
                    }
                    Ok(None) => {}
                    Err(error) if is_temporary(&error) => {
                        clock::sleep(RETRY_DELAY).await;
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }

            // Wait until the earlier ticket or the lock is gone, or it is time to renew this ticket.
            let key = blocking_key.as_deref().unwrap_or(name);
            if watch.key != key {
                watch = KeyWatch::new(self, key);
            }
            let next_poll = clock::monotonic_now() + POLL_INTERVAL;
            queue_has_moved = clock::until(next_poll, watch.wait_until_absent()).await == Some(true);
        }
    }

    /// Waits until this candidate is the leader of an election. It leads for as long as it holds the returned lock.
    pub async fn campaign(&self, election: &[u8], candidate: &[u8], ttl: Duration) -> Result<Lock, Error> {
        self.lock(election, candidate, ttl).await
    }

    /// Returns the current leader of an election. [`Client::watch_key`] reports changes.
    pub async fn leader(&self, election: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.get(election, Options::default()).await?.map(|found| found.value))
    }
}

/// A watch on a lock or on the ticket of an earlier waiter.
struct KeyWatch {
    key: Vec<u8>,
    watching: Watching,
    has_value: bool,
}

impl KeyWatch {
    fn new(client: &Client, key: &[u8]) -> Self {
        Self { key: key.to_vec(), watching: client.watch_key(key, true), has_value: false }
    }

    /// Returns true once the key is absent. Returns false after a pause if the watch fails, so that the caller polls.
    async fn wait_until_absent(&mut self) -> bool {
        loop {
            match self.watching.next_event().await {
                Ok(Event::Put(_)) => self.has_value = true,
                // A snapshot runs from `Reset` to `Complete`, and contains a `Put` only if the key exists.
                Ok(Event::Reset) => self.has_value = false,
                Ok(Event::Complete) if self.has_value => {}
                Ok(Event::Delete(_) | Event::Complete) => {
                    self.has_value = false;
                    return true;
                }
                Err(_) => {
                    clock::sleep(RETRY_DELAY).await;
                    return false;
                }
            }
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let pending_write = self.pending_write.take().filter(|(write, _)| write.may_have_arrived());
        let may_own_key = self.is_acquired() || pending_write.is_some();
        if self.releases_on_drop && may_own_key {
            // `drop` cannot wait, so a copy deletes the key in the background. If that fails, the key expires.
            let mut orphan = Self::unacquired(&self.client, &self.name, Bytes::new(), self.ttl);
            orphan.etag = std::mem::take(&mut self.etag);
            orphan.pending_write = pending_write;
            self.client.spawn_cleanup(async move { drop(orphan.delete().await) });
        }
    }
}

impl Lock {
    fn unacquired(client: &Client, name: &[u8], value: Bytes, ttl: Duration) -> Self {
        Self {
            client: client.for_locks(),
            name: name.to_vec(),
            value,
            ttl,
            token: String::new(),
            etag: String::new(),
            lease_start: None,
            pending_write: None,
            renewal_error: None,
            releases_on_drop: false,
            leaving_queue: None,
        }
    }

    /// Makes the lock release itself in the background when it is dropped, for tasks that may be cancelled.
    #[must_use]
    pub fn release_on_drop(mut self) -> Self {
        self.releases_on_drop = true;
        self
    }

    /// Returns a token that sorts, as a plain string, after that of every earlier holder. A resource that refuses
    /// tokens below the highest that it has seen is safe from a holder that was paused beyond its lease.
    #[must_use]
    pub fn fencing_token(&self) -> &str {
        &self.token
    }

    /// Returns the time left on the lease. Zero means that the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lease_start.map_or(Duration::ZERO, |lease_start| {
            (lease_start + self.ttl).saturating_duration_since(clock::monotonic_now())
        })
    }

    /// Returns why the current renewal has not succeeded, for example because the token was revoked.
    #[must_use]
    pub fn renewal_error(&self) -> Option<&Error> {
        self.renewal_error.as_ref()
    }

    /// Runs `work` and renews the lock meanwhile. If the lock is lost, `work` is dropped. It must not block its thread.
    pub async fn run<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Lost> {
        let result = tokio::select! {
            biased;
            lost = self.keep() => Err(lost),
            result = work => Ok(result),
        };
        // The lease may have expired during the last poll of `work`, which then finished without the lock.
        if self.remaining().is_zero() { Err(Lost) } else { result }
    }

    /// Renews the lock until it is lost. The future may be dropped at any time.
    pub async fn keep(&mut self) -> Lost {
        while self.renew().await.is_ok() {}
        Lost
    }

    /// Waits until a third of the lease has passed, and renews it once. The future may be dropped at any time.
    pub async fn renew(&mut self) -> Result<(), Lost> {
        let lease_start = self.lease_start.ok_or(Lost)?;
        let renew_at = lease_start + renewal_interval(self.ttl);
        clock::sleep(renew_at.saturating_duration_since(clock::monotonic_now())).await;

        while !self.remaining().is_zero() {
            // A renewal of unknown outcome is repeated instead of replaced, because it may have changed the ETag.
            if self.pending_write.is_none() {
                let write = self.renewal_write().map_err(|_| Lost)?;
                self.pending_write = Some((write, clock::monotonic_now()));
            }

            match self.settle_pending_write(lease_start + self.ttl).await {
                Ok(Some(sent)) if !self.remaining().is_zero() => {
                    self.lease_start = Some(sent);
                    return Ok(());
                }
                // The key has changed, or the renewal succeeded only after the lease had expired.
                Ok(_) => break,
                Err(error) => {
                    // A timeout at the end of the lease must not replace an earlier, more informative error.
                    let has_time_left = !self.remaining().is_zero();
                    if has_time_left || self.renewal_error.is_none() {
                        self.renewal_error = Some(error);
                    }
                    clock::sleep(RETRY_DELAY.min(self.remaining())).await;
                }
            }
        }

        self.lease_start = None;
        Err(Lost)
    }

    fn renewal_write(&self) -> Result<NamedWrite, Error> {
        let precondition = Precondition::Is(self.etag.clone());
        let put = options_with_ttl(self.ttl);
        let mut write = self.client.named_write(&self.name, &precondition, Some(self.value.clone()), &put)?.for_lease();
        // After a long outage, nodes refuse the write as too old, so it may be sent again as a new one. That is safe,
        // because the ETag matches only once. At worst, an applied renewal looks refused and the lock counts as lost.
        write.may_reissue = true;
        Ok(write)
    }

    /// Releases the lock. Returns false if its key had already expired or been changed.
    pub fn release(self) -> impl Future<Output = Result<bool, WriteError>> + Send {
        // This happens before the future is built, so the lock is released even if the future is never polled.
        let mut lock = self.release_on_drop();
        async move {
            let released = lock.delete().await;
            // The caller gets the result, so `drop` does not repeat a failed delete. The key then expires.
            lock.releases_on_drop = false;

            // A background task may still be deleting this holder's ticket from the queue of waiters. If the program
            // exited before it ends, that ticket would delay the next waiter.
            if let Some(leaving) = lock.leaving_queue.take() {
                drop(leaving.await);
            }
            Ok(released?)
        }
    }

    /// Whether this lock has written its key and not deleted it since. The lease may have expired.
    fn is_acquired(&self) -> bool {
        !self.etag.is_empty()
    }

    /// Deletes the key if this lock still owns it, and returns whether it did.
    async fn delete(&mut self) -> Result<bool, Error> {
        let deadline = clock::monotonic_now() + self.client.timeout;
        // A pending renewal may have changed the ETag that the delete must match.
        self.settle_pending_write(deadline).await?;
        if !self.is_acquired() {
            return Ok(false);
        }

        let if_unchanged = Precondition::Is(self.etag.clone());
        let write = self.client.named_write(&self.name, &if_unchanged, None, &PutOptions::default())?.for_lease();
        let response = self.client.retry_until_decided(&write, attempt_timeout_for_ttl(self.ttl), deadline).await?;
        self.etag.clear();
        Ok(matches!(parse_conditional_result(response)?, Changed::Done(_)))
    }

    /// Learns the outcome of the pending write. Returns when it was first sent, if there is one and it succeeded.
    async fn settle_pending_write(&mut self, deadline: Instant) -> Result<Option<Instant>, Error> {
        let Some((write, sent)) = &self.pending_write else { return Ok(None) };
        let response = self.client.retry_until_decided(write, attempt_timeout_for_ttl(self.ttl), deadline).await?;
        let outcome = parse_conditional_result(response)?;

        let sent = *sent;
        self.pending_write = None;
        self.renewal_error = None;
        let Changed::Done(receipt) = outcome else { return Ok(None) };
        self.etag = receipt.etag;
        Ok(Some(sent))
    }
}

fn renewal_interval(ttl: Duration) -> Duration {
    ttl / 3
}

fn options_with_ttl(ttl: Duration) -> PutOptions {
    PutOptions { ttl: Some(ttl), ..PutOptions::default() }
}

/// Returns the timeout of one attempt, which is short enough to try several nodes within one lease.
fn attempt_timeout_for_ttl(ttl: Duration) -> Duration {
    (ttl / 6).min(DEFAULT_ATTEMPT_TIMEOUT)
}
