//! Generates the command reference of both programs from their clap definitions.
//!
//! The pages are checked in, so that a git host shows them and the book needs no compiler. `make fix` rewrites them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clap::{Arg, ArgAction, Command, CommandFactory};

use super::repository_root;

/// The first line of a generated page.
pub(super) const GENERATED_NOTICE: &str = "<!-- Generated from the program's help by `make fix`. Do not edit. -->";

/// For each table row of an option, the first command whose section has it.
type PrintedOptions = BTreeMap<String, String>;

#[test]
fn command_reference_is_current() {
    for program in [kvctl::cli::Cli::command(), config::flags::CommandLine::command()] {
        let name = format!("docs/reference/{}.md", program.get_name());
        let path = repository_root().join(&name);
        let page = render_page(program);
        if std::env::var_os("KVSTORE_REGENERATE").is_some() {
            std::fs::write(&path, &page).expect("docs is writable");
        }
        assert!(std::fs::read_to_string(&path).unwrap_or_default() == page, "{name} is stale: run make fix");
    }
}

#[test]
fn help_text_is_not_read_as_markup() {
    assert_eq!(escape("<NAME> or *.tf, as in `a <b> *`"), r"\<NAME> or \*.tf, as in `a <b> *`");
    assert_eq!(table_row("`a|b`", "one\ntwo"), "| `a\\|b` | one two |\n");
}

#[test]
fn shared_option_groups_are_printed_once() {
    let option = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
    let group = [Arg::new("name").help("Which cluster"), option("zones", "How wide"), option("nodes", "How many")];
    let page = render_page(Command::new("tool").subcommands([
        Command::new("plan").args(group.clone()),
        Command::new("up").args(group),
        Command::new("down").args([option("zones", "How wide"), option("nodes", "Which to stop")]),
    ]));
    assert!(page.contains("As for [`tool plan`](#tool-plan): `--zones`, `--nodes`.\n"), "{page}");
    for (help, count) in [("How many", 1), ("Which cluster", 2), ("How wide", 2), ("Which to stop", 1)] {
        assert_eq!(page.matches(help).count(), count, "{help} in {page}");
    }
}

fn render_page(mut program: Command) -> String {
    program.build();
    let mut page = format!("{GENERATED_NOTICE}\n");
    render_command(&mut page, &program, &[], &mut PrintedOptions::new());
    page
}

/// Appends the sections of a command and its subcommands. `parents` starts with the program.
fn render_command(page: &mut String, command: &Command, parents: &[&Command], printed: &mut PrintedOptions) {
    let path = [parents, &[command]].concat();
    let name = path.iter().map(|it| it.get_name()).collect::<Vec<_>>().join(" ");
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let level = "#".repeat(path.len());
    writeln!(page, "\n{level} {name}\n\n{}\n\n```text\n{}\n```", escape(&about), usage.join("\n")).expect("a string");

    let subcommands: Vec<&Command> =
        command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help").collect();
    render_subcommand_index(page, &name, &subcommands, parents.is_empty());
    let mut arguments = own_arguments(command, parents);
    let links = link_shared_options(&mut arguments, &name, printed);
    render_arguments(page, arguments);
    page.push_str(&links);
    if let Some(examples) = command.get_after_long_help().or(command.get_after_help()) {
        render_after_help(page, &examples.to_string());
    }
    for subcommand in subcommands {
        render_command(page, subcommand, &path, printed);
    }
}

/// Appends links to the sections of `subcommands`. A group's sections follow at once, so only the program's index repeats
/// their purposes.
fn render_subcommand_index(page: &mut String, parent: &str, subcommands: &[&Command], has_purposes: bool) {
    if subcommands.is_empty() {
        return;
    }

    let link = |command: &&Command| format!("[`{0}`](#{1}-{0})", command.get_name(), parent.replace(' ', "-"));
    if !has_purposes {
        let links: Vec<String> = subcommands.iter().map(link).collect();
        return writeln!(page, "\nCommands: {}.", links.join(", ")).expect("a string");
    }

    page.push_str("\n| command | purpose |\n|---|---|\n");
    for command in subcommands {
        page.push_str(&table_row(&link(command), &command.get_about().map(ToString::to_string).unwrap_or_default()));
    }
}

/// Returns the visible arguments of a command. A global option appears only where it is declared.
fn own_arguments<'a>(command: &'a Command, parents: &[&Command]) -> Vec<&'a Arg> {
    let is_inherited = |argument: &Arg| {
        let mut of_parents = parents.iter().flat_map(|parent| parent.get_arguments());
        argument.is_global_set() && of_parents.any(|it| it.get_id() == argument.get_id())
    };
    let is_help = |argument: &Arg| matches!(argument.get_action(), ArgAction::Help);
    command.get_arguments().filter(|it| !it.is_hide_set() && !is_help(it) && !is_inherited(it)).collect()
}

/// Removes the groups of options that an earlier command describes, and returns paragraphs that link to them.
///
/// A single shared option stays, because its row is hardly longer than a link.
fn link_shared_options(arguments: &mut Vec<&Arg>, command: &str, printed: &mut PrintedOptions) -> String {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for &argument in arguments.iter() {
        let Some(long) = argument.get_long() else { continue };
        let first = printed.entry(argument_row(argument)).or_insert_with(|| command.to_owned());
        groups.entry(first.clone()).or_default().push(long);
    }
    groups.remove(command);

    let mut links = String::new();
    for (first, options) in groups.iter().filter(|(_, options)| options.len() > 1) {
        arguments.retain(|it| it.get_long().is_none_or(|long| !options.contains(&long)));
        let (anchor, list) = (first.replace(' ', "-"), options.join("`, `--"));
        writeln!(links, "\nAs for [`{first}`](#{anchor}): `--{list}`.").expect("a string");
    }
    links
}

/// Appends one table for each heading of the help.
fn render_arguments(page: &mut String, mut arguments: Vec<&Arg>) {
    arguments.sort_by_key(|it| (it.get_help_heading().is_some(), !it.is_positional()));
    while let Some(first) = arguments.first().copied() {
        let heading = first.get_help_heading();
        writeln!(page, "\n| {} | meaning |\n|---|---|", heading.unwrap_or("argument")).expect("a string");
        for argument in arguments.extract_if(.., |it| it.get_help_heading() == heading) {
            page.push_str(&argument_row(argument));
        }
    }
}

fn argument_row(argument: &Arg) -> String {
    let short = argument.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
    table_row(&format!("{short}`{argument}`"), &describe(argument))
}

fn describe(argument: &Arg) -> String {
    let mut text = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut note = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            write!(text, " [{label}: {}]", values.join(", ")).expect("a string");
        }
    };
    let takes_values = argument.get_action().takes_values();
    if takes_values && !argument.is_hide_possible_values_set() {
        let values = argument.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        note("values", values.map(|value| format!("`{}`", value.get_name())).collect());
    }
    if takes_values && !argument.is_hide_default_value_set() {
        let values = argument.get_default_values().iter().filter(|value| !value.is_empty());
        note("default", values.map(|value| value.to_string_lossy().into_owned()).collect());
    }
    note("alias", argument.get_visible_aliases().unwrap_or_default().iter().map(|it| format!("`--{it}`")).collect());
    text
}

/// Appends the text that ends a command's help. Its indented lines become code blocks.
fn render_after_help(page: &mut String, text: &str) {
    let lines: Vec<&str> = text.lines().collect();
    for group in lines.chunk_by(|a, b| a.starts_with("  ") == b.starts_with("  ")) {
        if group[0].starts_with("  ") {
            let code: Vec<&str> = group.iter().map(|line| &line[2..]).collect();
            writeln!(page, "\n```text\n{}\n```", code.join("\n")).expect("a string");
        } else if group.iter().any(|line| !line.is_empty()) {
            writeln!(page, "\n{}", escape(group.join("\n").trim())).expect("a string");
        }
    }
}

fn table_row(markdown: &str, text: &str) -> String {
    let text = escape(&text.split_whitespace().collect::<Vec<_>>().join(" "));
    format!("| {} | {} |\n", markdown.replace('|', r"\|"), text.replace('|', r"\|"))
}

/// Escapes what Markdown would take for HTML or emphasis, except in code spans.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for c in text.chars() {
        is_code ^= c == '`';
        if !is_code && r"\<*~".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
