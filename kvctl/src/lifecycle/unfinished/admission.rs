//! Decides whether a command may proceed while earlier work is unfinished.
//!
//! [`admit`] is pure, and its tests have the result for every combination of markers. Programs rely on those results, so
//! none may become a refusal. `down` is no operation here, because it is never refused.

use super::markers::{SavedRoll, Unfinished};
use super::roll_kind::RollKind;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::journal::RollJournal;
use crate::roll::runner::{RollOptions, RollPurpose};
use crate::state::{self, ClusterDir};

/// A command, or a step of `up` that rolls nodes. The other steps of `up` finish whatever they find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// `up` looks for a roll of `node_settings` to finish.
    ResumeSettings,
    RollSettings,
    ReplaceInstances,
    /// `up --repair-only` reads the resources. Only they show whether a change of nodes has any work left.
    InspectForRepair,
    /// `up --repair-only`.
    Repair,
    Restart,
    /// The dry run of a roll, which reports an unfinished one as a warning.
    Preview,
    Resume,
    Abandon,
    StopNode,
    StartNode,
}

#[derive(Debug)]
pub(crate) enum Admission<'a> {
    /// The operation starts from the beginning, and leaves any unfinished roll alone.
    Proceed,
    /// The operation takes this roll over.
    Resume(&'a RollJournal),
}

/// Returns how `operation` deals with what is unfinished.
///
/// # Errors
/// The operation must not run. The error names the commands that clear the way.
pub(crate) fn admit(operation: Operation, unfinished: &Unfinished) -> Result<Admission<'_>, CommandError> {
    use Operation::{Abandon, InspectForRepair, Preview, Repair, ReplaceInstances, Resume, ResumeSettings, StartNode};
    use RollKind::{Replacement, Restart, Settings};

    // A schedule must not undo a person's work, or finish it unasked.
    let is_repair = matches!(operation, InspectForRepair | Repair);
    if is_repair && unfinished.repairs.is_down {
        return Err(repair_refusal("`cluster down` has been run on this cluster"));
    }
    if (is_repair && unfinished.is_first_start) || (operation == Repair && unfinished.has_node_change) {
        return Err(repair_refusal("a `cluster up` of this cluster is unfinished"));
    }

    let roll = match unfinished.roll()? {
        Some(roll) => roll,
        None if matches!(operation, Resume | Abandon) => {
            return Err(CommandError::usage("there is no unfinished rolling restart")
                .hint("to start one: kvctl rolling-restart"));
        }
        None => return Ok(Admission::Proceed),
    };

    match (operation, roll.kind) {
        (Abandon, _) | (Resume, Restart | Settings) | (ResumeSettings, Settings) | (ReplaceInstances, Replacement) => {
            Ok(Admission::Resume(&roll.journal))
        }
        // A start takes nothing down, and a repair has marks of its own for a replacement.
        (Preview | ResumeSettings, _) | (StartNode, Restart | Settings) | (InspectForRepair | Repair, Replacement) => {
            Ok(Admission::Proceed)
        }
        _ => Err(roll_refusal(roll)),
    }
}

/// Admits the roll that `options` describe, and returns the journal of the unfinished one, if any.
pub(crate) fn admit_roll(
    dir: &ClusterDir,
    options: &RollOptions,
    unfinished: &Unfinished,
) -> Result<Option<RollJournal>, CommandError> {
    let operation = match options.purpose {
        _ if options.dry_run => Operation::Preview,
        _ if options.abandon => Operation::Abandon,
        _ if options.resume => Operation::Resume,
        RollPurpose::RollingRestart | RollPurpose::Upgrade => Operation::Restart,
        RollPurpose::NodeStop => Operation::StopNode,
        RollPurpose::NodeStart => Operation::StartNode,
        _ => Operation::RollSettings,
    };
    let journal = unfinished.saved_roll().map(|roll| roll.journal.clone());
    let Err(refusal) = admit(operation, unfinished) else { return Ok(journal) };

    // A roll that is still running holds the lock, and the caller need only wait. In AWS, this process has the lock.
    if journal.is_some()
        && let Err(busy @ state::Error::Busy { pid, .. }) = dir.lock()
        && pid != Some(std::process::id())
    {
        return Err(CommandError::new(Exit::Refused, busy.to_string())
            .hint("nothing was changed; wait for it to finish")
            .contended());
    }
    Err(refusal)
}

pub(crate) fn repair_refusal(reason: &str) -> CommandError {
    CommandError::new(Exit::Refused, format!("{reason}, so it is not repaired"))
        .hint("nothing was changed; repairs resume once this has succeeded: kvctl cluster up")
}

fn roll_refusal(roll: &SavedRoll) -> CommandError {
    let error = if roll.kind == RollKind::Replacement {
        CommandError::new(Exit::Refused, "an instance replacement is unfinished")
            .hint("nothing was changed; to continue: kvctl cluster up")
    } else {
        let message =
            format!("the rolling restart that began at {} is unfinished: {}", roll.journal.begun, roll.progress());
        CommandError::new(Exit::Refused, message).hint("to continue it: kvctl rolling-restart --resume")
    };
    error.hint("to abandon it: kvctl rolling-restart --abandon")
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
