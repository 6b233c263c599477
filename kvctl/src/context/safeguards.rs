//! Checks that the user can have meant the cluster that `selection` has chosen. It is pure.
//!
//! No command changes the default cluster in place of a named context. A command may also reach the default by
//! accident: its file is empty, or the current context was deleted. It is then refused if it deletes or overwrites
//! data, and otherwise runs with a warning.

use super::selection::{AwsLabels, Effect, ProviderScope, Selection, SelectionInput, TargetSource};
use super::{Contexts, Provider};
use crate::error::CommandError;

const LIST_HINT: &str = "to see the clusters: kvctl cluster list";

/// Refuses a selection, or returns the warning that it needs.
pub(super) fn check(
    input: &SelectionInput<'_>,
    selection: &Selection,
    contexts: &Contexts,
    aws: &dyn AwsLabels,
) -> Result<Option<String>, CommandError> {
    // A command that uses only the API needs a context, so it never falls back to the default cluster.
    let may_change_default = input.effect.takes_lock() && input.scope != ProviderScope::Api;
    let warning = match selection.source {
        TargetSource::File => check_empty_file(input, selection)?,
        TargetSource::Default if may_change_default => check_default(input, selection, contexts, aws)?,
        TargetSource::Name | TargetSource::Endpoint | TargetSource::Context | TargetSource::Default => None,
    };

    // `up` saves a context, so it must not start a cluster whose name belongs to another one.
    if input.may_create && input.effect.takes_lock() {
        match selection.provider {
            Some(Provider::Aws) => contexts.check_name_is_free(&selection.label, Provider::Aws.name())?,
            Some(provider) => contexts.check_name_is_free(&selection.cluster, provider.name())?,
            None => {}
        }
    }
    Ok(warning.or_else(|| describe_unused_input(input, selection)))
}

fn check_empty_file(input: &SelectionInput<'_>, selection: &Selection) -> Result<Option<String>, CommandError> {
    let Some(file) = input.file.filter(|file| file.is_empty) else { return Ok(None) };
    if input.effect == Effect::Destroys {
        return Err(CommandError::usage(format!("{} is empty, so it names no cluster", file.file_name))
            .hint("nothing was changed; restore the file, or name the cluster instead"));
    }
    Ok(Some(format!("{} is empty, so this command works on {}", file.file_name, selection.label)))
}

/// Refuses or warns if a command is about to change the default cluster, but the user may have meant another one.
fn check_default(
    input: &SelectionInput<'_>,
    selection: &Selection,
    contexts: &Contexts,
    aws: &dyn AwsLabels,
) -> Result<Option<String>, CommandError> {
    let default = selection.label.as_str();
    // This also refuses `up`, because the default cluster may exist in AWS although this machine does not know it.
    match input.named_context() {
        Some(name) if name == default => return Ok(None),
        Some(name) if contexts.contexts.contains_key(name) => {
            return Err(named_context_error(input, name, "is not in AWS"));
        }
        Some(name) => return Err(named_context_error(input, name, "does not exist")),
        None => {}
    }

    let known = contexts.known_names();
    let default_exists = match selection.provider {
        Some(Provider::Aws) => aws.find_label(default).is_ok_and(|label| label.as_deref() == Some(default)),
        _ => known.contains(&default),
    };
    if input.may_create && !default_exists {
        return Ok(None);
    }

    let warning = format!("no cluster is selected, so this command works on {default}");
    match contexts.current.as_deref().or(contexts.deselected.as_deref()) {
        // A current context that exists was skipped because the command is for another provider.
        Some(name) if name == default || contexts.contexts.contains_key(name) => Ok(None),
        Some(name) if input.effect == Effect::Destroys => Err(unusable_context_error(name, "no longer exists")
            .hint("nothing was changed; name a cluster, or select one: kvctl context use NAME")
            .hint(LIST_HINT)),
        Some(_) => Ok(Some(warning)),
        None if default_exists && known.iter().any(|name| *name != default) => Ok(Some(warning)),
        None => Ok(None),
    }
}

/// Describes an input that the selection has passed over. A name or a file overrides a variable without a warning.
fn describe_unused_input(input: &SelectionInput<'_>, selection: &Selection) -> Option<String> {
    let Selection { label, source, .. } = selection;
    let is_implied = matches!(source, TargetSource::Context | TargetSource::Default);
    let ignores_context = !matches!(source, TargetSource::Context | TargetSource::Endpoint);

    let unused = match (input.context_flag, input.context_variable) {
        (Some(name), _) if ignores_context && name != label => format!("--context {name}"),
        (None, Some(name)) if ignores_context && is_implied && name != label => format!("KVCTL_CONTEXT={name}"),
        _ if is_implied && input.has_endpoint() && input.effect.takes_lock() => "the endpoint".to_owned(),
        _ => return None,
    };
    Some(format!("{unused} is not used; this command works on cluster {label}"))
}

fn named_context_error(input: &SelectionInput<'_>, name: &str, problem: &str) -> CommandError {
    let origin = if input.context_flag.is_some() { "--context" } else { "KVCTL_CONTEXT" };
    unusable_context_error(name, problem)
        .hint(format!("nothing was changed; correct {origin}, or give the cluster's name or file"))
        .hint(LIST_HINT)
}

fn unusable_context_error(name: &str, problem: &str) -> CommandError {
    CommandError::usage(format!("no cluster is selected, because the context {name} {problem}"))
}
