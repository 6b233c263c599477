//! The value that lists everything `cluster up` would change, and the verdict that follows from it.
//!
//! Providers fill it through the `add` functions. It is pure.

use std::collections::{BTreeMap, BTreeSet};

use infra::plan::Risk;
use infra::spec::Specification;
use infra::topology::NodeName;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::change::{Action, Change, Subject};
use crate::context::AwsEngine;
use crate::exit_code::Exit;
use crate::nodes::names::format_nodes;
use crate::roll::settings::SettingsPlan;

/// With fewer replicas, a key has no quorum while one of its nodes restarts.
const MIN_REPLICAS_FOR_RESTART: u8 = 3;

pub(crate) const SETTINGS_RESTART: &str = "for node_settings";

/// Everything that `up` would change in one cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterPlan {
    pub(crate) cluster: String,
    pub(crate) changes: Vec<Change>,
    pub(crate) hazards: Vec<Hazard>,
    /// The subjects that could not be read, and may therefore change too.
    pub(crate) unknown: Vec<Unknown>,
    /// The flags without which `up` refuses these changes.
    pub(crate) needs: BTreeSet<Consent>,
    /// The reasons that `up` refuses these changes, whatever its flags.
    pub(crate) blockers: Vec<String>,
    /// The exit code of a plan that is blocked or incomplete, if the provider has one of its own.
    pub(crate) failure_exit: Option<Exit>,
    pub(crate) notes: Vec<String>,
    pub(crate) cost: Option<CostChange>,
    pub(crate) basis: PlanBasis,
    pub(crate) listing: Listing,
}

/// The input of a plan.
#[derive(Debug, Clone, Default)]
pub(crate) struct PlanBasis {
    /// The file, with the flags and the recorded values applied.
    pub(crate) specification: Option<Specification>,
    /// The account and the region of a cluster in AWS.
    pub(crate) location: Option<String>,
    pub(crate) engine: Option<AwsEngine>,
    /// See the module `revision`.
    pub(crate) revision: Option<String>,
    /// The SHA-256 digests of the programs that the changes install, by name.
    pub(crate) binaries: BTreeMap<String, String>,
    /// Whether nothing of the cluster exists yet.
    pub(crate) is_new: bool,
}

/// A consequence of the changes that a reviewer must see first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Hazard {
    pub(crate) kind: HazardKind,
    pub(crate) text: String,
}

/// The kinds of [`Hazard`], in the order in which a review shows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HazardKind {
    DataLoss,
    Outage,
    OpenedPort,
    WiderRights,
    Revocation,
    RemovedSafeguard,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Unknown {
    pub(crate) subject: Subject,
    pub(crate) why: String,
}

/// A flag with which the operator accepts a hazard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Consent {
    #[serde(rename = "--accept-outage")]
    Outage,
    #[serde(rename = "--accept-risk")]
    Risk,
}

impl Consent {
    pub(crate) const fn flag(self) -> &'static str {
        match self {
            Self::Outage => "--accept-outage",
            Self::Risk => "--accept-risk",
        }
    }
}

/// The cluster's cost in USD a month.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct CostChange {
    pub(crate) before: f64,
    pub(crate) after: f64,
    /// The resources that the totals leave out, because their price is unknown.
    pub(crate) unpriced: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    NoChanges,
    Changes,
    /// Nothing that could be read has to change, but not everything could be read.
    Unknown,
    Blocked,
}

/// The text of a plan, and the JSON fields that only its provider has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listing {
    /// Sums up the provider's steps, or says that it has none.
    pub(crate) summary: String,
    /// Whether the summary names a change or a blocker.
    pub(crate) has_steps: bool,
    /// Takes the place of `NO CHANGES`.
    pub(crate) idle_verdict: Option<&'static str>,
    /// Follows the summary, such as the time of the observation.
    pub(crate) remark: String,
    /// The provider's steps. Each line ends with a line break.
    pub(crate) steps: String,
    /// The lines for everything else.
    pub(crate) lines: Vec<String>,
    /// Aligns those lines with the steps.
    pub(crate) indent: &'static str,
    /// Ends a plan that is not empty.
    pub(crate) footer: String,
    /// The line with the command that applies the plan, for a terminal.
    pub(crate) next: String,
    pub(crate) fields: Map<String, Value>,
}

impl Listing {
    pub(crate) fn set_fields(&mut self, document: &impl Serialize) {
        if let Ok(Value::Object(fields)) = serde_json::to_value(document) {
            self.fields = fields;
        }
    }
}

impl ClusterPlan {
    pub(crate) fn new(cluster: &str, basis: PlanBasis) -> Self {
        Self { cluster: cluster.to_owned(), basis, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(crate) fn has(&self, subject: Subject) -> bool {
        self.changes.iter().any(|change| change.subject == subject)
    }

    pub(crate) fn verdict(&self) -> Verdict {
        if !self.blockers.is_empty() {
            Verdict::Blocked
        } else if !self.is_empty() {
            Verdict::Changes
        } else if self.unknown.is_empty() {
            Verdict::NoChanges
        } else {
            Verdict::Unknown
        }
    }

    /// Returns the exit code of `cluster plan`.
    pub(crate) fn exit(&self) -> Exit {
        self.failure_exit.unwrap_or(match self.verdict() {
            Verdict::Blocked => Exit::Refused,
            _ if !self.unknown.is_empty() => Exit::Undetermined,
            Verdict::Changes => Exit::Findings,
            Verdict::NoChanges | Verdict::Unknown => Exit::Ok,
        })
    }

    /// Adds a change, with a line for it in the text. A change that the provider's listing shows goes into `changes`.
    pub(crate) fn add(&mut self, change: Change) {
        self.listing.lines.push(change.to_string());
        self.changes.push(change);
    }

    pub(crate) fn add_hazard(&mut self, kind: HazardKind, text: impl Into<String>) {
        self.hazards.push(Hazard { kind, text: text.into() });
    }

    pub(crate) fn add_unknown(&mut self, subject: Subject, why: impl Into<String>) {
        let why = why.into();
        self.listing.lines.push(format!("{:<8} are unknown: {why}", subject.plural()));
        self.unknown.push(Unknown { subject, why });
    }

    pub(crate) fn add_note(&mut self, note: impl Into<String>) {
        let note = note.into();
        self.listing.lines.push(format!("note     {note}"));
        self.notes.push(note);
    }

    /// Adds the changes of `node_settings`, and the restarts that they take.
    pub(crate) fn add_settings(&mut self, settings: &SettingsPlan, replicas: u8) {
        self.listing.lines.extend(settings.lines());
        self.changes.extend(Change::of_settings(settings));
        self.add_restarts(&settings.restart, SETTINGS_RESTART, replicas);

        // `up` restarts a silent node too, if it answers by then and has other settings.
        let silent = Vec::from_iter(settings.unread.keys().filter(|node| !settings.restart.contains(node)).cloned());
        if settings.is_denied {
            self.add_note(
                "the settings were compared with the cluster's state, because this role may not ask the nodes",
            );
        } else if !silent.is_empty() {
            let why = format!("no answer from {}", format_nodes(&silent));
            self.unknown.push(Unknown { subject: Subject::Setting, why });
        }
    }

    /// Adds a rolling restart of `nodes`. `reason` completes "it restarts".
    pub(crate) fn add_restarts(&mut self, nodes: &[NodeName], reason: &str, replicas: u8) {
        self.changes.extend(nodes.iter().map(|node| Change::of_restart(node, reason)));

        if !nodes.is_empty() && replicas < MIN_REPLICAS_FOR_RESTART {
            let text = format!("with `replicas: {replicas}`, keys are unavailable while a node restarts {reason}");
            self.add_hazard(HazardKind::Outage, text);
            self.needs.insert(Consent::Outage);
        }
    }

    /// Adds the removal of a node from the ring, and the deletion of its store.
    pub(crate) fn add_retirement(&mut self, node: &str) {
        let deletion = Change::new(Subject::Node, Action::Delete, node).with_risk(Risk::Destructive);
        self.changes.push(deletion.with_detail("it leaves the ring"));
        let text = format!("the store of {node} is deleted, once the other nodes hold its data");
        self.add_hazard(HazardKind::DataLoss, text);
    }

    /// Adds a blocker that comes from the state of the nodes. `plan` then exits as it does for pending changes.
    pub(crate) fn add_pending_blocker(&mut self, reason: &str) {
        self.blockers.push(reason.to_owned());
        self.failure_exit.get_or_insert(Exit::Findings);
    }

    /// Adds the renewal of the certificates of `owners`.
    pub(crate) fn add_renewal(&mut self, owners: &[String]) {
        let renewal = Change::new(Subject::Certificate, Action::Update, "certificates");
        let detail = format!("up would renew the certificates of {}, without a restart", owners.join(", "));
        self.listing.lines.push(format!("renew    {detail}"));
        self.changes.push(Change { can_wait: true, ..renewal.with_detail(detail) });
    }

    /// Adds a part that was planned separately.
    pub(crate) fn extend(&mut self, part: Self) {
        self.changes.extend(part.changes);
        self.hazards.extend(part.hazards);
        self.unknown.extend(part.unknown);
        self.needs.extend(part.needs);
        self.blockers.extend(part.blockers);
        self.notes.extend(part.notes);
        self.basis.binaries.extend(part.basis.binaries);
        self.listing.lines.extend(part.listing.lines);
    }

    /// Whether this plan has nothing that `earlier` lacked, apart from the traces of applying that one.
    #[cfg(feature = "aws")]
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        let is_resuming = true;
        self.changes.iter().all(|change| change.is_within(&earlier.changes, is_resuming))
    }
}
