//! A client of kvstore that follows `Kv-Replica`, as the libraries do.
//!
//! It opens a connection to each replica at its first use. The warm-up must be long enough to visit every key.

use std::collections::HashMap;
use std::sync::OnceLock;

use bytes::Bytes;
use http::{HeaderValue, Method};
use kvnode_api::headers::{KV_LOCATE, KV_REPLICA};
use load::LoadClient;
use load::connection::{Connection, LoadFailure, LoadTarget};

use crate::clients::{BatchClient, CoordinationClient};
use crate::kvstore::WatchEvents;

/// All nodes, with their endpoints.
pub(crate) static NODES: OnceLock<Vec<(String, LoadTarget)>> = OnceLock::new();

pub(crate) struct DirectClient {
    entry: Connection,
    /// By index in [`NODES`].
    connections: HashMap<usize, Connection>,
    /// The node of each key that was used; `None` for the entry node.
    replicas: HashMap<String, Option<usize>>,
}

impl DirectClient {
    async fn connection_for(&mut self, key: &str) -> Result<&mut Connection, LoadFailure> {
        if !self.replicas.contains_key(key) {
            let replica = self.locate(key).await?;
            self.replicas.insert(key.to_owned(), replica);
        }
        Ok(self.replicas[key].and_then(|node| self.connections.get_mut(&node)).unwrap_or(&mut self.entry))
    }

    /// Asks the entry node for a replica of the key, and connects to it. Returns the replica's index in [`NODES`], or
    /// `None` if the entry node names no replica. Fails with `WrongValue` if it names an unknown node.
    async fn locate(&mut self, key: &str) -> Result<Option<usize>, LoadFailure> {
        let path = format!("/v1/kv/{key}");
        let header = (KV_LOCATE, HeaderValue::from_static("true"));
        let (_, headers, _) = self.entry.exchange_with(Method::GET, &path, Some(header), Bytes::new()).await?;
        let Some(address) = headers.get(KV_REPLICA) else { return Ok(None) };
        let nodes = NODES.get().ok_or(LoadFailure::Connect)?;
        let node = nodes.iter().position(|(endpoint, _)| address == endpoint.trim_start_matches("https://"));
        let node = node.ok_or(LoadFailure::WrongValue)?;
        if let std::collections::hash_map::Entry::Vacant(entry) = self.connections.entry(node) {
            let (_, target) = &nodes[node];
            entry.insert(Connection::open(target).await?);
        }
        Ok(Some(node))
    }
}

impl LoadClient for DirectClient {
    async fn open(target: &LoadTarget) -> Result<Self, LoadFailure> {
        Ok(Self { entry: Connection::open(target).await?, connections: HashMap::new(), replicas: HashMap::new() })
    }

    async fn put(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        LoadClient::put(self.connection_for(key).await?, key, value).await
    }

    async fn get(&mut self, key: &str, length: usize) -> Result<(), LoadFailure> {
        LoadClient::get(self.connection_for(key).await?, key, length).await
    }
}

impl BatchClient for DirectClient {
    async fn put_all(&mut self, items: &[(String, Bytes)]) -> Result<(), LoadFailure> {
        self.entry.put_all(items).await
    }
}

impl CoordinationClient for DirectClient {
    type Version = HeaderValue;
    type Watch = WatchEvents;

    async fn list(&mut self, prefix: &str, limit: u64, with_values: bool) -> Result<usize, LoadFailure> {
        self.entry.list(prefix, limit, with_values).await
    }

    async fn read(&mut self, key: &str) -> Result<(Bytes, HeaderValue), LoadFailure> {
        self.connection_for(key).await?.read(key).await
    }

    async fn swap(
        &mut self,
        key: &str,
        expected: Option<&HeaderValue>,
        value: Bytes,
    ) -> Result<Option<HeaderValue>, LoadFailure> {
        self.connection_for(key).await?.swap(key, expected, value).await
    }

    async fn put_once(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        self.connection_for(key).await?.put_once(key, value).await
    }

    async fn watch(self, key: &str) -> Result<WatchEvents, LoadFailure> {
        self.entry.watch(key).await
    }
}
