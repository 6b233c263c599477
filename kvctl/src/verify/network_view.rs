//! Shows the network of a cluster in AWS: the matrix of `verify reachability`, and the picture of `--diagram`.
//!
//! Both accompany a report. With `--from spec` they show the specification alone, and there is no report, because a
//! specification always matches itself.

use std::path::Path;

use infra::verify::check::Topic;
use infra::verify::diagram::render_diagram;
use infra::verify::matrix::{ObservedNetwork, TrafficMatrix};
use infra::verify::render::VerifyDocument;
use infra::verify::snapshot::Snapshot;
use serde_json::json;

use super::options::{Input, VerifyOptions};
use super::{desired, output, passed};
use crate::aws::definition as aws_definition;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;
use crate::ui::OutputFormat;

/// Refuses the options that the input cannot serve, before anything is read.
///
/// # Errors
/// The options conflict.
pub(super) fn check_options(verify: &VerifyOptions, input: &Input) -> Result<(), CommandError> {
    if verify.diagram.is_some() && *input == Input::Local {
        return Err(CommandError::usage("--diagram draws a network in AWS, and a local cluster has none")
            .hint("to draw the reference network: kvctl verify --from spec --diagram network.svg"));
    }
    if verify.diagram.as_deref() == Some(Path::new("-")) {
        return Err(CommandError::usage("--diagram needs a file, because the report goes to standard output")
            .hint("for example: --diagram network.svg"));
    }
    if *input == Input::Specification {
        check_specification_options(verify)?;
    }
    Ok(())
}

/// Refuses `--from spec` with a flag that needs checks to run, or with nothing to show.
fn check_specification_options(verify: &VerifyOptions) -> Result<(), CommandError> {
    let flags_needing_checks = [
        ("--watch", verify.watch),
        ("--fix", verify.fix),
        ("--undo", verify.undo.is_some()),
        ("--probe", verify.probe),
        ("--baseline", verify.baseline.is_some()),
        ("--write-baseline", verify.write_baseline.is_some()),
        ("--save-snapshot", verify.save_snapshot.is_some()),
    ];
    if let Some((flag, _)) = flags_needing_checks.iter().find(|(_, is_given)| *is_given) {
        return Err(CommandError::usage(format!("--from spec checks nothing, so {flag} cannot be used"))
            .hint(format!("omit {flag}, or choose another source")));
    }
    if verify.diagram.is_none() && verify.topic != Some(Topic::Reachability) {
        return Err(CommandError::usage("--from spec checks nothing, and only shows the network")
            .hint("add --diagram network.svg, or run: kvctl verify reachability --from spec"));
    }
    Ok(())
}

/// Shows the network that the specification describes.
///
/// # Errors
/// The specification is invalid, the output format is one for findings, or the picture cannot be written.
pub(super) fn show_specification(
    session: &Session,
    request: Option<&ClusterRequest>,
    verify: &VerifyOptions,
) -> Result<Exit, CommandError> {
    let Some(request) = request else {
        return Err(CommandError::usage("--from spec shows one cluster").hint("omit --all-groups and --changes"));
    };
    let form = session.settings.form;
    if !matches!(form, OutputFormat::Table | OutputFormat::Json | OutputFormat::Markdown) {
        return Err(CommandError::usage("--from spec checks nothing, so it has no findings for this output format")
            .hint("use -o table, json or markdown"));
    }

    let network = aws_definition::resolve(session, request)?.network;
    let desired = desired::resources_without_snapshot(&network);
    let snapshot = Snapshot::as_specified(network.cluster(), &desired);
    let specified = ObservedNetwork { network: &network, desired: &desired, snapshot: &snapshot, sensitive: &[] };
    let no_report = None;
    write_diagram(session, verify, specified, no_report)?;

    let matrix = requested_matrix(verify, specified);
    if form == OutputFormat::Json {
        session.ui.json(&json!({ "cluster": network.cluster(), "source": "spec", "reachability": matrix }))?;
    } else if let Some(text) = matrix.and_then(|matrix| matrix_text(session, &matrix)) {
        session.ui.line(text)?;
        session.ui.note(format!("this is the specification of {}; nothing was checked", network.cluster()));
    }
    Ok(Exit::Ok)
}

/// Prints a report with the matrix, and writes the picture, if they were requested.
///
/// # Errors
/// The picture or standard output cannot be written.
pub(super) fn print_report(
    session: &Session,
    verify: &VerifyOptions,
    network: ObservedNetwork<'_>,
    document: &mut VerifyDocument,
) -> Result<(), CommandError> {
    write_diagram(session, verify, network, Some(document))?;

    document.reachability = requested_matrix(verify, network);
    let Some(matrix) = &document.reachability else {
        return output::print_with_passed(session, document, &passed::list(verify.topic, Some(network), document));
    };

    // The report begins with the verdict. It comes last on a terminal, so that the matrix does not scroll it away, and
    // first otherwise, because scripts read the first line.
    let is_terminal = session.settings.width.is_some();
    if is_terminal && session.settings.form == OutputFormat::Table {
        return print_screen(session, matrix, document);
    }
    output::print_report(session, document)?;
    matrix_text(session, matrix).map_or(Ok(()), |text| session.ui.line(format!("\n{text}")))
}

/// Shares one screen between the matrix and the report. After a pass, the matrix is the result and is never cut.
fn print_screen(session: &Session, matrix: &TrafficMatrix, document: &VerifyDocument) -> Result<(), CommandError> {
    let rows = output::available_rows(session).saturating_sub(1);
    let shortest_report = output::count_rows(session, &output::render_in_rows(session, document, 0));
    let matrix_rows = if document.exit_code == 0 { usize::MAX } else { rows.saturating_sub(shortest_report) };
    let table = matrix.render_in_rows(&output::highlight_painter(session), matrix_rows);

    session.ui.line(format!("{table}\n"))?;
    let report = output::render_in_rows(session, document, rows.saturating_sub(table.lines().count()));
    output::print_text(session, document, &report)
}

fn requested_matrix(verify: &VerifyOptions, network: ObservedNetwork<'_>) -> Option<TrafficMatrix> {
    if verify.topic == Some(Topic::Reachability) { TrafficMatrix::of(network) } else { None }
}

/// Renders the matrix, if the output format is one for people.
fn matrix_text(session: &Session, matrix: &TrafficMatrix) -> Option<String> {
    match session.settings.form {
        OutputFormat::Table => Some(matrix.render_table(&output::highlight_painter(session))),
        OutputFormat::Markdown => Some(matrix.render_markdown()),
        OutputFormat::Json | OutputFormat::Jsonl | OutputFormat::Sarif | OutputFormat::Junit => None,
    }
}

fn write_diagram(
    session: &Session,
    verify: &VerifyOptions,
    network: ObservedNetwork<'_>,
    report: Option<&VerifyDocument>,
) -> Result<(), CommandError> {
    let Some(path) = &verify.diagram else { return Ok(()) };
    std::fs::write(path, render_diagram(network, report))
        .map_err(|error| CommandError::failed(format!("cannot write {}", path.display())).because(&error))?;
    session.ui.note(format!("drew the network in {}; open it in a browser", path.display()));
    Ok(())
}
