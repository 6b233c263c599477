//! Records the number of the last acknowledged batch in a small file next to the engine's files.
//!
//! The file is written after each batch's sync but never synced itself, so after a power cut it may lag behind the
//! store but never lead it. A store whose last batch is lower has therefore lost acknowledged writes. A missing, torn
//! or corrupt file is ignored. It is in the engine's directory, so that one rename quarantines both.
//!
//! Format: `number 8 | CRC-32 4`. The checksum covers a label and the number.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

pub(in crate::storage) const FILE: &str = "acknowledged";
const LABEL: &[u8] = b"acknowledged batch";
const BYTES: usize = 12;

/// The last acknowledged batch number. An in-memory store has no file for it.
#[derive(Default)]
pub(in crate::storage) struct AcknowledgedBatch {
    file: Option<File>,
    number: AtomicU64,
}

impl AcknowledgedBatch {
    /// Opens or creates the file that records the last acknowledged batch.
    pub(in crate::storage) fn open(dir: &Path) -> std::io::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(dir.join(FILE))?;
        Ok(Self { file: Some(file), number: AtomicU64::new(0) })
    }

    /// Returns the number in the file, or `None` if the file is empty or corrupt.
    pub(in crate::storage) fn read_from_file(&self) -> Option<u64> {
        let mut stored = [0; BYTES];
        self.file.as_ref()?.read_exact_at(&mut stored, 0).ok()?;
        decode(stored)
    }

    /// Sets the number to a batch found durable at startup. The file is unchanged, as that batch may not be
    /// acknowledged.
    pub(in crate::storage) fn start_from(&self, number: u64) {
        self.number.store(number, Ordering::Release);
    }

    /// Records a batch after its sync has succeeded.
    pub(in crate::storage) fn record(&self, number: u64) {
        self.number.store(number, Ordering::Release);
        if let Some(file) = &self.file {
            // A failed write only makes the file lag, which is allowed.
            let _written = file.write_all_at(&encode(number), 0);
        }
    }

    /// The last batch that is durable.
    pub(in crate::storage) fn number(&self) -> u64 {
        self.number.load(Ordering::Acquire)
    }
}

fn checksum(number: [u8; 8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(LABEL);
    hasher.update(&number);
    hasher.finalize().to_be_bytes()
}

fn encode(number: u64) -> [u8; BYTES] {
    let number = number.to_be_bytes();
    let mut out = [0; BYTES];
    out[..8].copy_from_slice(&number);
    out[8..].copy_from_slice(&checksum(number));
    out
}

fn decode(stored: [u8; BYTES]) -> Option<u64> {
    let number = *stored.first_chunk::<8>()?;
    (stored[8..] == checksum(number)).then(|| u64::from_be_bytes(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_or_corrupt_file_is_ignored() {
        let dir = tempfile::tempdir().expect("folder");
        let known = || AcknowledgedBatch::open(dir.path()).expect("opens").read_from_file();
        assert_eq!(known(), None);
        let acknowledged = AcknowledgedBatch::open(dir.path()).expect("opens");
        acknowledged.record(0x0102_0304_0506_0708);
        assert_eq!((acknowledged.number(), known()), (0x0102_0304_0506_0708, Some(0x0102_0304_0506_0708)));
        let whole = std::fs::read(dir.path().join(FILE)).expect("file");
        assert_eq!(whole[..8], [1, 2, 3, 4, 5, 6, 7, 8]);
        for bit in 0..BYTES * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(dir.path().join(FILE), flipped).expect("file");
            assert_eq!(known(), None, "bit {bit}");
        }
        for length in 0..BYTES {
            std::fs::write(dir.path().join(FILE), &whole[..length]).expect("file");
            assert_eq!(known(), None, "{length} bytes");
        }
    }
}
