//! A picture of a cluster's network, with its traffic and the findings of a report, as SVG. It is pure.
//!
//! `parts` lists what exists, `traffic` turns the reachability matrix into wires, and `findings` puts each finding on
//! the path of its packet or on its resource. `drawing` lays out the resulting scene.

mod drawing;
mod findings;
mod parts;
mod traffic;

use self::drawing::scene::{Label, Scene, Tone};
use self::parts::Inventory;
use super::finding::VerifyVerdict;
use super::matrix::{ObservedNetwork, TrafficMatrix};
use super::render::{ReportSource, VerifyDocument, pluralize, redact_text};

/// Draws the network. Without a `report`, the picture is that of the specification. The report must be redacted.
#[must_use]
pub fn render_diagram(seen: ObservedNetwork<'_>, report: Option<&VerifyDocument>) -> String {
    drawing::draw(&scene(seen, report))
}

fn scene(seen: ObservedNetwork<'_>, report: Option<&VerifyDocument>) -> Scene {
    let plan = super::plan_drift_repair(seen.desired, seen.snapshot);
    let inventory = Inventory::of(seen, &plan);
    let matrix = TrafficMatrix::of(seen);
    let mut scene = Scene {
        title: redact_text(seen.network.cluster(), seen.sensitive),
        subtitle: redact_text(&subtitle(seen, report), seen.sensitive),
        verdict: report.map(verdict),
        ..inventory.scene()
    };

    let mut findings = findings::number(report, seen.network, matrix.as_ref());
    match &matrix {
        Some(matrix) => traffic::add(&mut scene, &inventory, matrix, &mut findings),
        None => scene.notes.push("No traffic is shown, because resources are missing or could not be read.".to_owned()),
    }
    findings::add(&mut scene, &inventory, &findings, report);
    scene
}

fn subtitle(seen: ObservedNetwork<'_>, report: Option<&VerifyDocument>) -> String {
    let source = match report.map(|report| &report.source) {
        None => "as specified",
        Some(ReportSource::TerraformPlan) => "from a Terraform plan",
        Some(ReportSource::TerraformState) => "from a Terraform state",
        Some(ReportSource::Snapshot) => "from a snapshot",
        Some(_) => "read from AWS",
    };
    let zones = pluralize(seen.network.zones().len(), "zone");
    let nodes = pluralize(seen.network.nodes().len(), "node");
    let text = format!("{} · {zones} · {nodes} · {source}", seen.network.region());
    if seen.snapshot.taken.is_empty() { text } else { format!("{text} · {}", seen.snapshot.taken) }
}

fn verdict(report: &VerifyDocument) -> Label {
    let counts = report.counts();
    let open = report.findings.iter().filter(|finding| findings::tone(finding) == Tone::Bad).count();
    let (text, tone) = match report.verdict {
        VerifyVerdict::Pass => (format!("PASS · {}", pluralize(counts.passed, "check")), Tone::Normal),
        VerifyVerdict::Fail => (format!("FAIL · {}", pluralize(open, "finding")), Tone::Bad),
        VerifyVerdict::Unknown => ("UNKNOWN".to_owned(), Tone::Warning),
    };
    Label { text, tone, ..Label::default() }
}

/// Describes each label and each part of the zones that has a colour or a finding's number.
#[cfg(test)]
pub(super) fn describe_marks(seen: ObservedNetwork<'_>, report: &VerifyDocument) -> Vec<String> {
    let scene = scene(seen, Some(report));
    let number = |finding: Option<usize>| finding.map(|number| format!(" #{number}")).unwrap_or_default();

    let mut marks = Vec::new();
    for (link, wire) in &scene.wires {
        for label in wire.labels.iter().filter(|label| label.tone > Tone::Normal) {
            let fate = if label.is_dropped { " dropped" } else { "" };
            marks.push(format!("{link:?} {}{fate} {:?}{}", label.text, label.tone, number(label.finding)));
        }
    }
    for zone in &scene.zones {
        let parts = zone.public.iter().chain(&zone.gateway).chain([&zone.private]).chain(&zone.nodes);
        for part in parts.filter(|part| part.finding.is_some()) {
            marks.push(format!("{} in {} {:?}{}", part.title, zone.name, part.tone, number(part.finding)));
        }
    }
    marks
}

/// A label of the picture, with the name of its link.
#[cfg(test)]
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DrawnLine {
    pub(super) link: String,
    pub(super) ports: String,
    pub(super) is_dropped: bool,
    pub(super) is_marked: bool,
}

/// Lists the labels of the picture without findings.
#[cfg(test)]
pub(super) fn drawn_lines(seen: ObservedNetwork<'_>) -> Vec<DrawnLine> {
    let mut lines = Vec::new();
    for (link, wire) in scene(seen, None).wires {
        for Label { text: ports, tone, is_dropped, .. } in wire.labels {
            lines.push(DrawnLine { link: format!("{link:?}"), ports, is_dropped, is_marked: tone > Tone::Normal });
        }
    }
    lines
}
