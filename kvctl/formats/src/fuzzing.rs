//! The entry point for the fuzz target `backup` in `kvnode/fuzz`; compiled only for tests and with the feature
//! `fuzzing`.
//!
//! A fuzzer cannot forge a checksum, so the keys that were read before an error are written into a new backup. That one
//! must verify, hold the same keys, and fail to verify when it is truncated.

use kvclient::line::Line;
use kvnode_api::types::ListItem;

use crate::backup::{BackupHeader, BackupReader, BackupWriter, verify};
use crate::envelope::Identities;

/// Maximum number of keys kept per input: a few compressed bytes can hold millions.
const MAX_KEYS: usize = 100;

/// Reads the bytes as a backup, and returns whether they are a valid one.
#[must_use]
pub fn backup(data: &[u8]) -> bool {
    let Some((head, keys)) = read(data) else { return false };
    let (mut writer, mut text) = BackupWriter::begin(head.clone());
    let micros = 0;
    text.extend(writer.page(keys.iter().map(to_list_item).collect(), micros).expect("every item has a value"));
    let (_, trailer) = writer.end(micros);
    text.extend(trailer);

    let (_, checksum) = verify(&text).expect("a written backup verifies");
    assert_eq!(checksum.keys, keys.len() as u64);
    // The input's length lets the fuzzer choose where the backup is cut.
    let truncated = &text[..data.len() % text.len()];
    assert!(verify(truncated).is_err(), "a truncated backup verifies");
    assert_eq!(read(&text), Some((head, keys)));
    verify(data).is_ok()
}

/// The header, and the keys before the first error.
fn read(data: &[u8]) -> Option<(BackupHeader, Vec<Line>)> {
    let mut reader = BackupReader::open(Box::new(data), &Identities::default()).ok()?;
    let keys = std::iter::from_fn(|| reader.next_key().ok()?).take(MAX_KEYS).collect();
    Some((reader.head, keys))
}

fn to_list_item(line: &Line) -> ListItem {
    let Line { key, value, content_type, content_encoding, expires_at } = line.clone();
    ListItem {
        key,
        text: None,
        etag: String::new(),
        value: Some(value),
        content_type,
        content_encoding,
        size: None,
        expires_at,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_verify_and_their_first_halves_do_not() {
        for line in include_str!("../../../kvnode/fuzz/seeds/backup.hex").lines() {
            let seed = hex::decode(line).expect("hexadecimal");
            assert!(backup(&seed) && !backup(&seed[..seed.len() / 2]), "{line}");
        }
    }
}
