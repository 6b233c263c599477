//! The stored history of processes: those that wrote this store, and the last one seen for each peer id.
//!
//! The document `starts` gets an entry at each start, durable before any peer hears of the process. `peer-processes` is
//! rewritten periodically; losing its last update is safe, because other peers keep the same facts. Release 0.1.0
//! leaves both untouched. `protocol::membership::duplicate_id` interprets them.

use std::net::SocketAddr;

use protocol::id::NodeId;
use protocol::membership::duplicate_id::{PastProcess, ProcessIdentity, StoreLineage};
use protocol::membership::registry::ProcessRegistry;
use serde::{Deserialize, Serialize};

use super::identity::{Error, StoredIdentity};
use crate::peer::claim::NodeIdClaim;
use crate::runtime::clock;
use crate::storage::Storage;

const STARTS_DOCUMENT: &str = "starts";
const PEERS_DOCUMENT: &str = "peer-processes";

/// The stored form of `starts`. Later releases may add fields; none is ever given another meaning.
#[derive(Debug, Default, Serialize, Deserialize)]
struct StartHistory {
    /// The total number of starts. `last` may omit the oldest.
    count: u64,
    /// Each recent start's writer number, and the last batch that it found in the store.
    last: Vec<(u64, u64)>,
}

/// The last process seen for one peer, as stored in the `peer-processes` document.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct StoredPeerProcess {
    id: String,
    writer: u64,
    start: u64,
    batch: u64,
    began_micros: u64,
    address: SocketAddr,
}

/// Records this process in the store's history of starts, and returns its claim to the node id. `batch_at_start` is the
/// number of the last batch that the store had committed when it was opened.
pub(crate) fn claim_node_id(
    identity: &StoredIdentity,
    address: SocketAddr,
    storage: &Storage,
    batch_at_start: u64,
) -> Result<NodeIdClaim, Error> {
    let mut starts = match storage.document(STARTS_DOCUMENT)? {
        Some(bytes) => serde_json::from_slice(&bytes).map_err(|_| Error::Damaged)?,
        None => StartHistory::default(),
    };
    let lineage = starts.add(identity.writer, batch_at_start, address, clock::wall_micros());
    let bytes = serde_json::to_vec(&starts).map_err(|_| Error::Damaged)?;
    storage.put_document_blocking(STARTS_DOCUMENT, bytes.into())?;

    // An unparsable document is ignored, because other peers keep the same facts.
    let peers: Vec<StoredPeerProcess> =
        storage.document(PEERS_DOCUMENT)?.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    let registry = ProcessRegistry::remembering(peers.iter().filter_map(StoredPeerProcess::process));
    let storage = storage.clone();
    Ok(NodeIdClaim::new(lineage, Box::new(move || storage.batch_number()), registry))
}

/// Persists the last serving process of each node id.
pub(in crate::node) fn persist_peer_processes(storage: &Storage, served: Vec<(NodeId, ProcessIdentity)>) {
    let served: Vec<StoredPeerProcess> =
        served.into_iter().map(|(id, process)| StoredPeerProcess::new(id, &process)).collect();
    if let Ok(bytes) = serde_json::to_vec(&served) {
        storage.put_document(PEERS_DOCUMENT, bytes.into(), |_| {});
    }
}

impl StartHistory {
    /// Appends a start to the recent ones in `self.last`, and returns the new process with its predecessors. `writer`
    /// identifies the process, and `batch_at_start` is the number of the store's last commit before it started.
    fn add(&mut self, writer: u64, batch_at_start: u64, address: SocketAddr, began_micros: u64) -> StoreLineage {
        // A process's last batch is the one that its successor found at startup.
        let mut past = Vec::new();
        for (index, (past_writer, _)) in self.last.iter().enumerate() {
            let successor = self.last.get(index + 1);
            let last_batch = successor.map_or(batch_at_start, |(_, successor_batch)| *successor_batch);
            past.push(PastProcess { writer: *past_writer, last_batch });
        }

        self.count += 1;
        self.last.push((writer, batch_at_start));
        let excess = self.last.len().saturating_sub(StoreLineage::MAX_PAST);
        self.last.drain(..excess);
        StoreLineage {
            past,
            own: ProcessIdentity { writer, start: self.count, batch: batch_at_start, began_micros, address },
        }
    }
}

impl StoredPeerProcess {
    fn new(id: NodeId, process: &ProcessIdentity) -> Self {
        let ProcessIdentity { writer, start, batch, began_micros, address } = *process;
        Self { id: id.to_string(), writer, start, batch, began_micros, address }
    }

    fn process(&self) -> Option<(NodeId, ProcessIdentity)> {
        let Self { writer, start, batch, began_micros, address, .. } = *self;
        Some((self.id.parse().ok()?, ProcessIdentity { writer, start, batch, began_micros, address }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7946);

    #[test]
    fn last_batch_comes_from_next_start() {
        let mut starts = StartHistory::default();
        assert_eq!(starts.add(7, 0, ADDRESS, 1).past, []);
        starts.add(8, 30, ADDRESS, 2);
        let third = starts.add(9, 50, ADDRESS, 3);
        assert_eq!(third.past, [PastProcess { writer: 7, last_batch: 30 }, PastProcess { writer: 8, last_batch: 50 }]);
        assert_eq!((third.own.start, third.own.batch), (3, 50));
        for writer in 10..10_000 {
            starts.add(writer, writer, ADDRESS, 4);
        }
        let bytes = serde_json::to_vec(&starts).expect("written");
        assert!(starts.last.len() == StoreLineage::MAX_PAST && bytes.len() < crate::storage::MAX_DOCUMENT_BYTES);
    }

    #[test]
    fn the_stored_forms_are_pinned() {
        let mut starts = StartHistory::default();
        let process = starts.add(7, 3, ADDRESS, 1).own;
        assert_eq!(serde_json::to_string(&starts).expect("written"), r#"{"count":1,"last":[[7,3]]}"#);
        let id = NodeId::from_bits(0xabc);
        let served = StoredPeerProcess::new(id, &process);
        let text = serde_json::to_string(&served).expect("written");
        assert_eq!(
            text,
            r#"{"id":"00000000000000000000000000000abc","writer":7,"start":1,"batch":3,"began_micros":1,"address":"127.0.0.1:7946"}"#
        );
        assert_eq!(serde_json::from_str::<StoredPeerProcess>(&text).expect("read").process(), Some((id, process)));
    }
}
