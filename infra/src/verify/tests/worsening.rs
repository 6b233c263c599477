//! Accepts findings by a baseline, makes them worse, and expects them to be reported again.
//!
//! `defects/worse.txt` has a case for each check that can get worse, and names the other checks with the reason.

use std::collections::BTreeSet;

use super::fixture::VerifyFixture;
use super::{SeededDefect, defects, fixture_with_edits, on_sample};
use crate::verify::baseline::{self, Baseline};
use crate::verify::checks;
use crate::verify::finding::{Finding, FindingStatus, Severity, VerifyReport, VerifyVerdict};

const CASES: &str = include_str!("defects/worse.txt");

/// Returns a baseline as it is after a round trip through its file.
fn accept(fixture: &VerifyFixture) -> Baseline {
    let text = Baseline::of(&fixture.report(), "2026-01-01T00:00:00Z", &[]).to_json().expect("JSON");
    Baseline::parse(&text).expect("a baseline")
}

/// Returns a baseline as the first releases wrote it.
pub(super) fn without_extents(baseline: &Baseline) -> Baseline {
    Baseline { format: 1, packets: [].into(), values: [].into(), ..baseline.clone() }
}

fn compared(fixture: &VerifyFixture, baseline: &Baseline) -> VerifyReport {
    baseline::compare(fixture.report(), baseline).report
}

fn counting_finding(report: VerifyReport, check: &str) -> Option<Finding> {
    let counts = |one: &Finding| one.status == FindingStatus::Fail && one.severity > Severity::Info;
    let mut findings = report.findings.into_iter().chain(report.suppressed);
    findings.find(|one| one.id == check && one.accepted.is_none() && counts(one))
}

fn lines() -> impl Iterator<Item = &'static str> {
    CASES.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn case_fault(line: &&str) -> Option<String> {
    let [check, accepted, worse] = line.split(" => ").collect::<Vec<_>>()[..] else { panic!("{line}") };
    let build = |edits: &str| {
        let fixture = fixture_with_edits(edits);
        if check.starts_with("KV-OWNER-") { fixture.into_existing_vpc() } else { fixture }
    };

    let fixture = build(accepted);
    if counting_finding(fixture.report(), check).is_none() {
        return Some(format!("{line}\n  has nothing to accept"));
    }
    let baseline = accept(&fixture);
    if compared(&fixture, &baseline).verdict != VerifyVerdict::Pass {
        return Some(format!("{line}\n  is not accepted"));
    }

    let fixture = build(&format!("{accepted}; {worse}"));
    for baseline in [without_extents(&baseline), baseline] {
        let Some(finding) = counting_finding(compared(&fixture, &baseline), check) else {
            return Some(format!("{line}\n  stays accepted by format {}", baseline.format));
        };
        if baseline.fingerprints.contains(&finding.fingerprint) && !finding.fix.ends_with("--write-baseline again") {
            return Some(format!("{line}\n  lacks advice: {}", finding.fix));
        }
    }
    None
}

#[test]
fn accepted_finding_is_reported_again_when_it_gets_worse() {
    let cases: Vec<&str> = lines().filter(|line| line.contains(" => ")).collect();
    let faults: Vec<String> = on_sample(&cases, 1, case_fault).into_iter().flatten().collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_check_has_a_case_or_a_reason() {
    let listed: BTreeSet<&str> =
        lines().flat_map(str::split_whitespace).map(|word| word.trim_end_matches(':')).collect();
    let missing: Vec<&str> = checks().map(|check| check.id).filter(|id| !listed.contains(id)).collect();
    assert_eq!(missing, [""; 0]);
}

/// Returns the fixture with ids as long as AWS's, which start with these hexadecimal digits.
fn renumbered(fixture: &VerifyFixture, digits: &str) -> VerifyFixture {
    let mut text = serde_json::to_string(&fixture.snapshot).expect("JSON");
    for kind in fixture.desired.iter().map(|resource| resource.key.kind).collect::<BTreeSet<_>>() {
        text = text.replace(&format!("{kind}-0"), &format!("{kind}-{digits}0"));
    }
    VerifyFixture { snapshot: serde_json::from_str(&text).expect("a snapshot"), ..fixture.clone() }
}

#[test]
fn baseline_accepts_the_same_defect_under_other_ids() {
    let fault = |SeededDefect { line, edits, .. }: &SeededDefect| {
        let [first, rebuilt] = ["aaaa", "bbbb"].map(|digits| renumbered(&fixture_with_edits(edits), digits));
        assert_ne!(first.snapshot, rebuilt.snapshot, "{line}");

        let report = compared(&rebuilt, &accept(&first));
        let counting: Vec<_> =
            report.findings.iter().filter(|one| one.accepted.is_none()).map(|one| &one.summary).collect();
        (report.verdict != VerifyVerdict::Pass).then(|| format!("{line}\n  {counting:?}"))
    };
    let is_known = |defect: &SeededDefect| !defect.expected.is_empty() && !defect.expected.contains('?');
    let defects: Vec<SeededDefect> =
        defects().filter(is_known).filter(|one| !one.edits.contains("everything")).collect();

    let faults: Vec<String> = on_sample(&defects, 2, fault).into_iter().flatten().collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn correcting_a_part_stays_accepted() {
    for (accepted, better) in [
        ("sg-add default in tcp 20-30 192.0.2.0/24", "sg-add default in tcp 22 192.0.2.0/25"),
        ("acl-add private in 90 allow 6 22 0.0.0.0/0", "acl-add private in 90 allow 6 22 192.0.2.0/24"),
        (r#"set-field role/nodes managed_policies ["a","b"]"#, r#"set-field role/nodes managed_policies ["b"]"#),
        ("foreign-target public a1 9100; foreign-target public b1 9100", "foreign-target public b1 9100"),
        ("set-health unhealthy", "set-health draining"),
    ] {
        let baseline = accept(&fixture_with_edits(accepted));
        assert_eq!(compared(&fixture_with_edits(better), &baseline).verdict, VerifyVerdict::Pass, "{better}");
    }
}
