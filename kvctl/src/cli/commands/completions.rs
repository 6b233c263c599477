//! `kvctl completions`: prints a shell completion script.
//!
//! The script is generated from the grammar, so it is always current. To complete dynamic names (contexts, clusters,
//! nodes, zones, tokens, checks), it calls the hidden command `__complete`. That prints nothing where static completion
//! applies, and never prints an error.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::CommandFactory;
use infra::verify::explanation::explanations;

use crate::advice::{CompletionKind, infer_completion_kind};
use crate::cli::Cli;
use crate::cluster::dispatch::ClusterHandle;
use crate::context::Contexts;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::secrets;

/// Timeout for fetching node names from a remote cluster. It is short because the user is typing.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(700);

/// Print a shell's completions.
#[derive(Debug, clap::Args)]
pub struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

/// A command line that is being typed.
#[derive(Debug, clap::Args)]
pub struct CompleteArgs {
    /// The arguments after `kvctl`; the last one is not finished.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<String>,
}

/// Prints the completions.
///
/// # Errors
/// Standard output failed.
pub(crate) fn run(session: &Session, completions: &CompletionsArgs) -> Result<Exit, CommandError> {
    let mut text = Vec::new();
    clap_complete::generate(completions.shell, &mut Cli::command(), "kvctl", &mut text);
    session.ui.bytes(add_dynamic_completion(completions.shell, &String::from_utf8_lossy(&text)).as_bytes())?;
    Ok(Exit::Ok)
}

/// Inserted at the start of the completion function, to offer dynamic names if there are any.
const BASH_HOOK: &str = r#"
    local names
    names=$("$1" __complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
    if [[ -n "${names}" ]] ; then
        COMPREPLY=( $(compgen -W "${names}" -- "${COMP_WORDS[COMP_CWORD]}") )
        return 0
    fi
"#;
const ZSH_HOOK: &str = r#"
    local -a names
    names=(${(f)"$(${words[1]} __complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    if (( ${#names} )); then
        compadd -a names
        return 0
    fi
"#;
const FISH_HOOK: &str = "
complete -a '(kvctl __complete -- (commandline -opc)[2..] (commandline -ct) 2>/dev/null)' -c kvctl
";

/// Adds dynamic name completion to a generated script. Shells other than bash, zsh and fish get none.
fn add_dynamic_completion(shell: clap_complete::Shell, text: &str) -> String {
    let insert_after = |anchor: &str, hook: &str| text.replacen(anchor, &format!("{anchor}{hook}"), 1);
    match shell {
        clap_complete::Shell::Bash => insert_after("_kvctl() {\n", BASH_HOOK.trim_start_matches('\n')),
        clap_complete::Shell::Zsh => insert_after("_kvctl() {\n", ZSH_HOOK.trim_start_matches('\n')),
        clap_complete::Shell::Fish => format!("{text}{FISH_HOOK}"),
        _ => text.to_owned(),
    }
}

/// Prints the names that complete the last word, one per line.
///
/// # Errors
/// Standard output cannot be written. Lookup errors are ignored.
pub(crate) async fn complete(session: &Session, complete: &CompleteArgs) -> Result<Exit, CommandError> {
    let Some((kind, typed_context)) = infer_completion_kind(crate::cli::grammar(), &complete.words) else {
        return Ok(Exit::Ok);
    };
    let mut session = session.clone();
    if typed_context.is_some() {
        session.settings.context = typed_context;
    }

    let partial_word = complete.words.last().map(String::as_str).unwrap_or_default();
    let names = completion_candidates(&session, kind).await.unwrap_or_default();
    for name in names.iter().filter(|name| name.starts_with(partial_word)) {
        session.ui.line(name)?;
    }
    Ok(Exit::Ok)
}

async fn completion_candidates(session: &Session, kind: CompletionKind) -> Result<BTreeSet<String>, CommandError> {
    let contexts = Contexts::load(&session.settings.state_dir)?;
    let clusters_without_context = contexts.others;
    Ok(match kind {
        CompletionKind::Context => contexts.contexts.into_keys().chain(clusters_without_context).collect(),
        CompletionKind::Cluster => {
            contexts.contexts.into_values().map(|context| context.cluster).chain(clusters_without_context).collect()
        }
        CompletionKind::Check => explanations().iter().map(|check| check.id.to_owned()).collect(),
        CompletionKind::Token => {
            let cluster = ClusterHandle::of_session(session)?;
            secrets::read_token_file(cluster.dir())?.accepted().into_iter().map(|stored| stored.token.name).collect()
        }
        CompletionKind::Node => list_nodes_with_zones(session).await?.into_iter().map(|(node, _)| node).collect(),
        CompletionKind::Zone => list_nodes_with_zones(session).await?.into_iter().map(|(_, zone)| zone).collect(),
        CompletionKind::NodeOrZone => {
            list_nodes_with_zones(session).await?.into_iter().flat_map(|(node, zone)| [node, zone]).collect()
        }
    })
}

/// Returns the selected cluster's nodes and their zones, from local state or else from the cluster's API.
async fn list_nodes_with_zones(session: &Session) -> Result<Vec<(String, String)>, CommandError> {
    let named_cluster = None;
    let is_known_only_by_api = session.api_only(named_cluster)?.is_some();
    if is_known_only_by_api {
        let nodes = session.client(LOOKUP_TIMEOUT)?.nodes().await?;
        return Ok(nodes.into_iter().map(|node| (node.name, node.zone)).collect());
    }
    let nodes = ClusterHandle::of_session(session)?.nodes();
    Ok(nodes.iter().map(|node| (node.name.to_string(), node.zone.to_string())).collect())
}

#[cfg(test)]
mod tests {
    use clap_complete::Shell;

    use super::*;

    #[test]
    fn scripts_call_dynamic_completion_once() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "kvctl", &mut text);
            let with = add_dynamic_completion(shell, &String::from_utf8_lossy(&text));
            assert_eq!(with.matches(" __complete -- ").count(), 1, "{shell}");
        }
    }
}
