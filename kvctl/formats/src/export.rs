//! The lines of an export: those of a backup, without its header and checksums.
//!
//! A short value whose base64 looks like plain text also gets its size, so that an import need not ask what was meant.

use kvclient::LinePage;
use kvclient::line::Line;
use kvnode_api::record_line::RecordLine;

use crate::import::is_ambiguous_base64;

/// Appends the lines of a page to `text`.
///
/// # Errors
/// The page has a line that is not a key with its value.
pub fn append_page(mut page: LinePage, text: &mut Vec<u8>) -> Result<(), kvclient::Error> {
    text.reserve(page.text().len());
    while page.take_line(|written, line| append_line(written, line, text))?.is_some() {}
    Ok(())
}

fn append_line(written: &[u8], line: RecordLine<'_>, text: &mut Vec<u8>) {
    if is_ambiguous_base64(&line.value) {
        Line::from(line).write_with_size(text);
    } else {
        text.extend_from_slice(written);
    }
}
