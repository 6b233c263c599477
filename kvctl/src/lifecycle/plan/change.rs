//! One change of a plan, and the rule by which a reviewed change permits it.
//!
//! Everything here is pure. A change holds no secret, because saved plans and pull requests show it.

use std::fmt;

use infra::plan::Risk;
use infra::terraform::UNKNOWN_VALUE;
use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use crate::nodes::names::format_nodes;
use crate::roll::settings::SettingsPlan;

/// The kind of thing that changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Subject {
    /// The specification that kvctl has recorded for the cluster.
    Specification,
    Resource,
    Node,
    Data,
    Setting,
    Release,
    Token,
    Certificate,
    Protection,
    Secrets,
    Job,
}

impl Subject {
    /// Returns its name in a line about one change, which has room for eight characters.
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Specification => "spec",
            Self::Resource => "resource",
            Self::Node => "node",
            Self::Data => "data",
            Self::Setting => "setting",
            Self::Release => "release",
            Self::Token => "token",
            Self::Certificate => "certs",
            Self::Protection => "protect",
            Self::Secrets => "secrets",
            Self::Job => "jobs",
        }
    }

    pub(super) const fn plural(self) -> &'static str {
        match self {
            Self::Specification => "specification",
            Self::Resource => "resources",
            Self::Node => "nodes",
            Self::Data => "data",
            Self::Setting => "node settings",
            Self::Release => "releases",
            Self::Token => "tokens",
            Self::Certificate => "certificates",
            Self::Protection => "deletion protection",
            Self::Secrets => "secrets",
            Self::Job => "scheduled jobs",
        }
    }

    /// Whether a change of it is a decision of the operator, and not a repair.
    pub(super) const fn is_declared(self) -> bool {
        matches!(self, Self::Specification | Self::Setting | Self::Release | Self::Token)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Create,
    Update,
    Replace,
    Delete,
    /// Terraform takes an existing resource into its state.
    Import,
    /// Terraform drops a resource from its state, and leaves it in place.
    Forget,
    Start,
    Restart,
    /// Completes what an earlier command has begun.
    Finish,
    /// Changes nothing, but `up` does not end before the subject is ready.
    Wait,
}

impl Action {
    pub(super) const fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Replace => "replace",
            Self::Delete => "delete",
            Self::Import => "import",
            Self::Forget => "forget",
            Self::Start => "start",
            Self::Restart => "restart",
            Self::Finish => "finish",
            Self::Wait => "wait for",
        }
    }
}

/// One value of a subject. `None` means that it is not set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) subject: Subject,
    /// Identifies the thing among those of its subject, in every plan of the cluster.
    pub(crate) name: String,
    pub(crate) action: Action,
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) risk: Risk,
    /// An explanation for people, which plans are not compared by.
    pub(crate) detail: String,
    /// Whether `up --plan` leaves it out if it was not reviewed, instead of refusing the plan.
    #[serde(skip)]
    pub(crate) can_wait: bool,
}

impl Change {
    pub(crate) fn new(subject: Subject, action: Action, name: impl Into<String>) -> Self {
        let (attributes, detail) = Default::default();
        Self { subject, name: name.into(), action, attributes, risk: Risk::Safe, detail, can_wait: false }
    }

    pub(crate) fn with_value(mut self, name: &str, before: Option<&str>, after: Option<&str>) -> Self {
        let [before, after] = [before, after].map(|value| value.map(str::to_owned));
        self.attributes.push(Attribute { name: name.to_owned(), before, after });
        self
    }

    pub(crate) fn with_risk(self, risk: Risk) -> Self {
        Self { risk, ..self }
    }

    pub(crate) fn with_detail(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }

    pub(crate) fn of_join(node: &str) -> Self {
        Self::new(Subject::Node, Action::Start, node).with_detail("it joins the ring")
    }

    pub(crate) fn of_restart(node: &NodeName, reason: &str) -> Self {
        Self::new(Subject::Node, Action::Restart, node.as_str()).with_risk(Risk::Disruptive).with_detail(reason)
    }

    /// Returns a change for each setting and old value.
    pub(crate) fn of_settings(settings: &SettingsPlan) -> Vec<Self> {
        let mut changes = Vec::new();
        for setting in &settings.changes {
            let place = if setting.nodes.is_empty() { "all nodes".to_owned() } else { format_nodes(&setting.nodes) };
            let change = Self::new(Subject::Setting, Action::Update, &setting.name).with_detail(format!("on {place}"));
            changes.push(change.with_value("value", setting.old.as_deref(), setting.new.as_deref()));
        }
        changes
    }

    /// Whether the `reviewed` changes permit this one. `is_resuming` means that `up` has already begun to apply them.
    pub(crate) fn is_within(&self, reviewed: &[Self], is_resuming: bool) -> bool {
        if self.action == Action::Wait || (is_resuming && reviewed.iter().any(|other| other.may_leave(self))) {
            return true;
        }
        let is_same_thing = |other: &Self| other.subject == self.subject && other.name == self.name;
        reviewed.iter().any(|other| is_same_thing(other) && other.permits(self, is_resuming))
    }

    /// Whether `change` may be the unfinished work that an interruption of this one leaves.
    fn may_leave(&self, change: &Self) -> bool {
        use Subject::{Certificate, Data, Node, Release, Resource, Secrets, Specification, Token};

        match (self.subject, change.subject) {
            _ if change.action != Action::Finish => false,
            // A new role gets its last policy once the new VPC has an id.
            (Resource, Resource) => matches!(self.action, Action::Create | Action::Replace),
            (Release, Resource) | (Data, Node) | (Token | Certificate | Node | Data, Secrets) => true,
            (_, Specification) => true,
            (reviewed, unfinished) => reviewed == unfinished,
        }
    }

    fn permits(&self, change: &Self, is_resuming: bool) -> bool {
        use Action::{Create, Delete, Import, Replace, Restart, Start, Update};

        let is_reviewed = |value: &Attribute| self.attributes.iter().any(|own| own.permits(value, is_resuming));
        let has_reviewed_values = change.attributes.iter().all(is_reviewed);
        match (self.action, change.action) {
            (reviewed, action) if reviewed == action => has_reviewed_values && change.risk <= self.risk,
            _ if !is_resuming => false,
            // One half of a replacement is left, or the update that follows an import.
            (Replace, Create | Delete) | (Import, Update) => has_reviewed_values && change.risk <= self.risk,
            // The thing exists, but is not set up or not in Terraform's state yet.
            (Create | Replace, Update | Import | Start | Restart) => change.risk < Risk::Destructive,
            // Its creation has failed, and it has never been used.
            (Create, Replace) => change.risk == Risk::Safe,
            // The node was stopped for its restart, or was started with its old settings.
            (Restart | Update, Start) | (Start, Restart) => change.risk < Risk::Destructive,
            _ => false,
        }
    }
}

impl Attribute {
    fn permits(&self, value: &Self, is_resuming: bool) -> bool {
        // An interrupted change may have left a value in between. But what is removed must be what was reviewed.
        let may_have_moved = is_resuming && value.after.is_some();
        self.name == value.name
            && (self.after == value.after || self.after.as_deref() == Some(UNKNOWN_VALUE))
            && (self.before == value.before || may_have_moved)
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [before, after] = [&self.before, &self.after].map(|value| value.as_deref().unwrap_or("(not set)"));
        let text = format!("{}: {before} -> {after}", self.name);
        // A value must not begin a line that looks like another change.
        f.write_str(&text.replace('\n', "\\n"))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<8} {} {}", self.subject.label(), self.action.verb(), self.name)?;
        if !self.detail.is_empty() {
            write!(f, ": {}", self.detail)?;
        }
        self.attributes.iter().try_for_each(|attribute| write!(f, "\n           {attribute}"))
    }
}
