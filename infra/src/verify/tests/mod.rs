//! Seeded defects: each line of the data files is one edit of a healthy network and the ids that must be found.
//!
//! The syntax is `edit arguments => ID ID`. A line without ids expects nothing above info level, as for equivalent
//! rules. A brute-force evaluator confirms every witness. To add a defect, add a line.

mod brute;
mod brute_delivery;
mod brute_paths;
mod denied_reads;
mod diagram;
mod edits;
mod existing_vpc;
mod fields;
pub(crate) mod fixture;
mod heal;
mod matrix;
mod paths_repair;
mod random_edits;
mod sg_laws;
mod traffic_matrix;
mod unattended;
mod worsening;

use std::collections::BTreeSet;

use self::fixture::VerifyFixture;
use super::check::{Check, Topic};
use super::checks;
use super::finding::{Finding, FindingStatus, Severity, VerifyReport};

/// Changes a fixture according to the edit's arguments.
type Edit = fn(&mut VerifyFixture, &[&str]);

/// Confirms a finding independently of the code that produced it.
type FindingOracle = fn(&VerifyFixture, &Finding) -> Result<(), String>;

/// Every edit by name, topic by topic.
fn edits() -> Vec<(&'static str, Edit)> {
    [edits::sg::EDITS, edits::attributes::EDITS, edits::nacls::EDITS, edits::network::EDITS, edits::surroundings::EDITS]
        .concat()
}

/// The data files that list the seeded defects.
const DEFECTS: &[(&str, &str)] = &[
    ("sg.txt", include_str!("defects/sg.txt")),
    ("same.txt", include_str!("defects/same.txt")),
    ("attributes.txt", include_str!("defects/attributes.txt")),
    ("nacls.txt", include_str!("defects/nacls.txt")),
    ("same_nacls.txt", include_str!("defects/same_nacls.txt")),
    ("network.txt", include_str!("defects/network.txt")),
    ("reachability.txt", include_str!("defects/reachability.txt")),
];

/// The oracle for each check id prefix.
const ORACLES: &[(&str, FindingOracle)] = &[
    ("KV-SG-", brute::confirm_witness),
    ("KV-NACL-", brute_paths::confirm_witness),
    ("KV-NET-", brute_paths::confirm_witness),
    ("KV-REACH-", brute_paths::confirm_witness),
];

/// Returns an error for each finding that its oracle rejects.
fn oracle_errors(fixture: &VerifyFixture, report: &VerifyReport) -> Vec<String> {
    let confirm = |finding: &Finding| {
        let oracles = ORACLES.iter().filter(|(start, _)| finding.id.starts_with(start));
        let wrong = oracles.filter_map(|(_, confirm)| confirm(fixture, finding).err());
        wrong.map(|reason| format!("{}: {reason}", finding.fingerprint)).collect::<Vec<_>>()
    };
    report.findings.iter().flat_map(confirm).collect()
}

/// Returns the check ids of all findings above info severity.
pub(crate) fn finding_check_ids(report: &VerifyReport) -> BTreeSet<String> {
    let above = report.findings.iter().filter(|one| one.severity > Severity::Info);
    above
        .map(|one| if one.status == FindingStatus::Unknown { format!("{}?", one.id) } else { one.id.clone() })
        .collect()
}

fn apply(fixture: &mut VerifyFixture, text: &str) {
    let mut args = text.split_whitespace();
    let name = args.next().expect("an edit");
    let (_, edit) = *edits().iter().find(|(known, _)| *known == name).unwrap_or_else(|| panic!("no edit {name}"));
    edit(fixture, &args.collect::<Vec<_>>());
}

/// A seeded defect, parsed from one line of a data file.
struct SeededDefect {
    file: &'static str,
    line: &'static str,
    edits: &'static str,
    /// The expected check ids, separated by spaces.
    expected: &'static str,
}

fn defects() -> impl Iterator<Item = SeededDefect> {
    DEFECTS.iter().flat_map(|(file, text)| {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        lines.map(|line| {
            let (edits, expected) = line.split_once("=>").expect("an arrow");
            SeededDefect { file, line, edits, expected: expected.trim() }
        })
    })
}

/// Applies `test` to every `stride`th case, or to all if `KVSTORE_DEEP=1` is set, with one thread per CPU.
fn on_sample<C: Sync, R: Send>(cases: &[C], stride: usize, test: impl Fn(&C) -> R + Sync) -> Vec<R> {
    let sample: Vec<&C> = cases.iter().step_by(if is_deep() { 1 } else { stride }).collect();
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    let run_share = |worker| sample.iter().skip(worker).step_by(workers).map(|case| test(case)).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..workers).map(|worker| scope.spawn(move || run_share(worker))).collect();
        running.into_iter().flat_map(|worker| worker.join().expect("no panic")).collect()
    })
}

fn is_deep() -> bool {
    std::env::var("KVSTORE_DEEP").is_ok_and(|value| value == "1")
}

/// Returns the healthy network after these semicolon-separated edits.
fn fixture_with_edits(edits: &str) -> VerifyFixture {
    let mut fixture = VerifyFixture::healthy();
    for edit in edits.split(';') {
        apply(&mut fixture, edit.trim());
    }
    fixture
}

#[test]
fn a_healthy_network_has_no_findings() {
    let report = VerifyFixture::healthy().report();
    assert_eq!(report.findings, Vec::new());
}

#[test]
fn every_seeded_defect_is_found_and_nothing_else() {
    let mut wrong = Vec::new();
    for SeededDefect { file, line, edits, expected } in defects() {
        let fixture = fixture_with_edits(edits);
        let expected: BTreeSet<String> = expected.split_whitespace().map(str::to_owned).collect();
        let report = fixture.report();
        if finding_check_ids(&report) != expected {
            wrong.push(format!("{file}: {line}\n  found {:?}\n  {:#?}", finding_check_ids(&report), report.findings));
        }
        let false_ones = oracle_errors(&fixture, &report);
        if !false_ones.is_empty() {
            wrong.push(format!("{file}: {line}\n  not confirmed: {}", false_ones.join("; ")));
        }
    }
    assert!(wrong.is_empty(), "{} defects:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn route_by_prefix_list_is_one_finding() {
    let report =
        fixture_with_edits("sg-prefix-list pl-1 203.0.113.0/24 192.0.2.0/24; route-add public pl-1 tgw-1").report();
    let fingerprints: Vec<&str> = report.findings.iter().map(|finding| finding.fingerprint.as_str()).collect();
    assert_eq!(fingerprints, ["KV-NET-009/public/pl-1"]);
}

/// Keeps the id ranges in the manual up to date.
#[test]
fn manual_has_current_check_ids() {
    let manual = testkit::manual("aws/verification.md");
    let all: Vec<&Check> = checks().collect();
    for topic in Topic::ALL {
        let row =
            manual.lines().find(|line| line.starts_with(&format!("| `{topic}` |"))).expect("a row for each topic");
        let mut ids: Vec<&str> = all.iter().filter(|check| check.topic == topic).map(|check| check.id).collect();
        ids.sort_unstable();
        let last = ids.last().and_then(|id| id.rsplit('-').next()).expect("a number");
        assert!(row.contains(ids[0]) && row.contains(&format!("`{last}`")), "{} to {last}: {row}", ids[0]);
    }
}

#[test]
fn a_network_without_nat_passes_and_its_endpoints_are_checked() {
    use crate::resource::Kind;
    for (load_balancer, gateways) in [("public", 1), ("internal", 0)] {
        let (nat, load_balancer) = (Some("none".to_owned()), Some(load_balancer.to_owned()));
        let mut healthy = VerifyFixture::of(crate::network::NetworkSpec { nat, load_balancer, ..Default::default() });
        // A new group lets everything out. Both engines revoke that rule, but the test world keeps it.
        assert_eq!(healthy.remove(|found| found.kind() == Kind::SecurityGroupRule && found.tags.is_empty()), 1);
        let count = |kind| healthy.snapshot.observed.of(kind).count();
        assert_eq!([Kind::NatGateway, Kind::InternetGateway, Kind::InterfaceEndpoint].map(count), [0, gateways, 3]);
        assert_eq!(healthy.report().findings, Vec::new());
        assert!(
            crate::pricing::describe_nat_savings(&healthy.desired)
                .is_some_and(|text| text.contains("66 USD a month, 44 less"))
        );
        for role in ["ssm", "endpoints/in/tcp/443/nodes"] {
            let mut fixture = healthy.clone();
            assert_eq!(fixture.remove(|found| found.role() == Some(role)), 1);
            assert_eq!(finding_check_ids(&fixture.report()), ["KV-NET-015".to_owned()].into(), "{role}");
        }
    }
}
