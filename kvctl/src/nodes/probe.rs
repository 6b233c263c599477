//! An end-to-end check that a cluster serves: a quorum write and read through each node.
//!
//! Every node writes its own key and then reads all the keys, which exposes a node that serves a separate ring. The
//! keys are deleted afterwards.

use std::fmt::Display;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use infra::topology::NodeName;
use kvclient::{Client, Consistency, Options, PutOptions};
use kvnode_runtime::clock;

/// The prefix of probe keys.
const PREFIX: &str = "kvctl.probe/";
const QUORUM: Options = Options { consistency: Some(Consistency::Quorum), timeout: None };

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuorumProbeError {
    /// A node refused or did not respond. A retry may succeed.
    #[error("a quorum write and read through {node}: {why}")]
    Refused { node: NodeName, why: String },
    /// A node read a different value than was written.
    #[error("{node} did not read the value written through {writer}: {read}")]
    WrongRead {
        /// The node through which the probe key was read.
        node: NodeName,
        writer: NodeName,
        /// A description of the value that was read.
        read: String,
    },
}

/// Writes a key through each node, then reads all keys through each node.
///
/// # Errors
/// The first [`QuorumProbeError`].
pub(crate) async fn write_and_read(nodes: &[(&NodeName, &Client)]) -> Result<(), QuorumProbeError> {
    // The nodes of a cluster that is closed for its restore are checked too.
    let clients: Vec<_> = nodes.iter().map(|(_, client)| client.restoring()).collect();
    let nodes: Vec<_> = nodes.iter().map(|(name, _)| *name).zip(&clients).collect();

    let written = try_join_all(nodes.iter().map(|(name, client)| write(name, client))).await?;
    let reads = nodes.iter().flat_map(|reader| written.iter().map(move |written| read(reader, written)));
    let outcome = try_join_all(reads).await.map(drop);

    let deletes = nodes.iter().map(|(name, client)| async move { client.delete(&probe_key(name), QUORUM).await });
    // Errors are ignored: the next probe overwrites a leftover key.
    join_all(deletes).await;
    outcome
}

/// Deletes the keys that an interrupted probe may have left: one for each node, and no others under the prefix. Errors
/// are ignored, as they are at the end of a probe.
pub(crate) async fn delete_leftover_keys(client: &Client) {
    let Ok(cluster) = client.cluster().await else { return };
    let keys = Vec::from_iter(cluster.nodes.iter().map(|node| probe_key(&node.name)));
    join_all(keys.iter().map(|key| client.delete(key, QUORUM))).await;
}

fn probe_key(writer: &impl Display) -> Vec<u8> {
    format!("{PREFIX}{writer}").into_bytes()
}

fn probe_error(node: &NodeName, error: &kvclient::Error) -> QuorumProbeError {
    QuorumProbeError::Refused { node: node.clone(), why: error.to_string() }
}

async fn write<'a>(writer: &'a NodeName, client: &Client) -> Result<(&'a NodeName, Bytes), QuorumProbeError> {
    let value = Bytes::from(format!("{writer} {}", clock::wall_micros()));
    let put = PutOptions { options: QUORUM, ..PutOptions::default() };
    client.put(&probe_key(writer), value.clone(), &put).await.map_err(|error| probe_error(writer, &error))?;
    Ok((writer, value))
}

/// Reads the key of `writer` through `node`, and checks that it holds `value`.
async fn read(
    (node, client): &(&NodeName, &Client),
    (writer, value): &(&NodeName, Bytes),
) -> Result<(), QuorumProbeError> {
    let stored = client.get(&probe_key(writer), QUORUM).await.map_err(|error| probe_error(node, &error))?;
    let wrong_content = match stored {
        Some(item) if item.value == value => return Ok(()),
        Some(item) => format!("{} other bytes", item.value.len()),
        None => "nothing".to_owned(),
    };
    Err(QuorumProbeError::WrongRead { node: (*node).clone(), writer: (*writer).clone(), read: wrong_content })
}
