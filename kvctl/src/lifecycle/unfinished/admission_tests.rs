//! The result of every operation for every combination of markers, as release 0.7.0 gives it.

use super::*;
use crate::roll::change::RollChange;
use crate::roll::journal::JournalOptions;
use crate::state::aws::RepairRecord;

/// The columns are: no roll, a restart, settings, a replacement, and a journal that cannot be read. A number is the exit
/// code of a refusal.
const ANSWERS: [(Operation, [&str; 5]); 11] = [
    (Operation::ResumeSettings, ["proceed", "proceed", "resume", "proceed", "13"]),
    (Operation::RollSettings, ["proceed", "13", "13", "13", "13"]),
    (Operation::ReplaceInstances, ["proceed", "13", "13", "resume", "13"]),
    (Operation::InspectForRepair, ["proceed", "13", "13", "proceed", "13"]),
    (Operation::Repair, ["proceed", "13", "13", "proceed", "13"]),
    (Operation::Restart, ["proceed", "13", "13", "13", "13"]),
    (Operation::Preview, ["proceed", "proceed", "proceed", "proceed", "13"]),
    (Operation::Resume, ["2", "resume", "resume", "13", "13"]),
    (Operation::Abandon, ["2", "resume", "resume", "resume", "13"]),
    (Operation::StopNode, ["proceed", "13", "13", "13", "13"]),
    (Operation::StartNode, ["proceed", "proceed", "proceed", "13", "13"]),
];

/// Returns each combination of markers, with its column in [`ANSWERS`].
fn all_states() -> Vec<(usize, Unfinished)> {
    let journal = RollJournal::new(
        "id".to_owned(),
        "noon".to_owned(),
        RollChange::default(),
        JournalOptions::default(),
        Vec::new(),
    );
    let saved = |kind| Some(Ok(SavedRoll { kind, journal: journal.clone() }));
    let unreadable = Some(Err(CommandError::new(Exit::Refused, "unreadable").hint("see: kvctl node list")));
    let rolls = [None, saved(RollKind::Restart), saved(RollKind::Settings), saved(RollKind::Replacement), unreadable];

    let mut states = Vec::new();
    for (column, roll) in rolls.into_iter().enumerate() {
        for bits in 0..=u8::MAX {
            let has = |bit: u8| bits & (1 << bit) != 0;
            let nodes = has(2).then(|| "b1".parse().expect("a name")).into_iter().collect();
            let unfinished = Unfinished {
                restore: Default::default(),
                roll: roll.clone(),
                repairs: RepairRecord { is_down: has(0), is_refreshing: has(1), unfinished: nodes },
                has_node_change: has(3),
                is_first_start: has(4),
                unreadable_record: has(5).then(|| "daemon.json".to_owned()),
                has_pending_jobs: has(6),
                has_undelivered_credentials: has(7),
            };
            states.push((column, unfinished));
        }
    }
    states
}

#[test]
fn every_combination_of_markers_gets_the_released_answer() {
    for (column, unfinished) in all_states() {
        for (operation, answers) in ANSWERS {
            let is_off = unfinished.repairs.is_down || unfinished.is_first_start;
            let is_person_at_work = match operation {
                Operation::InspectForRepair => is_off,
                Operation::Repair => is_off || unfinished.has_node_change,
                _ => false,
            };
            let expected = if is_person_at_work { "13" } else { answers[column] };

            let answer = match admit(operation, &unfinished) {
                Ok(Admission::Proceed) => "proceed".to_owned(),
                Ok(Admission::Resume(_)) => "resume".to_owned(),
                Err(refusal) => {
                    assert!(refusal.hints().concat().contains("kvctl "), "{operation:?} names no command: {refusal:?}");
                    (refusal.exit() as u8).to_string()
                }
            };
            assert_eq!(answer, expected, "{operation:?} with {unfinished:?}");
        }
    }
}

#[test]
fn every_marker_has_a_notice_whose_advice_is_admitted() {
    let advised =
        [("--resume", Operation::Resume), ("--abandon", Operation::Abandon), ("--repair-only", Operation::Repair)];
    for (index, (_, unfinished)) in all_states().into_iter().enumerate() {
        let notices = unfinished.notices();
        assert_eq!(notices.is_empty(), index == 0, "{unfinished:?}");
        for notice in notices {
            for (_, operation) in advised.iter().filter(|(flag, _)| notice.advice.contains(flag)) {
                assert!(admit(*operation, &unfinished).is_ok(), "{notice:?} with {unfinished:?}");
            }
        }
    }
}
