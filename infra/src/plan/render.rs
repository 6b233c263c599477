//! Renders a plan as text: a summary line, one line per step, then blockers and notes.
//!
//! The caller adds colours, times and prices.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{Plan, PlanStep, Risk, StepAction};
use crate::resource::{ResourceKey, RouteTarget, Spec};

/// Maximum displayed length of a field value. Longer values, such as policies, are truncated.
const MAX_VALUE_LENGTH: usize = 60;
/// Maximum width of the name column. A longer name, such as an object path, shifts only its own line.
const MAX_NAME_COLUMN: usize = 48;

impl Plan {
    /// Returns the summary line, for example `CHANGES  kvstore-dev: 55 to create, 2 to change`. Zero counts are
    /// omitted.
    #[must_use]
    pub fn verdict(&self) -> String {
        let cluster = &self.cluster;
        if !self.blockers.is_empty() {
            let reasons = if self.blockers.len() == 1 { "reason" } else { "reasons" };
            return format!("BLOCKED  {cluster}: the plan cannot be applied, for {} {reasons}", self.blockers.len());
        }
        if self.steps.is_empty() {
            return format!("NO CHANGES  {cluster}: {} resources are up to date", self.ids.len());
        }

        let summary = self.summary();
        let counts = [
            (summary.create, "create"),
            (summary.update, "change"),
            (summary.delete, "delete"),
            (summary.replace, "replace"),
            (summary.wait, "wait for"),
        ];
        let phrases =
            counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, verb)| format!("{count} to {verb}"));
        format!("CHANGES  {cluster}: {}", phrases.collect::<Vec<_>>().join(", "))
    }

    /// Returns the steps, blockers and notes, which may be empty. Each line ends with a newline.
    #[must_use]
    pub fn listing(&self) -> String {
        let replaced = self.replaced();
        let rows: Vec<StepRow> = self.steps.iter().map(|step| row(step, &replaced)).collect();
        let mut text = format_table(&rows);

        for blocker in &self.blockers {
            let _infallible = writeln!(text, "blocked  {blocker}");
        }
        for note in &self.notes {
            let name = if note.name.is_empty() { &note.key.role } else { &note.name };
            let _infallible = writeln!(text, "note     {} {name}: {}", note.key.kind.noun(), note.text);
        }
        text
    }

    /// Returns the selected steps without columns, which a terminal has no room for. Each line ends with a newline.
    #[must_use]
    pub fn compact_steps(&self, is_listed: &dyn Fn(&PlanStep) -> bool) -> String {
        let replaced = self.replaced();
        let mut text = String::new();
        for step in self.steps.iter().filter(|step| is_listed(step)) {
            let StepRow { verb, noun, name, detail, changes } = row(step, &replaced);
            let line = format!("{verb:<8} {noun} {name}  {}", detail.trim_start());
            let _infallible = writeln!(text, "{}", line.trim_end());
            for change in changes {
                let _infallible = writeln!(text, "           {change}");
            }
        }
        text
    }
}

impl PlanStep {
    /// Describes the settings that distinguish the step's resource from others of its kind.
    #[must_use]
    pub fn describe_settings(&self) -> String {
        match &self.action {
            StepAction::Create { resource }
            | StepAction::Update { resource, .. }
            | StepAction::Await { resource, .. } => describe_settings(&resource.spec),
            StepAction::Delete { found } => describe_settings(&found.spec),
        }
    }
}

/// Formats the rows in aligned columns, with each row's changes indented below it.
fn format_table(rows: &[StepRow]) -> String {
    let width = |column: fn(&StepRow) -> &str| rows.iter().map(|row| column(row).chars().count()).max().unwrap_or(0);
    let verb_width = width(|row| row.verb);
    let noun_width = width(|row| row.noun);
    let name_width = width(|row| &row.name).min(MAX_NAME_COLUMN);

    let mut text = String::new();
    for row in rows {
        let line = format!(
            "  {:<verb_width$}  {:<noun_width$}  {:<name_width$}  {}",
            row.verb, row.noun, row.name, row.detail
        );
        text.push_str(line.trim_end());
        text.push('\n');
        for change in &row.changes {
            let _infallible = writeln!(text, "  {:<verb_width$}    {change}", "");
        }
    }
    text
}

struct StepRow {
    verb: &'static str,
    noun: &'static str,
    name: String,
    detail: String,
    changes: Vec<String>,
}

/// Returns the cells of a step's line. `replaced` holds the keys that the plan both deletes and creates.
fn row(step: &PlanStep, replaced: &BTreeSet<&ResourceKey>) -> StepRow {
    let (verb, changes) = match &step.action {
        StepAction::Create { .. } => ("create", Vec::new()),
        StepAction::Update { changes, .. } => ("change", changes.iter().map(describe_change).collect()),
        StepAction::Await { .. } => ("await", Vec::new()),
        StepAction::Delete { .. } => ("delete", Vec::new()),
    };
    let risk = match step.risk {
        Risk::Safe => "",
        Risk::Disruptive => "  (DISRUPTIVE)",
        Risk::Destructive => "  (DESTRUCTIVE)",
    };
    // A replaced resource that has no settings to describe leaves a leading separator.
    let detail = format!("{}{risk}", describe_step(step, replaced).trim_start_matches("; "));
    StepRow { verb, noun: step.kind().noun(), name: step.name.clone(), detail, changes }
}

/// Returns the text that follows a step's name. An id that only repeats the name is left out.
fn describe_step(step: &PlanStep, replaced: &BTreeSet<&ResourceKey>) -> String {
    match &step.action {
        StepAction::Create { resource } if replaced.contains(&step.key) => {
            format!("{}; must be replaced", describe_settings(&resource.spec))
        }
        StepAction::Create { resource } => describe_settings(&resource.spec),
        StepAction::Update { id, .. } if *id == step.name => String::new(),
        StepAction::Update { id, .. } => id.clone(),
        StepAction::Await { .. } => step.because.clone(),
        StepAction::Delete { found } if found.id == step.name => step.because.clone(),
        StepAction::Delete { found } => format!("{}; {}", found.id, step.because),
    }
}

fn describe_change(change: &super::FieldDifference) -> String {
    format!("{}: {} -> {}", change.field, shorten_value(&change.from), shorten_value(&change.to))
}

/// Makes a field's value fit a line.
pub(crate) fn shorten_value(text: &str) -> String {
    let text = &text.replace('\n', " ");
    if text.chars().count() <= MAX_VALUE_LENGTH {
        return text.to_owned();
    }
    text.chars().take(MAX_VALUE_LENGTH - 1).chain(['…']).collect()
}

/// Describes the settings that distinguish a resource from others of its kind.
pub(super) fn describe_settings(spec: &Spec) -> String {
    match spec {
        Spec::Vpc(vpc) => vpc.cidr.to_string(),
        Spec::Subnet(subnet) => format!("{} in {}", subnet.cidr, subnet.zone),
        Spec::NatGateway(gateway) => format!("in {}, with {}", gateway.subnet, gateway.address),
        Spec::Route(route) => match &route.target {
            RouteTarget::InternetGateway(target) | RouteTarget::NatGateway(target) => {
                format!("{} to {target}", route.destination)
            }
            RouteTarget::Other(target) => format!("{} to {target}", route.destination),
        },
        Spec::RouteTableAssociation(association) => format!("{} uses {}", association.subnet, association.table),
        Spec::NetworkAclAssociation(association) => format!("{} uses {}", association.subnet, association.acl),
        Spec::Instance(instance) => format!("{}, {}", instance.instance_type, instance.address),
        Spec::Volume(volume) => format!("{} GiB {} in {}", volume.gib, volume.volume_type, volume.zone),
        Spec::VolumeAttachment(attachment) => format!("{} in {}", attachment.volume, attachment.instance),
        Spec::TargetRegistration(registration) => format!("{} port {}", registration.instance, registration.port),
        Spec::LoadBalancer(balancer) => balancer.alias.as_ref().map(|alias| alias.name.clone()).unwrap_or_default(),
        Spec::Listener(listener) => format!("{} {}", listener.protocol, listener.port),
        Spec::ListenerRule(rule) => rule.paths.iter().map(String::as_str).collect::<Vec<_>>().join(", "),
        Spec::TargetGroup(group) => format!("{} {}, checked by {}", group.protocol, group.port, group.health_path),
        Spec::SecurityGroupRule(rule) => rule.description.clone(),
        Spec::Certificate(certificate) => certificate.domain.clone(),
        Spec::GatewayEndpoint(endpoint) => endpoint.service.clone(),
        Spec::InterfaceEndpoint(endpoint) => endpoint.service.clone(),
        Spec::NetworkAclEntry(entry) => describe_acl_entry(entry),
        _ => String::new(),
    }
}

fn describe_acl_entry(entry: &crate::resource::NetworkAclEntry) -> String {
    let protocol = match entry.protocol.as_str() {
        "-1" => "all",
        "1" => "icmp",
        "6" => "tcp",
        "17" => "udp",
        other => other,
    };
    let ports = entry.ports.map(|range| format!(" {}-{}", range.from, range.to)).unwrap_or_default();
    format!("{} {protocol}{ports} {}", if entry.allow { "allow" } else { "deny" }, entry.cidr)
}
