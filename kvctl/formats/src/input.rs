//! Bounded reading, so that no input decides how much memory a parser takes.
//!
//! [`BoundedLines`] limits the length of a line. [`ReadBudget`] does the same for libraries that do their own reading.
//! [`CommonPrefix`] summarises the keys that were read.

use std::cell::Cell;
use std::io::{self, BufRead, Read, Seek};
use std::rc::Rc;

/// Longest line or entry, in bytes: a value of 1 MiB in base64 with the longest key fits five times.
pub(crate) const MAX_ENTRY_BYTES: u64 = 8 * 1024 * 1024;

/// The lines of a source, each with its line ending if it has one.
pub(crate) struct BoundedLines<R> {
    source: R,
    line: Vec<u8>,
    number: u64,
}

impl<R: BufRead> BoundedLines<R> {
    pub(crate) fn new(source: R) -> Self {
        Self { source, line: Vec::new(), number: 0 }
    }

    pub(crate) fn rewind(&mut self) -> io::Result<()>
    where
        R: Seek,
    {
        self.number = 0;
        self.source.rewind()
    }

    /// The next line and its number, from 1; none at the end.
    pub(crate) fn next(&mut self) -> io::Result<Option<(u64, &[u8])>> {
        self.line.clear();
        if self.source.by_ref().take(MAX_ENTRY_BYTES + 1).read_until(b'\n', &mut self.line)? == 0 {
            return Ok(None);
        }
        self.number += 1;
        if self.line.len() as u64 > MAX_ENTRY_BYTES {
            let what = format!("line {} is longer than {MAX_ENTRY_BYTES} bytes", self.number);
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(Some((self.number, &self.line)))
    }
}

/// The bytes that a library may still read. Its caller renews the allowance after each entry.
#[derive(Clone)]
pub(crate) struct ReadBudget(Rc<Cell<u64>>);

impl ReadBudget {
    pub(crate) fn new(bytes: u64) -> Self {
        Self(Rc::new(Cell::new(bytes)))
    }

    pub(crate) fn renew(&self, bytes: u64) {
        self.0.set(bytes);
    }

    /// Wraps a source, which fails with `message` once the allowance is used up.
    pub(crate) fn guard<R: Read>(&self, source: R, message: &'static str) -> BudgetedReader<R> {
        BudgetedReader { source, allowance: self.clone(), message }
    }
}

pub(crate) struct BudgetedReader<R> {
    source: R,
    allowance: ReadBudget,
    message: &'static str,
}

impl<R: Read> Read for BudgetedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = self.allowance.0.get();
        if remaining == 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, self.message));
        }
        let count = self.source.read(buffer)?;
        self.allowance.0.set(remaining.saturating_sub(count as u64));
        Ok(count)
    }
}

/// Reads up to `count` bytes ahead, and returns them with a reader that starts at the same place again.
pub(crate) fn peek<'a>(mut source: Box<dyn Read + 'a>, count: u64) -> io::Result<(Vec<u8>, Box<dyn Read + 'a>)> {
    let mut start = Vec::new();
    source.by_ref().take(count).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(io::Cursor::new(start).chain(source))))
}

/// The longest prefix of all keys so far. A token may write all these keys exactly if it may list this prefix.
#[derive(Debug, Default)]
pub(crate) struct CommonPrefix(pub(crate) Option<Vec<u8>>);

impl CommonPrefix {
    pub(crate) fn add(&mut self, key: &[u8]) {
        let prefix = self.0.get_or_insert_with(|| key.to_vec());
        let shared = prefix.iter().zip(key).take_while(|(one, other)| one == other).count();
        prefix.truncate(shared);
    }
}
