//! `kvctl context`: its flags, and the output of `show` and `list`.
//!
//! Changes are made by `cluster::contexts`.

use serde::Serialize;

use crate::cluster::contexts::{self, NewContext};
use crate::context::{ClusterContext, Contexts};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::table::draw_table;

/// Commands on contexts.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show a context's endpoints, CA certificate file and token file
    #[command(after_help = "Example:\n  kvctl context show production")]
    Show(ContextShowArgs),
    /// List all contexts
    #[command(after_help = "Example:\n  kvctl context list")]
    List,
    /// Switch to another context
    #[command(after_help = "Example:\n  kvctl context use production")]
    Use(ContextNameArgs),
    /// Add a context for a cluster created elsewhere, using --endpoint, --ca-file and --token-file
    #[command(after_help = "Example:
  kvctl context add production --endpoint https://kv.example.com:8080 --ca-file ca.pem --token-file token")]
    Add(ContextAddArgs),
    /// Delete a context; the cluster itself is not affected
    #[command(after_help = "Example:\n  kvctl context delete staging")]
    Delete(ContextNameArgs),
}

/// An optional context name.
#[derive(Debug, clap::Args)]
pub struct ContextShowArgs {
    /// Name of the context [default: the current one]
    pub name: Option<String>,
}

/// The context to select or delete.
#[derive(Debug, clap::Args)]
pub struct ContextNameArgs {
    /// Name of the context
    pub name: String,
    /// Show what would change without changing anything
    #[arg(long)]
    pub dry_run: bool,
}

/// Add a cluster that was made elsewhere.
#[derive(Debug, clap::Args)]
pub struct ContextAddArgs {
    /// Name of the new context
    pub name: String,
    /// Do not make this cluster the current context
    #[arg(long)]
    pub keep_context: bool,
    /// Do not test the connection to the cluster first
    #[arg(long)]
    pub unchecked: bool,
    /// Test the connection and show the context without adding it
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Serialize)]
struct ContextJson<'a> {
    name: &'a str,
    /// Whether it is the saved current context.
    current: bool,
    /// Whether commands use it, given this invocation's flags and variables.
    selected: bool,
    #[serde(flatten)]
    context: &'a ClusterContext,
}

/// Runs `kvctl context`.
///
/// # Errors
/// There is no such context, or the file cannot be written.
pub async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    let contexts = Contexts::load(&session.settings.state_dir)?;
    match command {
        Command::Show(named) => show(session, &contexts, named.name.as_deref())?,
        Command::List => list(session, &contexts)?,
        &Command::Add(ContextAddArgs { ref name, keep_context, unchecked, dry_run }) => {
            contexts::add(session, &contexts, &NewContext { name: name.clone(), keep_context, unchecked, dry_run })
                .await?;
        }
        Command::Use(args) => {
            contexts::choose(session, &args.name, args.dry_run)?;
            contexts::note_override(session)?;
        }
        Command::Delete(args) => contexts::delete(session, &args.name, args.dry_run)?,
    }
    Ok(Exit::Ok)
}

fn show(session: &Session, contexts: &Contexts, named: Option<&str>) -> Result<(), CommandError> {
    let (name, context) = match named {
        Some(_) => contexts.find(named).map(|(name, context)| (name.to_owned(), context.clone()))?,
        None => session.context()?,
    };
    let current = contexts.current.as_ref() == Some(&name);
    if session.is_machine_readable() {
        let selected = session.select(contexts, None)?.marks(&name, &context.provider);
        return session.ui.json(&ContextJson { name: &name, current, selected, context: &context });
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
    let selection = session.select(contexts, None)?;
    let current = |name: &String| contexts.current.as_deref() == Some(name);
    if session.is_machine_readable() {
        let documents: Vec<ContextJson<'_>> = contexts
            .contexts
            .iter()
            .map(|(name, context)| ContextJson {
                name,
                current: current(name),
                selected: selection.marks(name, &context.provider),
                context,
            })
            .collect();
        return session.ui.json(&documents);
    }
    let rows: Vec<[String; 4]> = contexts
        .contexts
        .iter()
        .map(|(name, context)| {
            let mark = if selection.marks(name, &context.provider) { "*" } else { "" };
            [mark.to_owned(), name.clone(), context.provider.clone(), context.endpoints.join(" ")]
        })
        .collect();
    session.ui.line(draw_table(["", "context", "provider", "endpoints"], &rows))?;
    contexts::note_override(session)
}
