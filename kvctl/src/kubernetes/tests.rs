//! Tests of the Jobs' decisions in states that are hard to reach on purpose.
//!
//! `infra/kubernetes/tests` runs the Jobs themselves against a real control plane.

use kvnode_api::tokens::{Entry, TokenHash};
use kvnode_api::types::{Condition, RingChangeDocument, RingDocument};
use serde_json::{Value, json};

use super::observe::{ObservedPod, ObservedRelease, is_of_other_store};
use super::preflight::check_volumes;
use super::record::ReleaseRecord;
use super::release::{Backups, Dependency, Release};
use super::steps::{
    Step, cancels_growth, check_first_installation, next_rollout_step, next_shrink_step, next_startup_step,
};
use super::token_file::{TokenSecrets, next_entries};
use crate::error::CommandError;
use crate::nodes::forecast::tests::{change, ring};

const THREE: &[&str] = &["a0", "b0", "c0"];
const FOUR: &[&str] = &["a0", "b0", "c0", "d0"];

fn release(nodes: &[&str]) -> Release {
    Release {
        nodes: nodes.iter().map(ToString::to_string).collect(),
        replicas: 3,
        partitions: 16,
        ..Release::default()
    }
}

/// A healthy ring of `members`, with running `pods`.
fn cluster(members: &[&str], pods: &[&str]) -> ObservedRelease {
    let (ring, _) = ring(&[members]);
    let pod = |name: &&str| ObservedPod {
        name: (*name).to_owned(),
        is_running: true,
        is_ready: members.contains(name),
        ring: Some(ring.clone()),
        ..ObservedPod::default()
    };
    ObservedRelease {
        record: ReleaseRecord { desired: Some(release(pods).nodes), ring: Some((&ring).into()) },
        pods: pods.iter().map(pod).collect(),
        is_reconciled: true,
        is_copying: false,
        conditions: Some(Vec::new()),
    }
}

fn edit_rings(observed: &mut ObservedRelease, edit: impl Fn(&mut RingDocument)) {
    observed.pods.iter_mut().filter_map(|pod| pod.ring.as_mut()).for_each(edit);
}

fn condition(kind: &str, node: &str) -> Option<Vec<Condition>> {
    let conditions = json!([{
        "kind": kind, "severity": "warning", "node": node, "summary": format!("{kind} {node}"), "cause": "", "since": "",
        "advice": {"action": "", "commands": []},
    }]);
    serde_json::from_value(conditions).expect("conditions")
}

#[track_caller]
fn check(step: Result<Step<'_>, CommandError>, expected: &str) {
    let text = match step {
        Ok(Step::Wait(reason)) => format!("wait: {reason}"),
        Ok(Step::Evict(pod)) => format!("evict {}", pod.name),
        Ok(Step::Delete(pod)) => format!("delete {}", pod.name),
        Ok(Step::ChangeRing { add, remove }) => format!("add [{}], remove [{}]", add.join(" "), remove.join(" ")),
        Ok(step) => format!("{step:?}"),
        Err(error) => format!("refuse: {}", error.message()),
    };
    assert!(text.starts_with(expected), "expected {expected:?}, got {text:?}");
}

#[test]
fn a_pod_is_evicted_only_while_all_others_serve() {
    let check_with = |edit: fn(&mut ObservedRelease), expected| {
        let mut observed = cluster(THREE, THREE);
        observed.pods[..2].iter_mut().for_each(|pod| pod.is_outdated = true);
        edit(&mut observed);
        check(next_rollout_step(&release(THREE), &observed), expected);
    };
    check_with(|_| {}, "evict a0");
    check_with(|it| it.pods[1].is_ready = false, "evict b0");
    check_with(|it| it.conditions = condition("node_unreachable", "b0"), "evict b0");
    check_with(|it| it.conditions = condition("other", "c0"), "evict a0");
    check_with(|it| it.pods[2].is_ready = false, "wait: c0 is not ready");
    check_with(|it| it.pods[2].ring = None, "wait: c0 is not up");
    check_with(|it| it.pods[0].is_terminating = true, "wait: a0 is stopping");
    check_with(|it| it.pods.truncate(2), "wait: the pod c0 does not exist");
    check_with(|it| it.conditions = condition("node_down", "c0"), "wait: node_down c0");
    check_with(|it| it.conditions = condition("disk_full", "c0"), "wait: disk_full c0");
    check_with(|it| it.conditions = None, "wait: no node reports");
    check_with(|it| it.is_reconciled = false, "wait: Kubernetes");
    check_with(|it| it.pods.iter_mut().for_each(|pod| pod.is_ready = false), "wait: a0 is not ready");
    check_with(|it| it.pods.iter_mut().for_each(|pod| (pod.is_ready, pod.is_running) = (false, false)), "delete a0");
    check_with(|it| it.pods.iter_mut().for_each(|pod| pod.is_outdated = false), "Done");
}

#[test]
fn a_release_bootstraps_only_once() {
    let mut observed = cluster(THREE, THREE);
    edit_rings(&mut observed, |ring| (ring.epoch, ring.cluster) = (0, None));
    check(next_rollout_step(&release(THREE), &observed), "refuse: this release had a cluster");
    observed.record.ring = None;
    check(next_rollout_step(&release(THREE), &observed), "Bootstrap");
    observed.pods[2].ring = None;
    check(next_rollout_step(&release(THREE), &observed), "wait: c0 is not up");
    observed.pods[2].ring = Some(ring(&[THREE]).0);
    check(next_rollout_step(&release(THREE), &observed), "Record");
}

#[test]
fn only_the_named_cluster_is_replaced_and_only_if_all_volumes_are_empty() {
    let backups = Some(Backups { location: "s3://vault/kv".to_owned(), restore_job: "kv-restore".to_owned() });
    let mut values = Release { start_empty: "beef".to_owned(), backups, ..release(THREE) };
    let mut observed = cluster(THREE, THREE);
    edit_rings(&mut observed, |ring| (ring.epoch, ring.cluster) = (5, Some("f00d".to_owned())));
    observed.record.ring = observed.pods[0].ring.as_ref().map(Into::into);
    let outdated = observed.pods[0].ring.clone().map(|ring| RingDocument { epoch: 4, ..ring });
    check(next_rollout_step(&Release { start_empty: "f00d".to_owned(), ..release(THREE) }, &observed), "Done");
    edit_rings(&mut observed, |ring| (ring.epoch, ring.cluster) = (0, None));
    let refusal = next_rollout_step(&values, &observed).expect_err("another cluster is named").render();
    assert!(
        ["startEmpty=f00d", "s3://vault/kv", "cronjob/kv-restore"].iter().all(|it| refusal.contains(it)),
        "{refusal}"
    );
    values.start_empty = "f00d".to_owned();
    check(next_rollout_step(&values, &observed), "ForgetRing");
    observed.pods[0].ring = outdated;
    check(next_rollout_step(&values, &observed), "refuse: this release had a cluster, but its volumes are empty or");
}

#[test]
fn new_nodes_join_unless_a_later_revision_omits_them() {
    let mut observed = cluster(THREE, FOUR);
    check(next_rollout_step(&release(FOUR), &observed), "add [d0], remove []");
    observed.record.desired = Some(release(THREE).nodes);
    check(next_rollout_step(&release(FOUR), &observed), "wait: the last prepare Job");
}

#[test]
fn only_a_rollback_of_unfinished_growth_waits_for_the_previous_job() {
    assert!(cancels_growth(&release(THREE), &cluster(THREE, FOUR).record));
    assert!(!cancels_growth(&release(FOUR), &cluster(THREE, FOUR).record));
    assert!(!cancels_growth(&release(THREE), &cluster(FOUR, FOUR).record));
    assert!(!cancels_growth(&release(THREE), &ReleaseRecord::default()));
}

#[test]
fn a_volume_of_another_cluster_is_refused_and_can_be_rolled_back() {
    let mut observed = cluster(THREE, FOUR);
    observed.pods[3].ring = Some(RingDocument { cluster: Some("f00d".to_owned()), epoch: 99, ..ring(&[FOUR]).0 });
    check(next_rollout_step(&release(FOUR), &observed), "refuse: the volume of d0 belongs to cluster f00d");
    check(next_shrink_step(&release(THREE), &observed), "Done");
}

#[test]
fn pods_are_removed_only_after_their_data_has_moved() {
    let (smaller, mut observed) = (release(THREE), cluster(FOUR, FOUR));
    check(next_shrink_step(&smaller, &observed), "add [], remove [d0]");
    edit_rings(&mut observed, |ring| ring.change = Some(change(&[(0, "d0", "a0")], &["d0"])));
    check(next_shrink_step(&smaller, &observed), "AwaitTransfer");
    observed.conditions = condition("stalled", "a0");
    check(next_shrink_step(&smaller, &observed), "wait: stalled a0; before a rollback, run: kvctl ring abort");
    observed.is_copying = true;
    check(next_shrink_step(&smaller, &observed), "AwaitTransfer");
    observed.pods.iter_mut().for_each(|pod| pod.ring = None);
    check(next_shrink_step(&smaller, &observed), "wait: no node responds");
    check(next_shrink_step(&release(FOUR), &observed), "Done");
    observed.pods.clear();
    check(next_shrink_step(&smaller, &observed), "refuse: the ring has data on d0");
    let mut observed = cluster(THREE, FOUR);
    check(next_shrink_step(&smaller, &observed), "Done");
    observed.pods[3].is_ready = true;
    check(next_shrink_step(&smaller, &observed), "wait: d0 has not finished");
}

#[test]
fn a_rollback_reverses_an_aborted_removal() {
    let mut observed = cluster(FOUR, FOUR);
    edit_rings(&mut observed, |ring| ring.change = Some(RingChangeDocument { held: true, ..change(&[], &["d0"]) }));
    check(next_rollout_step(&release(FOUR), &observed), "add [d0], remove []");
}

#[test]
fn impossible_values_are_refused() {
    let observed = cluster(THREE, THREE);
    check(
        next_shrink_step(&release(&["a0", "b0", "x0"]), &observed),
        "refuse: these values would remove c0 and add x0",
    );
    check(next_shrink_step(&Release { partitions: 32, ..release(THREE) }, &observed), "refuse: the replicas and");
    check(next_rollout_step(&release(THREE), &cluster(FOUR, THREE)), "refuse: the ring has data on d0");
}

#[test]
fn a_running_release_cannot_be_renamed() {
    assert!(check_first_installation(&release(&["x0"]), &cluster(THREE, THREE).pods).is_err());
    assert!(check_first_installation(&release(THREE), &cluster(THREE, FOUR).pods).is_ok());
}

#[test]
fn another_store_has_another_name_and_another_path() {
    let dependency = Dependency { name: "kv".to_owned(), path: "kvstore".to_owned() };
    let values = Release { dependency: Some(dependency), ..release(THREE) };
    let is_other = |name, path| {
        let metadata = json!({"labels": {"kvstore/cluster": name}, "annotations": {"kvstore/dependency": path}});
        is_of_other_store(&values, &json!({"metadata": metadata}))
    };
    assert!(is_other("cache", "cache"));
    assert!(!is_other("renamed", "kvstore") && !is_other("kv", "alias"));
    assert!(!is_of_other_store(&values, &json!({"metadata": {}})));
}

#[test]
fn the_reconciler_starts_a_cluster_but_neither_evicts_nor_resizes() {
    check(next_startup_step(&release(FOUR), &cluster(THREE, FOUR)), "Done");
    let mut observed = cluster(THREE, THREE);
    observed.pods[0].is_outdated = true;
    check(next_startup_step(&release(THREE), &observed), "Done");
    edit_rings(&mut observed, |ring| (ring.epoch, ring.cluster) = (0, None));
    check(next_startup_step(&release(THREE), &observed), "refuse: this release had a cluster");
    observed.record.ring = None;
    check(next_startup_step(&release(THREE), &observed), "Bootstrap");
    observed.pods[0].is_ready = false;
    check(next_startup_step(&release(THREE), &observed), "delete a0");
    observed.record.desired = None;
    check(next_startup_step(&release(THREE), &observed), "wait: the last prepare Job");
}

#[test]
fn a_changed_claim_template_is_refused() {
    let set = |name: &str, size: &str, class: Option<&str>| {
        let claim = json!({"spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}}});
        json!({"metadata": {"name": name}, "spec": {"volumeClaimTemplates": [claim]}})
    };
    let upgrade = |from, to, class| {
        let objects = [("statefulsets".to_owned(), vec![set("kv-a", to, class)])].into();
        let existing = [set("cache-a", "7Gi", None), set("kv-a", to, class), set("kv-b", from, None)];
        check_volumes(&Release { objects, ..release(&["kv-a-0", "kv-b-0"]) }, &existing)
    };
    for (stored, written) in [("1Gi", "1024Mi"), ("1536Mi", "1.5Gi"), ("1181116006400m", "1.1Gi"), ("1500k", "1.5M")] {
        assert!(upgrade(stored, written, None).is_ok(), "{written}");
    }
    for (size, class) in [("2Gi", None), ("1G", None), ("1Gi", Some("fast"))] {
        let refusal = upgrade("1Gi", size, class).expect_err("a change").render();
        assert!(refusal.contains("size=1Gi") && refusal.contains("statefulsets kv-b --cascade=orphan"), "{refusal}");
    }
}

/// Updates `file` from specifications whose `secret` is the letter that the token repeats. Describes each entry.
fn update_tokens(file: &mut Vec<Entry>, specs: Value, now: u64) -> Vec<String> {
    let values = Release { tokens: serde_json::from_value(specs).expect("tokens"), ..Release::default() };
    let mut secrets = TokenSecrets::default();
    for (name, spec) in &values.tokens {
        secrets.problem = secrets.add(name, spec, &spec.source.secret.repeat(32)).err();
    }
    *file = next_entries(&values.tokens, &secrets, file, now).expect("entries");
    assert_eq!(next_entries(&values.tokens, &secrets, file, now).expect("entries"), *file);
    let describe = |entry: &Entry| {
        let letter = (b'a'..=b'z').find(|letter| TokenHash::of(&[*letter; 32]) == entry.hash).expect("a known token");
        let end = entry.terms().expires_at.map(|at| format!(" until {at}")).unwrap_or_default();
        format!("{} {}{end}", entry.owner(), char::from(letter))
    };
    file.iter().map(describe).collect()
}

fn token(letter: &str, grace: u64) -> Value {
    json!({"secret": letter, "generate": false, "role": "write", "graceSeconds": grace})
}

#[test]
fn a_replaced_token_works_until_its_grace_period_ends() {
    let mut file = Vec::new();
    let mut rotate = |letter, grace, now| update_tokens(&mut file, json!({"shop": token(letter, grace)}), now);
    assert_eq!(rotate("a", 100, 0), ["shop a"]);
    assert_eq!(rotate("b", 100, 10), ["shop b", "shop.previous a until 110"]);
    assert_eq!(rotate("c", 100, 20), ["shop c", "shop.previous b until 120", "shop.previous.previous a until 110"]);
    assert_eq!(rotate("c", 100, 110), ["shop c", "shop.previous b until 120"]);
    assert_eq!(rotate("b", 100, 111), ["shop b", "shop.previous c until 211"]);
    assert_eq!(rotate("b", 0, 112), ["shop b"]);
    assert_eq!(["c", "d", "e", "f", "g", "h", "i"].map(|it| rotate(it, 100, 113).len()), [2, 3, 4, 5, 6, 7, 7]);
    assert!(update_tokens(&mut file, json!({}), 114).is_empty());
}

#[test]
fn an_unusable_secret_keeps_its_token_and_delays_no_revocation() {
    let mut file = Vec::new();
    let mut update = |specs| update_tokens(&mut file, specs, 0);
    assert_eq!(update(json!({"ops": token("a", 9), "shop": token("", 9)})), ["ops a"]);
    assert_eq!(update(json!({"ops": token("a", 9), "shop": token("b", 9)})), ["ops a", "shop b"]);
    assert_eq!(update(json!({"ops": token("b", 9), "shop": token("b", 9)})), ["ops a", "shop b"]);
    assert_eq!(update(json!({"shop": token("", 9)})), ["shop b"]);
}

#[test]
fn a_provided_token_is_trimmed_and_keeps_its_limits() {
    let spec = json!({
        "secret": "s", "generate": false, "role": "write", "prefix": "shop/", "expires": "2001-01-31", "rate": 5,
        "graceSeconds": u32::MAX,
    });
    let values = Release { tokens: serde_json::from_value(json!({"shop": spec})).expect("tokens"), ..release(THREE) };
    let mut secrets = TokenSecrets::default();
    let short = secrets.add("shop", &values.tokens["shop"], "password").expect_err("too short");
    assert!(short.message().contains("the Secret s"));
    let mut file = Vec::new();
    for letter in ["x", "y"] {
        secrets.add("shop", &values.tokens["shop"], &(letter.repeat(32) + "\n")).expect("a token");
        file = next_entries(&values.tokens, &secrets, &file, 0).expect("entries");
    }
    let line = |owner, letter| {
        format!("write {owner}@shop/ {} expires=2001-01-31T00:00:00Z rate=5", TokenHash::of(&[letter; 32]))
    };
    assert_eq!(file.iter().map(Entry::line).collect::<Vec<_>>(), [line("shop", b'y'), line("shop.previous", b'x')]);
}
