//! Splits CSV into rows and cells, and reports malformed quoting.
//!
//! The rules are those of RFC 4180, except that a quote inside an unquoted cell is an ordinary character. The `csv`
//! crate cannot do this job: it has no strict mode, so it reads `"a\"b"` as `a\b"` without an error.

use std::io::{self, BufRead};

use super::collector::STRAY_CR;
use crate::input::{BoundedLines, MAX_ENTRY_BYTES};

/// Maximum number of cells in a row: the width of an Excel sheet.
const MAX_COLUMNS: usize = 16_384;

const UNCLOSED: &str = "a quote is never closed";
const TOO_LONG: &str = "a row is longer than 8 MiB; is a quote not closed?";
const TEXT_AFTER_QUOTE: &str =
    r#"there is text or a space after the closing quote; quote the whole value, and write a quote inside it as """#;
const BACKSLASH_QUOTE: &str = r#"a quote is escaped as \", but CSV needs ""; export the file with doubled quotes"#;

#[derive(Debug, Default)]
pub(super) struct CsvCell {
    pub(super) bytes: Vec<u8>,
    pub(super) is_quoted: bool,
}

#[derive(Debug, Default)]
pub(super) struct CsvRow {
    pub(super) first_line: u64,
    pub(super) last_line: u64,
    pub(super) cells: Vec<CsvCell>,
    /// The parse error if the row is malformed, in which case its cells are incomplete.
    pub(super) error: Option<&'static str>,
}

impl CsvRow {
    pub(super) fn is_blank(&self) -> bool {
        let is_blank =
            |cell: &CsvCell| cell.bytes.is_empty() || (!cell.is_quoted && cell.bytes.trim_ascii().is_empty());
        self.error.is_none() && self.cells.iter().all(is_blank)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct CsvDialect {
    pub(super) separator: u8,
    /// Whether spaces around separators are padding.
    pub(super) is_padded: bool,
}

impl CsvDialect {
    /// Reads the next row. After a malformed one, reading continues on the next line.
    pub(super) fn next_row(self, lines: &mut BoundedLines<impl BufRead>) -> io::Result<Option<CsvRow>> {
        let mut row = CsvRow::default();
        let mut open_cell = None;
        let mut length = 0;
        while let Some((number, line)) = lines.next()? {
            if open_cell.is_none() {
                row.first_line = number;
                if let Err(error) = text_file::refuse_inner_mark(line) {
                    return Ok(Some(CsvRow { last_line: number, error: Some(error), ..row }));
                }
            }
            row.last_line = number;
            length += line.len() as u64;
            if length > MAX_ENTRY_BYTES {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("line {}: {TOO_LONG}", row.first_line)));
            }
            match self.split(line, open_cell, &mut row.cells) {
                Ok(Some(unclosed)) => open_cell = Some(unclosed),
                Ok(None) => return Ok(Some(row)),
                Err(error) => return Ok(Some(CsvRow { error: Some(error), ..row })),
            }
        }

        // The input has ended, which is an error only inside a quoted cell.
        Ok(open_cell.map(|text| CsvRow { error: Some(quote_error(&text, UNCLOSED)), ..row }))
    }

    /// Adds the cells of a line. `open_cell` and the result hold a quoted cell that continues across a line break.
    fn split(
        self,
        line: &[u8],
        mut open_cell: Option<Vec<u8>>,
        cells: &mut Vec<CsvCell>,
    ) -> Result<Option<Vec<u8>>, &'static str> {
        let (mut rest, ending) = line.split_at(trim_end(line, b"\r\n").len());
        let padding: &[u8] = if self.is_padded { b" " } else { b"" };
        loop {
            if open_cell.is_none() {
                let leading_padding = rest.iter().take_while(|byte| padding.contains(byte)).count();
                rest = &rest[leading_padding..];
                if let Some(inside) = rest.strip_prefix(b"\"") {
                    open_cell = Some(Vec::new());
                    rest = inside;
                }
            }

            if let Some(text) = &mut open_cell {
                let Some(after) = unquote(rest, text) else {
                    // Inside quotes, the line ending belongs to the value.
                    text.extend_from_slice(ending);
                    return Ok(open_cell);
                };
                rest = after;
            }

            let end = rest.iter().position(|byte| *byte == self.separator).unwrap_or(rest.len());
            let unquoted = trim_end(&rest[..end], padding);
            cells.push(finish_cell(open_cell.take(), unquoted)?);

            let after_separator = rest.get(end + 1..);
            match after_separator {
                Some(_) if cells.len() == MAX_COLUMNS => return Err("it has too many columns; quote the value"),
                Some(after) => rest = after,
                None => return Ok(None),
            }
        }
    }
}

/// Builds a cell from the text inside its quotes, if it has any, and the text outside them. It must not have both.
fn finish_cell(quoted: Option<Vec<u8>>, unquoted: &[u8]) -> Result<CsvCell, &'static str> {
    if unquoted.contains(&b'\r') {
        return Err(STRAY_CR);
    }
    Ok(match quoted {
        Some(bytes) if unquoted.is_empty() => CsvCell { bytes, is_quoted: true },
        Some(bytes) => return Err(quote_error(&bytes, TEXT_AFTER_QUOTE)),
        None => CsvCell { bytes: unquoted.to_vec(), is_quoted: false },
    })
}

/// Appends quoted text to `cell`, and returns the text after the closing quote if there is one.
fn unquote<'a>(mut text: &'a [u8], cell: &mut Vec<u8>) -> Option<&'a [u8]> {
    while let Some(quote) = text.iter().position(|byte| *byte == b'"') {
        cell.extend_from_slice(&text[..quote]);
        let after_quote = &text[quote + 1..];
        // A doubled quote stands for a literal one, and any other quote closes the cell.
        let Some(after_pair) = after_quote.strip_prefix(b"\"") else { return Some(after_quote) };
        cell.push(b'"');
        text = after_pair;
    }
    cell.extend_from_slice(text);
    None
}

/// Blames backslash escapes, as MySQL and Spark write them, if the malformed cell seems to have one.
fn quote_error(cell: &[u8], otherwise: &'static str) -> &'static str {
    if cell.ends_with(b"\\") || cell.windows(2).any(|pair| pair == b"\\\"") { BACKSLASH_QUOTE } else { otherwise }
}

fn trim_end<'a>(text: &'a [u8], bytes: &[u8]) -> &'a [u8] {
    &text[..text.iter().rposition(|byte| !bytes.contains(byte)).map_or(0, |last| last + 1)]
}
