//! Accepts an extra security group, edits it afterwards, and compares the verdict with the oracle for groups.
//!
//! A baseline must accept only the packets that it saw. One without packets accepts no rule. A waiver accepts any rule
//! that does not open one of the cluster's ports to the internet.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use packets::Packet;

use super::cases::{Dice, two_zones};
use crate::network::{Day, Waiver};
use crate::plan::Risk;
use crate::resource::Direction;
use crate::verify::baseline::{self, Baseline};
use crate::verify::check::Topic;
use crate::verify::extent::unlimited_waiver_notes;
use crate::verify::finding::{VerifyReport, VerifyVerdict};
use crate::verify::fix::plan_repair;
use crate::verify::snapshot::Interface;
use crate::verify::tests::brute::groups_allow;
use crate::verify::tests::fixture::VerifyFixture;
use crate::verify::tests::worsening::without_extents;
use crate::verify::tests::{apply, fixture_with_edits, oracle_errors};
use crate::verify::{plan_drift_repair, verify, waive};

const RULE: &str = "sg-foreign-rule sg-extra in {tcp 22|tcp 7946|tcp 8080|tcp 8080|tcp 7000-9500|udp 7947|-1 -} \
    {0.0.0.0/0|128.0.0.0/1|192.0.2.0/24|192.0.2.0/25|192.0.2.128/25|192.168.0.0/16|pl-partners|group:nodes}";
const LIST: &str = "sg-prefix-list pl-partners {192.0.2.0/25|192.0.2.0/24|192.0.2.0/25 128.0.0.0/2 192.0.0.0/2}";

/// Only a rule for a large part of the internet admits the first two.
const SENDERS: [&str; 5] = ["64.0.0.9", "203.0.113.9", "192.0.2.4", "192.0.2.200", "192.168.0.4"];
const NODE_PORTS: [(u8, u16); 5] = [(6, 8080), (6, 7946), (17, 7947), (6, 9090), (6, 9100)];
const OTHER_PORTS: [(u8, u16); 3] = [(6, 22), (6, 7000), (17, 53)];

/// A cluster whose node a1 or load balancer has the group `sg-extra`.
struct Case {
    fixture: VerifyFixture,
    is_on_balancer: bool,
    description: String,
}

impl Case {
    fn draw(dice: &mut Dice) -> Self {
        let is_on_balancer = dice.below(2) == 0;
        let fixture = two_zones("public", "198.51.100.0/24");
        let mut case = Self { fixture, is_on_balancer, description: String::new() };
        case.edit(dice, "sg-neighbour sg-extra vpc");
        case.edit(dice, if is_on_balancer { "balancer-groups lb sg-extra" } else { "sg-carry a1 sg-extra" });
        case.edit(dice, LIST);

        // An empty group on the load balancer is no finding, so there would be nothing to accept.
        for _ in 0..dice.below(3) + usize::from(is_on_balancer) {
            case.edit(dice, RULE);
        }
        case
    }

    fn edit(&mut self, dice: &mut Dice, template: &str) {
        let edit = dice.expand(template);
        apply(&mut self.fixture, &edit);
        self.description.push_str(&format!("; {edit}"));
    }

    /// Changes the prefix list, adds a rule, or replaces all rules.
    fn edit_further(&mut self, dice: &mut Dice) {
        let choice = dice.below(3);
        let surroundings = &mut self.fixture.snapshot.surroundings;
        self.description.push_str("; ACCEPTED");
        if choice == 0 {
            return self.edit(dice, LIST);
        }
        if choice == 1 {
            surroundings.groups.iter_mut().flatten().for_each(|(_, group)| group.rules.clear());
            self.description.push_str("; all rules revoked");
        }
        self.edit(dice, RULE);
    }

    fn report(&self) -> VerifyReport {
        let VerifyFixture { network, desired, snapshot } = &self.fixture;
        let report = verify(network, desired, snapshot, &[Topic::SgRules, Topic::Reachability].into());
        assert_eq!(oracle_errors(&self.fixture, &report), [""; 0], "{}", self.description);
        report
    }

    /// Returns the senders, protocols and ports that the extra group admits by itself.
    fn admitted(&self, senders: &[IpAddr], ports: &[(u8, u16)]) -> BTreeSet<(IpAddr, u8, u16)> {
        let interface = Interface { groups: vec!["sg-extra".to_owned()], ..self.fixture.interfaces().remove(0) };
        let destination = interface.addresses[0];
        let mut admitted = BTreeSet::new();
        for &source in senders {
            for &(protocol, destination_port) in ports {
                let packet = Packet { protocol, source, destination, source_port: 40000, destination_port };
                if groups_allow(&self.fixture, &interface, Direction::In, packet) {
                    admitted.insert((source, protocol, destination_port));
                }
            }
        }
        admitted
    }
}

fn waived(report: VerifyReport, checks: &[&str]) -> VerifyReport {
    let until = Day::parse("2026-12-31").expect("a day");
    let waiver =
        |check: &&str| Waiver { check: (*check).to_owned(), resource: None, reason: "required".to_owned(), until };
    waive::apply(report, &checks.iter().map(waiver).collect::<Vec<_>>(), "2026-01-01").expect("valid").report
}

fn check_seed(seed: u64) -> Vec<String> {
    let mut dice = Dice::new(seed);
    let mut case = Case::draw(&mut dice);
    let mut senders = Vec::from(SENDERS.map(|text| text.parse::<IpAddr>().expect("an address")));
    senders.push(case.fixture.network.nodes()[1].address.into());
    let ports = [&NODE_PORTS[..], &OTHER_PORTS].concat();

    let before = case.report();
    let admitted_before = case.admitted(&senders, &ports);
    let text = Baseline::of(&before, "2026-01-01T00:00:00Z", &[]).to_json().expect("JSON");
    let recorded = Baseline::parse(&text).expect("a baseline");
    let of_earlier_release = without_extents(&recorded);

    case.edit_further(&mut dice);
    let after = case.report();
    let admits_nothing = case.admitted(&senders, &ports).is_empty();
    let has_grown = !case.admitted(&senders, &ports).is_subset(&admitted_before);
    let cluster_ports = if case.is_on_balancer { &NODE_PORTS[..1] } else { &NODE_PORTS };
    let is_public = !case.admitted(&senders[..2], cluster_ports).is_empty();

    let mut faults = Vec::new();
    for (what, report, must_fail) in [
        ("unchanged", baseline::compare(before, &recorded).report, false),
        ("baseline", baseline::compare(after.clone(), &recorded).report, has_grown),
        ("earlier baseline", baseline::compare(after.clone(), &of_earlier_release).report, !admits_nothing),
        ("waiver", waived(after, &["KV-SG-013", "KV-REACH-002"]), is_public),
    ] {
        if report.verdict != if must_fail { VerifyVerdict::Fail } else { VerifyVerdict::Pass } {
            faults.push(format!("KVCTL_SEED={seed}{}\n  {what}: {:?}", case.description, report.verdict));
        }
    }
    faults
}

#[test]
fn accepting_a_group_does_not_accept_a_later_opening() {
    let faults: Vec<String> = super::seeds(60, 400).flat_map(check_seed).collect();
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

/// Covers every pair of these sources, in the default group, in a second prefix list, and as a list's further entry.
#[test]
fn baseline_accepts_no_new_source_of_the_default_group_or_a_prefix_list() {
    let sources = ["192.0.2.0/24", "192.0.2.0/25", "192.0.2.128/25", "203.0.113.9/32", "128.0.0.0/1"];
    let list = "sg-prefix-list pl-1 OLD; sg-add nodes in tcp 7946 pl-1";
    for (accepted, grown) in [
        ("sg-add default in tcp 22 OLD", "sg-add default in tcp 22 OLD; sg-add default in tcp 22 NEW"),
        (list, "sg-prefix-list pl-1 OLD NEW; sg-add nodes in tcp 7946 pl-1"),
        (list, "sg-prefix-list pl-2 NEW; sg-add nodes in tcp 7946 pl-2"),
    ] {
        for (old, new) in sources.iter().flat_map(|old| sources.map(|new| (*old, new))) {
            let report = |edits: &str| fixture_with_edits(&edits.replace("OLD", old).replace("NEW", new)).report();
            let [old_block, new_block] = [old, new].map(|text| text.parse::<IpNet>().expect("a block"));
            let recorded = Baseline::of(&report(accepted), "2026-01-01T00:00:00Z", &[]);
            let of_earlier_release = without_extents(&recorded);
            let after = report(grown);
            let passes = |baseline| baseline::compare(after.clone(), baseline).report.verdict == VerifyVerdict::Pass;

            assert_eq!(passes(&recorded), old_block.contains(&new_block), "{grown}: {old}, {new}");
            assert!(!passes(&of_earlier_release), "{grown}: {old}, {new}");
        }
    }
}

#[test]
fn note_says_what_a_waived_group_admits() {
    let edits = "sg-neighbour sg-ops vpc; sg-carry a1 sg-ops; sg-carry b1 sg-ops";
    let report = fixture_with_edits(&format!("{edits}; sg-foreign-rule sg-ops in tcp 22 10.9.0.0/16")).report();
    let recorded = Baseline::of(&report, "2026-01-01T00:00:00Z", &[]);
    let note = "the waiver accepts any rule of sg-ops-name, which now admits tcp/22 from 10.9.0.0/16";

    assert_eq!(unlimited_waiver_notes(&baseline::compare(report.clone(), &recorded).report), [].into());
    assert_eq!(unlimited_waiver_notes(&waived(report, &["KV-SG-013"])), [note.to_owned()].into());
}

#[test]
fn waiver_of_a_group_does_not_accept_what_a_row_denies() {
    for (port, verdict) in [(22, VerifyVerdict::Fail), (23, VerifyVerdict::Pass)] {
        let group =
            format!("sg-neighbour sg-ops vpc; sg-carry a1 sg-ops; sg-foreign-rule sg-ops in tcp {port} 192.0.2.0/24");
        let report = fixture_with_edits(&format!("deny 0.0.0.0/0 nodes tcp 22; {group}")).report();
        assert_eq!(waived(report, &["KV-SG-013"]).verdict, verdict, "{port}");
    }
}

#[test]
fn opening_blames_only_the_wide_rule_and_fix_keeps_an_accepted_group() {
    let fixture = fixture_with_edits(
        "sg-neighbour sg-ops vpc; sg-carry a1 sg-ops; sg-foreign-rule sg-ops in tcp 7946 192.0.2.0/24; \
        sg-foreign-rule sg-ops in tcp 7946 0.0.0.0/0",
    );
    let report = fixture.report();
    let drift = plan_drift_repair(&fixture.desired, &fixture.snapshot);
    let steps_and_left = |report: &VerifyReport| {
        let repair = plan_repair(&drift, report.findings.iter().filter(|one| one.accepted.is_none()), Risk::Disruptive);
        (repair.plan.steps.len(), repair.left.len())
    };

    assert_eq!(report.findings[0].fingerprint, "KV-SG-025/a1/sg-ops-name/tcp/7946");
    assert_eq!(report.findings[0].because, ["sgr-sg-ops-1"]);
    assert_eq!(steps_and_left(&report), (1, 0));
    assert_eq!(steps_and_left(&waived(report, &["KV-SG-013"])), (0, 1));
}
