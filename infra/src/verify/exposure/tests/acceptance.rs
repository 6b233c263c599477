//! Waivers and baselines accept packets: narrowing an accepted opening passes, and widening it fails.
//!
//! The baselines without packets are those that release 0.3.0 wrote.

use proptest::prelude::*;

use super::{fingerprints, inventory};
use crate::spec::parse_policy;
use crate::verify::baseline::{Baseline, compare};
use crate::verify::exposure::verify;
use crate::verify::finding::{Severity, VerifyReport, VerifyVerdict};
use crate::verify::waive;

fn check(rules: &str) -> VerifyReport {
    let (policy, _) = parse_policy("denied: [{from: 10.9.0.0/16, to: web, ports: 7, protocol: udp, reason: audit}]")
        .expect("a policy");
    verify(&inventory(&rules.split(", ").collect::<Vec<_>>()), &policy.denied)
}

/// The findings that still count.
fn counting(mut report: VerifyReport) -> String {
    report.findings.retain(|one| one.accepted.is_none() && one.severity > Severity::Info);
    assert_eq!(report.verdict == VerifyVerdict::Pass, report.findings.is_empty(), "{report:?}");
    fingerprints(&report)
}

#[test]
fn waiver_accepts_only_its_packets() {
    for (id, resource, rules, expected) in [
        ("001", "web", "tcp 22 0.0.0.0/0", ""),
        ("001", "web", "tcp 0-65535 0.0.0.0/0", "002/web/tcp/all 003/web/tcp/all"),
        ("001", "ci", "tcp 22 0.0.0.0/0", "001/web/tcp/22"),
        ("001", "web", "tcp 22 8.0.0.0/8", ""),
        ("005", "web", "tcp 22 0.0.0.0/0", "001/web/tcp/22"),
        ("005", "web", "tcp 22 8.0.0.0/8", "005/web/tcp/22"),
        ("005", "*", "tcp 22 8.0.0.0/15", "005/web/tcp/22"),
        ("005", "KV-OPEN-005/web/tcp/22", "tcp 22 8.0.0.0/8", "005/web/tcp/22"),
        ("005", "KV-OPEN-005/web/tcp/22/from/8.0.0.0/14", "tcp 22 8.2.0.0/15", ""),
        ("005", "web/tcp/22/from/8.0.0.0/14", "tcp 22 8.0.0.0/13", "005/web/tcp/22"),
        ("005", "web/tcp/22/from/8.0.0.0/14", "tcp 22 9.0.0.0/14", "005/web/tcp/22"),
        ("005", "web/tcp/22/from/8.0.0.0/14", "tcp 22-23 8.0.0.0/14", "005/web/tcp/22-23"),
        ("005", "*/from/8.0.0.0/14+2600::/24", "tcp 22-23 8.0.0.0/14, tcp 22 2600::/28", ""),
        ("005", "web/from/0.0.0.0/0", "tcp 22 0.0.0.0/0", "001/web/tcp/22"),
        ("001", "web/tcp/22", "tcp 22-23 0.0.0.0/0", "001/web/tcp/22-23"),
        ("001", "web/tcp/22", "tcp 21-22 0.0.0.0/0", "003/web/tcp/21-22"),
        ("001", "KV-OPEN-001/web/tcp/20-30", "tcp 20-30 0.0.0.0/0", ""),
        ("001", "web/tcp/20-30", "tcp 22 0.0.0.0/0, tcp 25 0.0.0.0/0", ""),
        ("003", "web/tcp/20-30", "tcp 20-30 0.0.0.0/0", "001/web/tcp/20-30"),
        ("001", "web/tcp/22/ipv6", "tcp 22 0.0.0.0/0, tcp 22 ::/0", "001/web/tcp/22"),
        ("007", "web", "tcp 22 pl-other", ""),
        ("001", "web", "tcp 22 pl-other", ""),
        ("001", "web", "tcp 21-22 pl-other", "007/web/the content of prefix list pl-other in sgr-0?"),
    ] {
        let text =
            format!("waivers: [{{check: KV-OPEN-{id}, resource: '{resource}', reason: meant, until: 2099-01-01}}]");
        let (policy, _) = parse_policy(&text).expect("a policy");
        let waived = waive::apply(check(rules), &policy.waivers, "2027-01-01").expect("valid waivers");
        assert_eq!(counting(waived.report), expected, "{id} {resource}: {rules}");
    }
}

#[test]
fn waiver_of_specific_sources_also_limits_info_findings() {
    let parse = |resource: &str| {
        parse_policy(&format!(
            "waivers: [{{check: KV-OPEN-005, resource: {resource}, reason: meant, until: 2099-01-01}}]"
        ))
    };
    for (resource, rules, waived) in [
        ("web", "tcp 22 192.0.2.0/24", 1),
        ("web/from/192.0.2.0/24", "tcp 22 192.0.2.0/25", 1),
        ("web/from/192.0.2.0/25", "tcp 22 192.0.2.0/24", 0),
        ("web/tcp/22/from/8.0.0.0/15", "tcp 21-22 8.0.0.0/15", 0),
    ] {
        let waivers = parse(resource).expect("a policy").0.waivers;
        assert_eq!(waive::apply(check(rules), &waivers, "2027-01-01").expect("valid").waived, waived, "{resource}");
    }
    assert!(parse("web/from/192.0.2.7").is_err() && parse("web/from/192.0.2.7/8").is_err());
}

#[test]
fn baseline_accepts_only_the_same_sensitive_sources_without_storing_them() {
    let (policy, _) = parse_policy("denied: [{from: 0.0.0.0/0, to: web, ports: 7, reason: audit}]").expect("a policy");
    let check = |rules: &str| {
        let mut all = inventory(&rules.split(", ").collect::<Vec<_>>());
        all.groups[0].sensitive_peers.insert("sgr-0".to_owned());
        verify(&all, &policy.denied)
    };
    for (before, after, is_accepted) in [
        ("tcp 22 192.0.2.76/32, tcp 22 192.0.2.77/32", "tcp 22 192.0.2.77/32, tcp 22 192.0.2.76/32", true),
        ("tcp 20-30 192.0.2.0/24", "tcp 22 192.0.2.128/25", true),
        ("tcp 22 0.0.0.0/0", "tcp 22 8.0.0.0/8", true),
        ("tcp 22 192.0.2.77/32", "tcp 22 192.0.2.78/32", false),
        ("tcp 22 192.0.2.77/32", "tcp 22 192.0.0.0/8", false),
        ("tcp 22 192.0.2.77/32", "tcp 22 192.0.2.77/32, tcp 22 8.8.8.8/32", false),
        ("tcp 22 192.0.2.77/32", "tcp 22-23 192.0.2.77/32", false),
        ("tcp 22 0.0.0.0/1", "tcp 22 0.0.0.0/0", false),
        ("tcp 7 sg-8", "tcp 7 sg-8", true),
        ("tcp 7 sg-8", "tcp 7 sg-9", false),
        ("tcp 7 sg-8", "tcp 7 10.0.0.0/8", false),
    ] {
        let text = Baseline::of(&check(before), "today", &[]).to_json().expect("JSON");
        assert!(!text.contains("192.0") && !text.contains("sg-8"), "{text}");
        let report = compare(check(after), &Baseline::parse(&text).expect("a baseline")).report;
        assert_eq!(report.findings.iter().all(|one| one.accepted.is_some()), is_accepted, "{before} -> {after}");
    }
}

#[test]
fn baseline_records_ports_and_sources() {
    for (before, after, expected) in [
        ("tcp 20-30 0.0.0.0/0", "tcp 20-22 0.0.0.0/1, tcp 23 8.0.0.0/8", ""),
        ("tcp 20-30 0.0.0.0/0", "tcp 20-31 0.0.0.0/0", "003/web/tcp/20-31"),
        ("tcp 22 0.0.0.0/1", "tcp 22 0.0.0.0/0", "001/web/tcp/22"),
        ("tcp 22 192.0.2.0/24", "tcp 22 192.0.0.0/8", "005/web/tcp/22"),
        ("udp 7 10.9.1.0/24", "udp 7 10.9.1.0/25", ""),
        ("udp 7 10.9.1.0/24", "udp 7 10.9.0.0/16", "006/web/udp/7/from/10.9.0.0/16"),
    ] {
        let text = Baseline::of(&check(before), "today", &[]).to_json().expect("JSON");
        assert_eq!(
            counting(compare(check(after), &Baseline::parse(&text).expect("a baseline")).report),
            expected,
            "{after}"
        );
    }
}

#[test]
fn baseline_without_packets_opens_and_asks_to_be_written_again() {
    let text = r#"{"format": 1, "taken": "", "fingerprints": ["KV-OPEN-001/web/tcp/22"]}"#;
    let compared = compare(check("tcp 22 0.0.0.0/0"), &Baseline::parse(text).expect("a baseline"));

    assert!(compared.report.findings[0].fix.ends_with("use --write-baseline again"));
    assert_eq!((counting(compared.report).as_str(), compared.stale.len()), ("001/web/tcp/22", 0));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn removing_rules_never_fails_a_baseline(drawn in prop::collection::vec((19..25_u16, 0..4_u16, 0..5_usize), 2..6)) {
        let sources = ["0.0.0.0/0", "8.0.0.0/8", "9.0.0.0/8", "192.0.2.0/24", "::/0"];
        let rules: Vec<String> = drawn.iter().map(|(from, more, at)| format!("tcp {from}-{} {}", from + more, sources[*at])).collect();
        let baseline = Baseline::of(&check(&rules.join(", ")), "today", &[]);
        for removed in 0..rules.len() {
            let report = compare(check(&rules[removed..].join(", ")), &baseline).report;
            prop_assert!(report.findings.iter().all(|one| one.accepted.is_some()), "{:?}", report);
        }
    }
}
