//! What a check is: a stable id with its explanation, and a pure function from a context to findings.
//!
//! Each check is a row of its topic's table below `checks`, with its function where differences do not tell it. What a
//! check must have seen stands beside it, so that no check ever takes "not seen" for "not there".

use std::cell::OnceCell;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::defects::Defect;
use super::explanation::Explanation;
use super::finding::{Finding, Severity, Subject};
use super::snapshot::{Query, Snapshot};
use crate::network::Network;
use crate::plan::{Comparison, Plan};
use crate::resource::{Kind, Resource};

/// What a group of checks is about; `kvctl verify TOPIC`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// Security groups against the intent.
    SgRules,
    /// Network ACLs against the intent.
    Nacls,
    /// Addresses, zones, subnets, gateways, routes.
    Network,
    /// The intended flows end to end.
    Reachability,
    /// Tags, names, the one manager; duplicates and orphans.
    Tags,
    /// Flow logs, their group and role.
    FlowLogs,
    /// Load balancer, listener, target group, certificate.
    LoadBalancer,
    /// Buckets.
    Buckets,
    /// Machines and their disks.
    Instances,
    /// The daemons.
    Cluster,
}

impl Topic {
    /// All of them, in the order in which they are shown.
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

    /// Its name on the command line.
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

/// Everything a check may look at.
pub struct Context<'a> {
    /// The intent.
    pub network: &'a Network,
    /// The resources that express it.
    pub desired: &'a [Resource],
    /// What was seen.
    pub snapshot: &'a Snapshot,
    /// What would have to be done to make it as desired, whoever the manager is.
    pub drift: &'a Plan,
    /// How each found resource stands to each desired one: the causes of the drift, before they spread.
    pub compared: &'a Comparison<'a>,
    /// What several checks ask, worked out once.
    pub(super) memo: Memo,
}

impl<'a> Context<'a> {
    /// The desired resource of this kind and role.
    pub(super) fn resource(&self, kind: Kind, role: &str) -> Option<&'a Resource> {
        self.desired.iter().find(|resource| resource.key.kind == kind && resource.key.role == role)
    }
}

/// Findings that are worked out together: each check takes those of its id.
#[derive(Default)]
pub(super) struct Memo {
    /// Rules that admit more than is intended.
    pub(super) extra_rules: OnceCell<Vec<Finding>>,
    /// Intended flows that rules do not admit.
    pub(super) missing_rules: OnceCell<Vec<Finding>>,
    /// What is wrong with a group by itself.
    pub(super) alone: OnceCell<Vec<Finding>>,
}

impl Memo {
    /// The check's own of those that were found together.
    pub(super) fn of(
        check: &Check,
        together: &OnceCell<Vec<Finding>>,
        find: impl FnOnce() -> Vec<Finding>,
    ) -> Vec<Finding> {
        together.get_or_init(find).iter().filter(|one| one.id == check.id).cloned().collect()
    }
}

/// How a check finds.
type Run = fn(&Check, &Context<'_>) -> Vec<Finding>;

/// One check.
#[derive(Clone, Copy)]
pub struct Check {
    /// Stable, for example `KV-SG-004`; never used again for another meaning.
    pub id: &'static str,
    /// Its group.
    pub topic: Topic,
    /// Of its findings, unless a finding says otherwise.
    pub severity: Severity,
    /// What it asks, as a sentence that is true when it passes.
    pub title: &'static str,
    /// Why it matters.
    pub rationale: &'static str,
    /// How to repair what it finds.
    pub fix: &'static str,
    /// A finding of it as it may look.
    pub example: &'static str,
    /// Kinds that must have been seen.
    pub kinds: &'static [Kind],
    /// Looks that must have been taken.
    pub queries: &'static [Query],
    /// Finds.
    pub run: Run,
}

impl Check {
    /// What the rows of a table have in common. Each says the rest of itself; a test notices if one does not.
    pub(super) const fn base(topic: Topic, kinds: &'static [Kind], run: Run) -> Self {
        let (id, title, rationale, fix, example) = ("", "", "", "", "");
        Self { id, topic, severity: Severity::Medium, title, rationale, fix, example, kinds, queries: &[], run }
    }

    /// A finding of it, see [`Explanation::finding`].
    pub(super) fn finding(&self, resource: Subject, things: &[impl AsRef<str>], defect: &dyn Defect) -> Finding {
        Explanation::from(self).finding(resource, things, defect)
    }
}
