//! The client operations that the workloads need, beyond the puts and gets of [`LoadClient`].
//!
//! The clients are written out by hand so that all stores get an equally thin one, because it shares the CPU with them.

use std::time::Duration;

use bytes::Bytes;
use kvnode_runtime::clock;
use load::LoadClient;
use load::connection::LoadFailure;

/// A client that writes many keys with one request.
pub(crate) trait BatchClient: LoadClient {
    async fn put_all(&mut self, items: &[(String, Bytes)]) -> Result<(), LoadFailure>;
}

/// A client with listings, conditional writes and watches.
pub(crate) trait CoordinationClient: BatchClient {
    type Version;
    type Watch: Watch;

    /// Returns the number of keys in the first page.
    async fn list(&mut self, prefix: &str, limit: u64, with_values: bool) -> Result<usize, LoadFailure>;

    async fn read(&mut self, key: &str) -> Result<(Bytes, Self::Version), LoadFailure>;

    /// Writes if the key has the expected version, or has no value when none is expected. Returns the new version, or
    /// none if the condition failed.
    async fn swap(
        &mut self,
        key: &str,
        expected: Option<&Self::Version>,
        value: Bytes,
    ) -> Result<Option<Self::Version>, LoadFailure>;

    /// Adds one to a counter by compare-and-set, and retries until that succeeds.
    async fn increment_by_swap(&mut self, key: &str) -> Result<(), LoadFailure> {
        loop {
            let (value, version) = self.read(key).await?;
            let next = (parse_counter(&value)? + 1).to_string();
            if self.swap(key, Some(&version), next.into()).await?.is_some() {
                return Ok(());
            }
        }
    }

    /// Adds one to a counter in the best way that the store offers.
    async fn increment(&mut self, key: &str) -> Result<(), LoadFailure> {
        self.increment_by_swap(key).await
    }

    /// Puts a value with an idempotency key, if the store has such keys.
    async fn put_once(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        self.put(key, value).await
    }

    /// Returns once the watch is established.
    async fn watch(self, key: &str) -> Result<Self::Watch, LoadFailure>;
}

pub(crate) trait Watch {
    /// Waits for the event that carries this value.
    async fn wait_for_value(&mut self, value: &[u8]) -> Result<(), LoadFailure>;
}

pub(crate) fn parse_counter(value: &[u8]) -> Result<u64, LoadFailure> {
    str::from_utf8(value).ok().and_then(|text| text.parse().ok()).ok_or(LoadFailure::WrongValue)
}

pub(crate) fn to_load_failure<E>(_: E) -> LoadFailure {
    LoadFailure::Broken
}

pub(crate) async fn with_timeout<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, LoadFailure>>,
) -> Result<T, LoadFailure> {
    clock::until(clock::monotonic_now() + timeout, work).await.unwrap_or(Err(LoadFailure::Timeout))
}
