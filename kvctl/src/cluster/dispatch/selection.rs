//! Selects the target of an invocation, and keeps the session's clients and hints on it.
//!
//! The decision itself is in `context::selection`.

use super::arguments::ClusterArguments;
use super::target::{Target, TargetSource};
use crate::context::selection::Effect;
use crate::error::CommandError;
use crate::session::Session;

/// Resolves the target for a command with this effect.
///
/// # Errors
/// It cannot be resolved, or is too doubtful for this effect. Nothing was changed.
pub(crate) fn select_target(
    session: &mut Session,
    arguments: &ClusterArguments<'_>,
    effect: Effect,
) -> Result<Target, CommandError> {
    let (target, selection) = Target::resolve_for(session, arguments, effect)?;
    if let Some(warning) = &selection.warning {
        session.ui.warn(format!("warning: {warning}"));
    }

    let request = &target.request;
    if target.source == TargetSource::Context {
        // Another kvctl may select another context while this one waits for a lock or at a prompt.
        session.settings.context = Some(request.label.clone());
    }

    session.ui.caller.set_selection(selection);
    if let Some(file) = request.file.as_ref().filter(|_| target.saved_plan().is_none()) {
        session.ui.caller.set_spec_option(("file", file.argument()));
    } else if let Some(provider) = request.layout.provider {
        session.ui.caller.set_spec_option(("provider", provider.name().to_owned()));
    }
    Ok(target)
}
