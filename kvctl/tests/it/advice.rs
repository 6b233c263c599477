//! Every kvctl command suggested in a message or help text must parse. The read-only ones are also run against a
//! cluster.

use std::collections::BTreeSet;
use std::fs;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use kvctl::advice::{HintCompleter, HintEnvironment};
use kvctl::cli::commands::is_read_only_command;
use kvctl::cli::{Cli, Command};

use crate::cluster::LocalTestCluster;
use crate::documents::{find_files, repository_root};
use crate::printed_commands::find_invalid;

/// Phrases that mention a command without suggesting it.
const MENTIONS: [&str; 3] = ["kvctl drill (pid ", "kvctl token\n", "kvctl token create' makes one"];

/// A user-facing string and its location.
struct UserMessage {
    place: String,
    text: String,
}

#[test]
fn every_suggested_command_parses() {
    let (mut count, mut wrong) = (0, Vec::new());
    for UserMessage { place, text } in collect_user_messages() {
        for found in crate::printed_commands::find_commands(&text) {
            if MENTIONS.iter().any(|named| text[found.place.start..].starts_with(named)) {
                continue;
            }
            count += 1;
            if let Some(why) = parse_error(&found.words) {
                wrong.push(format!("{place}: {}: {why}", &text[found.place]));
            }
        }
    }
    assert!(count > 150, "only {count} were found");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// This also covers the messages that no test provokes.
#[test]
fn every_suggested_command_parses_after_completion() {
    let messages: Vec<String> = collect_user_messages().into_iter().map(|message| message.text).collect();
    let text = messages.join("\n").replace("{label}", "shop").replace("{cluster}", "shop");
    let state = tempfile::tempdir().expect("a directory");

    for (option, value) in [("provider", "aws"), ("file", "shop.yaml")] {
        let environment =
            HintEnvironment { options: vec![("state-dir", "/state".to_owned())], ..HintEnvironment::default() };
        let completer = HintCompleter::new(kvctl::cli::grammar, state.path(), environment);
        completer.set_cluster("shop");
        completer.set_spec_option((option, value.to_owned()));

        let completed = completer.complete(&text);
        crate::printed_commands::assert_valid(&completed);
        // A message that becomes part of an error is completed twice.
        for (once, twice) in completed.lines().zip(completer.complete(&completed).lines()) {
            assert_eq!(once, twice);
        }
    }
}

#[test]
fn invalid_printed_command_is_detected() {
    for (output, invalid) in [
        ("  remove    kvctl cluster down shop --provider aws --delete-data --provider aws", 1),
        (r#"{"commands":["kvctl logs --node a1","kvctl cluster up --sorted"]}"#, 1),
        ("kvctl cluster up NAME --api-port 99999", 1),
        ("kvctl cluster up --api-port NUMBER; made by kvctl token; kvctl -> terraform", 0),
    ] {
        assert_eq!(find_invalid(output).len(), invalid, "{output}");
    }
}

#[test]
fn invalid_suggested_command_is_detected() {
    let check = |text: &str, expected: bool| {
        let found = crate::printed_commands::find_commands(text);
        assert_eq!(found.iter().all(|one| parse_error(&one.words).is_none()), expected, "{text}");
    };
    check("look: kvctl cluster status", true);
    check("{name}: kvctl token revoke {name}", true);
    check("use other ports: kvctl cluster up --api-port NUMBER", true);
    check("replace it: kvctl node swap", false);
    check("sort it: kvctl cluster up --sorted", false);
    check("delete it: kvctl kv delete", false);
}

#[test]
fn suggested_read_only_commands_run() {
    let local = LocalTestCluster::started();
    // `up` suggests this first, and later hints read the key.
    local.succeeds("-q kv put hello world");
    let mut advised = BTreeSet::new();
    for UserMessage { text, .. } in collect_user_messages() {
        advised.extend(
            crate::printed_commands::find_commands(&text)
                .into_iter()
                .filter(|found| is_safe(&found.words))
                .map(|found| found.words),
        );
    }
    assert!(advised.len() >= 8, "{advised:?}");
    let mut wrong = Vec::new();
    for args in advised {
        let line = args[1..].join(" ");
        let run = local.run(&line);
        wrong.extend((![0, 10].contains(&run.exit)).then(|| format!("kvctl {line}: {run}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns whether a command has no placeholders, is read-only and exits on its own.
fn is_safe(args: &[String]) -> bool {
    let complete = !args.iter().any(|word| is_placeholder(word));
    let Ok(cli) = Cli::try_parse_from(args) else { return false };
    let of_this_machine = !matches!(cli.command, Command::Verify(_) | Command::Compare(_) | Command::Inventory(_));
    let ends = !matches!(cli.command, Command::Dashboard(_) | Command::Top(_));
    complete && of_this_machine && ends && is_read_only_command(&cli.command)
}

fn is_placeholder(word: &str) -> bool {
    // YAML files count as placeholders, because they do not exist here.
    word.contains('{')
        || word.ends_with(".yaml")
        || word.ends_with("/NAME")
        || (word.chars().any(char::is_alphabetic) && word.to_uppercase() == word)
}

/// Returns the parse error of a command, if any. Invalid values are tolerated if it has placeholders.
fn parse_error(args: &[String]) -> Option<ErrorKind> {
    let kind = Cli::try_parse_from(args).err()?.kind();
    let is_right = match kind {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::ValueValidation | ErrorKind::InvalidValue => args.iter().any(|word| is_placeholder(word)),
        _ => false,
    };
    (!is_right).then_some(kind)
}

fn collect_user_messages() -> Vec<UserMessage> {
    let mut found = Vec::new();
    let dirs = [
        "kvnode/src",
        "kvnode/api/src",
        "kvnode/certificates/src",
        "kvnode/client/src",
        "kvnode/config/src",
        "kvctl/src",
        "infra/src",
    ];
    for path in dirs.iter().flat_map(|dir| find_files(&repository_root().join(dir), "rs")) {
        let place = path.strip_prefix(repository_root()).expect("a file of the repository").display().to_string();
        if place.contains("/tests/") || place.ends_with("tests.rs") {
            continue;
        }
        let code = fs::read_to_string(&path).expect("code is text");
        let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        found.extend(string_literals(code).into_iter().map(|text| UserMessage { place: place.clone(), text }));
    }
    collect_help_texts(&Cli::command(), &mut found);
    // Examples are whole command lines for made-up clusters; `examples` checks them.
    for UserMessage { text, .. } in &mut found {
        if let Some(at) = crate::examples::find_examples_heading(text) {
            text.truncate(at);
        }
    }
    found
}

/// Collects the help texts of a command and its subcommands.
fn collect_help_texts(command: &clap::Command, found: &mut Vec<UserMessage>) {
    let of_command = [command.get_about(), command.get_long_about(), command.get_after_help()];
    let of_arguments = command.get_arguments().flat_map(|one| [one.get_help(), one.get_long_help()]);
    let texts = of_command.into_iter().chain(of_arguments).flatten();
    let place = format!("help of {}", command.get_name());
    found.extend(texts.map(|text| UserMessage { place: place.clone(), text: text.to_string() }));
    command.get_subcommands().for_each(|one| collect_help_texts(one, found));
}

/// Returns the unescaped string literals in Rust source.
fn string_literals(code: &str) -> Vec<String> {
    let (mut found, mut rest) = (Vec::new(), code);
    while let Some(at) = rest.find(['"', '\'', '/', 'r']) {
        let from = &rest[at..];
        let skipped = if from.starts_with("//") {
            from.find('\n').unwrap_or(from.len())
        } else if from.starts_with("r\"") || from.starts_with("r#") {
            let signs = from[1..].chars().take_while(|letter| *letter == '#').count();
            let end = format!("\"{}", "#".repeat(signs));
            let body = from[1 + signs..].strip_prefix('"');
            match body.and_then(|body| Some((body, body.find(&end)?))) {
                Some((body, length)) => {
                    found.push(body[..length].to_owned());
                    1 + signs + 1 + length + end.len()
                }
                None => 1,
            }
        } else if let Some(body) = from.strip_prefix('"') {
            let (text, length) = unescape_literal(body);
            found.push(text);
            length + 1
        } else if from.starts_with('\'') {
            char_literal_len(from)
        } else {
            1
        };
        rest = &from[skipped..];
    }
    found
}

/// Returns a literal's text, and its length in the source including the closing quote.
fn unescape_literal(body: &str) -> (String, usize) {
    let (mut text, mut letters) = (String::new(), body.char_indices().peekable());
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => return (text, at + 1),
            '\\' => match letters.next() {
                Some((_, '\n')) => while letters.next_if(|(_, letter)| letter.is_whitespace()).is_some() {},
                Some((_, 'n')) => text.push('\n'),
                Some((_, other)) => text.push(other),
                None => break,
            },
            _ => text.push(letter),
        }
    }
    (text, body.len())
}

/// Returns the source length of a char literal, or 1 for the apostrophe of a lifetime.
fn char_literal_len(from: &str) -> usize {
    let mut letters = from.char_indices().skip(1);
    match letters.next() {
        Some((_, '\\')) => from[3..].find('\'').map_or(1, |at| at + 4),
        _ => letters.next().filter(|(_, letter)| *letter == '\'').map_or(1, |(at, _)| at + 1),
    }
}

#[test]
fn string_literals_are_extracted_from_rust_source() {
    let code = r###"let a: &'a str = "one \"two\" \
        three"; // "four"
    if c == '"' || c == '\'' { r"five \" } else { r#"six "seven""# }"###;
    assert_eq!(string_literals(code), ["one \"two\" three", "five \\", "six \"seven\""]);
}
