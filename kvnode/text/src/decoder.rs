//! Converts a stream to UTF-8, in constant memory.
//!
//! A byte order mark alone decides the encoding. UTF-8 passes through unchecked, and line endings are left alone:
//! inside a quoted CSV field they are data.

use std::io::{self, Chain, Cursor, Read};

use encoding_rs::{DecoderResult, Encoding, UTF_8};

/// Bytes of UTF-16 that are converted at once.
const CHUNK_BYTES: u64 = 16 * 1024;
/// Bytes at the start that must not hold a NUL. Further on, a parser can say better what is damaged.
const CHECKED_BYTES: u64 = 512;

/// Reads UTF-8 or UTF-16, and yields UTF-8 without a leading byte order mark.
pub struct Decoder<R> {
    source: Chain<Cursor<Vec<u8>>, R>,
    /// `None` for UTF-8, and after the end of the source.
    utf16: Option<encoding_rs::Decoder>,
    converted: Cursor<Vec<u8>>,
}

impl<R: Read> Decoder<R> {
    /// Reads the byte order mark, if there is one.
    ///
    /// # Errors
    /// The source cannot be read, or is no text in one of these encodings.
    pub fn new(mut source: R) -> io::Result<Self> {
        let mut start = Vec::new();
        source.by_ref().take(CHECKED_BYTES).read_to_end(&mut start)?;
        let (encoding, mark_length) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
        let start = start.split_off(mark_length);

        // These encodings would pass as valid text, with NULs between the letters.
        if encoding.decode_without_bom_handling(&start).0.contains('\0') {
            return Err(encoding_error(
                "it has NUL bytes, so it is binary, UTF-32, or UTF-16 without a byte order mark",
            ));
        }

        let utf16 = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        Ok(Self { source: Cursor::new(start).chain(source), utf16, converted: Cursor::default() })
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.converted.position() == self.converted.get_ref().len() as u64 {
            let Some(utf16) = &mut self.utf16 else { return self.source.read(buffer) };
            let mut bytes = Vec::new();
            let is_last = self.source.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes)? == 0;

            let longest = utf16.max_utf8_buffer_length_without_replacement(bytes.len());
            let mut text = String::with_capacity(longest.expect("invariant: a chunk is small"));
            let (result, _) = utf16.decode_to_string_without_replacement(&bytes, &mut text, is_last);
            if is_last {
                self.utf16 = None;
            }
            if result != DecoderResult::InputEmpty {
                return Err(encoding_error("it starts as UTF-16 but is truncated or corrupt"));
            }
            self.converted = Cursor::new(text.into_bytes());
        }
        self.converted.read(buffer)
    }
}

fn encoding_error(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{cause}; save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surrogate_pairs_survive_chunk_boundaries() {
        for lead in ["", "a"] {
            let expected = format!("{lead}{}\r\n", "\u{1f511}".repeat(10_000));
            let bytes: Vec<u8> = format!("\u{feff}{expected}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            let mut text = String::new();
            Decoder::new(&bytes[..]).unwrap().read_to_string(&mut text).unwrap();
            assert!(text == expected);
        }
    }
}
