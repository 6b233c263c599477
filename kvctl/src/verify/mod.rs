//! Verifies a cluster against its specification. The checks themselves are in `infra::verify`.
//!
//! `source` loads the cluster and observes it, with `machine` for a local one and `all_groups` for none. `desired`
//! lists the expected resources, `acceptance` applies thresholds and waivers, and `output` prints the report. `watch`
//! repeats this. `input` reads plans and states, and `source_dir` their `.tf` files, which `terragrunt` finds in
//! its layout. `recognition` finds the kind of a file. `network_view` shows the matrix and the diagram, and `passed`
//! the rules behind a PASS. Only `fix` changes anything.

mod acceptance;
mod all_groups;
pub(crate) mod compare;
mod desired;
mod files;
#[cfg(feature = "aws")]
mod fix;
mod input;
mod machine;
mod network_view;
mod options;
mod output;
mod passed;
mod recognition;
mod source;
mod source_dir;
mod terragrunt;
mod watch;

pub(crate) use options::{FailureThreshold, Input, VerifyOptions};
pub(crate) use output::print_failure_event;
pub(crate) use recognition::FileKind;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

/// Verifies the requested cluster, or without one all security groups. The options may instead ask to watch the
/// findings, to fix them or to undo a fix.
pub(crate) async fn run(
    session: &Session,
    request: Option<&ClusterRequest>,
    verify: &VerifyOptions,
    input: Input,
) -> Result<Exit, CommandError> {
    network_view::check_options(verify, &input)?;
    if input == Input::Specification {
        return network_view::show_specification(session, request, verify);
    }
    if verify.watch {
        watch::check_format(session)?;
    }

    // Both calls come before AWS is contacted, so that wrong options are reported at once. The rules are read only
    // once, because the baseline may be a pipe.
    let mut subject = source::resolve(session, request, verify, input.clone())?;
    let rules = acceptance::AcceptanceRules::read(verify)?;
    if input == Input::Live
        && let Some(cluster) = request
    {
        // AWS may hold a newer specification than this machine, so the subject is resolved again after fetching it.
        crate::aws::refresh_specification(session, cluster).await?;
        subject = source::resolve(session, request, verify, input)?;
    }

    subject.warnings().iter().for_each(|warning| session.ui.warn(format!("warning: {warning}")));

    if let Some(path) = &verify.undo {
        return undo(session, path, &subject).await;
    }
    if verify.fix {
        return fix(session, verify, &subject, &rules).await;
    }
    if verify.watch {
        return watch::run(session, verify, &subject, &rules).await;
    }
    verify_once(session, verify, &subject, &rules).await
}

/// Observes and checks the subject, saves a snapshot and a baseline if requested, and prints the redacted report.
async fn verify_once(
    session: &Session,
    verify: &VerifyOptions,
    subject: &source::VerifySubject,
    rules: &acceptance::AcceptanceRules,
) -> Result<Exit, CommandError> {
    let observation = subject.observe(session).await?;
    source::save_snapshot(session, verify, &observation)?;
    let evaluated = rules.evaluate(subject, &observation)?;
    acceptance::write_baseline(session, verify, &evaluated, &observation.sensitive)?;

    let acceptance::EvaluatedReport { mut document, notes, .. } = evaluated;
    subject.advise_all_groups(&mut document);
    document.redact(&observation.sensitive);
    notes.iter().for_each(|note| session.ui.note(infra::verify::render::redact_text(note, &observation.sensitive)));
    match subject.observed_network(&observation) {
        Some(network) => network_view::print_report(session, verify, network, &mut document)?,
        None => output::print_with_passed(session, &document, &passed::list(verify.topic, None, &document))?,
    }
    Ok(acceptance::findings_exit_code(&document, verify.fail_on))
}

#[cfg(feature = "aws")]
use fix::{run as fix, undo};

#[cfg(not(feature = "aws"))]
#[expect(clippy::unused_async, reason = "matches the signature in builds with AWS")]
async fn fix(
    _session: &Session,
    _verify: &VerifyOptions,
    _subject: &source::VerifySubject,
    _rules: &acceptance::AcceptanceRules,
) -> Result<Exit, CommandError> {
    Err(crate::aws::unavailable())
}

#[cfg(not(feature = "aws"))]
#[expect(clippy::unused_async, reason = "matches the signature in builds with AWS")]
async fn undo(
    _session: &Session,
    _path: &std::path::Path,
    _subject: &source::VerifySubject,
) -> Result<Exit, CommandError> {
    Err(crate::aws::unavailable())
}
