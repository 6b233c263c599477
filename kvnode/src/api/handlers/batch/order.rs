//! Sorts the operations of a batch into rounds, so that those on one key run in their order.
//!
//! Most batches name each key once, and so are one round.

use std::borrow::Cow;
use std::collections::HashMap;

use crate::api::key_text;
use crate::api::types::BatchOperation;

/// An operation, and its place in the batch.
pub(super) struct PlacedOperation {
    pub(super) index: usize,
    /// The index of the last write to the same key before it.
    pub(super) after_write: Option<usize>,
    pub(super) operation: BatchOperation,
}

/// The operations on one key so far.
#[derive(Default, Clone, Copy)]
struct KeyHistory {
    /// The first round after the last write.
    read_round: usize,
    /// The first round after the last read or write.
    write_round: usize,
    last_write: Option<usize>,
}

/// Returns the rounds. The operations of a round may run concurrently, and are in request order.
pub(super) fn into_rounds(operations: Vec<BatchOperation>) -> Vec<Vec<PlacedOperation>> {
    let mut histories: HashMap<Cow<'_, [u8]>, KeyHistory> = HashMap::with_capacity(operations.len());
    let mut places = Vec::with_capacity(operations.len());
    for (index, operation) in operations.iter().enumerate() {
        // A key has several spellings. One that cannot be decoded fails its operation anyway.
        let key = key_text::decode(crate::api::handlers::scope::operation_key(operation).as_bytes());
        let history = histories.entry(key.unwrap_or_default()).or_default();
        if matches!(operation, BatchOperation::Get { .. }) {
            places.push((history.read_round, history.last_write));
            history.write_round = history.read_round + 1;
        } else {
            places.push((history.write_round, history.last_write));
            let next_round = history.write_round + 1;
            *history = KeyHistory { read_round: next_round, write_round: next_round, last_write: Some(index) };
        }
    }

    let mut rounds = vec![Vec::with_capacity(operations.len())];
    for ((index, operation), (round, after_write)) in operations.into_iter().enumerate().zip(places) {
        rounds.resize_with(rounds.len().max(round + 1), Vec::new);
        rounds[round].push(PlacedOperation { index, after_write, operation });
    }
    rounds
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every batch of six gets and deletes on two keys, one of which has two spellings.
    #[test]
    fn conflicting_operations_run_in_order_and_others_as_early_as_possible() {
        for code in 0..6_usize.pow(6) {
            let choices: Vec<usize> = (0..6).map(|place| code / 6_usize.pow(place) % 6).collect();
            let is_write = |index: usize| choices[index] >= 3;
            let is_same_key = |one: usize, other: usize| (choices[one] % 3 == 2) == (choices[other] % 3 == 2);
            let operations = (0..6).map(|index| {
                let key = ["a", "%61", "b"][choices[index] % 3].to_owned();
                if is_write(index) {
                    BatchOperation::Delete { key, if_match: None, operation: None }
                } else {
                    BatchOperation::Get { key }
                }
            });

            let mut round_of = [None; 6];
            for (round, operations) in into_rounds(operations.collect()).into_iter().enumerate() {
                for PlacedOperation { index, after_write, .. } in operations {
                    let earlier = (0..index).filter(|other| is_same_key(index, *other));
                    let conflicts = earlier.clone().filter(|other| is_write(index) || is_write(*other));
                    let expected = conflicts.map(|other| round_of[other].expect("it ran before") + 1).max();
                    assert_eq!(round, expected.unwrap_or(0), "{choices:?}");
                    assert_eq!(after_write, earlier.filter(|other| is_write(*other)).max(), "{choices:?}");
                    round_of[index] = Some(round);
                }
            }
            assert!(round_of.iter().all(Option::is_some), "{choices:?}");
        }
    }
}
