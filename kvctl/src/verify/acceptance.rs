//! Decides which findings count: the severity threshold, waivers in `cluster.yaml`, and a baseline.
//!
//! Accepted findings are still reported, but affect neither verdict nor exit code. Waivers and baseline entries that
//! match nothing are reported so that they can be deleted.

use std::path::Path;

use infra::network::{Day, Waiver};
use infra::verify::baseline::{self, Baseline};
use infra::verify::finding::{Finding, FindingStatus, VerifyReport, VerifyVerdict};
use infra::verify::render::{VerifyDocument, severity_name};
use infra::verify::{extent, waive};

use super::files;
use super::options::{FailureThreshold, VerifyOptions};
use super::source::{VerifyObservation, VerifySubject};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::runner::journal_file::now_rfc3339;
use crate::session::Session;
use crate::ui::pluralize;
use crate::user_file;

/// Maximum number of unused waivers or baseline entries listed by name.
const MAX_LISTED_UNUSED: usize = 5;

/// The baseline and severity threshold that decide, with the subject's waivers, which findings count.
pub(super) struct AcceptanceRules {
    baseline: Option<Baseline>,
    threshold: FailureThreshold,
    /// Whether only the changes of a plan are checked, so that most waivers and baseline entries match nothing.
    only_changes: bool,
}

/// A report after the waivers and the baseline were applied.
pub(super) struct EvaluatedReport {
    /// The report, with accepted findings marked.
    pub(super) document: VerifyDocument,
    /// Notes about the input, and about unused waivers and baseline entries.
    pub(super) notes: Vec<String>,
    /// The findings that others explain. The document leaves them out, but a baseline records them.
    pub(super) suppressed: Vec<Finding>,
}

impl AcceptanceRules {
    /// Loads the baseline and threshold from the options.
    ///
    /// # Errors
    /// The baseline cannot be read.
    pub(super) fn read(verify: &VerifyOptions) -> Result<Self, CommandError> {
        let baseline = verify.baseline.as_deref().map(read_baseline).transpose()?;
        Ok(Self { baseline, threshold: verify.fail_on, only_changes: verify.changes })
    }

    /// Runs the checks on an observation and marks the accepted findings.
    ///
    /// # Errors
    /// A waiver names a check that does not exist.
    pub(super) fn evaluate(
        &self,
        subject: &VerifySubject,
        observation: &VerifyObservation,
    ) -> Result<EvaluatedReport, CommandError> {
        let mut notes = observation.notes.clone();
        let mut report = self.accept(subject.run_checks(observation), subject, &mut notes)?;
        report.apply_threshold(self.threshold.severity);
        let suppressed = std::mem::take(&mut report.suppressed);

        let mut document = VerifyDocument::new(
            report,
            subject.name(observation),
            subject.origin(),
            observation.taken.clone(),
            observation.calls,
        );
        if let Some(path) = &subject.specification {
            document.specification = path.display().to_string();
        }
        document.changes = subject.changes(observation);
        document.exit_code = findings_exit_code(&document, self.threshold) as u8;
        notes.extend(unknown_severity_note(&document, self.threshold));
        notes.extend(harmless_unknowns_note(&document, self.threshold));
        document.notes = [subject.warnings(), &notes].concat();
        Ok(EvaluatedReport { document, notes, suppressed })
    }

    /// Marks the findings that a waiver or the baseline accepts. `notes` gets the expired and unused entries, and
    /// the waivers that accept an extra group whatever it admits.
    fn accept(
        &self,
        report: VerifyReport,
        subject: &VerifySubject,
        notes: &mut Vec<String>,
    ) -> Result<VerifyReport, CommandError> {
        let mut report = self.apply_waivers(report, subject, notes)?;
        if let Some(baseline) = &self.baseline {
            let compared = baseline::compare(report, baseline);
            if self.reports_unused() {
                note_unused(notes, "the baseline's findings", compared.stale);
            }
            report = compared.report;
        }

        notes.extend(extent::unlimited_waiver_notes(&report));
        Ok(report)
    }

    /// Marks the findings that a waiver accepts. `notes` gets the unused waivers, or the expired ones if only a plan's
    /// changes are checked.
    fn apply_waivers(
        &self,
        report: VerifyReport,
        subject: &VerifySubject,
        notes: &mut Vec<String>,
    ) -> Result<VerifyReport, CommandError> {
        let now = now_rfc3339();
        let mut waivers = subject.waivers().to_vec();
        if self.only_changes {
            remove_expired_waivers(&mut waivers, &now, notes);
        }
        if waivers.is_empty() {
            return Ok(report);
        }

        let waived = waive::apply(report, &waivers, &now).map_err(|error| {
            CommandError::usage(error.to_string())
                .hint("list all checks: kvctl explain; then correct the waivers in cluster.yaml")
        })?;

        let unused = waived.unused.iter().map(|waiver| match &waiver.resource {
            Some(resource) => format!("{} for {resource}", waiver.check),
            None => waiver.check.clone(),
        });
        let what =
            if subject.is_stack() { "waivers, unless they are for other stacks" } else { "waivers in cluster.yaml" };
        if self.reports_unused() {
            note_unused(notes, what, unused.collect());
        }
        Ok(waived.report)
    }

    /// Whether unused waivers and baseline entries are noted. Most of them match none of a plan's changes.
    fn reports_unused(&self) -> bool {
        !self.only_changes
    }
}

fn read_baseline(path: &Path) -> Result<Baseline, CommandError> {
    let text = user_file::read(path, baseline::MAX_BYTES as u64)?;
    Baseline::parse(&text).map_err(|error| {
        CommandError::usage(format!("{} cannot be used", path.display()))
            .because(&error)
            .hint("to create it: kvctl verify --write-baseline FILE")
    })
}

fn note_unused(notes: &mut Vec<String>, what: &str, mut unused: Vec<String>) {
    if unused.is_empty() {
        return;
    }
    let count = unused.len();
    unused.truncate(MAX_LISTED_UNUSED);
    let more =
        if count > MAX_LISTED_UNUSED { format!(" and {} more", count - MAX_LISTED_UNUSED) } else { String::new() };
    notes.push(format!("{what}: {count} no longer match a finding and can be deleted: {}{more}", unused.join(", ")));
}

/// Replaces each expired waiver with a note. `waive::apply` would report it as a finding, which is wrong when only the
/// changes of a Terraform plan are checked.
fn remove_expired_waivers(waivers: &mut Vec<Waiver>, now: &str, notes: &mut Vec<String>) {
    let is_expired = |waiver: &mut Waiver| Day::parse(now).is_some_and(|today| today > waiver.until);
    for Waiver { check, resource, until, .. } in waivers.extract_if(.., is_expired) {
        let resource = resource.as_deref().unwrap_or("*");
        notes.push(format!("the waiver of {check} for {resource} expired on {until}"));
    }
}

/// Returns the exit code, ignoring accepted findings and those below `threshold`.
pub(super) fn findings_exit_code(document: &VerifyDocument, threshold: FailureThreshold) -> Exit {
    let unaccepted = || document.findings.iter().filter(|finding| finding.accepted.is_none());
    if unaccepted().any(|finding| finding.status == FindingStatus::Fail && finding.severity >= threshold.severity) {
        return Exit::Findings;
    }

    if count_maybe_failing(document, threshold) > 0 {
        return Exit::Undetermined;
    }

    let unknown: Vec<&Finding> = unaccepted().filter(|finding| finding.status == FindingStatus::Unknown).collect();
    // The verdict can be unknown without any such finding, as when no check was conclusive. No threshold excuses that.
    if document.verdict == VerifyVerdict::Unknown && unknown.is_empty() {
        return Exit::Undetermined;
    }

    // An unknown finding about network traffic has the severity of its worst case, so an explicit threshold can excuse
    // it.
    let is_harmless = |finding: &&Finding| {
        let has_worst_case = finding.traffic.is_some();
        threshold.is_explicit && has_worst_case && finding.severity < threshold.severity
    };
    if unknown.iter().all(is_harmless) { Exit::Ok } else { Exit::Undetermined }
}

/// Counts the findings that are below the threshold only as far as the input shows.
fn count_maybe_failing(document: &VerifyDocument, threshold: FailureThreshold) -> usize {
    let may_fail = |finding: &&Finding| {
        finding.accepted.is_none()
            && finding.severity < threshold.severity
            && finding.worst_severity() >= threshold.severity
    };
    document.findings.iter().filter(may_fail).count()
}

fn unknown_severity_note(document: &VerifyDocument, threshold: FailureThreshold) -> Option<String> {
    let count = count_maybe_failing(document, threshold);
    (count > 0).then(|| {
        format!(
            "{} may be critical, because it is not known whether a public resource is behind the open database port; \
            close the port, or add a waiver",
            pluralize(count, "finding")
        )
    })
}

/// Names `--fail-on` if the exit code is 11 only because the threshold was not given explicitly.
fn harmless_unknowns_note(document: &VerifyDocument, threshold: FailureThreshold) -> Option<String> {
    let explicit = FailureThreshold { is_explicit: true, ..threshold };
    let would_pass = findings_exit_code(document, explicit) == Exit::Ok;
    let is_undetermined = findings_exit_code(document, threshold) == Exit::Undetermined;
    let severity = severity_name(threshold.severity);
    (is_undetermined && would_pass)
        .then(|| format!("the unknown rules are harmless even in the worst case; to pass, add --fail-on {severity}"))
}

/// Saves the current findings if `--write-baseline` was given.
///
/// # Errors
/// The file cannot be written.
pub(super) fn write_baseline(
    session: &Session,
    verify: &VerifyOptions,
    evaluated: &EvaluatedReport,
    sensitive: &[String],
) -> Result<(), CommandError> {
    let Some(path) = &verify.write_baseline else { return Ok(()) };
    let VerifyDocument { verdict, checks, findings, .. } = evaluated.document.clone();
    let report = VerifyReport { verdict, checks, findings, suppressed: evaluated.suppressed.clone() };
    let baseline = Baseline::of(&report, &now_rfc3339(), sensitive);

    let text = baseline.to_json().map_err(|error| CommandError::failed("cannot write the baseline").because(&error))?;
    files::write(path, &text)?;
    let count = baseline.fingerprints.len();
    let path = path.display();
    session.ui.note(format!(
        "saved {} to {path}; to ignore saved findings, use --baseline {path}",
        pluralize(count, "finding")
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use infra::verify::finding::{CheckOutcome, CheckResult, FindingAcceptance, FindingSubject, Severity};
    use infra::verify::render::ReportSource;

    use super::*;

    fn finding(severity: Severity, status: FindingStatus, accepted: bool) -> Finding {
        let by = FindingAcceptance { by: "waiver".to_owned(), reason: "a trial".to_owned(), until: None };
        Finding {
            id: "KV-SG-001".to_owned(),
            severity,
            status,
            summary: String::new(),
            resource: FindingSubject { kind: None, id: String::new(), name: String::new() },
            witness: None,
            because: Vec::new(),
            intended: String::new(),
            fix: String::new(),
            desired: Vec::new(),
            fingerprint: String::new(),
            things: Vec::new(),
            location: None,
            traffic: None,
            extent: extent::Extent::default(),
            suppressed_by: Vec::new(),
            accepted: accepted.then_some(by),
        }
    }

    #[test]
    fn exit_code_respects_threshold_and_accepted_findings() {
        use Severity::{High, Info, Low, Medium};
        let check = |verdict: VerifyVerdict,
                     findings: &[(Severity, FindingStatus, bool)],
                     threshold: Severity,
                     expected: Exit| {
            let findings: Vec<Finding> =
                findings.iter().map(|(severity, status, accepted)| finding(*severity, *status, *accepted)).collect();
            let title = String::new();
            let checks =
                vec![CheckResult { id: "KV-SG-001".to_owned(), title, outcome: CheckOutcome::Pass, findings: 0 }];
            let report = VerifyReport { verdict, checks, findings, suppressed: Vec::new() };
            let document = VerifyDocument::new(report, "dev".to_owned(), ReportSource::Live, String::new(), 0);
            let threshold = FailureThreshold { severity: threshold, is_explicit: true };
            assert_eq!(findings_exit_code(&document, threshold), expected, "{document:?}");
        };
        let (fail, unknown) = (FindingStatus::Fail, FindingStatus::Unknown);
        check(VerifyVerdict::Pass, &[], Low, Exit::Ok);
        check(VerifyVerdict::Pass, &[(Info, fail, false)], Low, Exit::Ok);
        check(VerifyVerdict::Pass, &[(Info, fail, false)], Info, Exit::Findings);
        check(VerifyVerdict::Fail, &[(Medium, fail, false)], Low, Exit::Findings);
        check(VerifyVerdict::Fail, &[(Medium, fail, false)], Medium, Exit::Findings);
        check(VerifyVerdict::Fail, &[(Medium, fail, false)], High, Exit::Ok);
        check(VerifyVerdict::Pass, &[(High, fail, true)], Low, Exit::Ok);
        check(VerifyVerdict::Unknown, &[], Low, Exit::Undetermined);
        check(VerifyVerdict::Fail, &[(High, fail, false), (Low, unknown, false)], Low, Exit::Findings);
        check(VerifyVerdict::Fail, &[(Low, fail, false), (Low, unknown, false)], High, Exit::Undetermined);
    }

    #[test]
    fn unused_waiver_list_is_truncated() {
        let check = |count: usize, expected: &[&str]| {
            let mut notes = Vec::new();
            note_unused(&mut notes, "waivers", (0..count).map(|one| format!("w{one}")).collect());
            assert_eq!(notes, expected);
        };
        check(0, &[]);
        check(1, &["waivers: 1 no longer match a finding and can be deleted: w0"]);
        check(7, &["waivers: 7 no longer match a finding and can be deleted: w0, w1, w2, w3, w4 and 2 more"]);
    }
}
