//! `verify --watch`: verifies repeatedly and prints only the changes.
//!
//! A failed observation is reported as undetermined and the loop continues. After Ctrl-C or a closed pipe, it exits
//! with the code of the last observation.

use std::collections::BTreeMap;
use std::time::Duration;

use infra::verify::finding::Finding;
use infra::verify::render::{self, VerifyDocument};
use kvnode_runtime::clock;
use serde::Serialize;

use super::acceptance::{self, AcceptanceRules, EvaluatedReport};
use super::options::VerifyOptions;
use super::output;
use super::source::VerifySubject;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::runner::journal_file::now_rfc3339;
use crate::session::Session;
use crate::ui::OutputFormat;

/// The minimum interval. AWS would throttle more frequent observations.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// The event for a finding that appeared or disappeared.
#[derive(Serialize)]
struct FindingChangeEvent<'a> {
    event: &'static str,
    at: &'a str,
    #[serde(flatten)]
    finding: &'a Finding,
}

/// The event for a failed observation.
#[derive(Serialize)]
struct ObservationFailedEvent<'a> {
    event: &'static str,
    at: &'a str,
    exit_code: u8,
    why: String,
}

/// Verifies repeatedly until Ctrl-C.
///
/// # Errors
/// The input, interval or output format does not support watching, or the first observation fails.
pub(super) async fn run(
    session: &Session,
    verify: &VerifyOptions,
    subject: &VerifySubject,
    rules: &AcceptanceRules,
) -> Result<Exit, CommandError> {
    if !subject.is_live() || verify.interval < MIN_INTERVAL {
        return Err(CommandError::usage("--watch needs a live or local cluster and an interval of at least 1s"));
    }

    // From here on, Ctrl-C ends the loop instead of the process, so that the last result decides the exit code.
    session.interruption.end_orderly();
    let mut last = rules.evaluate(subject, &subject.observe(session).await?)?.document;
    let mut exit = acceptance::findings_exit_code(&last, verify.fail_on);
    print_initial(session, &last)?;

    while !session.ui.is_output_closed() {
        if is_interrupted_within(session, verify.interval).await {
            break;
        }
        let observation = tokio::select! {
            observation = subject.observe(session) => observation,
            () = session.interruption.wait() => break,
        };
        match observation.and_then(|seen| rules.evaluate(subject, &seen)) {
            Ok(EvaluatedReport { document, .. }) => {
                print_changes(session, &last, &document)?;
                exit = acceptance::findings_exit_code(&document, verify.fail_on);
                last = document;
            }
            Err(error) => {
                print_observation_error(session, &error)?;
                exit = Exit::Undetermined;
            }
        }
    }

    if session.settings.form == OutputFormat::Jsonl {
        last.exit_code = exit as u8;
        output::print_end_event(session, &last)?;
    }
    Ok(exit)
}

/// Refuses an output format that cannot be streamed.
pub(super) fn check_format(session: &Session) -> Result<(), CommandError> {
    if !matches!(session.settings.form, OutputFormat::Table | OutputFormat::Jsonl) {
        return Err(CommandError::usage("--watch needs a line-based output format").hint("use -o table or -o jsonl"));
    }
    Ok(())
}

/// Sleeps until the next observation. Returns true if Ctrl-C interrupts the sleep.
async fn is_interrupted_within(session: &Session, interval: Duration) -> bool {
    tokio::select! {
        () = clock::sleep(interval) => false,
        () = session.interruption.wait() => true,
    }
}

fn print_initial(session: &Session, document: &VerifyDocument) -> Result<(), CommandError> {
    match session.settings.form {
        OutputFormat::Jsonl => document.findings.iter().try_for_each(|finding| {
            session.ui.json_line(&FindingChangeEvent { event: "new", at: &document.taken, finding })
        }),
        _ => session.ui.text(output::render_text(session, document)),
    }
}

fn print_changes(session: &Session, last: &VerifyDocument, document: &VerifyDocument) -> Result<(), CommandError> {
    let (new, gone) = diff_findings(&last.findings, &document.findings);
    let changed = !new.is_empty() || !gone.is_empty();
    let gone_events = gone.into_iter().map(|finding| ("gone", finding));
    let new_events = new.into_iter().map(|finding| ("new", finding));

    for (event, finding) in gone_events.chain(new_events) {
        let at = document.taken.as_str();
        if session.settings.form == OutputFormat::Jsonl {
            session.ui.json_line(&FindingChangeEvent { event, at, finding })?;
        } else {
            let line = render::finding_line(finding, &output::highlight_painter(session));
            session.ui.text(format!("{at}  {event:<4}  {line}"))?;
        }
    }
    if changed && session.settings.form == OutputFormat::Table {
        session.ui.text(render::headline(document, &output::highlight_painter(session)))?;
    }
    Ok(())
}

fn print_observation_error(session: &Session, error: &CommandError) -> Result<(), CommandError> {
    let at = now_rfc3339();
    if session.settings.form == OutputFormat::Jsonl {
        let event =
            ObservationFailedEvent { event: "unknown", at: &at, exit_code: error.exit() as u8, why: error.render() };
        return session.ui.json_line(&event);
    }
    session.ui.line(format!("{at}  could not read the cluster: {}", error.render()))
}

/// Returns the new and the resolved findings. Compares fingerprints, because AWS ids can change while a finding stays.
/// A finding that is no longer accepted counts as new.
fn diff_findings<'a>(before: &'a [Finding], after: &'a [Finding]) -> (Vec<&'a Finding>, Vec<&'a Finding>) {
    let by_fingerprint = |findings: &'a [Finding]| -> BTreeMap<&'a str, &'a Finding> {
        findings.iter().map(|finding| (finding.fingerprint.as_str(), finding)).collect()
    };
    let previous = by_fingerprint(before);
    let current = by_fingerprint(after);
    let is_new = |finding: &&Finding| match previous.get(finding.fingerprint.as_str()) {
        Some(earlier) => earlier.accepted.is_some() && finding.accepted.is_none(),
        None => true,
    };
    let new = current.values().copied().filter(is_new).collect();
    let gone = previous.iter().filter(|(key, _)| !current.contains_key(*key)).map(|(_, finding)| *finding).collect();
    (new, gone)
}

#[cfg(test)]
mod tests {
    use infra::verify::finding::{FindingAcceptance, FindingStatus, FindingSubject, Severity};

    use super::*;

    fn finding(fingerprint: &str) -> Finding {
        Finding {
            id: "KV-SG-004".to_owned(),
            severity: Severity::High,
            status: FindingStatus::Fail,
            summary: String::new(),
            resource: FindingSubject { kind: None, id: String::new(), name: String::new() },
            witness: None,
            because: vec!["sgr-1".to_owned()],
            intended: String::new(),
            fix: String::new(),
            desired: Vec::new(),
            fingerprint: fingerprint.to_owned(),
            things: Vec::new(),
            location: None,
            traffic: None,
            extent: Default::default(),
            suppressed_by: Vec::new(),
            accepted: None,
        }
    }

    #[test]
    fn diff_reports_only_new_and_resolved_findings() {
        let check = |before: &[&str], after: &[&str], new: &[&str], gone: &[&str]| {
            let findings = |names: &[&str]| names.iter().map(|name| finding(name)).collect::<Vec<_>>();
            let (before, mut after) = (findings(before), findings(after));
            // The rule id changes, but the finding is the same.
            after.iter_mut().for_each(|one| one.because = vec!["sgr-2".to_owned()]);
            let names = |found: Vec<&Finding>| found.iter().map(|one| one.fingerprint.clone()).collect::<Vec<_>>();
            let (came, went) = diff_findings(&before, &after);
            assert_eq!(names(came), new);
            assert_eq!(names(went), gone);
        };
        check(&[], &[], &[], &[]);
        check(&["a", "b"], &["b", "c"], &["c"], &["a"]);
        check(&["a"], &["a"], &[], &[]);
    }

    #[test]
    fn finding_that_outgrows_its_baseline_is_new() {
        let by = FindingAcceptance { by: "baseline".to_owned(), reason: String::new(), until: None };
        let accepted = [Finding { accepted: Some(by), ..finding("a") }];
        let open = [finding("a")];

        assert_eq!(diff_findings(&accepted, &open), (vec![&open[0]], Vec::new()));
        assert_eq!(diff_findings(&accepted, &accepted), (Vec::new(), Vec::new()));
    }
}
