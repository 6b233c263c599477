//! Parses CSV as spreadsheets and databases write it: separated by commas, semicolons or tabs.
//!
//! A header row names the columns `key` and `value`, and optionally `content_type`, `content_encoding` and
//! `expires_at`. Titles may precede it. A file without a header must have exactly two columns. Keys and values
//! are plain text and are not trimmed, unless the header itself has spaces around its separators.

use std::io::{BufRead, Read};

use csv::{ReaderBuilder, Terminator};

use super::Error;
use super::collector::{EntryCollector, ImportEntry, InputPosition, decode_text_value, decode_utf8};
use super::rows::{CsvCell, CsvDialect, CsvRow};
use crate::input::BoundedLines;

const SEPARATORS: [u8; 4] = *b",;\t|";
/// Number of leading lines that are searched for a header.
const HEADER_SEARCH_LINES: usize = 20;
/// The header's line number in a file without a header. Lines count from 1, so every row comes after it.
const NO_HEADER: u64 = 0;
const REQUIRED_COLUMNS: [&str; 2] = ["key", "value"];
const COLUMNS: [&str; 5] = ["key", "value", "content_type", "content_encoding", "expires_at"];

const QUOTED_HEADER: &str =
    "the header row is inside a quoted value; close the quote, or start the file with key,value";
const DATA_ABOVE_HEADER: &str = "the row would not be imported, because it is above the header";
const POSSIBLE_HEADER: &str =
    "the first row may be a header or a title, and would be stored as a key; begin the file with the row key,value";
const KEPT_QUOTES: &str =
    "the quotes would be stored too; CSV removes only double quotes that directly follow the separator";
const KEPT_BACKSLASHES: &str =
    r"backslashes would be stored as written; if \\ or \N are escapes of a database, export the file as standard CSV";

/// The separator and the columns of a file.
struct CsvLayout {
    separator: u8,
    /// The line number of the CSV header, or [`NO_HEADER`].
    header_line: u64,
    /// The columns' names in lower case.
    names: Vec<String>,
    /// Whether spaces around separators are padding.
    is_padded: bool,
}

/// A lenient reader, only for recognising the layout from a sample.
fn lenient_reader<R: Read>(source: R, separator: u8) -> csv::Reader<R> {
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(separator).terminator(Terminator::Any(b'\n'));
    builder.from_reader(source)
}

fn column_name(cell: &str) -> String {
    cell.trim().trim_matches('"').trim().to_lowercase().replace([' ', '-'], "_")
}

fn find_header(sample: &str) -> Option<CsvLayout> {
    let mut lines = (1..).zip(sample.lines().take(HEADER_SEARCH_LINES));
    lines.find_map(|(line, text)| SEPARATORS.into_iter().find_map(|separator| parse_header(line, text, separator)))
}

/// Returns the layout if `text`, split at `separator`, names a key and a value column.
fn parse_header(line: u64, text: &str, separator: u8) -> Option<CsvLayout> {
    let cells = lenient_reader(text.as_bytes(), separator).into_records().next()?.ok()?;
    let mut names: Vec<String> = cells.iter().map(column_name).collect();

    // `name` may stand for `key`, but only in the first line: further down, such a row may be data.
    if line == 1 && !names.iter().any(|name| name == "key") {
        let key_column = names.iter_mut().find(|name| *name == "name")?;
        *key_column = "key".to_owned();
    }
    if !REQUIRED_COLUMNS.iter().all(|wanted| names.iter().any(|name| name == wanted)) {
        return None;
    }

    let is_padded = cells.iter().skip(1).all(|cell| cell.starts_with(' '));
    Some(CsvLayout { separator, header_line: line, names, is_padded })
}

pub(super) fn has_header(sample: &str) -> bool {
    find_header(sample).is_some()
}

/// The layout of a file without a header: the one separator that splits its first rows in two.
fn headerless_layout(sample: &str) -> Result<CsvLayout, Error> {
    // The sample may end inside its last line.
    let sample = sample.rsplit_once('\n').map_or(sample, |(complete_lines, _)| complete_lines);
    let gives_two_columns = |separator: &u8| {
        let rows = lenient_reader(sample.as_bytes(), *separator).into_records().take(HEADER_SEARCH_LINES).flatten();
        rows.filter(|row| !row.as_slice().trim().is_empty()).all(|row| row.len() == 2)
    };
    let separator = match SEPARATORS.into_iter().filter(gives_two_columns).collect::<Vec<_>>()[..] {
        [separator] => separator,
        _ if sample.trim().is_empty() => b',',
        _ => return Err(Error::Malformed("it has no header row with the columns key and value".to_owned())),
    };
    let names = vec!["key".to_owned(), "value".to_owned()];
    Ok(CsvLayout { separator, header_line: NO_HEADER, names, is_padded: false })
}

/// Passes the rows below the header to the collector. The header itself is read from `sample`, the start of `source`.
pub(super) fn read(source: impl BufRead, sample: &str, collector: &mut EntryCollector<'_>) -> Result<(), Error> {
    let layout = find_header(sample).map_or_else(|| headerless_layout(sample), Ok)?;
    layout.refuse_repeated_column()?;
    let dialect = CsvDialect { separator: layout.separator, is_padded: layout.is_padded };

    let mut lines = BoundedLines::new(source);
    let mut is_first_row = true;
    while let Some(row) = dialect.next_row(&mut lines)? {
        let place = InputPosition::Line(row.first_line);
        let names_separator = row.first_line == 1 && row.cells.first().is_some_and(|cell| cell.bytes == b"sep=");
        if row.is_blank() || names_separator {
            continue;
        }

        if std::mem::take(&mut is_first_row) && layout.header_line == NO_HEADER && row.cells.iter().all(is_heading) {
            collector.refuse_ambiguous(place, POSSIBLE_HEADER);
        }

        if row.last_line < layout.header_line {
            // A title has only one cell.
            if layout.required_cells(&row).filter(|cell| !cell.bytes.trim_ascii().is_empty()).count() > 1 {
                collector.refuse_ambiguous(place, DATA_ABOVE_HEADER);
            }
        } else if row.first_line < layout.header_line {
            // The row starts above the header and runs into it, so a quoted cell has swallowed the header.
            collector.record(place, Err(QUOTED_HEADER.to_owned()));
        } else if let Some(error) = row.error {
            collector.record(place, Err(error.to_owned()));
        } else if row.first_line > layout.header_line {
            layout.collect(&row, collector);
        }
    }
    Ok(())
}

/// Whether a cell could belong to a title or name a column. A path, an address or a number could not.
fn is_heading(cell: &CsvCell) -> bool {
    let text = String::from_utf8_lossy(cell.bytes.trim_ascii());
    text.chars().next().is_none_or(char::is_alphabetic)
        && text.chars().all(|letter| letter.is_alphanumeric() || " _-()".contains(letter))
}

/// Whether a cell has backslashes, and all of them could be escapes of MySQL, Spark or PostgreSQL's text format.
fn looks_escaped(cell: &CsvCell, separator: u8) -> bool {
    // A quote inside a quoted cell was written doubled, so its writer does not escape with backslashes.
    let follows_rfc_4180 = cell.is_quoted && cell.bytes.contains(&b'"');
    if follows_rfc_4180 || !cell.bytes.contains(&b'\\') {
        return false;
    }

    // A backslash may escape itself, a quote or a line break. Tab-separated formats also have `\n`, `\r` and `\t`.
    let escapes: &[u8] = if separator == b'\t' { b"\\\"\r\nnrt" } else { b"\\\"\r\n" };
    let mut bytes = cell.bytes.iter();
    while let Some(byte) = bytes.next() {
        let is_unknown_escape = *byte == b'\\' && bytes.next().is_some_and(|escaped| !escapes.contains(escaped));
        if is_unknown_escape {
            // `\N` stands for NULL, but only as the whole cell.
            return cell.bytes == br"\N";
        }
    }
    true
}

fn keeps_quotes(cell: &CsvCell) -> bool {
    !cell.is_quoted && matches!(cell.bytes.trim_ascii(), [b'"', .., b'"'] | [b'\'', .., b'\''])
}

impl CsvLayout {
    fn refuse_repeated_column(&self) -> Result<(), Error> {
        let repeated_column = COLUMNS.iter().find(|column| self.names.iter().filter(|name| name == column).count() > 1);
        match repeated_column {
            Some(column) => {
                Err(Error::Malformed(format!("line {}: the column {column} appears twice", self.header_line)))
            }
            None => Ok(()),
        }
    }

    /// Passes a well-formed CSV data row to the collector.
    fn collect(&self, row: &CsvRow, collector: &mut EntryCollector<'_>) {
        let place = InputPosition::Line(row.first_line);
        match row.cells.iter().map(|cell| decode_utf8(&cell.bytes)).collect::<Result<Vec<_>, _>>() {
            Ok(cells) if self.is_header(&cells) => return,
            Ok(cells) => collector.record(place, self.entry(&cells, collector)),
            Err(reason) => collector.record(place, Err(reason)),
        }

        for (cell, name) in row.cells.iter().zip(&self.names) {
            if !name.is_empty() && !COLUMNS.contains(&name.as_str()) && !cell.bytes.trim_ascii().is_empty() {
                collector.unknown_field(place, name);
            }
        }
        if self.required_cells(row).any(keeps_quotes) {
            collector.refuse_ambiguous(place, KEPT_QUOTES);
        }
        if self.required_cells(row).any(|cell| looks_escaped(cell, self.separator)) {
            collector.refuse_ambiguous(place, KEPT_BACKSLASHES);
        }
    }

    /// Returns a row's cells in the columns of the key and the value.
    fn required_cells<'a>(&'a self, row: &'a CsvRow) -> impl Iterator<Item = &'a CsvCell> {
        let named_cells = row.cells.iter().zip(&self.names);
        named_cells.filter(|(_, name)| REQUIRED_COLUMNS.contains(&name.as_str())).map(|(cell, _)| cell)
    }

    /// Whether a row repeats the header, as in files that were concatenated.
    fn is_header(&self, cells: &[&str]) -> bool {
        self.header_line != NO_HEADER && cells.iter().copied().map(column_name).eq(self.names.iter().cloned())
    }

    fn column_count_error(&self, found: usize) -> String {
        let expected = self.names.len();
        let separator = char::from(self.separator);
        format!("expected {expected} columns, found {found}; quote values that contain {separator:?}")
    }

    fn entry(&self, cells: &[&str], collector: &EntryCollector<'_>) -> Result<ImportEntry, String> {
        let position = |column: &str| self.names.iter().position(|name| name == column);
        let cell = |column: &str| cells.get(position(column)?).copied();
        // Data under no heading is most likely the rest of a value whose separator was not quoted.
        let is_stray =
            |(index, cell): (usize, &&str)| !cell.is_empty() && self.names.get(index).is_none_or(String::is_empty);
        // Cells to the left of the key, such as row numbers, need no heading.
        let key_column = position("key").unwrap_or(0);
        let has_stray = cells.iter().enumerate().skip(key_column).any(is_stray);

        let (key, value) = match (cell("key"), cell("value")) {
            (Some(key), Some(value)) if !has_stray => (key, value),
            _ => return Err(self.column_count_error(cells.len())),
        };

        let optional = |column| cell(column).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
        Ok(ImportEntry {
            key: key.into(),
            value: decode_text_value(collector.options, value)?,
            content_type: optional("content_type"),
            content_encoding: optional("content_encoding"),
            expires_at: optional("expires_at"),
        })
    }
}
