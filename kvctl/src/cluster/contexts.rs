//! Selects, adds and deletes contexts. No cluster is changed.
//!
//! `cluster up` writes the contexts of its own clusters, through `save_context`. `add` is for a cluster that was
//! created elsewhere, and needs its endpoint, its CA certificate and a token.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use infra::topology::ClusterName;
use kvclient::{Error, Options};

use crate::cluster::dispatch;
use crate::context::selection::TargetSource;
use crate::context::{ClusterContext, Contexts, REMOTE};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::save_context;
use crate::session::Session;

/// Timeout of the trial read when a context is added.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The key of the trial read; it need not exist. A key is used because a load balancer forwards only key requests.
const TRIAL_KEY: &[u8] = b"kvctl.probe/context";

/// A context to add. Its endpoints and files come from the global options.
#[derive(Debug)]
pub(crate) struct NewContext {
    pub(crate) name: String,
    /// Leave the current context selected.
    pub(crate) keep_context: bool,
    /// Skip the trial read that checks the new context.
    pub(crate) unchecked: bool,
    pub(crate) dry_run: bool,
}

pub(crate) fn delete(session: &Session, name: &str, dry_run: bool) -> Result<(), CommandError> {
    apply(session, dry_run, &format!("delete {name}"), |contexts| {
        contexts.find(Some(name))?;
        contexts.remove(name);
        Ok(())
    })
}

/// Selects a context. The deleted context of a cluster created on this machine is rebuilt.
pub(crate) fn choose(session: &Session, name: &str, dry_run: bool) -> Result<(), CommandError> {
    apply(session, dry_run, &format!("choose {name}"), |contexts| {
        if !contexts.contexts.contains_key(name)
            && let Some(context) = dispatch::rebuild_context(session, name)?
        {
            contexts.insert_own(name, context)?;
        }

        // The lookup refuses an unknown name.
        contexts.find(Some(name))?;
        contexts.current = Some(name.to_owned());
        Ok(())
    })
}

fn apply(
    session: &Session,
    dry_run: bool,
    what: &str,
    change: impl Fn(&mut Contexts) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    // Taking the lock creates the state directory, which a dry run or a mistyped name must not do.
    change(&mut Contexts::load(&session.settings.state_dir)?)?;
    if dry_run {
        return session.ui.line(format!("would {what}"));
    }
    Contexts::update(&session.settings.state_dir, change)
}

/// Prints a note if a variable keeps commands from using the current context.
pub(crate) fn note_override(session: &Session) -> Result<(), CommandError> {
    let input = session.settings.selection_input();
    if input.context_flag.is_some() || input.has_endpoint_flag {
        return Ok(());
    }

    let contexts = Contexts::load(&session.settings.state_dir)?;
    let Some(current) = &contexts.current else { return Ok(()) };
    let selection = session.select(&contexts, None)?;
    if selection.source == TargetSource::Endpoint {
        session.ui.note(format!("KVCTL_ENDPOINT overrides the current context, {current}"));
    } else if selection.label != *current {
        session.ui.note(format!("KVCTL_CONTEXT={} overrides the current context, {current}", selection.label));
    }
    Ok(())
}

pub(crate) async fn add(session: &Session, contexts: &Contexts, options: &NewContext) -> Result<(), CommandError> {
    let name = &options.name;
    name.parse::<ClusterName>()
        .map_err(|error| CommandError::usage(format!("{name:?} is not a valid context name")).because(&error))?;
    let existing_provider = contexts.contexts.get(name).map(|context| context.provider.as_str());
    let is_cluster_without_context = contexts.others.contains(name);
    if is_cluster_without_context || existing_provider.is_some_and(|provider| provider != REMOTE) {
        return Err(CommandError::new(
            Exit::Refused,
            format!("{name} is already the name of a cluster created on this machine"),
        )
        .hint("nothing was changed; choose another name"));
    }

    // Options that were not given must not be inherited from another cluster's context.
    let (_, given) = session.settings.reach.apply_to(None)?;
    let context = ClusterContext { provider: REMOTE.to_owned(), cluster: name.clone(), ..given };
    if !options.unchecked {
        let response = session.client_of(&context, TRIAL_TIMEOUT)?.get(TRIAL_KEY, Options::default()).await;
        check_trial_read(response.err())?;
    }
    if is_accessible_to_others(&context.token_file) {
        let shown = crate::advice::quote_path(&context.token_file);
        session.ui.warn(format!("other users of this machine can read the token; restrict it: chmod 600 {shown}"));
    }

    if options.dry_run {
        return session.ui.line(format!("would add {name} at {}", context.endpoints.join(" ")));
    }

    let mut session = session.clone();
    session.settings.keep_context = options.keep_context;
    save_context::save(&session, name, context)?;
    session.ui.note(format!("added {name}; check it: kvctl --context {name} cluster status"));
    Ok(())
}

/// Fails if the trial read got no response or its token was rejected, which suggests a typo. Other errors only mean
/// that the cluster is unhealthy.
fn check_trial_read(error: Option<Error>) -> Result<(), CommandError> {
    let unchecked_hint = "nothing was changed; to add the context anyway, use --unchecked";
    match error {
        None => Ok(()),
        Some(error) => match error.problem().map(|problem| problem.status) {
            Some(401 | 403) => Err(CommandError::new(Exit::Credentials, error.to_string())
                .hint("nothing was changed; check that the token belongs to this cluster")),
            Some(_) => Ok(()),
            None => Err(CommandError::failed(error.to_string()).hint(unchecked_hint)),
        },
    }
}

fn is_accessible_to_others(file: &Path) -> bool {
    std::fs::metadata(file).is_ok_and(|metadata| metadata.mode() & 0o077 != 0)
}

#[cfg(test)]
mod tests {
    use kvnode_api::types::{Outcome, Problem};

    use super::*;

    #[test]
    fn add_accepts_unhealthy_cluster_but_not_bad_token_or_endpoint() {
        let refused = |status| {
            let problem = Problem {
                kind: String::new(),
                title: "no".to_owned(),
                status,
                detail: "not now".to_owned(),
                instance: None,
                outcome: Outcome::NotApplied,
                required: None,
                received: None,
                epoch: None,
                hint: None,
            };
            Error::Refused { endpoint: "https://h:1".to_owned(), problem: Box::new(problem) }
        };
        let exit = |error| check_trial_read(Some(error)).err().map(|error| error.exit());
        assert_eq!(exit(refused(503)), None);
        assert_eq!(exit(refused(401)), Some(Exit::Credentials));
        assert_eq!(exit(Error::Unreachable { attempts: Vec::new() }), Some(Exit::Error));
    }
}
