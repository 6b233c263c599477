//! Forms the first ring if the node is configured to, and warns for as long as the node has none.
//!
//! A node without a ring answers its port but stores nothing, so its log must say what it waits for.

use std::time::Duration;

use config::Config;
use futures_util::future::join;
use kvnode_api::tokens;
use protocol::id::NodeName;

use super::is_standalone;
use crate::node::gossip::GossipHandle;
use crate::node::node::Node;
use crate::node::service::{BootstrapError, BootstrapParams, NodeService};
use crate::runtime::clock;

/// The number of replicas of a new ring that has enough nodes, unless another is configured.
const DEFAULT_REPLICAS: u8 = 3;
/// Delay between attempts to bootstrap the ring.
const BOOTSTRAP_PAUSE: Duration = Duration::from_millis(500);
/// Only the first named nodes retry a bootstrap that often. Every attempt asks all nodes, and outbids the other attempts.
const EAGER_BOOTSTRAP_NODES: usize = 5;
/// Nodes rarely start at the same moment, so the first warning waits. The pause then doubles up to the maximum.
const FIRST_WARNING_PAUSE: Duration = Duration::from_secs(5);
const MAX_WARNING_PAUSE: Duration = Duration::from_secs(600);

/// Runs until the node has a ring.
pub(super) async fn run(node: Node, gossip: GossipHandle, config: Config) {
    join(form_ring(&node, &config), warn_without_ring(&node, &gossip, &config)).await;
}

/// Bootstraps the ring if this node is configured to, retrying until it succeeds or fails permanently.
async fn form_ring(node: &Node, config: &Config) {
    let nodes = match config.bootstrap.as_slice() {
        [] if is_standalone(config) => vec![config.name.clone()],
        [] => return,
        named => named.to_vec(),
    };

    let node_count = u8::try_from(nodes.len()).unwrap_or(u8::MAX);
    let replicas = config.replicas.unwrap_or(DEFAULT_REPLICAS.min(node_count));

    // Concurrent attempts abort each other, so nodes further down the list retry less often.
    let own_position = nodes.iter().position(|name| *name == config.name).unwrap_or(0);
    let pause_factor =
        if own_position < EAGER_BOOTSTRAP_NODES { 1 } else { u32::try_from(own_position).unwrap_or(u32::MAX) };
    let pause = BOOTSTRAP_PAUSE * pause_factor;

    loop {
        let (nodes, is_closed) = (nodes.clone(), has_closed_start_mark(config));
        match node.bootstrap(BootstrapParams { nodes, replicas, partitions: config.partitions, is_closed }).await {
            Ok(formed) => {
                return tracing::info!(cluster = %formed.cluster, epoch = %formed.epoch, already = formed.already, "the ring is formed");
            }
            // Nodes keep their command line when the ring grows or shrinks.
            Err(BootstrapError::OtherRing { .. }) if node.view().cluster.is_some() => {
                return tracing::info!("the ring exists already, so this node does not bootstrap one");
            }
            Err(error @ BootstrapError::OtherRing { .. }) => {
                return tracing::warn!(%error, "--bootstrap has no effect, because other nodes already have a ring");
            }
            Err(error @ BootstrapError::Impossible { .. }) => {
                return tracing::error!(%error, "no ring was formed, and the bootstrap will not be retried");
            }
            Err(error) => tracing::info!(%error, "no ring yet"),
        }
        clock::sleep(pause).await;
    }
}

/// The file is read for each attempt, because the mark may arrive while this node waits for the others.
fn has_closed_start_mark(config: &Config) -> bool {
    let text = config.tokens_file.as_ref().and_then(|path| std::fs::read_to_string(path).ok());
    text.is_some_and(|text| tokens::has_closed_start_mark(&text))
}

async fn warn_without_ring(node: &Node, gossip: &GossipHandle, config: &Config) {
    let mut pause = FIRST_WARNING_PAUSE;
    loop {
        clock::sleep(pause).await;
        if node.view().cluster.is_some() {
            return;
        }

        let members = gossip.members();
        let present = members.iter().filter(|record| record.state.is_present());
        let running: Vec<_> = present.map(|record| record.member.name.clone()).collect();
        let fix = advice(&config.bootstrap, &running);
        tracing::warn!("this node is waiting for a ring, and refuses reads and writes; {fix}");
        pause = (pause * 2).min(MAX_WARNING_PAUSE);
    }
}

/// Says how to get a ring, given the nodes in `--bootstrap` and those that run, which include this one.
fn advice(named: &[NodeName], running: &[NodeName]) -> String {
    let missing = comma_list(named.iter().filter(|name| !running.contains(name)));
    if !missing.is_empty() {
        format!("start {missing}, or check --join and the firewall")
    } else if !named.is_empty() {
        "all nodes of --bootstrap run, so see the earlier log lines for the bootstrap's error".to_owned()
    } else if running.len() > 1 {
        format!("if these are all nodes of a new cluster, restart one with --bootstrap {}", comma_list(running.iter()))
    } else {
        "it has found no other node, so check --join; a new cluster also needs --bootstrap with all node names"
            .to_owned()
    }
}

fn comma_list<'a>(names: impl Iterator<Item = &'a NodeName>) -> String {
    let mut names: Vec<_> = names.map(NodeName::as_str).collect();
    names.sort_unstable();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_the_next_step() {
        let names = |text: &str| Vec::from_iter(text.split_whitespace().map(|name| name.parse().expect("a name")));
        for (named, running, expected) in [
            ("", "c1 a1 b1", "--bootstrap a1,b1,c1"),
            ("", "a1", "no other node"),
            ("a1 b1 c1", "a1 b1", "start c1,"),
            ("a1 b1", "a1 b1", "the bootstrap's error"),
        ] {
            let text = advice(&names(named), &names(running));
            assert!(text.contains(expected), "{text}");
        }
    }
}
