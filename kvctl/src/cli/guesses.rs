//! Names the right command when the user guesses one, for example from etcdctl, kubectl or redis-cli.
//!
//! A guess is never run: `remove` or `stop` could mean several things, and some of them delete data. Typing errors are
//! left to clap. No suggestion does more harm than the words that the user typed.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// Guesses that the grammar and [`SYNONYMS`] do not resolve. The first that starts the command line wins.
const GUESSES: &[(&str, &str)] = &[
    ("version", "--version"),
    ("snapshot restore", "restore"),
    ("snapshot", "backup"),
    ("member add", "node add"),
    ("member remove", "node decommission"),
    ("member", "node list"),
    ("members", "node list"),
    ("endpoint", "cluster status"),
    ("user", "token"),
    ("auth", "token"),
    ("login", "context add"),
    ("config", "context"),
    ("defrag", "compact --reclaim"),
    ("start", "cluster up"),
    ("stop", "cluster down NAME"),
    ("upgrade", "rolling-restart --upgrade PATH"),
    ("cluster upgrade", "rolling-restart --upgrade PATH"),
    ("cluster restart", "rolling-restart"),
    ("cluster restore", "restore"),
    ("kv restore", "restore"),
    ("cluster scale", "cluster up --nodes-per-zone N"),
    ("cluster delete", "cluster down NAME --delete-data"),
    ("cluster destroy", "cluster down NAME --delete-data"),
    ("node restart", "rolling-restart --node NODE"),
    ("node status", "node list"),
];

/// Words of other tools, and kvctl's words for the same thing.
const SYNONYMS: &[(&[&str], &[&str])] = &[
    (&["create", "new", "add", "start", "apply", "deploy"], &["up", "create", "add", "put", "apply"]),
    (&["stop", "shutdown"], &["down"]),
    (&["set", "write"], &["put", "use"]),
    (&["read", "cat"], &["get"]),
    (&["delete", "del", "remove", "rm"], &["delete", "decommission", "revoke"]),
    (&["ls", "keys", "scan"], &["list"]),
    (&["status", "health", "info", "describe", "show", "list"], &["status", "show"]),
    (&["switch", "select"], &["use"]),
    (&["incr"], &["increment"]),
    (&["expire"], &["renew"]),
    (&["restart"], &["rolling-restart"]),
];

/// The commands that stop nodes, or delete or overwrite something.
const DESTRUCTIVE: &str = "abort decommission delete destroy down drain force-recover node-loss partition pause put \
    replace restore revoke rolling-restart stop unlock unprotect zone-loss";

/// Replaces clap's suggestion, which goes by spelling, if the unknown command has a known meaning.
pub(super) fn add_suggestions(mut error: clap::Error, grammar: &Command, arguments: &[OsString]) -> clap::Error {
    let commands = suggest(grammar, &command_words(grammar, arguments));
    if !commands.is_empty() {
        let tips = commands.iter().map(|command| format!("try 'kvctl {command}'").into());
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.collect()));
    }
    drop_destructive_lookalikes(&mut error);
    error
}

/// Keeps clap's suggestion of a destructive command only for a typing error. clap would also turn `select` into
/// `delete`.
fn drop_destructive_lookalikes(error: &mut clap::Error) {
    let typed = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string).unwrap_or_default();
    let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) else { return };
    names.retain(|name| !is_destructive(name) || is_typo_of(&typed, name));
    if !names.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
    }
}

/// Whether two words differ by one letter, or by the order of two adjacent ones.
fn is_typo_of(typed: &str, name: &str) -> bool {
    let common = typed.bytes().zip(name.bytes()).take_while(|(left, right)| left == right).count();
    let typed = &typed.as_bytes()[common..];
    let name = &name.as_bytes()[common..];

    let match_after = |in_typed: usize, in_name: usize| typed.get(in_typed..) == name.get(in_name..);
    let is_swap = typed.first() == name.get(1) && typed.get(1) == name.first() && match_after(2, 2);
    match_after(1, 0) || match_after(0, 1) || match_after(1, 1) || is_swap
}

fn is_destructive(command: &str) -> bool {
    command.split(' ').any(|word| DESTRUCTIVE.split(' ').any(|name| name == word))
}

/// Returns the arguments without the program, `help`, options, and the values of global options.
fn command_words<'a>(grammar: &Command, arguments: &'a [OsString]) -> Vec<&'a str> {
    let takes_value = |word: &str| {
        grammar.get_arguments().filter(|option| option.get_action().takes_values()).any(|option| {
            option.get_long().is_some_and(|long| word == format!("--{long}"))
                || option.get_short().is_some_and(|short| word == format!("-{short}"))
        })
    };
    let mut rest = arguments.iter().skip(1).filter_map(|argument| argument.to_str());
    let mut words = Vec::new();
    while let Some(word) = rest.next() {
        if takes_value(word) {
            rest.next();
        } else if !word.starts_with('-') && word != "help" {
            words.push(word);
        }
    }
    words
}

/// Returns the commands that `words` may mean. A known guess has one answer. Otherwise the unknown word, which may
/// follow a command group such as `cluster`, is looked up by its name and its synonyms.
fn suggest(grammar: &Command, words: &[&str]) -> Vec<String> {
    let is_guessed = |guess: &str| words.starts_with(&guess.split(' ').collect::<Vec<_>>());
    if let Some((_, command)) = GUESSES.iter().find(|(guess, _)| is_guessed(guess)) {
        return vec![(*command).to_owned()];
    }

    let group = words.first().and_then(|first| grammar.find_subcommand(first));
    let unknown = if group.is_some() { words.get(1) } else { words.first() };
    let Some(&unknown) = unknown else { return Vec::new() };
    let synonyms = SYNONYMS.iter().filter(|(guesses, _)| guesses.contains(&unknown));
    let synonyms: Vec<&str> = synonyms.flat_map(|(_, names)| names.iter().copied()).collect();

    let in_same_group = group.map(|group| find_within(group, &synonyms)).unwrap_or_default();
    let mut by_name = find_anywhere(grammar, &[unknown]);
    let mut by_synonym = find_anywhere(grammar, &synonyms);
    if group.is_some() {
        // The group says what the user wants to change, so a command of another group must not destroy anything.
        by_name.retain(|command| !is_destructive(command));
        by_synonym.retain(|command| !is_destructive(command));
    } else if by_synonym.iter().any(|command| command == "kv delete") {
        // In other tools, a bare `rm` or `del` is about one key.
        by_synonym = vec!["kv delete".to_owned()];
    }

    // The closest kind of match that has any result wins.
    let closest = [in_same_group, by_name, by_synonym].into_iter().find(|commands| !commands.is_empty());
    // Without a name, `down` would stop the current cluster, whichever one the user has typed.
    closest.unwrap_or_default().iter().map(|command| command.replace("cluster down", "cluster down NAME")).collect()
}

fn find_within(group: &Command, names: &[&str]) -> Vec<String> {
    let found = group.get_subcommands().map(Command::get_name).filter(|name| names.contains(name));
    found.map(|name| format!("{} {name}", group.get_name())).collect()
}

/// Returns the commands of the first two levels that have one of `names`. `help` is skipped, as it repeats the others.
fn find_anywhere(grammar: &Command, names: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for command in grammar.get_subcommands().filter(|command| command.get_name() != "help") {
        if names.contains(&command.get_name()) {
            found.push(command.get_name().to_owned());
        }
        found.extend(find_within(command, names));
    }
    found
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    fn parse_error(line: &str) -> Option<clap::Error> {
        crate::cli::parse(&["kvctl"].into_iter().chain(line.split(' ')).map(OsString::from).collect::<Vec<_>>()).err()
    }

    #[test]
    fn a_guess_names_the_right_command() {
        for (guess, expected) in [
            ("get greeting", "kv get"),
            ("--context stage -o json put a b", "kv put"),
            ("watch --help", "kv watch"),
            ("help status", "cluster status"),
            ("version", "--version"),
            ("snapshot save x.db", "backup"),
            ("member list", "node list"),
            ("cluster create", "cluster up"),
            ("cluster stop", "cluster down NAME"),
            ("stop", "cluster down NAME"),
            ("rm greeting", "kv delete"),
            ("terraform deploy", "terraform apply"),
            ("cluster logs", "logs"),
            ("cluster restart", "rolling-restart"),
            ("kv set a b", "kv put"),
            ("node remove a1", "node decommission"),
            ("token delete shop", "token revoke"),
            ("certs list", "certs show"),
        ] {
            let text = parse_error(guess).expect("no such command").to_string();
            let tips: Vec<&str> = text.lines().filter_map(|line| line.trim().strip_prefix("tip: ")).collect();
            assert_eq!(tips, [format!("try 'kvctl {expected}'")], "{guess}");
        }
        assert!(parse_error("clustr").expect("a typing error").to_string().contains("'cluster'"));
    }

    #[test]
    fn a_guess_never_destroys_something_of_another_group() {
        let grammar = crate::cli::grammar();
        let groups = || grammar.get_subcommands().filter(|group| group.has_subcommands() && group.get_name() != "help");
        let mut words: Vec<&str> = groups().flat_map(Command::get_subcommands).map(Command::get_name).collect();
        words.extend(SYNONYMS.iter().flat_map(|(guesses, _)| guesses.iter().copied()));

        let harmful =
            ["cluster down", "kv delete", "node decommission", "node stop", "token revoke", "terraform destroy"];
        for group in groups().map(Command::get_name) {
            for word in &words {
                for command in suggest(grammar, &[group, word]) {
                    let is_harmful = harmful.iter().any(|start| command.starts_with(start));
                    assert!(!is_harmful || command.starts_with(group), "{group} {word}: {command}");
                }
            }
        }
    }

    #[test]
    fn spelling_suggests_a_destructive_command_only_for_a_typing_error() {
        let suggests = |line: &str, name: &str| parse_error(line).expect("no such command").to_string().contains(name);
        assert!(["kv delte", "kv deleet", "kv dellete", "kv dalete"].iter().all(|line| suggests(line, "'delete'")));
        assert!(!suggests("kv detect", "'delete'") && !suggests("token review", "'revoke'"));
    }

    #[test]
    fn the_tables_name_only_commands_that_exist() {
        for (guess, command) in GUESSES {
            assert_eq!(parse_error(guess).map(|error| error.kind()), Some(ErrorKind::InvalidSubcommand), "{guess}");
            let kind = parse_error(command).map(|error| error.kind());
            assert!(!matches!(kind, Some(ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument)), "{command}");
        }
        for name in SYNONYMS.iter().flat_map(|(_, names)| names.iter().copied()).chain(DESTRUCTIVE.split(' ')) {
            assert!(!find_anywhere(crate::cli::grammar(), &[name]).is_empty(), "{name}");
        }
    }
}
