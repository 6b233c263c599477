//! Asks every replica of a key for its version and measures the latency, for operators.
//!
//! It writes and repairs nothing. A replica that does not respond is listed without a version.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::key::Key;
use protocol::record::Version;
use protocol::register::replicas::ReplicaIndex;
use protocol::register::{ReplicaReply, ReplicaRequest};

use super::route::KeyRoute;
use super::state::Coordinator;
use crate::node::operation::{FailedOperation, KeyExplanation, ReplicaExplanation};
use crate::node::replica::local;
use crate::peer::{PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;
use crate::storage::WriteOrigin;

/// Queries all replicas concurrently. Those that do not reply by the deadline are shown without a stamp.
pub(in crate::node) async fn explain_key(
    coordinator: &Arc<Coordinator>,
    key: Key,
    deadline: Instant,
) -> Result<KeyExplanation, FailedOperation> {
    let route = coordinator.route(&key)?;
    let queries = route.preference().iter().map(|replica| query_version(coordinator, &route, *replica, &key, deadline));
    let responses = futures_util::future::join_all(queries).await;
    let hints = coordinator.storage.hint_counts();
    let replicas = route.preference().iter().zip(responses).filter_map(|(replica, response)| {
        let node = route.epoch.node(route.node(*replica))?;
        Some(ReplicaExplanation {
            name: node.name.clone(),
            zone: node.zone.clone(),
            stamp: response.map(|(version, _)| version.stamp),
            tombstone: response.is_some_and(|(version, _)| version != Version::NONE && !version.is_value),
            expired: response.is_some_and(|(version, _)| version.ended_by(clock::wall_micros())),
            latency: response.map(|(_, latency)| latency),
            hints: hints.get(&node.id).map_or(0, |count| count.count),
        })
    });
    Ok(KeyExplanation { partition: route.partition, epoch: route.epoch_number(), replicas: replicas.collect() })
}

/// Returns one replica's version of the key and its latency; `None` if it refuses or does not reply in time.
async fn query_version(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    replica: ReplicaIndex,
    key: &Key,
    deadline: Instant,
) -> Option<(Version, Duration)> {
    let started = clock::monotonic_now();
    let request = ReplicaRequest::ReadVersion { partition: route.partition, key: key.clone() };
    let reply = if route.is_self(replica) {
        let (done, response) = tokio::sync::oneshot::channel();
        local::execute(&coordinator.storage, request, WriteOrigin::Client, None, move |reply| drop(done.send(reply)));
        clock::until(deadline, response).await?.ok()?
    } else {
        let request = PeerRequest::Register { epoch: route.epoch_number(), request };
        match coordinator.peers.request(route.node(replica), &request, TrafficClass::Client, deadline).await.ok()? {
            PeerReply::Register(reply) => reply,
            _ => return None,
        }
    };

    match reply {
        ReplicaReply::Version(version) => Some((version, started.elapsed())),
        _ => None,
    }
}
