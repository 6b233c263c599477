//! Determines which kind of name (context, node, zone and so on) completes a partial command line.
//!
//! The kind is inferred from the argument's value name or help text, such as `NODE`, `ZONE` or "Name of the context". A
//! new command therefore needs no change here.

use clap::{Arg, Command};

/// The kind of name to complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompletionKind {
    Context,
    Cluster,
    /// A node of the chosen cluster.
    Node,
    Zone,
    NodeOrZone,
    /// A check of `kvctl verify`.
    Check,
    /// The owner of a token.
    Token,
}

/// Returns the kind of name that the last word needs, and the `--context` among the others. Returns `None` if that word
/// is no such name, but for example an option or a subcommand.
pub(crate) fn infer_completion_kind(grammar: &Command, args: &[String]) -> Option<(CompletionKind, Option<String>)> {
    let (partial_word, preceding) = args.split_last()?;

    let mut command = grammar;
    let mut path = Vec::new();
    let mut context = None;
    let mut unfilled_positionals: Vec<&Arg> = Vec::new();
    let mut preceding = preceding.iter();
    while let Some(word) = preceding.next() {
        if let Some(option) = find_option(command, word) {
            if !option.get_action().takes_values() {
                continue;
            }
            // If no value follows, the option's value is the word being completed.
            let Some(value) = take_option_value(word, &mut preceding) else {
                return Some((kind_of_argument(&path, option)?, context));
            };
            if option.get_id() == "context" {
                context = Some(value.to_owned());
            }
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            path.push(subcommand.get_name());
            unfilled_positionals = subcommand.get_positionals().collect();
        } else if !word.starts_with('-') && !unfilled_positionals.is_empty() {
            // The word is the value of the next positional argument, which then needs no completion.
            unfilled_positionals.remove(0);
        }
    }

    if partial_word.starts_with('-') {
        return None;
    }
    Some((kind_of_argument(&path, unfilled_positionals.first()?)?, context))
}

/// Returns the value after the `=` in `option`, or else takes the next word.
fn take_option_value<'a>(option: &'a str, following: &mut impl Iterator<Item = &'a String>) -> Option<&'a str> {
    let attached = option.split_once('=').map(|(_, value)| value);
    attached.or_else(|| following.next().map(String::as_str))
}

/// Finds the option that `word` names as `--long` or `-s`, with or without `=VALUE`.
fn find_option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let name = word.split('=').next()?;
    if let Some(long) = name.strip_prefix("--") {
        return command.get_arguments().find(|argument| argument.get_long() == Some(long));
    }
    let short: char = name.strip_prefix('-')?.parse().ok()?;
    command.get_arguments().find(|argument| argument.get_short() == Some(short))
}

fn kind_of_argument(path: &[&str], argument: &Arg) -> Option<CompletionKind> {
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let value_name = argument.get_value_names().and_then(|names| names.first()).map(clap::builder::Str::as_str);
    match (path, value_name?) {
        (["token", "revoke" | "rotate" | "update"], _) if argument.is_positional() => Some(CompletionKind::Token),
        (["explain"], "ID") => Some(CompletionKind::Check),
        (["drill", "zone-loss"], "TARGET") => Some(CompletionKind::Zone),
        (["drill", "node-loss" | "pause"], "TARGET") => Some(CompletionKind::Node),
        (["drill", "partition"], "TARGET") => Some(CompletionKind::NodeOrZone),
        (_, "NODE") => Some(CompletionKind::Node),
        (_, "ZONE") => Some(CompletionKind::Zone),
        _ if argument.get_id() == "context" || help.starts_with("Name of the context") => Some(CompletionKind::Context),
        _ if help.starts_with("Name of the cluster [default: that of the context") => Some(CompletionKind::Cluster),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::grammar;

    #[test]
    fn infers_completion_kind_from_argument() {
        let check = |line: &str, names: Option<CompletionKind>, context: Option<&str>| {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let found = infer_completion_kind(grammar(), &args);
            assert_eq!(found.as_ref().map(|(names, _)| *names), names, "{line}");
            assert_eq!(found.and_then(|(_, context)| context).as_deref(), context, "{line}");
        };
        check("context use ", Some(CompletionKind::Context), None);
        check("context show lo", Some(CompletionKind::Context), None);
        check("--context ", Some(CompletionKind::Context), None);
        check("dashboard ", Some(CompletionKind::Context), None);
        check("cluster up ", Some(CompletionKind::Cluster), None);
        check("cluster up --api-port 9080 ", Some(CompletionKind::Cluster), None);
        check("logs --node ", Some(CompletionKind::Node), None);
        check("--context stage rolling-restart --zone ", Some(CompletionKind::Zone), Some("stage"));
        check("--context=stage rolling-restart --zone ", Some(CompletionKind::Zone), Some("stage"));
        check("rolling-restart --node a1 --node ", Some(CompletionKind::Node), None);
        check("certs renew --node ", Some(CompletionKind::Node), None);
        check("drill partition ", Some(CompletionKind::NodeOrZone), None);
        check("explain KV-SG", Some(CompletionKind::Check), None);
        check("token revoke ", Some(CompletionKind::Token), None);
        check("", None, None);
        check("cluster ", None, None);
        check("cluster up --", None, None);
        check("cluster up stage ", None, None);
        check("cluster up --kvnode ", None, None);
        check("token create ", None, None);
        check("kv get ", None, None);
    }
}
