//! Random bit flips and truncations of a store's files must be either harmless or detected.
//!
//! Detected means that the store does not open, a read reports corruption, or a scrub reports a loss.
//! More rounds: `KVSTORE_BIT_FLIPS=500 cargo test bit_flips`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::copy::{Entry, list};
use super::power_cut::{Random, write_all};
use super::*;
use crate::storage::OpenError;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Clone, Copy)]
enum CorruptionOutcome {
    Harmless,
    DoesNotOpen,
    Refused,
    Scrubbed,
}

/// Uses a small cache, so that fjall flushes the large store to tables.
fn config(engine: &Engine, dir: &Path) -> StorageConfig {
    StorageConfig { cache_bytes: 16 << 20, ..on_disk_config(engine, dir) }
}

/// Fills a store with records of many sizes over several restarts, and returns the acknowledged records.
fn fill(config: &StorageConfig, batches: u64, longest: u64) -> BTreeMap<Key, Record> {
    let (mut expected, mut random, mut time) = (BTreeMap::new(), Random(3), 0);
    for _ in 0..3 {
        let storage = Storage::open(config.clone()).expect("opens");
        for _ in 0..batches {
            let mut records = BTreeMap::new();
            for number in 0..10 {
                let longest = if number == 0 { longest } else { 600 };
                let length = usize::try_from(random.below(longest)).expect("small");
                time += 1;
                records.insert(key(&format!("key-{}", random.below(batches * 20))), value(time, vec![9; length]));
            }
            write_all(&storage, records.iter().map(|(key, record)| (PARTITION, key.clone(), record.clone())).collect());
            expected.extend(records);
        }
        storage.close();
    }
    expected
}

/// The files under a directory that are not empty, with their lengths.
fn files(directory: &Path) -> Vec<(PathBuf, u64)> {
    let not_empty = |(path, entry)| match entry {
        Entry::File { length, .. } if length > 0 => Some((directory.join(path), length)),
        _ => None,
    };
    list(directory, Path::new("")).expect("listed").into_iter().filter_map(not_empty).collect()
}

/// Flips a bit in a random file or truncates it, favouring the large log and table files.
fn corrupt_random_file(dir: &Path, random: &mut Random) -> String {
    let mut files = files(dir);
    files.sort();
    let any = usize::try_from(random.below(files.len() as u64 * 4)).expect("few");
    let large: Vec<_> = files.iter().filter(|(_, bytes)| *bytes > 100_000).collect();
    let path = files.get(any).unwrap_or(large[any % large.len()]).0.clone();
    let mut bytes = std::fs::read(&path).expect("file");
    // Skip the zeros after the last write.
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
    let at = usize::try_from(random.below(used as u64)).expect("an index");
    let what = if random.below(4) == 0 {
        bytes.truncate(at);
        "cut off at"
    } else {
        bytes[at] ^= 1 << random.below(8);
        "flipped at"
    };
    std::fs::write(&path, bytes).expect("file");
    format!("{} {what} {at} of {used}", path.display())
}

fn classify_corruption(config: StorageConfig, expected: &BTreeMap<Key, Record>, what: &str) -> CorruptionOutcome {
    let storage = match Storage::open(config) {
        Ok(storage) => storage,
        Err(OpenError::Damaged { .. }) => return CorruptionOutcome::DoesNotOpen,
        Err(other) => panic!("{what}: {other}"),
    };
    let (mut refused, mut wrong) = (0, Vec::new());
    for (key, record) in expected {
        match read(&storage, key) {
            Ok(found) if found.as_ref() == Some(record) => {}
            Ok(found) => wrong.push((key, found.map(|found| found.stamp))),
            Err(_) => refused += 1,
        }
    }
    let scrubbed = scrub(&storage);
    let noticed = !matches!(scrubbed, Ok(ScrubReport { lost: false, damaged: 0, .. }));
    assert!(wrong.is_empty() || noticed, "{what}: {wrong:?} in silence");
    assert!(refused == 0 || noticed, "{what}: {refused} refused, and a scrub finds nothing");
    match (refused, noticed) {
        (0, false) => CorruptionOutcome::Harmless,
        (0, true) => CorruptionOutcome::Scrubbed,
        _ => CorruptionOutcome::Refused,
    }
}

/// Corrupts copies of a store and counts the outcomes. A `large` store has several segments or tables.
fn run(engine: &Engine, large: bool, rounds: u64, random: &mut Random) -> BTreeMap<CorruptionOutcome, u32> {
    let original = tempfile::tempdir().expect("folder");
    let (batches, longest) = if large { (40, 400_000) } else { (10, 12_000) };
    let expected = fill(&config(engine, original.path()), batches, longest);
    let bytes: u64 = files(original.path()).iter().map(|(_, bytes)| bytes).sum();
    assert_eq!(bytes > 2 * (16 << 20), large, "{bytes} bytes");
    let mut outcomes = BTreeMap::new();
    for round in 0..rounds {
        let copy = copy_data_dir(original.path());
        let what = format!("round {round}: {}", corrupt_random_file(&copy.path().join(engine.name()), random));
        *outcomes.entry(classify_corruption(config(engine, copy.path()), &expected, &what)).or_insert(0) += 1;
    }
    outcomes
}

/// The engine's recovery finds corruption in the last segment. In an older one, only a read of the record does.
#[test]
fn every_flipped_bit_and_truncation_is_harmless_or_noticed() {
    let rounds: u64 = std::env::var("KVSTORE_BIT_FLIPS").ok().and_then(|text| text.parse().ok()).unwrap_or(12);
    let mut random = Random(11 + testkit::search::first_seed());
    for engine in &Engine::ON_DISK {
        for large in [true, false] {
            let outcomes = run(engine, large, rounds / 2, &mut random);
            assert!(outcomes.keys().any(|outcome| *outcome != CorruptionOutcome::Harmless), "{outcomes:?}");
            println!("{}, large: {large}, {} rounds: {outcomes:?}", engine.name(), rounds / 2);
        }
    }
}
