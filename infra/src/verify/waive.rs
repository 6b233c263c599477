//! Waivers accept findings until a given date. These are still reported, but do not affect the verdict.
//!
//! An undetermined finding can be waived only if its worst case is known. An expired waiver is itself a finding, so
//! that it is not overlooked, and unused waivers are reported. The caller supplies the current date.

use crate::network::{Day, Waiver};
use crate::verify::check::{Check, Topic};
use crate::verify::defects::ResourceDefect;
use crate::verify::exposure::{self, coverage::WaiverGrants};
use crate::verify::finding::{
    CheckOutcome, CheckResult, Finding, FindingAcceptance, FindingStatus, FindingSubject, Severity, VerifyReport,
};

/// The check that reports expired waivers. It is not in [`super::checks`], because it does not examine the network.
pub(crate) const EXPIRED: Check = Check {
    id: "KV-WAIVER-001",
    topic: Topic::Cluster,
    severity: Severity::Medium,
    title: "no waiver has expired",
    rationale: "A waiver accepts a finding until a given date. After that date the finding must be fixed or reviewed again.",
    fix: "Fix the finding and delete its entry from waivers in cluster.yaml, or set a later date there.",
    example: "the waiver of KV-EC2-005 for instance/a1 expired on 2026-12-31: larger until the migration is over",
    kinds: &[],
    queries: &[],
    optional_queries: &[],
    run: |_, _| Vec::new(),
};

/// The result of applying waivers to a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaivedReport {
    /// All findings, including expired waivers. Waived findings are marked, and the verdict ignores them.
    pub report: VerifyReport,
    /// How many findings are accepted by waivers.
    pub waived: usize,
    pub expired: Vec<Waiver>,
    /// Waivers that match no finding although their check ran.
    pub unused: Vec<Waiver>,
}

/// The reason why waivers could not be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WaiveError {
    #[error("{text:?} is not a date")]
    NotADay { text: String },
    #[error("waivers name checks that do not exist: {}", .ids.join(", "))]
    UnknownChecks { ids: Vec<String> },
}

/// Applies waivers to a report. `today` is `YYYY-MM-DD`, or a timestamp that starts with it.
///
/// # Errors
/// `today` is not a date, or a waiver names a check that does not exist.
pub fn apply(report: VerifyReport, waivers: &[Waiver], today: &str) -> Result<WaivedReport, WaiveError> {
    let day = Day::parse(today).ok_or_else(|| WaiveError::NotADay { text: today.to_owned() })?;

    refuse_unknown_checks(waivers)?;

    let (valid, expired): (Vec<&Waiver>, Vec<&Waiver>) = waivers.iter().partition(|waiver| day <= waiver.until);
    let mut waived = WaivedReport { report, waived: 0, expired: Vec::new(), unused: Vec::new() };
    waived.report.include_suppressed();
    for waiver in valid {
        apply_waiver(waiver, &mut waived);
    }

    pass_checks_with_waived_unknowns(&mut waived.report);
    waived.expired = expired.iter().map(|waiver| (*waiver).clone()).collect();
    // A report lists the expiry check, even as passed, only if there are waivers to check.
    if !waivers.is_empty() {
        report_expired(&mut waived.report, &expired);
    }
    waived.report.sort_and_update_verdict();
    Ok(waived)
}

/// Marks and counts the findings that an unexpired waiver accepts, or lists the waiver as unused.
fn apply_waiver(waiver: &Waiver, outcome: &mut WaivedReport) {
    // A waiver accepts a finding by naming it, or through grants: the packets that it accepts for a group.
    let grants = WaiverGrants::of(waiver);
    let mut is_used = false;
    for finding in &mut outcome.report.findings {
        let mut accepts = covers_finding(waiver, finding);
        is_used |= accepts;
        for grant in grants.matching(finding) {
            let effect = grant.apply(finding);
            accepts |= effect.accepts;
            is_used |= effect.is_used;
        }
        if accepts && finding.accepted.is_none() {
            let reason = waiver.reason.clone();
            let until = Some(waiver.until.to_string());
            finding.accepted = Some(FindingAcceptance { by: "waiver".to_owned(), reason, until });
            outcome.waived += 1;
        }
    }

    // A check that was skipped or undetermined does not show that its waiver is unnecessary.
    if !is_used && outcome.report.is_conclusive(&waiver.check) {
        outcome.unused.push(waiver.clone());
    }
}

fn refuse_unknown_checks(waivers: &[Waiver]) -> Result<(), WaiveError> {
    let ids = || super::checks().map(|check| check.id).chain(exposure::explanations().map(|check| check.id));
    let is_known = |waiver: &&Waiver| ids().any(|id| id == waiver.check);
    let unknown: Vec<String> =
        waivers.iter().filter(|waiver| !is_known(waiver)).map(|waiver| waiver.check.clone()).collect();
    if !unknown.is_empty() {
        return Err(WaiveError::UnknownChecks { ids: unknown });
    }
    Ok(())
}

/// An unknown rule makes every exposure check undetermined. That ends when all unknown rules are waived.
fn pass_checks_with_waived_unknowns(report: &mut VerifyReport) {
    let unknown_findings = || report.findings.iter().filter(|finding| finding.status == FindingStatus::Unknown);
    let has_unknown_findings = unknown_findings().next().is_some();
    let are_all_waived = unknown_findings().all(|finding| finding.accepted.is_some());
    if has_unknown_findings && are_all_waived {
        for check in report.checks.iter_mut().filter(|check| check.outcome == CheckOutcome::Unknown) {
            check.outcome = CheckOutcome::Pass;
        }
    }
}

/// Whether a waiver covers a finding. It matches the full resource name or whole fingerprint segments, so `instance/a1`
/// does not match `instance/a10`.
fn covers_finding(waiver: &Waiver, finding: &Finding) -> bool {
    let matches_resource = waiver.resource.as_ref().is_none_or(|resource| {
        format!("/{}/", finding.fingerprint).contains(&format!("/{resource}/")) || finding.resource.name == *resource
    });
    let is_waivable = finding.status == FindingStatus::Fail || exposure::is_waivable_unknown(finding);
    // Some findings keep their fingerprint when their source addresses widen, so naming the resource is not enough.
    let needs_named_sources = exposure::coverage::needs_named_sources(finding);
    is_waivable && finding.id == waiver.check && matches_resource && !needs_named_sources
}

fn report_expired(report: &mut VerifyReport, expired: &[&Waiver]) {
    report.checks.push(CheckResult {
        id: EXPIRED.id.to_owned(),
        title: EXPIRED.title.to_owned(),
        outcome: if expired.is_empty() { CheckOutcome::Pass } else { CheckOutcome::Fail },
        findings: expired.len(),
    });
    report.findings.extend(expired.iter().map(|waiver| expired_waiver_finding(waiver)));
}

fn expired_waiver_finding(waiver: &Waiver) -> Finding {
    let check = &waiver.check;
    let resource = waiver.resource.as_deref().unwrap_or("*");
    let subject = FindingSubject { kind: None, id: check.clone(), name: resource.to_owned() };
    EXPIRED.finding(subject, &[format!("{check}/{resource}")], &ResourceDefect::WaiverEnded { waiver, resource })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::{Kind, Spec};
    use crate::verify::finding::VerifyVerdict;
    use crate::verify::tests::fixture::VerifyFixture;

    /// Returns a report in which every instance has the wrong type.
    fn report() -> VerifyReport {
        let mut fixture = VerifyFixture::healthy();
        for found in &mut fixture.snapshot.observed.found {
            if let Spec::Instance(instance) = &mut found.spec {
                instance.instance_type = "t3.micro".to_owned();
            }
        }
        fixture.report()
    }

    fn waiver(check: &str, resource: Option<&str>, until: &str) -> Waiver {
        let (check, resource) = (check.to_owned(), resource.map(str::to_owned));
        Waiver { check, resource, reason: "a trial".to_owned(), until: Day::parse(until).expect("a day") }
    }

    fn reported(waivers: &[Waiver], today: &str) -> String {
        let all = apply(report(), waivers, today).expect("can be taken into account");
        let ids: Vec<String> = all
            .report
            .findings
            .iter()
            .map(|one| {
                let mark = one.accepted.as_ref().map_or("", |_| " accepted");
                format!("{}{mark}", one.fingerprint)
            })
            .collect();
        let (expired, unused) = (all.expired.len(), all.unused.len());
        let verdict = all.report.verdict;
        format!("{verdict:?}, {} waived, {expired} expired, {unused} unused\n{}", all.waived, ids.join("\n"))
    }

    #[test]
    fn accepted_findings_are_reported_and_do_not_count() {
        insta::assert_snapshot!(reported(&[waiver("KV-EC2-005", None, "2026-12-31")], "2026-12-31"), @r"
        Pass, 3 waived, 0 expired, 0 unused
        KV-EC2-005/instance/a1/type accepted
        KV-EC2-005/instance/b1/type accepted
        KV-EC2-005/instance/c1/type accepted
        ");
        let some = [
            waiver("KV-EC2-005", Some("instance/a1"), "2026-12-31"),
            waiver("KV-EC2-005", Some("kvstore-dev-node-b1"), "2026-12-31"),
            waiver("KV-EC2-005", Some("instance/c"), "2026-12-31"),
            waiver("KV-S3-003", None, "2026-12-31"),
        ];
        insta::assert_snapshot!(reported(&some, "2026-06-01T12:00:00Z"), @r"
        Fail, 2 waived, 0 expired, 2 unused
        KV-EC2-005/instance/a1/type accepted
        KV-EC2-005/instance/b1/type accepted
        KV-EC2-005/instance/c1/type
        ");
    }

    #[test]
    fn expired_waiver_is_a_finding() {
        insta::assert_snapshot!(reported(&[waiver("KV-S3-003", None, "2026-12-31")], "2027-01-01"), @r"
        Fail, 0 waived, 1 expired, 0 unused
        KV-EC2-005/instance/a1/type
        KV-EC2-005/instance/b1/type
        KV-EC2-005/instance/c1/type
        KV-WAIVER-001/KV-S3-003/*
        ");
    }

    #[test]
    fn unknown_findings_cannot_be_waived() {
        let mut fixture = VerifyFixture::healthy();
        fixture.snapshot.observed.unseen.push(crate::observed::UnreadableKinds {
            kinds: vec![Kind::Bucket],
            action: "s3:ListBuckets".to_owned(),
            reason: "AccessDenied".to_owned(),
            permission: true,
        });
        let waivers = ["KV-S3-001", "KV-S3-003"].map(|check| waiver(check, None, "2026-12-31"));
        let all = apply(fixture.report(), &waivers, "2026-01-01").expect("can be taken into account");
        assert_eq!((all.waived, all.unused.len(), all.report.verdict), (0, 0, VerifyVerdict::Unknown));
    }

    #[test]
    fn rejects_unknown_check_and_invalid_date() {
        let error = apply(report(), &[waiver("KV-EC2-999", None, "2026-12-31")], "2026-01-01").expect_err("refused");
        assert_eq!(error.to_string(), "waivers name checks that do not exist: KV-EC2-999");
        let error = apply(report(), &[], "soon").expect_err("refused");
        assert_eq!(error.to_string(), "\"soon\" is not a date");
    }
}
