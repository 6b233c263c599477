//! Parses `.env` files: `NAME=value`, with an optional `export`, comments, and quoted values that may span lines.
//!
//! Single quotes are literal. Double quotes know the escapes `\n`, `\r`, `\t`, `\"`, `\\` and `\$`. An unquoted value
//! ends before a `#` that follows a space. Variables are not expanded: an import must not depend on the environment.
//!
//! The format has no standard. These rules follow the majority of python-dotenv, npm's dotenv, `sh` and Docker Compose,
//! and a value that was probably written for other rules is refused as ambiguous.

use std::collections::BTreeSet;
use std::io::BufRead;

use super::Error;
use super::collector::{EntryCollector, ImportEntry, InputPosition, STRAY_CR, decode_text_value, decode_utf8};
use crate::input::{BoundedLines, MAX_ENTRY_BYTES};

const UNEXPANDED: &str = "${...}, $NAME, $(...) and $$ would not be expanded; write the value itself, in single quotes";
const KEPT_BACKSLASH: &str = r"a backslash would be stored as written, but some programs read it as an escape; in double quotes, \\ is one backslash";
const KEPT_QUOTES: &str = "backticks and $'...' would be stored as written; to quote a value, use ' or \"";
const ESCAPE_IN_PATH: &str =
    r"\n, \r or \t would become a control character; if the value is a path, use single quotes";
const DOUBTFUL_COMMENT: &str = "the text from # on would be dropped as a comment; to keep it, quote the whole value";
const TEXT_AFTER_QUOTE: &str =
    r#"there is text after the closing quote; put the whole value in double quotes, and write " inside it as \""#;

/// The name of an assignment, and the text after its `=`.
pub(super) fn split_assignment(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.split_once('=')?;
    let name = match name.split_whitespace().collect::<Vec<_>>()[..] {
        [name] | ["export", name] => name,
        _ => return None,
    };
    name.chars().all(|letter| letter.is_alphanumeric() || "_.-/:".contains(letter)).then_some((name, rest))
}

/// A quoted value whose closing quote has not come yet.
struct UnclosedValue {
    place: InputPosition,
    name: String,
    quote: char,
    /// The quoted value read so far, with its escape sequences intact.
    value: String,
}

pub(super) fn read(source: impl BufRead, collector: &mut EntryCollector<'_>) -> Result<(), Error> {
    let mut lines = BoundedLines::new(source);
    let mut unclosed = None;
    while let Some((number, line)) = lines.next()? {
        let place = InputPosition::Line(number);
        if let Err(reason) = text_file::refuse_inner_mark(line) {
            collector.record(place, Err(reason.to_owned()));
            continue;
        }
        match decode_utf8(text_file::line_content(line)) {
            Ok(line) => {
                unclosed = match unclosed {
                    Some(value) => parse_quoted(value, line, collector),
                    None => parse_line(place, line, collector),
                };
            }
            Err(reason) => collector.record(place, Err(reason)),
        }
        // An unclosed quote must not pull the rest of the file into memory. It is reported below.
        if unclosed.as_ref().is_some_and(|open| open.value.len() as u64 > MAX_ENTRY_BYTES) {
            break;
        }
    }
    if let Some(UnclosedValue { place, quote, .. }) = unclosed {
        collector.record(place, Err(format!("the quote {quote} is never closed")));
    }
    Ok(())
}

/// Parses a `.env` line that starts outside a quoted value, and records its entry or error. Returns a value only if the
/// line leaves a quote open.
fn parse_line(place: InputPosition, line: &str, collector: &mut EntryCollector<'_>) -> Option<UnclosedValue> {
    if line.trim().is_empty() || line.trim_start().starts_with('#') {
        // With CR-only line endings, the whole file would otherwise pass as one comment.
        if line.trim().contains('\r') {
            collector.record(place, Err(STRAY_CR.to_owned()));
        }
        return None;
    }

    let Some((name, rest)) = split_assignment(line) else {
        collector.record(place, Err("expected NAME=value".to_owned()));
        return None;
    };
    if let Some(quote) = rest.trim_start().chars().next().filter(|first| matches!(first, '"' | '\'')) {
        let open = UnclosedValue { place, name: name.to_owned(), quote, value: String::new() };
        return parse_quoted(open, &rest.trim_start()[1..], collector);
    }

    let comment_start = [" #", "\t#"].iter().filter_map(|start| rest.find(start)).min();
    let (value, comment) = rest.split_at(comment_start.unwrap_or(rest.len()));
    let value = value.trim();

    check_unquoted(place, value, comment, collector);

    let entry = if rest.contains('\r') { Err(STRAY_CR.to_owned()) } else { build_entry(collector, name, value) };
    collector.record(place, entry);
    None
}

/// Refuses an unquoted value that other programs would read differently.
fn check_unquoted(place: InputPosition, value: &str, comment: &str, collector: &mut EntryCollector<'_>) {
    let has_variable = value.split('$').skip(1).any(starts_expansion) || value.contains("$$");
    if has_variable {
        collector.refuse_ambiguous(place, UNEXPANDED);
    }
    let has_unsupported_quotes = value.starts_with('`') || value.starts_with("$'");
    if has_unsupported_quotes {
        collector.refuse_ambiguous(place, KEPT_QUOTES);
    }
    let has_shell_escape =
        value.split('\\').skip(1).any(|after| after.is_empty() || after.starts_with([' ', '\'', '"', '#']));
    if has_shell_escape {
        collector.refuse_ambiguous(place, KEPT_BACKSLASH);
    }
    let has_open_quote = value.matches('"').count() % 2 == 1;
    if has_open_quote && comment.contains('"') {
        collector.refuse_ambiguous(place, DOUBTFUL_COMMENT);
    }
}

/// Whether a shell would expand a `$` before this text.
fn starts_expansion(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic() || "_{($".contains(first))
}

/// Parses the part of a `.env` line that is inside a quoted value.
/// Returns the value if it continues on the next line. Otherwise records the entry and returns `None`.
fn parse_quoted(mut open: UnclosedValue, text: &str, collector: &mut EntryCollector<'_>) -> Option<UnclosedValue> {
    let mut rest = text.chars();
    while let Some(letter) = rest.next() {
        if letter == open.quote {
            let entry = close_quote(&open, rest.as_str(), collector);
            collector.record(open.place, entry);
            return None;
        }
        open.value.push(letter);
        // An escaped character cannot close the value.
        if open.quote == '"' && letter == '\\' {
            open.value.extend(rest.next());
        }
    }
    open.value.push('\n');
    Some(open)
}

/// Completes a quoted value. `after` is the text after its closing quote.
fn close_quote(open: &UnclosedValue, after: &str, collector: &mut EntryCollector<'_>) -> Result<ImportEntry, String> {
    if after.contains('\r') {
        return Err(STRAY_CR.to_owned());
    }

    if has_text_after_quote(open, after) {
        return Err(TEXT_AFTER_QUOTE.to_owned());
    }

    if after.starts_with('#') {
        collector.refuse_ambiguous(open.place, DOUBTFUL_COMMENT);
    }
    if open.quote == '\'' {
        if open.value.ends_with('\\') || open.value.contains(r"\\") {
            collector.refuse_ambiguous(open.place, KEPT_BACKSLASH);
        }
        return build_entry(collector, &open.name, &open.value);
    }
    let (value, ambiguities) = unescape(&open.value);
    ambiguities.into_iter().for_each(|reading| collector.refuse_ambiguous(open.place, reading));
    build_entry(collector, &open.name, &value)
}

/// Whether the text `after` the closing quote holds anything other than spaces and a real comment.
fn has_text_after_quote(open: &UnclosedValue, after: &str) -> bool {
    let quote_looks_escaped = open.quote == '\'' && open.value.ends_with('\\');
    // In `"{"#a":1}"` and `'a\' #b'`, the apparent comment is the rest of the value.
    let is_cut_short = (quote_looks_escaped || after.starts_with('#')) && after.contains(open.quote);
    let has_trailing_text = after.trim_start().starts_with(|first| first != '#');
    is_cut_short || has_trailing_text
}

/// The value of the text between double quotes, and the ways in which it is ambiguous.
fn unescape(text: &str) -> (String, BTreeSet<&'static str>) {
    let mut value = String::new();
    let mut ambiguities = BTreeSet::new();
    let mut rest = text.chars();
    let mut has_control = false;
    // A path such as `C:\new` has a drive letter, followed by what looks like an escape.
    let mut seems_path = matches!(text.as_bytes(), [_, b':', b'\\', b'n' | b'r' | b't', ..]);

    while let Some(letter) = rest.next() {
        if letter == '$' && starts_expansion(rest.as_str()) {
            ambiguities.insert(UNEXPANDED);
        }

        let escaped = if letter == '\\' { rest.next() } else { None };
        has_control |= matches!(escaped, Some('n' | 'r' | 't'));
        match escaped {
            None => value.push(letter),
            Some('n') => value.push('\n'),
            Some('r') => value.push('\r'),
            Some('t') => value.push('\t'),
            Some(literal @ ('"' | '\\' | '$')) => value.push(literal),
            Some(other) => {
                // A backslash that starts no known escape may separate the directories of a Windows path.
                seems_path = true;
                let is_escape_in_other_parsers = "abfv0'`\n".contains(other);
                if is_escape_in_other_parsers {
                    ambiguities.insert(KEPT_BACKSLASH);
                }
                value.extend(['\\', other]);
            }
        }
    }

    // An escaped quote shows that the author knows about escapes.
    if has_control && seems_path && !value.contains('"') {
        ambiguities.insert(ESCAPE_IN_PATH);
    }
    (value, ambiguities)
}

fn build_entry(collector: &EntryCollector<'_>, name: &str, value: &str) -> Result<ImportEntry, String> {
    Ok(ImportEntry { key: name.into(), value: decode_text_value(collector.options, value)?, ..ImportEntry::default() })
}
