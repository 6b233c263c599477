//! Applies random edits to a network, and compares the verdicts, witnesses, matrix and picture with the oracles.
//!
//! `cases` draws the edits, and `probes` says what ought to be reported. `acceptance` edits a network whose findings
//! were accepted. `KVCTL_SEED` repeats one case.

mod acceptance;
mod cases;
mod probes;

use std::collections::BTreeMap;

use self::cases::Case;
use self::probes::{Probe, Prober};
use super::brute_delivery::{Fate, S3};
use crate::verify::check::Topic;
use crate::verify::diagram::{DrawnLine, drawn_lines};
use crate::verify::finding::{VerifyReport, VerifyVerdict};
use crate::verify::matrix::{Role, SourceKind, TrafficMatrix, TrafficState};
use crate::verify::verify;

/// One case, with the results of the oracles and of the product.
struct Comparison<'a> {
    case: &'a Case,
    prober: Prober<'a>,
    probes: Vec<Probe>,
    matrix: TrafficMatrix,
    faults: Vec<String>,
}

impl Comparison<'_> {
    fn report(&mut self, topic: Topic) -> VerifyReport {
        let fixture = &self.case.fixture;
        let report = verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[topic].into());
        for witness in report.findings.iter().filter_map(|finding| finding.witness.as_ref()).filter(|one| one.passes) {
            let fate = self.prober.oracle.request(witness.packet.expect("a packet"));
            if witness.arrives != matches!(fate, Fate::Arrives | Fate::Dropped).then_some(fate == Fate::Arrives) {
                self.faults.push(format!("witness: {fate:?}, but {witness:?}"));
            }
        }
        report
    }

    fn compare_sg_rules(&mut self) {
        let report = self.report(Topic::SgRules);
        let wrong = self.probes.iter().find(|probe| probe.has_wrong_groups);
        // A rule is also wrong while no host has its group, and a node's groups even if they change no packet.
        let edits = &self.case.description;
        let hides_rule = ["drop-resource", "balancer-groups", "sg-drop"].iter().any(|edit| edits.contains(edit));
        let has_wrong_rule = edits.contains("sg-add") || edits.contains("sg-remove");
        let may_fail = edits.contains("sg-carry") || edits.contains("sg-drop") || (has_wrong_rule && hides_rule);
        let is_right = match report.verdict {
            VerifyVerdict::Pass => wrong.is_none(),
            VerifyVerdict::Fail => wrong.is_some() || may_fail,
            VerifyVerdict::Unknown => false,
        };
        if !is_right {
            self.faults.push(format!("sg-rules: {:?} for {:?}", report.verdict, wrong.map(|probe| probe.packet)));
        }
    }

    fn compare_reachability(&mut self) {
        let VerifyReport { verdict, findings, .. } = self.report(Topic::Reachability);
        let is_wrong = |probe: &&Probe| matches!(probe.state, Some(TrafficState::Blocked | TrafficState::Open));
        let wrong = self.probes.iter().find(is_wrong);
        let expected = match wrong {
            Some(_) => VerifyVerdict::Fail,
            None if self.probes.iter().any(|probe| probe.is_unchecked) => VerifyVerdict::Unknown,
            None => VerifyVerdict::Pass,
        };
        if verdict != expected {
            self.faults.push(format!("reachability: {verdict:?} for {:?}", wrong.map(|probe| probe.packet)));
        }

        let is_diverted = self.probes.iter().any(|probe| probe.is_diverted);
        if wrong.is_none() && is_diverted != findings.iter().any(|finding| finding.summary.contains("is diverted")) {
            self.faults.push(format!("reachability: diverted is {is_diverted}, but it reports {findings:?}"));
        }
    }

    fn row(&self, probe: &Probe) -> usize {
        let rows = &self.matrix.sources;
        let row = if self.case.balancer.contains(&probe.packet.source) {
            rows.iter().position(|row| row.kind == SourceKind::Balancer)
        } else {
            rows.iter().position(|row| row.packets.contains(&probe.packet))
        };
        row.expect("every address has a row")
    }

    /// Returns the most urgent state among the probes of each key.
    fn states<K: Ord>(&self, key: impl Fn(&Probe) -> K) -> BTreeMap<K, TrafficState> {
        let mut states = BTreeMap::new();
        for probe in &self.probes {
            let Some(state) = probe.state else { continue };
            let known = states.entry(key(probe)).or_insert(state);
            *known = state.max(*known);
        }
        states
    }

    /// Whether a rule for a deleted host may be shown as filtered. The oracle has no interface for such a host.
    fn has_deleted_host(&self) -> bool {
        self.prober.nodes.iter().chain(&self.case.balancer).any(|host| self.prober.oracle.interface(*host).is_none())
    }

    fn compare_matrix(&mut self) {
        let mut expected = self.states(|probe| (self.row(probe), probe.to, probe.ports()));
        for entry in self.matrix.entries.iter().filter(|entry| !entry.ports.starts_with("icmp")) {
            let state = expected.remove(&(entry.source, entry.to, entry.ports.clone()));
            let is_of_deleted_host =
                state.is_none() && entry.state == TrafficState::Filtered && self.has_deleted_host();
            if state != Some(entry.state) && !is_of_deleted_host {
                self.faults.push(format!("matrix: {state:?}, but {}", serde_json::json!(entry)));
            }
        }
        self.faults.extend(expected.iter().map(|cell| format!("matrix: lacks {cell:?}")));
    }

    fn link(&self, probe: &Probe) -> String {
        let packet = probe.packet;
        let zone = |address| self.prober.nodes.iter().position(|node| *node == address).expect("a node");
        let kind = self.matrix.sources[self.row(probe)].kind;
        let origin = match kind {
            SourceKind::Internet => "Internet",
            SourceKind::Network => "Networks",
            _ => "Vpc",
        };
        let uses_endpoint = packet.destination == S3 && self.prober.oracle.has_s3_endpoint(packet.source);
        match (probe.to, kind) {
            (Role::Outbound, _) if uses_endpoint || !self.prober.is_own_vpc => "Services".to_owned(),
            (Role::Outbound, _) => format!("Egress({})", zone(packet.source)),
            (Role::Nodes, SourceKind::Balancer) => format!("Forward({})", zone(packet.destination)),
            (Role::Nodes, SourceKind::Nodes) => "Peers".to_owned(),
            (Role::Nodes, _) => format!("ToNodes({origin})"),
            (Role::LoadBalancer, _) => format!("ToBalancer({origin})"),
        }
    }

    fn compare_picture(&mut self) {
        let drawn = drawn_lines(self.case.fixture.observed_network());
        let mut expected = Vec::new();
        for ((_, link, ports), state) in self.states(|probe| (self.row(probe), self.link(probe), probe.ports())) {
            let is_dropped = matches!(state, TrafficState::Blocked | TrafficState::Filtered | TrafficState::Unrouted);
            let is_marked = !matches!(state, TrafficState::Allowed | TrafficState::Unrouted);
            let line = DrawnLine { link, ports, is_dropped, is_marked };

            // The line of a wider source stands for the sources within it.
            let has_own_line = line.link == "Services" || line.link.starts_with("Egress");
            let is_shown = drawn.iter().any(|other| {
                let has_same_end = other.link.starts_with("ToBalancer") == line.link.starts_with("ToBalancer");
                let may_be_wider = !has_own_line && other.link.starts_with("To") && has_same_end;
                let looks_alike =
                    (&other.ports, other.is_dropped, other.is_marked) == (&line.ports, is_dropped, is_marked);
                // A wider line has no zones, so its mark also covers a zone that works or cannot be traced.
                let covers_zone = (!is_marked || (state == TrafficState::Unknown && other.is_marked))
                    && line.link.starts_with("Forward")
                    && other.ports == line.ports
                    && line.ports != "tcp/8080";
                (looks_alike && other.link == line.link) || (may_be_wider && (looks_alike || covers_zone))
            });
            // Working ports are listed once for all zones, and an open line stands for a filtered one.
            let is_optional = state == TrafficState::Filtered || (!is_marked && line.link.starts_with("Egress"));
            if !is_shown && !is_optional && state != TrafficState::Unrouted {
                self.faults.push(format!("picture: lacks {line:?}"));
            }
            if !is_marked && line.link.starts_with("Egress") {
                expected.push(DrawnLine { link: "Uplink".to_owned(), ports: line.ports.clone(), ..line });
                expected.push(DrawnLine { link: line.link.clone(), ports: String::new(), ..line });
            }
            expected.push(line);
        }

        for line in drawn.iter().filter(|line| !line.ports.starts_with("icmp") && !expected.contains(line)) {
            let has_probes = expected.iter().any(|other| other.link == line.link && other.ports == line.ports);
            if has_probes || !line.is_dropped || !self.has_deleted_host() {
                self.faults.push(format!("picture: shows {line:?}"));
            }
        }
    }
}

/// Returns `usual` seeds, or `deep` ones if `KVSTORE_DEEP` is set.
fn seeds(usual: u64, deep: u64) -> std::ops::Range<u64> {
    if let Ok(only) = std::env::var("KVCTL_SEED") {
        let seed = only.parse().expect("a number");
        return seed..seed + 1;
    }
    let first = testkit::search::first_seed();
    first..first + if std::env::var_os("KVSTORE_DEEP").is_some() { deep } else { usual }
}

#[test]
fn every_view_agrees_with_the_oracles() {
    let mut wrong = Vec::new();
    for seed in seeds(150, 600) {
        let case = Case::draw(seed);
        let prober = Prober::new(&case);
        let matrix = TrafficMatrix::of(case.fixture.observed_network()).expect("the cluster exists");
        let mut comparison = Comparison { case: &case, probes: prober.probes(), prober, matrix, faults: Vec::new() };

        comparison.compare_sg_rules();
        comparison.compare_reachability();
        comparison.compare_matrix();
        comparison.compare_picture();
        if !comparison.faults.is_empty() {
            wrong.push(format!("{}\n  {}", case.description, comparison.faults.join("\n  ")));
        }
    }
    assert!(wrong.is_empty(), "{} cases:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn node_that_would_be_replaced_still_has_its_groups_checked() {
    let fixture = super::fixture_with_edits("sg-carry b1 lb; set-field instance/b1 public_address true");
    let report = verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[Topic::SgRules].into());
    assert!(report.findings.iter().any(|finding| finding.fingerprint.starts_with("KV-SG-013/b1")));
}
