//! A client with one keep-alive connection. It fails over to another node when a connection is refused or closed.
//!
//! A request that was sent is never retried: its failure is reported. The next node is chosen at random, so that the
//! clients of a departing node spread over all others.

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, StatusCode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::connection::{Connection, LoadFailure, LoadTarget};

/// A failover client with at most one request in flight.
pub struct FailoverClient {
    targets: Arc<[LoadTarget]>,
    current: usize,
    last_used: usize,
    connection: Option<Connection>,
    rng: StdRng,
}

impl FailoverClient {
    /// Creates a client that connects to node `first` on its first request. `targets` must not be empty.
    #[must_use]
    pub fn new(targets: Arc<[LoadTarget]>, first: usize, seed: u64) -> Self {
        let at = first % targets.len().max(1);
        Self { targets, current: at, last_used: at, connection: None, rng: StdRng::seed_from_u64(seed) }
    }

    /// Returns the index of the node that the last request went to.
    #[must_use]
    pub fn through(&self) -> usize {
        self.last_used
    }

    /// Sends a request and reads the whole response, whatever its status.
    ///
    /// # Errors
    /// See [`LoadFailure`]. `Refused` means that every connection attempt was refused.
    pub async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), LoadFailure> {
        let mut connection = self.take_connection().await?;
        let response = connection.exchange(method, path, body).await;
        match response {
            Ok(_) => self.connection = Some(connection),
            Err(_) => self.fail_over(),
        }
        response
    }

    async fn take_connection(&mut self) -> Result<Connection, LoadFailure> {
        if let Some(mut connection) = self.connection.take() {
            if connection.is_open().await {
                return Ok(connection);
            }
            self.fail_over();
        }
        // Random picks may repeat. Twice as many attempts as nodes are likely to find a live one if most are up.
        for _ in 0..2 * self.targets.len() {
            self.last_used = self.current;
            match Connection::open(&self.targets[self.current]).await {
                Ok(open) => return Ok(open),
                Err(LoadFailure::Refused) => self.fail_over(),
                Err(other) => {
                    self.fail_over();
                    return Err(other);
                }
            }
        }
        Err(LoadFailure::Refused)
    }

    /// Switches to a random other node.
    fn fail_over(&mut self) {
        let others = self.targets.len().saturating_sub(1).max(1);
        self.current = (self.current + 1 + self.rng.random_range(0..others)) % self.targets.len();
    }
}
