//! Waits until the nodes have loaded the credentials of the state directory.
//!
//! A signal or a copied file proves nothing, because a node may refuse the file. The fingerprints in `/metrics` do,
//! and every provider can fetch those.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::NodeName;
use kvclient::Client;
use kvnode_api::credentials::{CA, CERTIFICATE, KEYRING, fingerprint, token_fingerprint};
use kvnode_runtime::clock;

use crate::state::{ClusterDir, secrets};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for loading a few small files, also for a node that missed the signal.
const LOAD_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout that also lets the longest call on a replaced peer connection end.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Each node's `/metrics`, or the reason that it sent none.
pub(crate) type NodeMetrics = BTreeMap<NodeName, Result<String, String>>;

/// The reason that a node has not confirmed a change.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconfirmed {
    #[error("does not respond ({0})")]
    Silent(String),
    #[error("has not loaded the current {0} file")]
    Stale(&'static str),
    #[error("cannot replace all of its peer connections")]
    Reconnecting,
}

/// The state that the nodes must reach.
pub(crate) struct ExpectedCredentials<'a> {
    pub(crate) dir: &'a ClusterDir,
    /// The names of the credentials to compare.
    pub(crate) files: &'a [&'static str],
    /// The nodes that must respond. The others read the files when they start.
    pub(crate) running: &'a [String],
    /// Whether the peer connections that predate the change must be gone too.
    pub(crate) is_rotation: bool,
}

pub(crate) async fn fetch_metrics<'a>(clients: impl Iterator<Item = (&'a NodeName, &'a Client)>) -> NodeMetrics {
    let requests = clients
        .map(|(node, client)| async move { (node.clone(), client.metrics().await.map_err(|error| error.to_string())) });
    join_all(requests).await.into_iter().collect()
}

/// Returns the fingerprint of a credential file from a node's `/metrics`.
pub(crate) fn loaded_fingerprint<'a>(metrics: &'a str, file: &str) -> Option<&'a str> {
    let start = format!("kvnode_credentials_loaded{{file=\"{file}\",fingerprint=\"");
    metrics.lines().find_map(|line| line.strip_prefix(&start)?.split('"').next())
}

impl ExpectedCredentials<'_> {
    /// Polls until all nodes confirm or the time is up, and returns those that did not.
    pub(crate) async fn wait<E>(
        &self,
        fetch: impl AsyncFn() -> Result<NodeMetrics, E>,
    ) -> Result<Vec<(NodeName, Unconfirmed)>, E> {
        let timeout = if self.is_rotation { RECONNECT_TIMEOUT } else { LOAD_TIMEOUT };
        let deadline = clock::monotonic_now() + timeout;
        loop {
            let unconfirmed = self.find_unconfirmed(fetch().await?);
            if unconfirmed.is_empty() || clock::monotonic_now() >= deadline {
                return Ok(unconfirmed);
            }
            clock::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn find_unconfirmed(&self, metrics: NodeMetrics) -> Vec<(NodeName, Unconfirmed)> {
        let mut unconfirmed = Vec::new();
        for (node, response) in metrics {
            let reason = match response {
                Ok(text) => self.check_node(&node, &text),
                Err(why) if self.running.contains(&node.to_string()) => Some(Unconfirmed::Silent(why)),
                // A stopped node has nothing to confirm, because it reads the files when it starts.
                Err(_) => None,
            };
            if let Some(reason) = reason {
                unconfirmed.push((node, reason));
            }
        }
        unconfirmed
    }

    /// Returns why a node's metrics do not confirm the new credentials, or `None` if they do.
    fn check_node(&self, node: &NodeName, metrics: &str) -> Option<Unconfirmed> {
        // A file without a fingerprint is not stale: a node without authentication loads no token file.
        let is_stale = |file: &&str| {
            let loaded = loaded_fingerprint(metrics, file);
            loaded.is_some() && loaded != self.fingerprint_of(file, node).as_deref()
        };
        if let Some(file) = self.files.iter().copied().find(is_stale) {
            return Some(Unconfirmed::Stale(file));
        }

        // A rotation must also wait until the peer connections that use the old credentials are replaced.
        // The gauge is a whole number, so its text starts with `0` only if it is zero.
        let gauge = metrics.lines().find_map(|line| line.strip_prefix("kvnode_credentials_outdated_connections "));
        let has_outdated_connections = !gauge.is_some_and(|count| count.starts_with('0'));
        if self.is_rotation && has_outdated_connections { Some(Unconfirmed::Reconnecting) } else { None }
    }

    /// Returns the fingerprint that `node` should report for `file`, or `None` if the local copy cannot be read.
    fn fingerprint_of(&self, file: &str, node: &NodeName) -> Option<String> {
        let path = match file {
            CA => secrets::ca_file(self.dir),
            CERTIFICATE => secrets::node_files(self.dir, node).certificate,
            KEYRING => self.dir.keyring_file(),
            // The only other file holds the tokens. Its fingerprint covers the parsed entries instead of the text.
            _ => return Some(token_fingerprint(&secrets::read_tokens(self.dir).ok()?)),
        };
        let text = secrets::read_text(&path).ok().flatten()?;
        Some(fingerprint(&text))
    }
}

#[cfg(test)]
mod tests {
    use infra::topology::{LocalSpec, Topology};

    use super::*;

    #[test]
    fn a_node_confirms_only_with_the_current_fingerprint_and_connections() {
        let temporary = tempfile::tempdir().expect("a directory");
        let topology = Topology::parse(LocalSpec::default()).expect("valid");
        let (dir, node) = (ClusterDir::new(temporary.path(), topology.cluster()), &topology.nodes()[0].name);
        secrets::ensure(&dir, &topology, false).expect("made");
        let expected = ExpectedCredentials { dir: &dir, files: &[KEYRING], running: &[], is_rotation: true };
        let check = |fingerprint: &str, outdated: u32| {
            let loaded = format!("kvnode_credentials_loaded{{file=\"keyring\",fingerprint=\"{fingerprint}\"}} 1.0");
            expected.check_node(node, &format!("{loaded}\nkvnode_credentials_outdated_connections {outdated}.0\n"))
        };
        let current = expected.fingerprint_of(KEYRING, node).expect("a keyring");
        assert_eq!(check(&current, 0), None);
        assert_eq!(check(&current, 10), Some(Unconfirmed::Reconnecting));
        assert_eq!(check("00", 0), Some(Unconfirmed::Stale(KEYRING)));
    }
}
