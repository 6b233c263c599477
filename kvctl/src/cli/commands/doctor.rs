//! `kvctl doctor`: prints the checks of this machine and of the clusters that it knows, each with its remedy.
//!
//! The checks are collected by `cluster::dispatch::checks`.

use crate::cluster::dispatch;
use crate::data::tfstate;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::check::{CheckGrade, DoctorCheck};
use crate::session::Session;
use crate::ui::Tone;

/// Check this machine and the clusters on it (exit 10: something is wrong).
#[derive(Debug, clap::Args)]
pub struct DoctorArgs {}

/// Runs `kvctl doctor`.
///
/// # Errors
/// The clusters in the state directory cannot be listed.
pub(crate) async fn run(session: &Session, _doctor: &DoctorArgs) -> Result<Exit, CommandError> {
    let checks = dispatch::run_doctor_checks(session, |client| Box::pin(tfstate::check_state_sizes(client))).await?;
    show(session, &checks)
}

fn show(session: &Session, checks: &[DoctorCheck]) -> Result<Exit, CommandError> {
    let failed = checks.iter().filter(|check| check.grade == CheckGrade::Fail).count();
    let warnings =
        checks.iter().filter(|check| matches!(check.grade, CheckGrade::Warning | CheckGrade::Unknown)).count();

    if session.is_machine_readable() {
        session.ui.json(&checks)?;
    } else {
        let (word, tone) = match (failed, warnings) {
            (0, 0) => ("GOOD", Tone::Good),
            (0, _) => ("GOOD ENOUGH", Tone::Warning),
            _ => ("TROUBLE", Tone::Bad),
        };
        let total = checks.len();
        session.ui.line(format!(
            "{}  {total} checks: {failed} failed, {warnings} with warnings",
            session.ui.paint(tone, word)
        ))?;
        print_checks(session, checks)?;
    }

    Ok(if failed > 0 { Exit::Findings } else { Exit::Ok })
}

/// Prints each check with what it found, and its remedy below that.
fn print_checks(session: &Session, checks: &[DoctorCheck]) -> Result<(), CommandError> {
    let width = checks.iter().map(|check| check.check.len()).max().unwrap_or(0);
    for check in checks {
        let mark = match check.grade {
            CheckGrade::Ok => "✔",
            CheckGrade::Warning => "!",
            CheckGrade::Fail => "✘",
            CheckGrade::Unknown => "?",
        };
        session.ui.line(format!(" {mark} {:<width$}  {}", check.check, check.found.replace('\n', "\n   ")))?;
        if let Some(fix) = &check.fix {
            session.ui.line(format!("   {:<width$}  {fix}", ""))?;
        }
    }
    Ok(())
}
