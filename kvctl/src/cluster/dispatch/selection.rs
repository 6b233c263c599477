//! Selects the target of an invocation, and checks that the user can have meant it.
//!
//! A command may reach the default cluster by accident: its file is empty, or the selected cluster was deleted. It is
//! then refused if it deletes or overwrites data. Otherwise it runs with a warning.

use super::arguments::{ClusterArguments, ProviderScope};
use super::target::{Location, Target, TargetSource};
use crate::cluster::aws_target::state_dirs::AwsClusterDirs;
use crate::cluster::layout::Provider;
use crate::context::Contexts;
use crate::error::CommandError;
use crate::session::Session;

/// The things that a command changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing, so an interruption needs no message.
    Reads,
    /// Keys, files or anything else for which it does not wait for the cluster's lock.
    Writes,
    /// The cluster itself, under its lock.
    Manages,
    /// The same, and it deletes or overwrites the cluster's data.
    Destroys,
}

impl Effect {
    pub(crate) const fn takes_lock(self) -> bool {
        matches!(self, Self::Manages | Self::Destroys)
    }
}

/// Resolves and checks the target, and keeps the session's clients on it.
///
/// # Errors
/// It cannot be resolved, or is too doubtful for this effect (exit 2). Nothing was changed.
pub(crate) fn select_target(
    session: &mut Session,
    arguments: &ClusterArguments<'_>,
    effect: Effect,
) -> Result<Target, CommandError> {
    let target = Target::resolve(session, arguments)?;
    let request = &target.request;
    // A command that uses only the API needs a context, so it never falls back to the default cluster.
    let may_change_default = effect.takes_lock() && arguments.scope != ProviderScope::Api;
    match target.source {
        TargetSource::File => check_empty_file(session, &target, effect)?,
        TargetSource::Default if may_change_default => {
            check_default(session, &target, arguments.may_create, effect)?;
        }
        TargetSource::Name | TargetSource::Endpoint | TargetSource::Context | TargetSource::Default => {}
    }

    pin_context_or_warn(session, &target);

    // Until the cluster is saved, the commands in hints must repeat the option that chose its provider.
    if arguments.scope == ProviderScope::Any {
        if let Some(file) = &request.file {
            session.ui.caller.set_spec_option(("file", file.argument()));
        } else if let Some(provider) = request.layout.provider {
            session.ui.caller.set_spec_option(("provider", provider.name().to_owned()));
        }
    }
    Ok(target)
}

/// Keeps the session on the context that selected the target, or warns if a `--context` option was overridden.
fn pin_context_or_warn(session: &mut Session, target: &Target) {
    let request = &target.request;
    if target.source == TargetSource::Context {
        // Another kvctl may select another context while this one waits for a lock or at a prompt.
        session.settings.context = Some(request.label.clone());
    } else if target.source != TargetSource::Endpoint
        && let Some(typed) = typed_context(session).filter(|typed| *typed != request.label)
    {
        let label = &request.label;
        session.ui.warn(format!("warning: --context {typed} is not used; this command works on cluster {label}"));
    }
}

/// Returns the value of `--context`, unless it only repeats the environment.
fn typed_context(session: &Session) -> Option<&str> {
    let settings = &session.settings;
    if settings.context == settings.shell_context { None } else { settings.context.as_deref() }
}

fn check_empty_file(session: &Session, target: &Target, effect: Effect) -> Result<(), CommandError> {
    let Some(file) = target.request.file.as_ref().filter(|file| file.is_empty()) else { return Ok(()) };
    if effect == Effect::Destroys {
        return Err(CommandError::usage(format!("{} is empty, so it names no cluster", file.name()))
            .hint("nothing was changed; restore the file, or name the cluster instead"));
    }
    session.ui.warn(format!("warning: {} is empty, so this command works on {}", file.name(), target.request.label));
    Ok(())
}

/// Refuses or warns if a command is about to change the default cluster, but the user may have meant another one.
fn check_default(session: &Session, target: &Target, may_create: bool, effect: Effect) -> Result<(), CommandError> {
    let default = &target.request.label;
    let contexts = Contexts::load(&session.settings.state_dir)?;
    let known: Vec<&String> = contexts.contexts.keys().chain(&contexts.others).collect();
    let default_exists = match target.location {
        Location::Managed(Provider::Aws) => AwsClusterDirs::load(session, &contexts)?.find_by_label(default).is_some(),
        _ => known.contains(&default),
    };

    // `deselected` is a context that was deleted while it was the current one.
    let intended = session.settings.context.as_ref().or(contexts.current.as_ref()).or(contexts.deselected.as_ref());
    let creates_default = may_create && !default_exists;
    if intended == Some(default) || creates_default {
        return Ok(());
    }

    if let Some(name) = intended {
        // If the intended context exists, it was skipped because the command is for AWS and the context is not.
        if contexts.contexts.contains_key(name) {
            return check_context_outside_aws(session, name, effect);
        }
        check_deleted_context(session, name, effect)?;
    }

    let has_other_clusters = known.iter().any(|name| *name != default);
    let may_mean_other_cluster = intended.is_some() || (default_exists && has_other_clusters);
    if may_mean_other_cluster {
        session.ui.warn(format!("warning: no cluster is selected, so this command works on {default}"));
    }
    Ok(())
}

/// Refuses to destroy data of the default AWS cluster if `--context` names a cluster that is not in AWS.
fn check_context_outside_aws(session: &Session, name: &str, effect: Effect) -> Result<(), CommandError> {
    if typed_context(session).is_some() && effect == Effect::Destroys {
        return Err(unusable_context_error(name, "is not in AWS"));
    }
    Ok(())
}

/// Refuses the default cluster in place of a deleted context, if `--context` names that or the command destroys data.
fn check_deleted_context(session: &Session, name: &str, effect: Effect) -> Result<(), CommandError> {
    if typed_context(session).is_some() || effect == Effect::Destroys {
        return Err(unusable_context_error(name, "no longer exists"));
    }
    Ok(())
}

fn unusable_context_error(name: &str, problem: &str) -> CommandError {
    CommandError::usage(format!("no cluster is selected, because the context {name} {problem}"))
        .hint("nothing was changed; name a cluster, or select one: kvctl context use NAME")
        .hint("to see the clusters: kvctl cluster list")
}
