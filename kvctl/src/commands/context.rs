//! `kvctl context`: choose the cluster that other commands work with.
//!
//! `cluster up` makes the contexts of its clusters; `add` makes one for a cluster elsewhere, of which its API, an
//! authority's certificate and a token are known here. Deleting a context touches no cluster.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use infra::topology::ClusterName;
use kvclient::{Error, Options};
use serde::Serialize;

use super::cluster::{context_anew, remember_context};
use crate::context::{Context, Contexts, REMOTE};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::table::table;

/// Longest time for the first answer of a cluster that is added.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Read to see whether the cluster answers: a load balancer passes keys and nothing else. It need not be there.
const TRIAL_KEY: &[u8] = b"kvctl.probe/context";

/// Commands on contexts.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show one: endpoints and where its certificate and token are
    Show(Named),
    /// List them
    List,
    /// Choose one
    Use(Name),
    /// Add a cluster that was made elsewhere; --endpoint, --ca-file and --token-file say how to reach it
    Add(Add),
    /// Forget one; its cluster stays
    Delete(Name),
}

/// Perhaps a context.
#[derive(Debug, clap::Args)]
pub struct Named {
    /// Name of the context [default: the current one]
    pub name: Option<String>,
}

/// A context.
#[derive(Debug, clap::Args)]
pub struct Name {
    /// Name of the context
    pub name: String,
    /// Say what would change and do nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// Add a cluster that was made elsewhere.
#[derive(Debug, clap::Args)]
pub struct Add {
    /// Name to give it here
    pub name: String,
    /// Do not choose it for later commands
    #[arg(long)]
    pub keep_context: bool,
    /// Do not ask the cluster first
    #[arg(long)]
    pub unchecked: bool,
    /// Ask the cluster, say what would be added, and do nothing
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Serialize)]
struct Document<'a> {
    name: &'a str,
    current: bool,
    #[serde(flatten)]
    context: &'a Context,
}

/// Runs a command on contexts.
///
/// # Errors
/// There is no such context, or the file cannot be written.
pub async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    let contexts = Contexts::load(&session.settings.state_dir)?;
    match command {
        Command::Show(named) => show(session, &contexts, named.name.as_deref())?,
        Command::List => list(session, &contexts)?,
        Command::Add(add) => self::add(session, &contexts, add).await?,
        Command::Use(name) => choose(session, contexts, name)?,
        Command::Delete(name) => {
            contexts.find(Some(&name.name))?;
            let mut changed = contexts;
            changed.remove(&name.name);
            save(session, &changed, name.dry_run, &format!("forget {}", name.name))?;
        }
    }
    Ok(Exit::Ok)
}

/// Chooses a context; that of a cluster of this machine is made anew if it was deleted.
fn choose(session: &Session, contexts: Contexts, name: &Name) -> Result<(), CommandError> {
    let mut changed = contexts;
    if !changed.contexts.contains_key(&name.name)
        && let Some(context) = context_anew(session, &name.name)?
    {
        changed.contexts.insert(name.name.clone(), context);
    }
    changed.find(Some(&name.name))?;
    changed.current = Some(name.name.clone());
    save(session, &changed, name.dry_run, &format!("choose {}", name.name))
}

fn save(session: &Session, contexts: &Contexts, dry_run: bool, what: &str) -> Result<(), CommandError> {
    if dry_run {
        return session.ui.line(format!("would {what}"));
    }
    contexts.save(&session.settings.state_dir)
}

async fn add(session: &Session, contexts: &Contexts, add: &Add) -> Result<(), CommandError> {
    let name = &add.name;
    name.parse::<ClusterName>()
        .map_err(|error| CommandError::usage(format!("{name:?} is no name for a context")).because(&error))?;
    let known = contexts.contexts.get(name).map(|context| context.provider.as_str());
    if contexts.others.contains(name) || known.is_some_and(|provider| provider != REMOTE) {
        return Err(CommandError::new(Exit::Refused, format!("{name} is a cluster that this machine made"))
            .hint("nothing was changed; choose another name"));
    }
    // What is not said is not taken from another cluster's context.
    let (_, way) = session.settings.reach.over(None)?;
    let context = Context { provider: REMOTE.to_owned(), cluster: name.clone(), ..way };
    if !add.unchecked {
        let answer = session.client_of(&context, TIMEOUT)?.get(TRIAL_KEY, Options::default()).await;
        refuse_useless(answer.err())?;
    }
    if is_open(&context.token_file) {
        let shown = crate::advice::quoted(&context.token_file);
        session.ui.warn(format!("others on this machine can read the token; close it: chmod 600 {shown}"));
    }
    if add.dry_run {
        return session.ui.line(format!("would add {name} at {}", context.endpoints.join(" ")));
    }
    let mut session = session.clone();
    session.settings.keep_context = add.keep_context;
    remember_context(&session, name, context)?;
    session.ui.note(format!("added {name}; see it: kvctl --context {name} cluster status"));
    Ok(())
}

/// A cluster that is there and takes the token may be in trouble; one that does neither was mistyped.
fn refuse_useless(error: Option<Error>) -> Result<(), CommandError> {
    let add_all_the_same = "nothing was changed; to add it all the same: --unchecked";
    match error {
        None => Ok(()),
        Some(error) => match error.problem().map(|problem| problem.status) {
            Some(401 | 403) => Err(CommandError::new(Exit::Credentials, error.to_string())
                .hint("nothing was changed; is the token for this cluster?")),
            Some(_) => Ok(()),
            None => Err(CommandError::failed(error.to_string()).hint(add_all_the_same)),
        },
    }
}

fn is_open(file: &Path) -> bool {
    std::fs::metadata(file).is_ok_and(|metadata| metadata.mode() & 0o077 != 0)
}

fn show(session: &Session, contexts: &Contexts, named: Option<&str>) -> Result<(), CommandError> {
    let (name, context) = match named {
        Some(_) => contexts.find(named).map(|(name, context)| (name.to_owned(), context.clone()))?,
        None => session.context()?,
    };
    let current = contexts.current.as_ref() == Some(&name);
    if session.machine() {
        return session.ui.json(&Document { name: &name, current, context: &context });
    }
    let rows = [
        ["name".to_owned(), name],
        ["provider".to_owned(), context.provider],
        ["cluster".to_owned(), context.cluster],
        ["endpoints".to_owned(), context.endpoints.join(" ")],
        ["ca_file".to_owned(), context.ca_file.display().to_string()],
        ["token_file".to_owned(), context.token_file.display().to_string()],
    ];
    session.ui.line(rows.map(|[what, value]| format!("{what:<11} {value}")).join("\n"))
}

fn list(session: &Session, contexts: &Contexts) -> Result<(), CommandError> {
    let current = |name: &String| contexts.current.as_deref() == Some(name);
    if session.machine() {
        let documents: Vec<Document<'_>> = contexts
            .contexts
            .iter()
            .map(|(name, context)| Document { name, current: current(name), context })
            .collect();
        return session.ui.json(&documents);
    }
    let rows: Vec<[String; 4]> = contexts
        .contexts
        .iter()
        .map(|(name, context)| {
            let mark = if current(name) { "*" } else { "" };
            [mark.to_owned(), name.clone(), context.provider.clone(), context.endpoints.join(" ")]
        })
        .collect();
    session.ui.line(table(["", "context", "provider", "endpoints"], &rows))
}

#[cfg(test)]
mod tests {
    use kvnode::api::types::{Outcome, Problem};

    use super::*;

    #[test]
    fn a_cluster_in_trouble_can_be_added_and_a_mistyped_one_not() {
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
        let exit = |error| refuse_useless(Some(error)).err().map(|error| error.exit());
        assert_eq!(exit(refused(503)), None);
        assert_eq!(exit(refused(401)), Some(Exit::Credentials));
        assert_eq!(exit(Error::Unreachable { attempts: Vec::new() }), Some(Exit::Error));
    }
}
