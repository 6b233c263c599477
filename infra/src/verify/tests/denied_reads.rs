//! Denies each read of `verify` in turn, for every seeded defect. What fails with all reads must never pass with fewer.

use std::collections::BTreeSet;

use super::fixture::VerifyFixture;
use super::{SeededDefect, defects, fixture_with_edits, on_sample};
use crate::observed::UnreadableKinds;
use crate::resource::Kind;
use crate::verify::check::Topic;
use crate::verify::finding::VerifyVerdict;
use crate::verify::snapshot::{Snapshot, SnapshotQuery, UnseenQuery};
use crate::verify::verify;

/// Only one in this many defects is tested, unless `KVSTORE_DEEP=1` is set.
const SAMPLE_STRIDE: usize = 32;

fn deny_kind(snapshot: &mut Snapshot, kind: Kind) {
    snapshot.observed.found.retain(|found| found.kind() != kind);
    let (action, reason) = (format!("Describe {kind}"), "denied".to_owned());
    snapshot.observed.unseen.push(UnreadableKinds { kinds: vec![kind], action, reason, permission: true });
}

/// Leaves the snapshot as the provider does. That records no denial that cannot matter.
fn deny_query(snapshot: &mut Snapshot, query: SnapshotQuery) {
    let around = &mut snapshot.surroundings;
    let is_recorded = match query {
        SnapshotQuery::Interfaces => around.interfaces.take().is_some(),
        SnapshotQuery::Groups => around.groups.take().is_some(),
        SnapshotQuery::PrefixLists => around.prefix_lists.take().is_some(),
        SnapshotQuery::Neighbours => around.neighbours.take().is_some(),
        SnapshotQuery::TargetHealth => around.target_health.take().is_some(),
        SnapshotQuery::Buckets => around.buckets.take().is_some(),
        SnapshotQuery::TargetGroups => {
            around.target_groups.take().is_some() && around.may_have_foreign_balancer(&snapshot.observed)
        }
    };
    let (action, reason) = (format!("Describe {query:?}"), "denied".to_owned());
    around.unseen.extend(is_recorded.then_some(UnseenQuery { query, action, reason }));
}

/// Returns the snapshot once without each read.
fn with_each_read_denied(snapshot: &Snapshot, kinds: &BTreeSet<Kind>) -> Vec<(String, Snapshot)> {
    let edited = |edit: &dyn Fn(&mut Snapshot)| {
        let mut copy = snapshot.clone();
        edit(&mut copy);
        copy
    };
    let by_kind = kinds.iter().map(|kind| (kind.to_string(), edited(&|copy| deny_kind(copy, *kind))));
    let by_query = SnapshotQuery::ALL.map(|query| (format!("{query:?}"), edited(&|copy| deny_query(copy, query))));
    by_kind.chain(by_query).collect()
}

/// Returns the number of failing topics, and a line for each read without which one of them passes.
fn wrong_passes(SeededDefect { line, edits, .. }: &SeededDefect) -> (usize, Vec<String>) {
    let VerifyFixture { network, desired, snapshot } = &fixture_with_edits(edits);
    let verdict = |snapshot: &Snapshot, topics: &BTreeSet<Topic>| verify(network, desired, snapshot, topics).verdict;
    let failing: Vec<Topic> =
        Topic::ALL.into_iter().filter(|topic| verdict(snapshot, &[*topic].into()) == VerifyVerdict::Fail).collect();

    let mut wrong = Vec::new();
    if !failing.is_empty() && verdict(snapshot, &Topic::ALL.into()) != VerifyVerdict::Fail {
        wrong.push(format!("{line}\n  fails {failing:?}, but not all topics together"));
    }
    for (read, denied) in with_each_read_denied(snapshot, &desired.iter().map(|one| one.key.kind).collect()) {
        let passing = failing.iter().filter(|topic| verdict(&denied, &[**topic].into()) == VerifyVerdict::Pass);
        wrong.extend(passing.map(|topic| format!("{line}\n  passes {topic} without {read}")));
    }
    (failing.len(), wrong)
}

#[test]
fn no_seeded_defect_passes_when_a_read_is_denied() {
    let defects: Vec<SeededDefect> = defects().filter(|defect| !defect.expected.is_empty()).collect();
    let (failing_counts, wrong): (Vec<usize>, Vec<Vec<String>>) =
        on_sample(&defects, SAMPLE_STRIDE, wrong_passes).into_iter().unzip();

    assert!(wrong.concat().is_empty(), "{}", wrong.concat().join("\n"));
    assert!(failing_counts.iter().sum::<usize>() > failing_counts.len());
}
