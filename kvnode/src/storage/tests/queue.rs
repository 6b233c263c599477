//! Clients, hints and maintenance each have their own room in the commit queue, and a burst of hints delays no client.
//!
//! The tests hold the syncs, so that everything that they submit stays in the queue.

use protocol::id::NodeId;

use super::*;
use crate::storage::KeyChange;
use crate::storage::commit::queue::{CommitCallback, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS};

const TARGET: NodeId = NodeId::from_bits(42);
const VALUE_BYTES: usize = 1000;
/// The number of writes that fit into the clients' share.
const ROOM: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Put,
    Batch,
    Hint,
    /// Delivered hints, a repair or a state transfer.
    Transfer,
}

const SOURCES: [Source; 4] = [Source::Put, Source::Batch, Source::Hint, Source::Transfer];

impl Source {
    /// Submits a record under a new key, and returns whether the queue took it.
    fn submit(self, storage: &Storage) -> bool {
        let queued_before = storage.statistics().queued_writes;
        let key = key(&queued_before.to_string());
        let record = value(1, vec![7; VALUE_BYTES]);
        match self {
            Self::Put => storage.write(PARTITION, &key, &record, WriteOrigin::Client, drop),
            Self::Batch => storage.change_all(vec![(PARTITION, key, KeyChange::Write(record))], drop),
            Self::Hint => storage.add_hint(TARGET, PARTITION, &key, &record),
            Self::Transfer => storage.write_many(vec![(PARTITION, key, record)], drop),
        }
        storage.statistics().queued_writes > queued_before
    }

    /// Returns how many records the queue must take, after these other sources have filled it.
    fn expected_room(self, earlier: &[Self]) -> u64 {
        match self {
            _ if earlier.contains(&self) => 0,
            Self::Put if earlier.contains(&Self::Batch) => 0,
            Self::Batch if earlier.contains(&Self::Put) => 0,
            Self::Hint => 2 * ROOM,
            Self::Put | Self::Batch | Self::Transfer => ROOM,
        }
    }
}

/// Fills the queue from each source in turn, and returns how many records it took from each.
fn fill_in_turn(limits: &StorageConfig, sources: &[Source]) -> Vec<u64> {
    let memory = MemoryStore::new();
    let config = StorageConfig { engine: Engine::Memory(memory.clone()), ..limits.clone() };
    let storage = Storage::open(config).expect("opens");

    memory.hold_syncs(true);
    let fill = |source: &Source| (0..3 * ROOM).filter(|_| source.submit(&storage)).count() as u64;
    let accepted: Vec<u64> = sources.iter().map(fill).collect();
    memory.hold_syncs(false);
    storage.close();

    let statistics = storage.statistics();
    let hints = storage.hint_counts().get(&TARGET).map_or(0, |hints| hints.count);
    assert_eq!(statistics.records + hints, accepted.iter().sum::<u64>(), "all that was accepted is stored");
    assert_eq!((statistics.queued_writes, statistics.queued_bytes), (0, 0));
    accepted
}

#[test]
fn each_source_keeps_its_room_whatever_else_fills_the_queue() {
    let room = usize::try_from(ROOM).unwrap();
    let defaults = StorageConfig::in_memory(MemoryStore::new());
    let limited_by_writes = StorageConfig { queue_writes: room, ..defaults.clone() };
    let limited_by_bytes = StorageConfig { queue_bytes: room * (VALUE_BYTES + 100), ..defaults };

    for limits in [limited_by_writes, limited_by_bytes] {
        for combination in 0..4 * 4 * 4 {
            let sources = [combination / 16, combination / 4 % 4, combination % 4].map(|index| SOURCES[index]);
            let expected = [0, 1, 2].map(|turn| sources[turn].expected_room(&sources[..turn]));
            assert_eq!(fill_in_turn(&limits, &sources), expected, "{sources:?}");
        }
    }
}

/// Submits an operation, and returns the receiver for the number of hints that are durable when it succeeds.
fn hints_at_completion(storage: &Storage, submit: impl FnOnce(CommitCallback)) -> Receiver<Result<u64, WriteError>> {
    let (sender, receiver) = channel();
    let storage = storage.clone();
    submit(Box::new(move |outcome| {
        let durable = storage.hint_counts().get(&TARGET).map_or(0, |hints| hints.count);
        sender.send(outcome.map(|()| durable)).unwrap_or_default();
    }));
    receiver
}

/// Fills the hints' share with `hints` values, and submits a barrier and then a client's write behind them.
fn check_burst(hints: usize, value_bytes: usize) {
    let memory = MemoryStore::new();
    let config = StorageConfig { queue_writes: hints / 2, ..StorageConfig::in_memory(memory.clone()) };
    let storage = Storage::open(config).expect("opens");
    let record = value(1, vec![7; value_bytes]);

    memory.hold_syncs(true);
    for number in 0..hints {
        storage.add_hint(TARGET, PARTITION, &key(&number.to_string()), &record);
    }
    let settled = hints_at_completion(&storage, |done| storage.settle(done));
    let put = |done| storage.write(PARTITION, &key("client"), &value(1, "v"), WriteOrigin::Client, done);
    let written = hints_at_completion(&storage, put);
    memory.hold_syncs(false);

    let hints_ahead = written.recv_timeout(COMPLETION_TIMEOUT).expect("a completion").expect("the write succeeds");
    // The write waits for the batch whose sync was held and for its own, and hints get half of each.
    let one_batch = MAX_BATCH_OPERATIONS.min(MAX_BATCH_BYTES / value_bytes);
    assert!(hints_ahead <= one_batch as u64, "the write waited for {hints_ahead} hints");
    assert_eq!(settled.recv_timeout(COMPLETION_TIMEOUT), Ok(Ok(hints as u64)));
    assert_eq!(storage.hint_counts()[&TARGET].dirty, []);
    storage.close();
}

#[test]
fn client_write_overtakes_a_full_queue_of_hints_and_settle_waits_for_them() {
    check_burst(2 * MAX_BATCH_OPERATIONS, 1);
    check_burst(32, MAX_BATCH_BYTES / 16);
}
