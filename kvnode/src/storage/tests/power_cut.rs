//! Simulates power cuts on real log and engine files, by mixing their synced and unsynced contents page by page.
//!
//! Until a sync returns, the kernel may have written any subset of the pages that changed, in any order, and the
//! new length or not. Each round takes such a subset at random, opens it, and finds every acknowledged record
//! whole and every later one whole or absent. More rounds: `KVSTORE_POWER_CUTS=200 cargo test power_cut`.

use std::collections::BTreeMap;

use super::*;

const PAGE: usize = 4096;

/// A small generator: the rounds must be the same on every machine.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// Returns one possible file after a power cut. Each page is old or new, with a random bias.
fn mix_old_and_new_pages(before: &[u8], after: &[u8], random: &mut Random) -> Vec<u8> {
    let bias = random.below(101);
    let length = if random.below(4) == 0 { before.len().min(after.len()) } else { after.len() };
    let mut mixed = vec![0; length];
    for (index, page) in mixed.chunks_mut(PAGE).enumerate() {
        let source = if random.below(100) < bias { after } else { before };
        let at = index * PAGE;
        let old = source.get(at..source.len().min(at + page.len())).unwrap_or_default();
        page[..old.len()].copy_from_slice(old);
    }
    mixed
}

fn batch(round: u64, random: &mut Random) -> Vec<(PartitionId, Key, Record)> {
    // Some rounds are a single small write, some a batch of small ones, some hold long values; all are one batch.
    let (count, longest) = [(1, 1000), (100, 1500), (20, 40_000)][usize::try_from(random.below(3)).unwrap()];
    let length = |random: &mut Random| usize::try_from(random.below(longest)).unwrap();
    let fill = u8::try_from(round % 251).unwrap();
    let mut records = BTreeMap::new();
    for _ in 0..count {
        let name = key(&format!("key-{}", random.below(3000)));
        records.entry(name).or_insert_with(|| value(round, vec![fill; length(random)]));
    }
    records.into_iter().map(|(key, record)| (PARTITION, key, record)).collect()
}

pub(super) fn write_all(storage: &Storage, records: Vec<(PartitionId, Key, Record)>) {
    let (sender, receiver) = channel();
    storage.write_many(records, move |outcome| sender.send(outcome).unwrap_or_default());
    assert_eq!(receiver.recv_timeout(COMPLETION_TIMEOUT), Ok(Ok(())));
}

#[test]
fn every_mix_of_old_and_new_pages_keeps_what_was_acknowledged() {
    Engine::ON_DISK.iter().for_each(cut_power);
}

fn cut_power(engine: &Engine) {
    let rounds: u64 = std::env::var("KVSTORE_POWER_CUTS").ok().and_then(|text| text.parse().ok()).unwrap_or(4);
    let dir = tempfile::tempdir().expect("folder");
    let config = |dir: &Path| on_disk_config(engine, dir);
    let storage = Storage::open(config(dir.path())).expect("opens");
    let mut random = Random(7 + testkit::search::first_seed());
    let mut acknowledged: BTreeMap<Key, Record> = BTreeMap::new();
    // Nearly a segment, so that the rounds soon cross into the next.
    for round in 0..150 {
        let records = batch(round + 1, &mut random);
        acknowledged.extend(records.iter().map(|(_, key, record)| (key.clone(), record.clone())));
        write_all(&storage, records);
    }
    let engine_file = if matches!(engine, Engine::Sled) { "sled/db" } else { "fjall/db/0.jnl" };
    let wal = &storage.shared().disk.as_ref().expect("on disk").wal;
    for round in 0..rounds {
        wal.flush_all().expect("flushed");
        let mut cut = copy_data_dir(dir.path());
        let records = batch(1000 + round, &mut random);
        write_all(&storage, records.clone());
        let mut files = ["0.log", "1.log"].map(|name| format!("{}/open/{name}", engine.name())).to_vec();
        // Every other cut comes after the acknowledgement, while the engine takes the rows.
        if round % 2 == 1 {
            acknowledged.extend(records.iter().map(|(_, key, record)| (key.clone(), record.clone())));
            cut = copy_data_dir(dir.path());
            wal.flush_rows_only();
            files = vec![engine_file.to_owned()];
            let next_journal = dir.path().join("fjall/db/1.jnl");
            assert!(!next_journal.exists(), "round {round}: fjall has left the journal that this test tears");
        }
        for file in files {
            let [before, after] = [cut.path(), dir.path()].map(|it| std::fs::read(it.join(&file)).unwrap_or_default());
            std::fs::write(cut.path().join(file), mix_old_and_new_pages(&before, &after, &mut random))
                .expect("written");
        }
        let survivor = Storage::open(config(cut.path()))
            .unwrap_or_else(|error| panic!("{}, round {round}: {error}", engine.name()));
        let later: BTreeMap<Key, Record> = records.into_iter().map(|(_, key, record)| (key, record)).collect();
        for (key, record) in &acknowledged {
            let found = read(&survivor, key).expect("readable").expect("acknowledged");
            assert!(found == *record || later.get(key) == Some(&found), "round {round}: {found:?} for {record:?}");
        }
        let scrubbed = scrub(&survivor).expect("readable");
        assert!(!scrubbed.lost && scrubbed.damaged == 0, "round {round}: {scrubbed:?}");
        survivor.close();
        acknowledged.extend(later);
    }
}
