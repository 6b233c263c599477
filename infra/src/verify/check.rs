//! Defines a check: a stable id, an explanation, and a pure function from a context to findings.
//!
//! Each check is a row in its topic's table under `checks`, with its own function if plan differences are not enough.
//! It declares the data that it needs, so that it never mistakes "not observed" for "absent".

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::defects::Defect;
use super::explanation::Explanation;
use super::finding::{Finding, FindingSubject, Severity};
use super::layers::paths::Reachability;
use super::snapshot::{Snapshot, SnapshotQuery};
use crate::network::Network;
use crate::plan::{Plan, ResourceComparison};
use crate::resource::{DesiredResource, Kind};

/// A group of checks, selected by `kvctl verify TOPIC`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// Security groups, compared with the intended traffic.
    SgRules,
    /// Network ACLs, compared with the intended traffic.
    Nacls,
    /// Checks of addresses, zones, subnets, gateways and routes.
    Network,
    /// End-to-end checks of the intended flows.
    Reachability,
    /// Checks of tags, names, the managing engine, duplicates and orphans.
    Tags,
    /// Checks of flow logs, their log group and their IAM role.
    FlowLogs,
    /// Checks of the load balancer, its listener, target group and certificate.
    LoadBalancer,
    Buckets,
    /// Checks of instances and their volumes.
    Instances,
    /// The state of the cluster as a whole.
    Cluster,
}

impl Topic {
    /// All topics, in display order.
    pub const ALL: [Self; 10] = [
        Self::SgRules,
        Self::Nacls,
        Self::Network,
        Self::Reachability,
        Self::Tags,
        Self::FlowLogs,
        Self::LoadBalancer,
        Self::Buckets,
        Self::Instances,
        Self::Cluster,
    ];

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SgRules => "sg-rules",
            Self::Nacls => "nacls",
            Self::Network => "network",
            Self::Reachability => "reachability",
            Self::Tags => "tags",
            Self::FlowLogs => "flow-logs",
            Self::LoadBalancer => "load-balancer",
            Self::Buckets => "buckets",
            Self::Instances => "instances",
            Self::Cluster => "cluster",
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The inputs of a check.
pub struct CheckContext<'a> {
    /// The network specification to verify against.
    pub network: &'a Network,
    /// The resources that the specification requires.
    pub desired: &'a [DesiredResource],
    /// The observed state.
    pub snapshot: &'a Snapshot,
    /// The plan that would restore the desired state, regardless of which engine manages the cluster.
    pub drift: &'a Plan,
    /// The matching of observed to desired resources. It shows the root causes of drift, without their consequences.
    pub compared: &'a ResourceComparison<'a>,
    /// The topics whose findings are reported.
    pub(super) topics: &'a BTreeSet<Topic>,
    /// Cached results that several checks share.
    pub(super) memo: FindingCache,
}

impl<'a> CheckContext<'a> {
    /// The evaluation of all paths. It is computed on first use.
    pub(super) fn reachability(&self) -> &Reachability {
        self.memo.reachability.get_or_init(|| Reachability::of(self.network, self.snapshot, self.desired, self.drift))
    }

    /// Returns the prefixes of the checks in those of the topics that are being verified.
    pub(super) fn check_prefixes(&self, topics: &[Topic]) -> Vec<String> {
        let checks =
            super::checks().filter(|check| topics.contains(&check.topic) && self.topics.contains(&check.topic));
        checks.map(|check| format!("{}/", check.id)).collect()
    }

    /// The desired resource of this kind and role.
    pub(super) fn resource(&self, kind: Kind, role: &str) -> Option<&'a DesiredResource> {
        self.desired.iter().find(|resource| resource.key.kind == kind && resource.key.role == role)
    }
}

/// Caches findings that are computed for several checks at once. Each check takes the ones with its id.
#[derive(Default)]
pub(super) struct FindingCache {
    /// Rules that admit more than is intended.
    pub(super) extra_rules: OnceCell<Vec<Finding>>,
    /// Intended flows that rules do not admit.
    pub(super) missing_rules: OnceCell<Vec<Finding>>,
    /// Defects that appear when a security group is evaluated in isolation.
    pub(super) alone: OnceCell<Vec<Finding>>,
    reachability: OnceCell<Reachability>,
}

impl FindingCache {
    /// Returns this check's findings from a shared cache, which is filled on first use.
    pub(super) fn findings_for(
        check: &Check,
        cache: &OnceCell<Vec<Finding>>,
        find: impl FnOnce() -> Vec<Finding>,
    ) -> Vec<Finding> {
        cache.get_or_init(find).iter().filter(|finding| finding.id == check.id).cloned().collect()
    }
}

/// The function that implements a check.
type CheckFn = fn(&Check, &CheckContext<'_>) -> Vec<Finding>;

/// The definition of a check.
#[derive(Clone, Copy)]
pub struct Check {
    /// A stable id, for example `KV-SG-004`. It is never reused with another meaning.
    pub id: &'static str,
    pub topic: Topic,
    /// The default severity of the check's findings.
    pub severity: Severity,
    /// A statement that is true when the check passes.
    pub title: &'static str,
    pub rationale: &'static str,
    /// Advice on how to fix a finding.
    pub fix: &'static str,
    /// The summary of a sample finding.
    pub example: &'static str,
    /// The resource kinds that must have been observed.
    pub kinds: &'static [Kind],
    /// The additional queries that must have succeeded.
    pub queries: &'static [SnapshotQuery],
    /// The queries without which the check still runs, but cannot pass if AWS has denied one.
    pub optional_queries: &'static [SnapshotQuery],
    pub run: CheckFn,
}

impl Check {
    /// Returns the defaults for the rows of a table. Each row must set its id and texts, which a test enforces.
    pub(super) const fn base(topic: Topic, kinds: &'static [Kind], run: CheckFn) -> Self {
        Self {
            id: "",
            topic,
            severity: Severity::Medium,
            title: "",
            rationale: "",
            fix: "",
            example: "",
            kinds,
            queries: &[],
            optional_queries: &[],
            run,
        }
    }

    /// Builds a finding for this check; see [`Explanation::finding`].
    pub(super) fn finding(&self, resource: FindingSubject, items: &[impl AsRef<str>], defect: &dyn Defect) -> Finding {
        Explanation::from(self).finding(resource, items, defect)
    }
}
