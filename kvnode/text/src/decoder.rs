//! Converts a stream to UTF-8, in constant memory.
//!
//! The first four bytes decide the encoding. UTF-8 passes through unchecked, and line endings are left alone: inside a
//! quoted CSV field they are data.

use std::io::{self, Chain, Cursor, Read};

use crate::BOM;

/// Bytes of UTF-16 that are converted at once.
const CHUNK: u64 = 16 * 1024;
const HIGH_SURROGATES: std::ops::Range<u16> = 0xd800..0xdc00;

type DecodeUnit = fn([u8; 2]) -> u16;

/// Reads UTF-8 or UTF-16, and yields UTF-8 without a leading byte order mark.
pub struct Decoder<R> {
    source: Chain<Cursor<Vec<u8>>, R>,
    /// Makes a code unit of two bytes; none for UTF-8.
    utf16: Option<DecodeUnit>,
    converted: Cursor<Vec<u8>>,
}

impl<R: Read> Decoder<R> {
    /// Detects the encoding.
    ///
    /// # Errors
    /// The source cannot be read, or is UTF-32.
    pub fn new(mut source: R) -> io::Result<Self> {
        let mut start = Vec::new();
        source.by_ref().take(4).read_to_end(&mut start)?;
        let (bom_length, utf16): (usize, Option<DecodeUnit>) = match start[..] {
            [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] => return Err(encoding_error("it is UTF-32")),
            [0xff, 0xfe, ..] => (2, Some(u16::from_le_bytes)),
            [0xfe, 0xff, ..] => (2, Some(u16::from_be_bytes)),
            // No text has a NUL in UTF-8, so these are two Latin characters of UTF-16 without a mark.
            [1..=0xff, 0, 1..=0xff, 0] => (0, Some(u16::from_le_bytes)),
            [0, 1..=0xff, 0, 1..=0xff] => (0, Some(u16::from_be_bytes)),
            _ if start.starts_with(BOM) => (BOM.len(), None),
            _ => (0, None),
        };
        Ok(Self { source: Cursor::new(start.split_off(bom_length)).chain(source), utf16, converted: Cursor::default() })
    }

    /// Reads the next chunk of UTF-16 and returns it as UTF-8. `decode_unit` turns two bytes into a code unit.
    fn convert_chunk(&mut self, decode_unit: DecodeUnit) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.source.by_ref().take(CHUNK).read_to_end(&mut bytes)?;
        // A surrogate pair must not be split between two chunks.
        if bytes.last_chunk().is_some_and(|last| HIGH_SURROGATES.contains(&decode_unit(*last))) {
            self.source.by_ref().take(2).read_to_end(&mut bytes)?;
        }

        let (units, odd_byte) = bytes.as_chunks();
        match char::decode_utf16(units.iter().copied().map(decode_unit)).collect::<Result<String, _>>() {
            Ok(text) if odd_byte.is_empty() => Ok(text.into_bytes()),
            _ => Err(encoding_error("it starts as UTF-16 but is truncated or corrupt")),
        }
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(decode_unit) = self.utf16 else { return self.source.read(buffer) };
        if self.converted.position() == self.converted.get_ref().len() as u64 {
            self.converted = Cursor::new(self.convert_chunk(decode_unit)?);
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
