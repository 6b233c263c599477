//! The lines around a plan's steps, for both engines: what a long plan creates by kind, where a new cluster goes, and
//! what the cluster costs.
//!
//! The prices are in `infra::pricing`.

use infra::network::Network;
use infra::observed::ObservedCluster;
use infra::pricing;
use infra::resource::{DesiredResource, Kind};

use super::short_plan::count_by_kind;
use crate::ui::pluralize;

/// A plan with fewer creations fits a screen, and gets no summary.
const MIN_SUMMARIZED: usize = 20;
const KINDS_PER_LINE: usize = 4;

/// Counts the kinds of the resources that a plan creates. `noun` names a kind for a given count.
pub(crate) fn render_creations<K: Ord>(kinds: impl Iterator<Item = K>, noun: impl Fn(K, usize) -> String) -> String {
    let kinds: Vec<K> = kinds.collect();
    if kinds.len() < MIN_SUMMARIZED {
        return String::new();
    }
    let items = count_by_kind(kinds, noun);
    let lines: Vec<String> = items.chunks(KINDS_PER_LINE).map(|line| line.join(", ")).collect();
    format!("summary  {}\n", lines.join(",\n         "))
}

/// Says where a cluster without instances is about to run, on what, and for whom. All of that may come from defaults.
pub(crate) fn render_introduction(network: &Network, account: &str, observed: &ObservedCluster) -> String {
    if observed.of(Kind::Instance).next().is_some() {
        return String::new();
    }
    let nodes = pluralize(network.nodes().len(), "node");
    let instance_type = &network.draft().instance_type;
    let clients = describe_clients(network);
    format!("account  {account}, region {}: {nodes} of type {instance_type}\nclients  {clients}\n", network.region())
}

fn describe_clients(network: &Network) -> String {
    if !network.has_load_balancer() {
        return "there is no load balancer; kvctl reaches the nodes through Session Manager".to_owned();
    }

    let mut peers: Vec<String> = network.clients().iter().map(ToString::to_string).collect();
    if !network.extra_rules().is_empty() {
        peers.push("any peers that `rules` add".to_owned());
    }
    let peers = if peers.is_empty() { "nobody".to_owned() } else { peers.join(", ") };

    if network.is_internal() {
        format!("the internal load balancer admits {peers}, from the VPC and connected networks")
    } else if network.clients().iter().any(|block| block.prefix_len() == 0) {
        "the whole internet can reach the load balancer; to limit that, set `client_cidrs`".to_owned()
    } else {
        format!("the public load balancer admits {peers}")
    }
}

/// Renders the cost of the whole cluster, then that of its options.
pub(crate) fn render_cost(network: &Network, desired: &[DesiredResource]) -> String {
    let mut text = format!("cost     {}\n", pricing::estimate(network.region(), desired.iter()).sentence());
    text.extend(pricing::describe_option_costs(network, desired).iter().map(|cost| format!("         {cost}\n")));
    text
}
