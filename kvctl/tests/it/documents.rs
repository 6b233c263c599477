//! Mechanical checks of the documentation: links resolve, kvctl commands parse, cited tests exist, and no
//! machine-specific path remains.
//!
//! Commands are only parsed here. `cluster::runbook_fixes` and the Python client's `test_docs.py` run them.

mod book;
mod command_reference;
mod network_tables;
mod terraform_module;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;
use clap::error::ErrorKind;
use kvctl::cli::Cli;

/// Directories with generated or downloaded files.
const IGNORED_DIRS: [&str; 5] = ["target", ".git", ".terraform", ".ansible", "bench-results"];

/// The allowed first components of absolute paths: standard Linux directories, API routes and AWS parameters.
const KNOWN_ROOTS: [&str; 9] = ["etc", "usr", "var", "dev", "v1", "ui", "aws", "CLUSTER", "<cluster>"];

struct MarkdownFile {
    /// Relative to the repository root.
    path: PathBuf,
    text: String,
}

impl MarkdownFile {
    /// Returns whether the page only repeats a program's help, which has tests of its own.
    fn is_generated(&self) -> bool {
        self.text.starts_with(command_reference::GENERATED_NOTICE)
    }
}

#[test]
fn links_and_anchors_resolve() {
    let documents = load_markdown_files();
    let anchors: BTreeMap<_, _> = documents.iter().map(|it| (it.path.clone(), anchors(&it.text))).collect();
    let mut links = 0;
    let mut dead = Vec::new();
    for document in &documents {
        for link in extract_links(&document.text) {
            links += 1;
            if !link_resolves(&document.path, &link, &anchors) {
                dead.push(format!("{}: {link}", document.path.display()));
            }
        }
    }
    assert!(links > 100, "only {links} links were found");
    assert!(dead.is_empty(), "dead links:\n{}", dead.join("\n"));
}

#[test]
fn named_files_exist() {
    let dirs = ["kvnode/", "kvctl/", "infra/", "playbooks/", "docs/", ".ci/"];
    assert_all_valid(40, |document| {
        let spans = inline_code_spans(&document.text).into_iter().chain(code_lines(&document.text));
        let words = spans.flat_map(|span| span.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let paths = words.map(|word| word.trim_end_matches([')', ';', ',']).to_owned());
        let paths = paths.filter(|word| dirs.iter().any(|dir| word.starts_with(dir)));
        // Skip patterns, placeholders and `file:line` references.
        let paths = paths.filter(|path| !path.contains(['*', '<', ':']));
        paths.map(|path| (repository_root().join(&path).exists(), path)).collect()
    });
}

#[test]
fn documented_kvctl_commands_parse() {
    assert_all_valid(100, |document| {
        let in_blocks =
            code_lines(&document.text).into_iter().flat_map(|line| extract_kvctl_commands(&line)).map(|it| (it, false));
        let in_text = inline_code_spans(&document.text)
            .into_iter()
            .flat_map(|span| extract_kvctl_commands(&span))
            .map(|it| (it, true));
        in_blocks.chain(in_text).map(|(command, brief)| (command_parses(&command, brief), command)).collect()
    });
}

#[test]
fn invalid_documented_command_is_detected() {
    let check = |line: &str, brief, expected| assert_eq!(command_parses(line, brief), expected, "{line}");
    check("kvctl cluster up -f cluster.yaml", false, true);
    check("kvctl kv put greeting 'hello world'", false, true);
    check("kvctl kv put greeting hello world", false, false);
    check("kvctl cluster start", false, false);
    check("kvctl verify --repair", false, false);
    check("kvctl kv put", false, false);
    check("kvctl kv put", true, true);
    check("kvctl drill partition [ZONE or NODE]", true, true);
    assert_eq!(
        extract_kvctl_commands("$ TOKEN=$(kvctl context show -o json | jq .x)  # why"),
        ["kvctl context show -o json"]
    );
    assert_eq!(extract_kvctl_commands("exit 10        kvctl explain KV-SG-004 tells more"), [""; 0]);
}

#[test]
fn tests_cited_in_docs_exist() {
    let index = read("docs/internals/testing.md");
    let named: Vec<String> = inline_code_spans(&index).into_iter().filter(|span| span.contains("::")).collect();
    assert!(named.len() > 40, "only {} names were found", named.len());
    let known = names_in_code();
    let missing = |path: &&String| path.split("::").any(|part| !known.contains(part));
    let missing: Vec<&String> = named.iter().filter(missing).collect();
    assert!(missing.is_empty(), "no such test or module: {missing:#?}");
}

#[test]
fn docs_contain_no_machine_specific_paths() {
    assert_all_valid(10, |document| {
        let words = document.text.split(|c: char| c.is_whitespace() || "`\"'()=,;|".contains(c));
        let rooted = words.filter_map(|word| Some((word, word.strip_prefix('/')?.split_once('/')?.0)));
        // `/livez`, `/16` and the like have one part only.
        let rooted = rooted.filter(|(_, first)| !first.is_empty());
        rooted.map(|(word, first)| (KNOWN_ROOTS.contains(&first), word.to_owned())).collect()
    });
}

/// Asserts that every item that `find` returns is valid. Fewer than `least` items means that the search is broken.
fn assert_all_valid(least: usize, find: impl Fn(&MarkdownFile) -> Vec<(bool, String)>) {
    let mut found = 0;
    let mut wrong = Vec::new();
    for document in load_markdown_files().into_iter().filter(|it| !it.is_generated()) {
        let all = find(&document);
        found += all.len();
        let bad = all.into_iter().filter(|(right, _)| !right);
        wrong.extend(bad.map(|(_, what)| format!("{}: {what}", document.path.display())));
    }
    assert!(found >= least, "only {found} were found");
    assert!(wrong.is_empty(), "wrong:\n{}", wrong.join("\n"));
}

pub(crate) fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace").to_owned()
}

fn read(path: &str) -> String {
    fs::read_to_string(repository_root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn load_markdown_files() -> Vec<MarkdownFile> {
    let files = find_files(&repository_root(), "md");
    let relative = |path: &Path| path.strip_prefix(repository_root()).expect("a file of the repository").to_owned();
    let read = |path: &PathBuf| fs::read_to_string(path).expect("a document is text");
    files.iter().map(|path| MarkdownFile { path: relative(path), text: read(path) }).collect()
}

pub(crate) fn find_files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a folder of the repository") {
        let entry = entry.expect("an entry");
        let path = entry.path();
        if entry.file_type().expect("a type").is_dir() {
            if !IGNORED_DIRS.iter().any(|name| entry.file_name() == *name) {
                found.extend(find_files(&path, extension));
            }
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Returns the lines inside fenced code blocks, or those outside them.
fn filter_lines_by_fence(text: &str, fenced: bool) -> Vec<&str> {
    let mut inside = false;
    let mut lines = Vec::new();
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            inside = !inside;
        } else if inside == fenced {
            lines.push(line);
        }
    }
    lines
}

fn code_lines(text: &str) -> Vec<String> {
    filter_lines_by_fence(text, true).into_iter().map(str::to_owned).collect()
}

/// Returns the inline code spans, which may cross line breaks.
fn inline_code_spans(text: &str) -> Vec<String> {
    let paragraphs = filter_lines_by_fence(text, false).join("\n");
    let spans = paragraphs.split("\n\n").flat_map(|paragraph| paragraph.split('`').skip(1).step_by(2));
    spans.map(|span| span.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

fn extract_links(text: &str) -> Vec<String> {
    let text = filter_lines_by_fence(text, false).join("\n");
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

fn link_resolves(from: &Path, link: &str, anchors: &BTreeMap<PathBuf, BTreeSet<String>>) -> bool {
    let (path, anchor) = link.split_once('#').map_or((link, None), |(path, anchor)| (path, Some(anchor)));
    let mut target = from.to_owned();
    if !path.is_empty() {
        target.pop();
        for part in path.split('/') {
            match part {
                ".." => drop(target.pop()),
                "." => {}
                name => target.push(name),
            }
        }
    }
    repository_root().join(&target).exists()
        && anchor.is_none_or(|anchor| anchors.get(&target).is_some_and(|known| known.contains(anchor)))
}

/// Returns the heading anchors that GitHub generates.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in filter_lines_by_fence(text, false).into_iter().filter(|line| line.starts_with('#')) {
        let kept = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = kept.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        let anchor: String = kept.map(|c| if c == ' ' { '-' } else { c }).collect();
        let again = (1..).map(|number| format!("{anchor}-{number}")).find(|other| !anchors.contains(other));
        anchors.insert(if anchors.contains(&anchor) { again.expect("numbers do not end") } else { anchor });
    }
    anchors
}

/// Extracts the kvctl invocations from a shell line.
fn extract_kvctl_commands(line: &str) -> Vec<String> {
    let line = line.trim_start().trim_start_matches("$ ");
    let mut found = Vec::new();
    for (at, _) in line.match_indices("kvctl ") {
        let before = line[..at].trim_end();
        if before.is_empty() || ["$(", "&&", "|", ";"].iter().any(|sign| before.ends_with(sign)) {
            let rest = &line[at..];
            let end = [" #", " |", " >", " &&", ";", ")", "  "].iter().filter_map(|sign| rest.find(sign)).min();
            found.push(rest[..end.unwrap_or(rest.len())].trim_end().to_owned());
        }
    }
    found
}

/// Returns whether kvctl parses a command. `brief` allows missing arguments, for commands named in prose.
fn command_parses(command: &str, brief: bool) -> bool {
    let Err(error) = Cli::try_parse_from(split_args(command)) else { return true };
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => brief,
        _ => false,
    }
}

/// Splits a command like a shell. Drops `[optional]` parts and takes the first choice of `a|b`.
fn split_args(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    let mut optional = false;
    for c in command.chars() {
        match c {
            '[' if quote.is_none() => optional = true,
            ']' if optional => optional = false,
            _ if optional => {}
            '\'' | '"' if quote.is_none() => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            ' ' if quote.is_none() => words.push(String::new()),
            _ => words.last_mut().expect("it begins with one").push(c),
        }
    }
    let first = |word: String| word.split('|').next().unwrap_or_default().to_owned();
    words.into_iter().filter(|word| !word.is_empty()).map(first).collect()
}

/// Returns the names of all functions, modules and files in the workspace.
fn names_in_code() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for path in ["kvnode", "kvctl", "infra"].iter().flat_map(|dir| find_files(&repository_root().join(dir), "rs")) {
        names.extend(path.file_stem().map(|stem| stem.to_string_lossy().into_owned()));
        names.extend(path.parent().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned()));
        let text = fs::read_to_string(&path).expect("code is text");
        let declared = text.lines().flat_map(|line| ["fn ", "mod "].iter().filter_map(|word| line.split_once(*word)));
        let name =
            |(_, rest): (&str, &str)| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().map(str::to_owned);
        names.extend(declared.filter_map(name));
    }
    names
}
