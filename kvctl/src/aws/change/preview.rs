//! Describes a node change as text and JSON: the data that moves, the duration and the cost. It is pure.
//!
//! The part about the ring comes from `reshape`, as for every provider.

use std::fmt;

use infra::network::{ExistingResources, Network};
use infra::plan::{NodeTransition, TransitionState};
use infra::pricing;
use infra::topology::NodeName;
use serde::Serialize;

use super::repair::DiscardedResources;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::nodes::maintenance::join_names as names;
use crate::lifecycle::ring::resize::ResizePlan;
use crate::lifecycle::unfinished::Unfinished;

/// The preview of a node change.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct NodeChangePreview {
    /// `None` if the ring does not change or no node reports it.
    pub(super) ring: Option<ResizePlan>,
    /// Nodes that are deleted with their volumes.
    retire: Vec<NodeName>,
    /// Retiring nodes whose replicas are lost unless the change is applied in stages.
    #[serde(skip)]
    pub(super) with_replicas: Vec<NodeName>,
    /// Retiring nodes that are down, and are not started for the change.
    pub(super) abandon: Vec<NodeName>,
    /// The instances and volumes that are deleted first, to repair their nodes.
    pub(super) discard: DiscardedResources,
    /// Nodes whose instances are replaced one at a time.
    pub(super) replace: Vec<NodeName>,
    /// The change in monthly cost, in USD. `None` if a price is unknown.
    monthly_difference: Option<f64>,
    /// The reason that the change cannot be applied in stages.
    pub(super) obstacle: Option<String>,
}

impl NodeChangePreview {
    /// Builds the part of the preview that needs no request to a node.
    pub(super) fn new(
        origin: &TransitionState,
        existing: &ExistingResources,
        transition: &NodeTransition,
        target: &AwsTarget,
        connected: &AwsConnection,
    ) -> Self {
        let monthly_cost = |network: &Network| {
            let estimate = pricing::estimate(network.region(), connected.resources(network).iter());
            estimate.unknown.is_empty().then_some(estimate.monthly)
        };
        let network_before = Network::parse_with(origin.network.clone(), existing.clone()).ok();
        let cost_before = network_before.and_then(|network| monthly_cost(&network));
        let cost_after = monthly_cost(&target.network);
        let (outdated_and_serving, _) = transition.serving_and_idle();
        let has_served = !Unfinished::load(&target.dir).is_first_start();
        let is_in_ring = |node: &&NodeName| has_served && !transition.origin.retired.contains(node.as_str());
        Self {
            with_replicas: transition.leaving.iter().filter(is_in_ring).cloned().collect(),
            retire: transition.leaving.clone(),
            replace: outdated_and_serving,
            monthly_difference: cost_after.zip(cost_before).map(|(after, before)| after - before),
            ..Self::default()
        }
    }
}

impl fmt::Display for NodeChangePreview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = |label: &str, text: String| writeln!(f, "{label:<9}{}", text.replace('\n', "\n         "));
        if let Some(why_no_stages) = &self.obstacle {
            let text = format!("the change is applied all at once, and the ring is not changed: {why_no_stages}");
            line("at once", text)?;
            if !self.with_replicas.is_empty() {
                let nodes = names(&self.with_replicas);
                line("loss", format!("the replicas on {nodes} are not moved; requires --accept-risk"))?;
            }
            return Ok(());
        }

        let DiscardedResources { instances, volumes, outage, .. } = &self.discard;
        if !instances.is_empty() {
            line("repairs", format!("{} with new instances; the old ones are terminated first", names(instances)))?;
        }
        if !volumes.is_empty() {
            let volumes = names(volumes);
            line("deletes", format!("volumes of {volumes}, without a snapshot; the other replicas rebuild the data"))?;
        }
        if let Some(why) = outage {
            line("outage", format!("{why}; requires --accept-outage"))?;
        }

        if !self.abandon.is_empty() {
            line("down", format!("{} will not be started; the other replicas supply the data", names(&self.abandon)))?;
        }
        if let Some(ring) = &self.ring {
            line("ring", ring.to_string())?;
        }
        if !self.retire.is_empty() {
            let nodes = names(&self.retire);
            line("deletes", format!("volumes and keys of {nodes}, once the other nodes hold their data"))?;
        }

        if !self.replace.is_empty() {
            let nodes = names(&self.replace);
            line("replaces", format!("instances of {nodes}, one at a time, a few minutes each; no data moves"))?;
            let risk = "with 3 replicas, one more failure makes them unavailable";
            line("", format!("meanwhile that node's keys have one replica fewer; {risk}"))?;
        }

        let is_at_least_a_dollar = |difference: &f64| difference.abs() >= 1.0;
        match self.monthly_difference.filter(is_at_least_a_dollar) {
            Some(difference) => line("cost", format!("{difference:+.0} USD a month from this change")),
            None => Ok(()),
        }
    }
}
