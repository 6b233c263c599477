//! Finds commands of kvctl in a text, by the grammar of its command line.
//!
//! A command extends as long as the grammar accepts the next word. Where the grammar accepts any word, only one that
//! looks like an argument counts (`NAME`, `a1`, `{name}`, `cluster.yaml`): "kvctl cluster up makes it" yields `kvctl
//! cluster up`. Commands are not validated here, so they may be wrong or incomplete.

use std::ops::Range;

use clap::{Arg, Command};

use crate::context::Provider;

/// Punctuation that ends a command when it follows a word.
const COMMAND_TERMINATORS: &[char] = &[';', ',', '.', ':', ')', '\'', '"', '`', '!', '?'];
const QUOTED_APOSTROPHE: &str = r"'\''";

/// How a command selects its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterSelection {
    /// The command needs no cluster, or always names one.
    Nothing,
    /// The cluster's name may follow the subcommand.
    Named,
    /// The command uses the cluster of the context.
    Context,
}

/// A command in a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundCommand {
    /// The byte range from `kvctl` to the end of the last word.
    pub place: Range<usize>,
    /// The arguments as a shell would pass them, starting with `kvctl`.
    pub words: Vec<String>,
    /// The subcommands, for example `cluster`, `up`.
    pub path: Vec<String>,
    /// The offset in the text at which the last subcommand ends.
    pub subcommand_end: usize,
    pub concerns: ClusterSelection,
    /// Whether the command selects its cluster explicitly.
    pub names_cluster: bool,
    /// The cluster's name, if it is among the arguments.
    pub(super) cluster_name: Option<String>,
    /// The long options that are present.
    options: Vec<String>,
    /// The long options that the subcommand accepts.
    accepted_options: Vec<&'static str>,
}

impl FoundCommand {
    /// Whether this long option is present.
    #[must_use]
    pub(crate) fn has(&self, option: &str) -> bool {
        self.options.iter().any(|given| given == option)
    }

    /// Whether the subcommand accepts this long option.
    #[must_use]
    pub(crate) fn takes(&self, option: &str) -> bool {
        self.accepted_options.contains(&option)
    }

    /// Whether `--file` or `--provider` may be added to select a cluster. The `--file` of `kv put` holds a value.
    pub(super) fn can_add(&self, option: &str) -> bool {
        self.takes(option) && !self.has(option) && self.path != ["kv", "put"]
    }

    pub(super) fn provider(&self) -> Option<Provider> {
        let value = self.words.iter().skip_while(|word| *word != "--provider").nth(1)?;
        Provider::from_name(value)
    }
}

/// Returns the commands in a text, in order. A bare `kvctl` is not a command.
pub fn find_commands(grammar: &'static Command, text: &str) -> Vec<FoundCommand> {
    find_commands_about(grammar, text, None)
}

/// Like [`find_commands`], but recognizes the name of `cluster` even if it looks like prose.
pub(super) fn find_commands_about(grammar: &'static Command, text: &str, cluster: Option<&str>) -> Vec<FoundCommand> {
    let mut found: Vec<FoundCommand> = Vec::new();
    for (start, _) in text.match_indices("kvctl ") {
        let is_word_character = |letter: char| letter.is_alphanumeric() || "/._-".contains(letter);
        let part_of_a_word = text[..start].chars().next_back().is_some_and(is_word_character);
        let within_previous_command = found.last().is_some_and(|last| last.place.end > start);
        if !part_of_a_word && !within_previous_command {
            found.extend(CommandScanner::new(grammar, text, start, cluster).run());
        }
    }
    found
}

struct Word<'a> {
    text: &'a str,
    end: usize,
    quoted: bool,
    /// Whether punctuation follows that ends the command.
    ends_command: bool,
}

/// Returns the word after a single space. Several spaces end a table column, and therefore the command.
fn word_at(text: &str, from: usize) -> Option<Word<'_>> {
    let rest = text[from..].strip_prefix(' ')?;
    let start = from + 1;
    let quote = rest.chars().next().filter(|letter| matches!(letter, '\'' | '"'));
    if let Some((inside, after)) = quote.and_then(|quote| split_at_closing_quote(&rest[1..], quote)) {
        let end = text.len() - after.len();
        let ends_command = after.starts_with(COMMAND_TERMINATORS);
        return Some(Word { text: inside, end, quoted: true, ends_command });
    }

    let with_punctuation = rest.split(char::is_whitespace).next()?;
    let bare = with_punctuation.trim_end_matches(COMMAND_TERMINATORS);
    let ends_command = bare.len() < with_punctuation.len();
    (!bare.is_empty()).then(|| Word { text: bare, end: start + bare.len(), quoted: false, ends_command })
}

/// Returns the text before and after the closing quote. `'\''` stands for an apostrophe, and closes nothing.
fn split_at_closing_quote(text: &str, quote: char) -> Option<(&str, &str)> {
    let masked = text.replace(QUOTED_APOSTROPHE, &" ".repeat(QUOTED_APOSTROPHE.len()));
    let end = masked.find(quote)?;
    Some((&text[..end], &text[end + 1..]))
}

fn is_option(word: &Word<'_>) -> bool {
    !word.quoted && word.text.starts_with('-') && !matches!(word.text, "-" | "->")
}

/// Whether a word is unlikely to be prose.
fn looks_like_an_argument(word: &Word<'_>) -> bool {
    let is_rare_in_prose =
        |letter: char| letter.is_ascii_uppercase() || letter.is_ascii_digit() || "{}/._=-<[".contains(letter);
    word.quoted
        || (word.text.chars().any(is_rare_in_prose) && word.text.chars().any(char::is_alphanumeric))
        || word.text == "{}"
}

fn matches_argument(word: &Word<'_>, argument: &Arg) -> bool {
    let listed = argument.get_possible_values();
    let is_listed = listed.iter().any(|value| value.matches(word.text, false));
    // The value of a key may be any word.
    let is_needed = argument.is_required_set() || argument.get_id() == "value";
    is_listed || looks_like_an_argument(word) || (listed.is_empty() && is_needed)
}

/// Matches the words of one command against the grammar.
struct CommandScanner<'a> {
    text: &'a str,
    /// The cluster that the text is about.
    cluster: Option<&'a str>,
    /// The grammar of the last subcommand so far.
    command: &'static Command,
    positionals: Vec<&'static Arg>,
    found: FoundCommand,
}

impl<'a> CommandScanner<'a> {
    /// Starts a scan with only the word `kvctl`, which stands at offset `start` of `text`.
    fn new(grammar: &'static Command, text: &'a str, start: usize, cluster: Option<&'a str>) -> Self {
        let end = start + "kvctl".len();
        let found = FoundCommand {
            place: start..end,
            words: vec!["kvctl".to_owned()],
            path: Vec::new(),
            subcommand_end: end,
            concerns: ClusterSelection::Nothing,
            names_cluster: false,
            cluster_name: None,
            options: Vec::new(),
            accepted_options: Vec::new(),
        };
        Self { text, cluster, command: grammar, positionals: Vec::new(), found }
    }

    /// Consumes words until the command ends, and then notes how it selects its cluster and which options it accepts.
    fn run(mut self) -> Option<FoundCommand> {
        while let Some(word) = word_at(self.text, self.found.place.end) {
            let is_part_of_command = self.consume(&word);
            if !is_part_of_command || word.ends_command {
                break;
            }
        }
        self.found.concerns = cluster_selection(&self.found.path, self.command);
        self.found.accepted_options = self.command.get_arguments().filter_map(Arg::get_long).collect();
        // An option without a command is still advice; the name of the program alone is prose.
        (self.found.words.len() > 1).then_some(self.found)
    }

    fn add(&mut self, word: &Word<'_>) {
        self.found.words.push(word.text.replace(QUOTED_APOSTROPHE, "'"));
        self.found.place.end = word.end;
    }

    /// Consumes a word. Returns false if it is not part of the command.
    fn consume(&mut self, word: &Word<'_>) -> bool {
        if is_option(word) {
            self.add(word);
            self.consume_values(word);
            return true;
        }

        if self.command.has_subcommands() {
            let Some(subcommand) = self.command.find_subcommand(word.text) else { return false };
            self.add(word);
            self.command = subcommand;
            self.positionals = subcommand.get_positionals().collect();
            self.found.path.push(word.text.to_owned());
            self.found.subcommand_end = word.end;
            return true;
        }

        let Some(argument) = self.positionals.first().copied() else { return false };
        // Prose does not continue with an option.
        let precedes_option = self.text[word.end..].starts_with(" --");
        let is_cluster_name = names_a_cluster(argument) && (self.cluster == Some(word.text) || precedes_option);
        if !is_cluster_name && !matches_argument(word, argument) {
            return false;
        }

        self.add(word);
        if names_a_cluster(argument) {
            self.found.names_cluster = true;
            self.found.cluster_name = Some(word.text.to_owned());
        }
        // An argument that takes several values also matches the following words.
        let takes_one_value = argument.get_num_args().is_none_or(|count| count.max_values() <= 1);
        if takes_one_value {
            self.positionals.remove(0);
        }
        true
    }

    /// Records the option `word` and consumes its values. An unknown one is skipped, as the command is invalid anyway.
    fn consume_values(&mut self, word: &Word<'_>) {
        let name = word.text.split('=').next().unwrap_or_default();
        let has_name = |argument: &&Arg| match name.strip_prefix("--") {
            Some(long) => argument.get_long() == Some(long),
            None => argument.get_short() == name.chars().nth(1),
        };
        let Some(argument) = self.command.get_arguments().find(has_name) else { return };
        self.found.options.extend(argument.get_long().map(str::to_owned));
        let is_spec_file = argument.get_long() == Some("file") && self.found.path != ["kv", "put"];
        self.found.names_cluster |= is_spec_file || argument.get_long() == Some("context");

        if word.ends_command || word.text.contains('=') || !argument.get_action().takes_values() {
            return;
        }
        let (min_values, max_values) =
            argument.get_num_args().map_or((1, 1), |count| (count.min_values(), count.max_values()));
        for taken in 0..max_values {
            let Some(value) = word_at(self.text, self.found.place.end) else { return };
            let is_optional = taken >= min_values;
            if is_optional && (is_option(&value) || !looks_like_an_argument(&value)) {
                return;
            }
            self.add(&value);
            if value.ends_command {
                return;
            }
        }
    }
}

/// Returns how a command selects its cluster. The help text shows whether it takes a cluster name.
fn cluster_selection(path: &[String], command: &Command) -> ClusterSelection {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    match path.as_slice() {
        [] | ["completions" | "man" | "explain" | "doctor" | "help", ..] => ClusterSelection::Nothing,
        ["context", "use" | "delete" | "list" | "add"] | ["cluster", "init" | "list"] => ClusterSelection::Nothing,
        _ if command.get_positionals().next().is_some_and(names_a_cluster) => ClusterSelection::Named,
        _ => ClusterSelection::Context,
    }
}

fn names_a_cluster(argument: &Arg) -> bool {
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    argument.get_id() == "name" && help.starts_with("Name of the cluster")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::grammar;

    #[test]
    fn commands_are_distinguished_from_the_words_around_them() {
        let check = |text: &str, expected: &[&str]| {
            let found: Vec<String> =
                find_commands(grammar(), text).into_iter().map(|found| text[found.place].to_owned()).collect();
            assert_eq!(found, expected, "{text}");
        };
        check(
            "kvctl cluster up makes it; kvctl verify tags --fix sets them.",
            &["kvctl cluster up", "kvctl verify tags --fix"],
        );
        check(
            "see: kvctl cluster status, kvctl logs --node a1 (or `kvctl doctor`)",
            &["kvctl cluster status", "kvctl logs --node a1", "kvctl doctor"],
        );
        check("  see it    kvctl cluster status        kvctl ring show", &["kvctl cluster status", "kvctl ring show"]);
        check("kvctl kv put greeting 'hello world'  # twice", &["kvctl kv put greeting 'hello world'"]);
        check("kvctl verify --from snapshot FILE shows it", &["kvctl verify --from snapshot FILE"]);
        check("kvctl cluster up {cluster} --api-port 9080 …", &["kvctl cluster up {cluster} --api-port 9080"]);
        check("kvctl touches nothing; /usr/bin/kvctl cluster up; another kvctl", &[]);
        check("kvctl node juggle", &["kvctl node"]);
        check("kvctl --state-dir DIR", &["kvctl --state-dir DIR"]);
    }

    #[test]
    fn detects_how_a_command_selects_its_cluster() {
        let check = |text: &str, concerns: ClusterSelection, names_cluster: bool| {
            let found = find_commands(grammar(), text);
            let [found] = &found[..] else { panic!("{text}: {found:?}") };
            assert_eq!((found.concerns, found.names_cluster), (concerns, names_cluster), "{text}");
        };
        check("kvctl cluster up", ClusterSelection::Named, false);
        check("kvctl cluster up NAME", ClusterSelection::Named, true);
        check("kvctl logs", ClusterSelection::Named, false);
        check("kvctl verify all", ClusterSelection::Context, false);
        check("kvctl --context NAME certs show", ClusterSelection::Context, true);
        check("kvctl cluster plan -f cluster.yaml", ClusterSelection::Named, true);
        check("kvctl context list", ClusterSelection::Nothing, false);
        check("kvctl context show", ClusterSelection::Context, false);
        check("kvctl explain KV-SG-001", ClusterSelection::Nothing, false);
    }
}
