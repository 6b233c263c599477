//! Computes the SHA-256 that identifies a file on other machines.
//!
//! The result is not cached, because the file may change.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use sha2::{Digest, Sha256};

use crate::state::Error;

/// Buffer size for hashing.
const READ_BLOCK: usize = 1024 * 1024;
/// No program or settings file is this long, but a device such as `/dev/zero` would never end.
const MAX_HASHED_BYTES: u64 = 4 << 30;

/// The digest of a file in lower-case hexadecimal.
///
/// # Errors
/// The file cannot be read.
pub fn sha256(path: &Path) -> Result<String, Error> {
    let failed = |source| Error::Io { action: "read", path: path.to_owned(), source };
    let mut file = File::open(path).map_err(failed)?.take(MAX_HASHED_BYTES);
    let mut hash = Sha256::new();
    let mut block = vec![0; READ_BLOCK];
    loop {
        match file.read(&mut block).map_err(failed)? {
            0 => break,
            count => hash.update(&block[..count]),
        }
    }
    Ok(hex::encode(hash.finalize()))
}
