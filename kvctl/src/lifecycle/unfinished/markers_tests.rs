//! The loader reports every combination of marker files, whichever provider has written them.

use std::fs;

use super::*;
use crate::roll::change::RollChange;
use crate::roll::journal::JournalOptions;

fn empty_dir(root: &tempfile::TempDir) -> ClusterDir {
    let dir = ClusterDir::new(root.path(), &"shop".parse().expect("a name"));
    ClusterDir::ensure_dir(dir.root()).expect("a directory");
    dir
}

fn notice_kinds(unfinished: &Unfinished) -> Vec<&'static str> {
    unfinished.notices().iter().map(|notice| notice.kind).collect()
}

#[test]
fn no_marker_is_omitted() {
    for bits in 0..32 {
        let has = |bit: u8| bits & (1 << bit) != 0;
        let root = tempfile::tempdir().expect("a directory");
        let dir = empty_dir(&root);
        let files = [
            dir.root().join("daemon.json"),
            hosts::target_spec_file(&dir),
            dir.root().join("transition.json"),
            dir.root().join("jobs-pending"),
            dir.root().join("undelivered"),
        ];
        for (_, file) in (0..).zip(files).filter(|(bit, _)| has(*bit)) {
            fs::write(file, "tokens\n").expect("written");
        }

        let kinds = [("record", has(0)), ("up", has(1) || has(2)), ("jobs", has(3)), ("delivery", has(4))];
        let expected: Vec<&str> = kinds.into_iter().filter_map(|(kind, is_marked)| is_marked.then_some(kind)).collect();
        assert_eq!(notice_kinds(&Unfinished::load(&dir)), expected, "{bits:05b}");
    }
}

#[test]
fn a_complete_down_leaves_the_other_marks_of_the_record() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = empty_dir(&root);
    let repairs = RepairRecord { is_down: true, is_refreshing: true, ..RepairRecord::default() };
    let record = DaemonRecord { is_first_start: true, repairs, ..DaemonRecord::default() };
    fs::write(dir.root().join(DAEMON_FILE), serde_json::to_vec(&record).expect("JSON")).expect("written");

    assert_eq!(notice_kinds(&Unfinished::load(&dir)), ["down", "repair"]);
    assert_eq!(notice_kinds(&Unfinished::load(&dir).apart_from_down()), ["up", "repair"]);
}

#[test]
fn a_replacement_is_stored_as_earlier_releases_read_it() {
    let kind_of = |id: &str| {
        let (change, options) = (RollChange::default(), JournalOptions::default());
        RollKind::decode(&RollJournal::new(id.to_owned(), "noon".to_owned(), change, options, Vec::new()))
    };
    assert_eq!(RollKind::replacement_id("7"), "replace-7");
    assert_eq!(["replace-7", "7"].map(kind_of), [RollKind::Replacement, RollKind::Restart]);
}
