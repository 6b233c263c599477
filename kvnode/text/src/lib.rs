//! The one reader of text files in kvnode and kvctl.
//!
//! It accepts UTF-8 with or without a byte order mark, UTF-16 with one (Notepad, PowerShell's `>`), and CRLF. [`read`]
//! and [`read_bytes`] load a small file whole; [`Decoder`] converts a stream of any length.
//!
//! Nothing else is guessed or repaired, because a wrong guess would change data silently. Errors do not name the file:
//! the caller knows its path and its purpose. [`terminal`] finds the characters that are unsafe to print.

mod decoder;
pub mod terminal;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub use decoder::Decoder;

/// The byte order mark in UTF-8.
const BOM: &[u8] = b"\xef\xbb\xbf";

/// Reads a text file of at most `limit` bytes.
///
/// # Errors
/// See [`read_bytes`] and [`decode_utf8`].
pub fn read(path: &Path, limit: u64) -> io::Result<String> {
    decode_utf8(read_bytes(path, limit)?)
}

/// Like [`read`], but leaves invalid UTF-8 in place, for parsers that skip it or report it themselves.
///
/// # Errors
/// The file cannot be read, is longer than `limit` ([`io::ErrorKind::FileTooLarge`]), or [`normalize`] refuses it.
pub fn read_bytes(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is longer than {limit} bytes")));
    }
    normalize(&bytes)
}

/// Converts the content of a file to UTF-8 with LF line endings and no byte order mark.
///
/// # Errors
/// It has another encoding or other line endings, or a byte order mark after its start.
pub fn normalize(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut decoded = Vec::with_capacity(bytes.len());
    Decoder::new(bytes)?.read_to_end(&mut decoded)?;

    let mut text = Vec::with_capacity(decoded.len());
    for (index, line) in decoded.split_inclusive(|byte| *byte == b'\n').enumerate() {
        let invalid = |reason| io::Error::new(io::ErrorKind::InvalidData, format!("line {}: {reason}", index + 1));
        refuse_inner_mark(line).map_err(invalid)?;
        let content = line_content(line);
        if content.contains(&b'\r') {
            return Err(invalid("there is a carriage return without a line feed; save the file with LF or CRLF"));
        }

        text.extend_from_slice(content);
        text.extend(line.ends_with(b"\n").then_some(b'\n'));
    }
    Ok(text)
}

/// Returns a line without its LF or CRLF. The last line may have lost its LF, as in a shell's `$(...)`.
#[must_use]
pub fn line_content(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Refuses a decoded line that starts with a byte order mark, which would become an invisible part of a name.
///
/// # Errors
/// The cause and its fix.
pub fn refuse_inner_mark(line: &[u8]) -> Result<(), &'static str> {
    if line.starts_with(BOM) {
        return Err("it starts with a byte order mark, as where two files were joined; remove the mark");
    }
    Ok(())
}

/// Checks that bytes are UTF-8.
///
/// # Errors
/// The bytes are not UTF-8. The message names the first invalid line.
pub fn decode_utf8(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        io::Error::new(io::ErrorKind::InvalidData, format!("line {line} is not UTF-8; save the file as UTF-8"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: &[u8]) -> Result<String, String> {
        normalize(bytes).and_then(decode_utf8).map_err(|error| error.to_string())
    }

    /// Whatever is not promised must be refused, and never give another text.
    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text_or_names_the_cause() {
        let expected = "name = \"zo\u{eb} \u{1f511}\"\n\nzone = 1\n";
        for (ending, mark) in ["\n", "\r\n", "\r", "\r\r\n"].into_iter().flat_map(|end| [(end, ""), (end, "\u{feff}")])
        {
            let saved = format!("{mark}{}", expected.replace('\n', ending));
            let encodings: [(Vec<u8>, bool); 5] = [
                (saved.clone().into_bytes(), true),
                (saved.encode_utf16().flat_map(u16::to_le_bytes).collect(), !mark.is_empty()),
                (saved.encode_utf16().flat_map(u16::to_be_bytes).collect(), !mark.is_empty()),
                (saved.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(), false),
                (saved.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(), false),
            ];
            for (bytes, is_supported) in encodings {
                let read = text(&bytes);
                if !is_supported {
                    assert!(read.unwrap_err().contains("UTF-32, or UTF-16 without a byte order mark"), "{bytes:?}");
                } else if ["\n", "\r\n"].contains(&ending) {
                    assert_eq!(read.as_deref(), Ok(expected), "{bytes:?}");
                } else {
                    assert!(read.unwrap_err().starts_with("line 1: there is a carriage return"), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn short_files_are_read() {
        for (bytes, expected) in [(&b""[..], ""), (b"a", "a"), (b"a\r", "a"), (BOM, ""), (b"\xff\xfe", "")] {
            assert_eq!(text(bytes).as_deref(), Ok(expected), "{bytes:?}");
        }
    }

    #[test]
    fn damaged_text_is_refused_with_its_cause() {
        for (bytes, expected) in [
            (&b"a\nzo\xeb\n"[..], "line 2 is not UTF-8"),
            ("\u{feff}a\r\n\u{feff}b".as_bytes(), "line 2: it starts with a byte order mark"),
            (b"\xff\xfea\0b", "it starts as UTF-16 but is truncated or corrupt"),
            (b"\xff\xfe\0\xd8a\0", "it starts as UTF-16 but is truncated or corrupt"),
            (b"\xff\xfea\0\0\xd8", "it starts as UTF-16 but is truncated or corrupt"),
        ] {
            assert!(text(bytes).unwrap_err().starts_with(expected), "{bytes:?}");
        }
    }

    #[test]
    fn an_endless_file_stops_at_the_limit() {
        let error = read(Path::new("/dev/zero"), 100).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
}
