//! The results of verification: findings with their evidence, the checks that ran, and a verdict.
//!
//! These types serialize directly to JSON. Rendering, baselines and waivers are in other modules.

use std::collections::BTreeSet;
use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::extent::Extent;
use crate::observed::ObservedResource;
use crate::plan::MatchedResource;
use crate::resource::{DesiredResource, Direction, Kind, ResourceKey};
use packets::{Packet, PacketSet};

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Worth knowing; nothing is wrong.
    Info,
    /// A housekeeping issue.
    Low,
    /// A deviation from the specification without immediate danger.
    Medium,
    /// A required function is broken, or forbidden traffic is allowed.
    High,
    /// The data is exposed to the internet.
    Critical,
}

/// Whether a finding is confirmed or undetermined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingStatus {
    /// The defect was observed.
    Fail,
    /// The result could not be determined, for example for lack of permission. This never counts as a pass.
    Unknown,
}

/// The resource that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FindingSubject {
    /// `None` if the subject is not a resource of the cluster's model.
    pub kind: Option<Kind>,
    /// The resource's cloud id, or `(missing)`.
    pub id: String,
    pub name: String,
}

impl FindingSubject {
    /// Describes an observed resource.
    #[must_use]
    pub(crate) fn of(found: &ObservedResource) -> Self {
        Self { kind: Some(found.kind()), id: found.id.clone(), name: found.name.clone() }
    }

    /// Describes an observed resource, using `name` if it has lost its own.
    #[must_use]
    pub(crate) fn named(found: &ObservedResource, name: &str) -> Self {
        let name = if found.name.is_empty() { name } else { &found.name };
        Self { name: name.to_owned(), ..Self::of(found) }
    }

    /// Describes a desired resource that exists.
    #[must_use]
    pub(crate) fn kept(kept: &MatchedResource<'_>) -> Self {
        Self::named(kept.found, &kept.resource.name)
    }

    /// Describes a desired resource that does not exist.
    #[must_use]
    pub(crate) fn missing(resource: &DesiredResource) -> Self {
        Self { kind: Some(resource.key.kind), id: "(missing)".to_owned(), name: resource.name.clone() }
    }
}

/// A sample packet that demonstrates a finding, and whether it gets through.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The IP protocol's IANA name or number.
    pub protocol: String,
    pub source: String,
    pub source_port: u16,
    pub destination: String,
    /// The destination port, or `type * 256 + code` for ICMP.
    pub destination_port: u16,
    /// Whether the finding's subject allows the packet. The opposite was intended.
    pub passes: bool,
    /// Whether the packet passes every security group, ACL and route on its path; `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrives: Option<bool>,
    /// The id of the resource that blocks the packet, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_by: Option<String>,
    #[serde(skip)]
    pub packet: Option<Packet>,
}

impl Witness {
    /// A packet that the finding's subject allows.
    pub(super) fn passing(packet: Packet) -> Self {
        Self::of(packet, true)
    }

    /// A packet that the finding's subject blocks.
    pub(super) fn blocked(packet: Packet) -> Self {
        Self::of(packet, false)
    }

    /// A packet that is known not to arrive, because the resource with this id drops it.
    pub(super) fn dropped(packet: Packet, by: &str) -> Self {
        Self { arrives: Some(false), stopped_by: Some(by.to_owned()), ..Self::blocked(packet) }
    }

    /// Describes a packet that is not yet traced end to end. `passes` is whether the finding's subject allows it.
    #[must_use]
    pub(crate) fn of(packet: Packet, passes: bool) -> Self {
        let protocol = match packet.protocol {
            packets::TCP => "tcp".to_owned(),
            packets::UDP => "udp".to_owned(),
            packets::ICMP => "icmp".to_owned(),
            packets::ICMP_V6 => "icmpv6".to_owned(),
            other => other.to_string(),
        };
        Self {
            protocol,
            source: packet.source.to_string(),
            source_port: packet.source_port,
            destination: packet.destination.to_string(),
            destination_port: packet.destination_port,
            passes,
            arrives: None,
            stopped_by: None,
            packet: Some(packet),
        }
    }
}

/// A deviation from the specification, or a result that could not be determined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The check's id, for example `KV-SG-004`.
    pub id: String,
    pub severity: Severity,
    pub status: FindingStatus,
    /// A one-sentence description of the finding.
    pub summary: String,
    pub resource: FindingSubject,
    pub witness: Option<Witness>,
    /// The ids of the responsible rules, ACL entries, routes or resources.
    pub because: Vec<String>,
    /// A description of the intended state.
    pub intended: String,
    /// Advice on how to fix the finding.
    pub fix: String,
    /// The resources to create or update. `--fix` works from this and `because`, and cannot repair the finding if
    /// neither names a cluster resource.
    #[serde(rename = "wanted")]
    pub desired: Vec<ResourceKey>,
    /// Identifies the finding across runs, independently of cloud ids. Baselines and waivers refer to it.
    pub fingerprint: String,
    /// The affected items, which the fingerprint joins. A finding about a subset of an earlier one's items is not new.
    /// Empty if the finding was read from a file.
    #[serde(skip)]
    pub things: Vec<String>,
    /// Set by a waiver or baseline. An accepted finding is reported but does not affect the verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted: Option<FindingAcceptance>,
    /// The responsible block in the Terraform source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<SourceLocation>,
    /// The packets of an exposure finding. For an undetermined one they are the worst case, and so is its severity.
    #[serde(skip)]
    pub traffic: Option<Box<FindingTraffic>>,
    /// The observed values, if they can get worse under the same fingerprint.
    #[serde(skip)]
    pub extent: Extent,
    /// The starts of the fingerprints of findings that would explain this one. It is left out while one of them counts.
    #[serde(skip)]
    pub suppressed_by: Vec<String>,
}

/// A line in a Terraform source file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLocation {
    pub file: String,
    /// The first line is 1.
    pub line: usize,
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// The data by which waivers and baselines match an exposure finding. It may be sensitive, and is never printed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FindingTraffic {
    /// Every label that the group may have in a fingerprint.
    pub(super) labels: Vec<String>,
    /// The group's name in AWS.
    pub(super) name: String,
    /// The packets that are not accepted yet.
    pub(super) parts: Vec<TrafficPart>,
    /// The lines that a baseline stores, such as `tcp/22 from 192.0.2.0/24`.
    pub(super) records: BTreeSet<String>,
    /// The blocks of the responsible rules.
    pub(super) sources: BTreeSet<IpNet>,
    /// The packets to the configured ports of the group's databases, beyond the well-known ports.
    pub(super) to_databases: PacketSet,
    /// The packets that would be critical if a resource that is not fully known turned out to be public.
    pub(super) maybe_critical: PacketSet,
}

impl Finding {
    /// Returns the highest severity that the finding could have if everything were known.
    #[must_use]
    pub fn worst_severity(&self) -> Severity {
        let may_be_critical = self
            .traffic
            .as_ref()
            .is_some_and(|traffic| traffic.parts.iter().any(|part| part.packets.overlaps(&traffic.maybe_critical)));
        if may_be_critical { Severity::Critical } else { self.severity }
    }
}

/// Packets of a finding that share a check, a severity and a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TrafficPart {
    pub(super) check: &'static str,
    pub(super) severity: Severity,
    /// The name of a peer whose addresses are not known, such as a group; otherwise empty.
    pub(super) peer: String,
    pub(super) packets: PacketSet,
}

/// The traffic that a plan opens and closes in one security group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupChange {
    pub group: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<SourceLocation>,
    pub opens: Vec<ChangedTraffic>,
    pub closes: Vec<ChangedTraffic>,
}

/// The packets between some peers and a range of ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ChangedTraffic {
    /// For example `tcp/22 from 0.0.0.0/0 except 10.0.0.0/8`.
    pub summary: String,
    pub direction: Direction,
    /// The first and last IANA number; `None` if sensitive.
    pub protocols: Option<(u8, u8)>,
    /// The first and last port, encoded as in a [`Witness`]; `None` if sensitive.
    pub ports: Option<(u16, u16)>,
    /// CIDR blocks, or the name of a group, a prefix list or an address that the plan creates.
    pub peers: Vec<String>,
    /// False if the change depends on a value that is not known yet.
    pub certain: bool,
    /// The resource that the internet can newly reach through rules that the group already had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
}

/// Records that a waiver or a baseline accepted a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingAcceptance {
    /// The source of the acceptance: `waiver` or `baseline`.
    pub by: String,
    pub reason: String,
    /// The last valid day, as `YYYY-MM-DD`. `None` for a baseline, which does not expire.
    pub until: Option<String>,
}

/// The outcome of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckOutcome {
    /// The check found nothing above info level.
    Pass,
    Fail,
    /// The result could not be determined.
    Unknown,
    /// The source lacks the required data, for example interfaces in a Terraform plan.
    Skipped,
}

impl CheckOutcome {
    /// Summarizes the findings of a check that ran. Informational findings do not fail it.
    pub(super) fn of<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Self {
        let mut outcome = Self::Pass;
        for finding in findings {
            match finding.status {
                FindingStatus::Fail if finding.severity > Severity::Info => return Self::Fail,
                FindingStatus::Fail => {}
                FindingStatus::Unknown => outcome = Self::Unknown,
            }
        }
        outcome
    }
}

/// The result of one requested check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    pub id: String,
    pub title: String,
    pub outcome: CheckOutcome,
    /// The number of findings.
    pub findings: usize,
}

/// The overall result of verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerifyVerdict {
    /// No unaccepted finding is above info level.
    Pass,
    Fail,
    /// No findings, but not everything could be determined.
    Unknown,
}

/// The full result of verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyReport {
    pub verdict: VerifyVerdict,
    /// All requested checks, sorted by id.
    pub checks: Vec<CheckResult>,
    /// Sorted by descending severity, then by id and resource.
    pub findings: Vec<Finding>,
    /// The findings that are left out because an unaccepted one explains them.
    #[serde(skip)]
    pub suppressed: Vec<Finding>,
}

impl VerifyReport {
    /// Reports the suppressed findings whose causes are all below the severity that fails a run.
    pub fn apply_threshold(&mut self, threshold: Severity) {
        self.suppress(threshold.max(Severity::Low));
        self.sort_and_set_verdict();
    }

    /// Lists the suppressed findings with the others, so that they can be accepted too. The caller must then call
    /// [`Self::sort_and_update_verdict`].
    pub(super) fn include_suppressed(&mut self) {
        self.findings.append(&mut self.suppressed);
    }

    /// Leaves out the findings that an unaccepted one of at least this severity explains, and updates their checks.
    fn suppress(&mut self, threshold: Severity) {
        self.include_suppressed();
        let counts =
            |one: &&Finding| one.status == FindingStatus::Fail && one.accepted.is_none() && one.severity >= threshold;
        let causes: Vec<String> = self.findings.iter().filter(counts).map(|one| one.fingerprint.clone()).collect();
        let affected: BTreeSet<String> =
            self.findings.iter().filter(|one| !one.suppressed_by.is_empty()).map(|one| one.id.clone()).collect();

        let is_explained = |finding: &mut Finding| {
            let explains = |cause: &String| finding.suppressed_by.iter().any(|start| cause.starts_with(start));
            causes.iter().any(|cause| !cause.starts_with(&finding.id) && explains(cause))
        };
        self.suppressed = self.findings.extract_if(.., is_explained).collect();

        for check in self.checks.iter_mut().filter(|check| affected.contains(&check.id)) {
            let own: Vec<&Finding> = self.findings.iter().filter(|finding| finding.id == check.id).collect();
            check.findings = own.len();
            check.outcome = CheckOutcome::of(own);
        }
    }

    /// Decides again which findings are suppressed, sorts the others and recomputes the verdict.
    pub(super) fn sort_and_update_verdict(&mut self) {
        self.apply_threshold(Severity::Low);
    }

    /// Accepted findings are ignored, and unknown ones are not. If no check could run, the verdict is unknown.
    fn sort_and_set_verdict(&mut self) {
        self.findings.sort_by(|left, right| {
            right
                .severity
                .cmp(&left.severity)
                .then_with(|| (&left.id, &left.resource).cmp(&(&right.id, &right.resource)))
        });

        let open = || self.findings.iter().filter(|finding| finding.accepted.is_none());
        let has_failure =
            open().any(|finding| finding.status == FindingStatus::Fail && finding.severity > Severity::Info);
        let has_unknown = open().any(|finding| finding.status == FindingStatus::Unknown)
            || self.checks.iter().any(|check| check.outcome == CheckOutcome::Unknown);
        let has_conclusive_check =
            self.checks.iter().any(|check| matches!(check.outcome, CheckOutcome::Pass | CheckOutcome::Fail));

        self.verdict = if has_failure {
            VerifyVerdict::Fail
        } else if has_unknown || !has_conclusive_check {
            VerifyVerdict::Unknown
        } else {
            VerifyVerdict::Pass
        };
    }

    /// Whether a check ran with a definite result, so that the absence of a finding is meaningful.
    pub(super) fn is_conclusive(&self, check: &str) -> bool {
        let is_definite = |result: &CheckResult| {
            result.id == check && matches!(result.outcome, CheckOutcome::Pass | CheckOutcome::Fail)
        };
        self.checks.iter().any(is_definite)
    }
}
