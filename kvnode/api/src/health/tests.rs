//! The verdict, conditions and advice for each state of a cluster.

mod credentials;

use proptest::prelude::*;

use super::*;
use crate::types::{ClockDocument, DiskDocument, HintBacklog, NodeReport, TransferReport};

const NOW: u64 = 1_700_000_000_000_000;

fn member(name: &str) -> Member {
    Member {
        id: format!("id of {name}"),
        name: name.to_owned(),
        zone: name[..1].to_owned(),
        ring_zone: Some(name[..1].to_owned()),
        api: String::new(),
        version: "0.3.0".to_owned(),
        state: NodeState::Alive,
        since_micros: NOW - 60_000_000,
        leaving: false,
        rebuilding: false,
        clock: Some(ClockDocument { ahead_micros: 0, uncertainty_micros: 50, wrong: false }),
        contact: Contact::Reported(Box::new(NodeReport { epoch: 1, ..NodeReport::default() })),
    }
}

/// Builds a cluster of a1, b1 and c1 with four partitions, and applies `change`.
fn three_node_facts(change: impl FnOnce(&mut Facts)) -> Facts {
    let mut facts = Facts {
        observer: "c1".to_owned(),
        now_micros: NOW,
        epoch: 1,
        replicas: 3,
        members: ["a1", "b1", "c1"].map(member).into(),
        assignment: vec![vec![0, 1, 2]; 4],
        ..Facts::default()
    };
    change(&mut facts);
    facts
}

fn report_mut(facts: &mut Facts, member: usize) -> &mut NodeReport {
    let Contact::Reported(report) = &mut facts.members[member].contact else { panic!("{member} has no report") };
    report
}

fn kill(facts: &mut Facts, member: usize) {
    (facts.members[member].state, facts.members[member].contact) = (NodeState::Dead, Contact::Silent);
}

fn wipe(facts: &mut Facts, index: usize) {
    kill(facts, index);
    facts.members.push(Member { id: format!("new {index}"), ring_zone: None, ..member(&facts.members[index].name) });
}

fn rebuild(facts: &mut Facts, pending: &[u16], idle_seconds: u64) {
    facts.members[0].rebuilding = true;
    let (pending, remaining_seconds) = (pending.to_vec(), Some(9));
    report_mut(facts, 0).transfer =
        Some(TransferReport { rebuild: true, total: 4, pending, idle_seconds, remaining_seconds });
}

/// Changes the facts so that node a2 replaces node a1.
fn replace(facts: &mut Facts) {
    facts.members.push(member("a2"));
    facts.members[0].leaving = true;
    facts.moves = (0..4).map(|partition| Move { partition, from: 0, to: 3 }).collect();
}

/// Formats the verdict, its summary, and each condition's kind and commands.
fn describe_health(change: impl FnOnce(&mut Facts)) -> String {
    let health = assess(&three_node_facts(change));
    let conditions = health.conditions.iter().map(|it| format!(" [{} {:?}]", it.kind.name(), it.advice.commands));
    format!("{:?}: {}{}", health.verdict, health.summary, conditions.collect::<String>()).replace('"', "")
}

const HEALTHY: &str = "Healthy: 3 of 3 nodes, epoch 1, every partition has 3 of 3 replicas";
const AT_RISK: &str = "reads and writes continue; one more failure would stop 4 of 4 partitions";

#[test]
fn missing_nodes_degrade_and_then_stop_the_cluster() {
    assert_eq!(describe_health(|_| {}), HEALTHY);
    assert_eq!(
        describe_health(|it| kill(it, 0)),
        format!("Degraded: a1 is down; {AT_RISK} [node_down [kvctl cluster up]]")
    );
    let silent = describe_health(|it| it.members[0].contact = Contact::Silent);
    assert_eq!(silent, format!("Degraded: a1 does not respond; {AT_RISK} [node_unreachable [kvctl cluster up]]"));
    let two = describe_health(|it| (0..2).for_each(|member| kill(it, member)));
    assert!(two.starts_with("Unavailable: a1 is down; b1 is down; 4 of 4 partitions have no quorum ["), "{two}");
    let link = describe_health(|it| report_mut(it, 1).disconnected.push("id of a1".to_owned()));
    assert_eq!(link, "Degraded: b1 cannot reach a1; reads and writes continue [node_unreachable []]");
}

#[test]
fn writes_are_said_to_continue_only_if_two_running_replicas_are_connected() {
    let links = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
    for down in [None, Some(0), Some(1), Some(2)] {
        for chosen in 1..1 << links.len() {
            let broken = Vec::from_iter((0..links.len()).filter(|at| chosen >> at & 1 == 1).map(|at| links[at]));
            let health = describe_health(|it| {
                for &(from, to) in &broken {
                    let id = it.members[to].id.clone();
                    report_mut(it, from).disconnected.push(id);
                }
                down.into_iter().for_each(|member| kill(it, member));
            });

            let works = |&(from, to): &(usize, usize)| {
                down != Some(from) && down != Some(to) && !broken.contains(&(from, to)) && !broken.contains(&(to, from))
            };
            assert_eq!(health.contains("writes continue"), links.iter().any(works), "{down:?} {broken:?}: {health}");
        }
    }
}

#[test]
fn slow_nodes_are_named() {
    let assessed = |facts: &Facts, observers: &[&str], slowness: &Slowness| {
        let measured = observers.iter().map(|name| (format!("id of {name}"), slowness.clone())).collect();
        let health = assess_with_details(facts, &NodeDetails { slowness: measured, ..NodeDetails::default() });
        let conditions = health.conditions.iter().map(|it| format!(", {}: {}", it.kind.name(), it.summary));
        format!("{:?}, {}{}", health.verdict, health.nodes[0].status, conditions.collect::<String>())
    };
    let (disk, stalls) =
        (Slowness { disk: true, peers: vec![] }, Slowness { disk: false, peers: vec!["id of a1".into()] });
    let (up, hung) = (three_node_facts(|_| {}), three_node_facts(|it| report_mut(it, 0).disk_hangs = true));
    assert_eq!(assessed(&up, &["a1"], &disk), "Degraded, slow, store_failing: the disk of a1 is slow");
    assert_eq!(assessed(&up, &["a1", "b1"], &disk), "Degraded, alive, store_failing: the disks of a1 and b1 are slow");
    assert_eq!(assessed(&hung, &["a1"], &disk), "Degraded, failing, store_failing: the disk of a1 hangs");
    assert_eq!(assessed(&up, &["b1", "c1"], &stalls), "Degraded, slow, node_unreachable: a1 stalls repeatedly");
    assert_eq!(assessed(&up, &["b1"], &stalls), "Healthy, alive");
    assert_eq!(
        assessed(&three_node_facts(|it| kill(it, 0)), &["b1", "c1"], &stalls),
        "Degraded, dead, node_down: a1 is down"
    );
}

/// Formats the verdict, its summary, the status of a1 and the causes, if these nodes report these failures.
fn describe_failures(facts: &Facts, nodes: &[&str], failures: &WorkFailures) -> String {
    let failures = nodes.iter().map(|name| (format!("id of {name}"), failures.clone())).collect();
    let health = assess_with_details(facts, &NodeDetails { failures, ..NodeDetails::default() });
    assert!(health.nodes.iter().filter_map(|node| node.report.as_ref()).all(|report| !report.disk_hangs));
    let causes = health.conditions.iter().map(|it| format!(" [{}: {}]", it.kind.name(), it.cause));
    format!("{:?}, {}: {}{}", health.verdict, health.nodes[0].status, health.summary, causes.collect::<String>())
}

#[test]
fn stores_that_take_no_writes_count_against_the_quorums() {
    let up = three_node_facts(|_| {});
    let commits = WorkFailures { commits: Some("odd error".to_owned()), ..WorkFailures::default() };
    assert_eq!(
        describe_failures(&up, &["a1"], &commits),
        "Degraded, failing: the store of a1 cannot write; reads and writes continue; one more failure would stop \
         writes to 4 of 4 partitions [store_failing: odd error]"
    );
    let lost = WorkFailures { files_lost: true, ..WorkFailures::default() };
    let two = describe_failures(&three_node_facts(|it| report_mut(it, 0).corrupt = true), &["a1", "b1"], &lost);
    let expected = "Unavailable, failing: the data files of a1 are gone; the data files of b1 are gone; 4 of 4 \
                    partitions refuse new values; reads work [";
    assert!(two.starts_with(expected), "{two}");
    let dead = describe_failures(&three_node_facts(|it| kill(it, 0)), &["a1"], &lost);
    assert!(dead.starts_with("Degraded, dead: a1 is down; reads"), "{dead}");
}

#[test]
fn gc_that_falls_behind_degrades_the_cluster_but_no_node() {
    let behind = WorkFailures { gc_behind: true, ..WorkFailures::default() };
    let text = describe_failures(&three_node_facts(|_| {}), &["a1", "c1"], &behind);
    let expected =
        "Degraded, alive: garbage collection is falling behind on a1 and c1; reads and writes continue [other: ";
    assert!(text.starts_with(expected), "{text}");
}

#[test]
fn missing_results_degrade_the_cluster_but_no_node() {
    let missing = WorkFailures { requests: Some(WorkFailures::RESULTS_MISSING.to_owned()), ..WorkFailures::default() };
    assert_eq!(
        describe_failures(&three_node_facts(|_| {}), &["a1", "b1", "c1"], &missing),
        "Degraded, alive: some writes with an idempotency key are refused through a1, b1 and c1; every partition has a \
         quorum of running replicas [other: the replicas have lost recent results of a busy key]"
    );
}

#[test]
fn failing_requests_are_named_unless_a_known_cause_explains_them() {
    let up = three_node_facts(|_| {});
    let requests = WorkFailures { requests: Some("odd error".to_owned()), ..WorkFailures::default() };
    assert_eq!(
        describe_failures(&up, &["a1"], &requests),
        "Degraded, failing: requests through a1 fail; every partition has a quorum of running replicas [node_unreachable: odd error]"
    );
    let all = describe_failures(&up, &["a1", "b1", "c1"], &requests);
    assert!(all.starts_with("Unavailable") && all.contains("requests fail through every node"), "{all}");

    let alone = three_node_facts(|it| (1..3).for_each(|member| kill(it, member)));
    assert_eq!(describe_failures(&alone, &["a1"], &requests), describe_failures(&alone, &[], &requests));

    // Lost large packets break links too, and then no write may work.
    let cut_off = three_node_facts(|it| report_mut(it, 1).disconnected.push("id of a1".to_owned()));
    let without_failures = describe_failures(&cut_off, &[], &requests);
    assert_eq!(
        describe_failures(&cut_off, &["a1"], &requests),
        without_failures.replace("reads and writes continue", "every partition has a quorum of running replicas")
    );
}

#[test]
fn only_ring_members_affect_the_verdict() {
    let outsider = |facts: &mut Facts| facts.members.push(Member { ring_zone: None, ..member("a2") });
    assert_eq!(describe_health(outsider), format!("{HEALTHY} [not_in_ring [kvctl node add a2]]"));
    let removed = three_node_facts(|it| {
        outsider(it);
        kill(it, 3);
    });
    assert_eq!((assess(&removed).conditions, assess(&removed).nodes.len()), (Vec::new(), 3));
    assert_eq!(describe_health(|it| it.members[0].contact = Contact::Unreported), HEALTHY, "an older release");
}

#[test]
fn full_disks_stop_writes_but_not_reads() {
    let fill = |facts: &mut Facts, member| {
        let report = report_mut(facts, member);
        (report.disk_full, report.disk) = (true, Some(DiskDocument { free_bytes: 3 << 20, floor_bytes: 9 << 20 }));
    };
    assert_eq!(
        describe_health(|it| fill(it, 0)),
        "Degraded: the disk of a1 is full; reads and writes continue; \
         one more failure would stop writes to 4 of 4 partitions [disk_full []]"
    );
    let health = assess(&three_node_facts(|it| (0..3).for_each(|member| fill(it, member))));
    assert_eq!((health.verdict, health.availability.unreadable), (Verdict::Unavailable, 0));
    assert_eq!(health.availability.summary, "4 of 4 partitions refuse new values; reads work");
    assert_eq!(health.conditions[0].cause, "3 MiB are free and writes need 9 MiB");
}

#[test]
fn stores_closed_by_full_disks_serve_no_reads() {
    let close = |facts: &mut Facts, member| {
        let report = report_mut(facts, member);
        (report.disk_full, report.starting) = (true, true);
    };
    let health = assess(&three_node_facts(|it| (0..2).for_each(|member| close(it, member))));
    assert_eq!(health.availability.summary, "4 of 4 partitions have no quorum");
    assert_eq!(health.conditions[0].summary, "a1 serves no reads");
}

#[test]
fn a_rebuilt_partition_counts_as_soon_as_it_is_complete() {
    let health = assess(&three_node_facts(|it| rebuild(it, &[1, 3], 0)));
    assert_eq!((health.verdict, &health.availability.usable_replicas[..]), (Verdict::Degraded, &[3, 2, 3, 2][..]));
    assert_eq!((health.transfers[0].done, health.transfers[0].remaining_seconds), (Some(2), Some(9)));
    let without_report = assess(&three_node_facts(|it| it.members[0].rebuilding = true));
    assert_eq!(without_report.availability.counts.ok, 0);
}

#[test]
fn stalled_work_names_what_it_waits_for() {
    let stall = |change: &dyn Fn(&mut Facts)| {
        let mut conditions = assess(&three_node_facts(change)).conditions.into_iter();
        conditions.find(|it| it.kind == ConditionKind::Stalled).map(|it| it.summary).unwrap_or_default()
    };
    let stuck = |facts: &mut Facts| rebuild(facts, &[1], STALL_SECONDS);
    assert_eq!(stall(&|it| rebuild(it, &[1], STALL_SECONDS - 1)), "");
    let on_disk = stall(&|it| {
        stuck(it);
        report_mut(it, 0).disk_full = true;
    });
    assert_eq!(on_disk, "the rebuild of a1 is stalled and waits for disk space on a1");
    let on_source = stall(&|it| {
        stuck(it);
        kill(it, 1);
    });
    assert!(on_source.ends_with("waits for the replicas on b1"), "{on_source}");
    assert!(stall(&|it| rebuild(it, &[], STALL_SECONDS)).ends_with("voters to record its end"));
    assert!(
        stall(&|it| report_mut(it, 1).epoch_lag_seconds = STALL_SECONDS).ends_with("b1, which is still at epoch 1")
    );
    let backlog = |idle_seconds| [("id of a1".to_owned(), HintBacklog { writes: 5, idle_seconds })].into();
    assert_eq!(stall(&|it| report_mut(it, 1).hints = backlog(HANDOFF_STALL_SECONDS - 1)), "");
    assert!(
        stall(&|it| report_mut(it, 1).hints = backlog(HANDOFF_STALL_SECONDS)).starts_with("hinted handoff from b1")
    );
}

#[test]
fn advises_undoing_a_replacement_whose_new_node_died() {
    assert!(describe_health(replace).starts_with("Healthy: 4 of 4 nodes"));
    let stuck = describe_health(|it| {
        replace(it);
        kill(it, 3);
    });
    assert!(stuck.contains(AT_RISK), "a moving replica needs both nodes: {stuck}");
    assert!(stuck.contains("[stalled [kvctl ring abort, kvctl node replace a2 --by a1]]"), "{stuck}");
    let aborted = describe_health(|it| {
        replace(it);
        kill(it, 3);
        (it.moves, it.aborted) = (Vec::new(), true);
    });
    assert!(aborted.ends_with("[move_aborted [kvctl node replace a2 --by a1]]"), "{aborted}");
}

#[test]
fn a_forced_recovery_is_advised_only_if_a_rebuild_is_impossible() {
    assert_eq!(
        describe_health(|it| wipe(it, 0)),
        format!("Degraded: a1 came back without its data; {AT_RISK} [data_lost []]")
    );
    let beside_dead = describe_health(|it| {
        wipe(it, 0);
        kill(it, 1);
    });
    assert!(!beside_dead.contains("force-recover"), "b1 still has its data: {beside_dead}");
    let two = three_node_facts(|it| (0..2).for_each(|member| wipe(it, member)));
    assert_eq!(assess(&two).conditions[0].advice.commands, ["kvctl ring force-recover"]);
    assert_eq!(
        assess(&two).nodes.iter().map(|node| &*node.status).collect::<Vec<_>>(),
        ["data lost", "data lost", "alive"]
    );
}

#[test]
fn health_uses_actual_node_zones() {
    let moved = assess(&three_node_facts(|it| it.members[0].zone = "b".to_owned()));
    assert_eq!((moved.verdict, moved.next_failure.zone_stops_reads), (Verdict::Degraded, 4));
    assert_eq!(moved.conditions[0].advice.action, "restart a1 with --zone a");
    let two_zones = describe_health(|it| it.members[1] = member("a2"));
    assert_eq!(two_zones, format!("{HEALTHY} [shared_zone [kvctl cluster up --zones 3]]"));
    let half_spread = describe_health(|it| {
        it.members.push(member("a2"));
        (it.assignment[0], it.aborted) = (vec![0, 3, 2], true);
    });
    assert!(half_spread.starts_with("Degraded: 1 of 4 partitions have several replicas in one zone"), "{half_spread}");
}

#[test]
fn a_shared_zone_is_healthy_only_if_there_is_no_other_to_use() {
    let with = |change: fn(&mut Facts)| {
        let health = assess(&three_node_facts(|it| {
            it.members[2] = member("a2");
            change(it);
        }));
        let shared = health.conditions.iter().find(|it| it.kind == ConditionKind::SharedZone).expect("a shared zone");
        format!("{:?}: {}", health.verdict, shared.advice.commands.join(" "))
    };
    assert_eq!(with(|_| {}), "Healthy: kvctl cluster up --zones 3");
    assert_eq!(with(|it| it.members.push(member("b2"))), "Healthy: kvctl cluster up --zones 3");
    assert_eq!(with(|it| it.members.push(member("c1"))), "Degraded: kvctl node add c1", "drained");
    let removed = with(|it| it.members.push(Member { ring_zone: None, ..member("c1") }));
    assert_eq!(removed, "Degraded: kvctl node add c1");
    let aborted_before_the_first_move = with(|it| {
        it.members.push(member("c1"));
        it.aborted = true;
    });
    assert_eq!(aborted_before_the_first_move, "Degraded: kvctl ring resume");
}

#[test]
fn stopping_members_leaves_the_replicas_that_take_writes() {
    let left = |stopped: usize, change: fn(&mut Facts)| {
        without(&three_node_facts(change), &[stopped])
            .first()
            .map(|it| (it.left.clone(), it.missing.clone(), it.is_weakened))
    };
    assert_eq!(left(0, |_| {}), Some((vec![1, 2], vec![], true)));
    assert_eq!(left(0, |it| kill(it, 0)), Some((vec![1, 2], vec![], false)));
    assert_eq!(left(0, |it| report_mut(it, 1).disk_full = true), Some((vec![2], vec![1], true)));
    assert_eq!(left(3, |it| it.members.push(member("a2"))), None, "it holds nothing");
    assert_eq!(left(3, replace), Some((vec![1, 2], vec![], true)), "a moving replica needs its receiver");
}

#[test]
fn a_journal_inherits_only_a_longer_history() {
    let event = |second: u64| crate::types::HealthEvent {
        at: crate::times::moment(NOW + second * 1_000_000).expect("a time"),
        severity: Severity::Notice,
        text: second.to_string(),
    };
    let mut journal = Journal::default();
    let mut after = |seconds: std::ops::Range<u64>| {
        journal.inherit(seconds.map(event).collect());
        (journal.events()[0].text.clone(), journal.events().len())
    };
    assert_eq!(after(500..502), ("500".to_owned(), 2));
    assert_eq!([after(501..509), after(0..0)], [("500".to_owned(), 2), ("500".to_owned(), 2)]);
    assert_eq!(after(0..300), ("100".to_owned(), 200));
}

#[test]
fn an_observer_with_a_wrong_clock_blames_itself() {
    let own = describe_health(|it| {
        it.members.iter_mut().filter_map(|member| member.clock.as_mut()).for_each(|it| it.ahead_micros = 1_500_000);
        it.members[2].clock = Some(ClockDocument { ahead_micros: 0, uncertainty_micros: 0, wrong: true });
    });
    assert_eq!(own, "Degraded: the clock of c1 is 1500 ms behind; reads and writes continue [wrong_clock []]");
}

#[test]
fn the_journal_keeps_start_times_and_lists_changes_in_order() {
    let mut journal = Journal::default();
    let mut record = |seconds: u64, change: &dyn Fn(&mut Facts)| {
        let mut health = assess(&Facts { now_micros: NOW + seconds * 1_000_000, ..three_node_facts(change) });
        journal.record(&mut health);
        health
    };
    let began = record(0, &|it| report_mut(it, 0).disk_full = true).at;
    assert_eq!(record(5, &|it| report_mut(it, 0).disk_full = true).conditions[0].since, began);
    record(6, &|it| it.members[0].contact = Contact::Silent);
    record(7, &|it| kill(it, 0));
    let events = record(8, &|it| report_mut(it, 0).started = "later".to_owned()).events;
    let expected = [
        "the disk of a1 is full",
        "a1 does not respond",
        "a1 is down",
        "a1 was restarted with release 0.3.0",
        "a1 is back",
    ];
    assert_eq!(events.iter().map(|event| &*event.text).collect::<Vec<_>>(), expected);
    (0..200).for_each(|turn| drop(record(9, &|it| report_mut(it, 0).draining = turn % 2 == 0)));
    assert_eq!(record(9, &|_| {}).events.len(), 200);
}

#[test]
fn condition_kind_names_match_json_and_unknown_kinds_parse() {
    for kind in ConditionKind::ALL {
        assert_eq!(serde_json::to_value(kind).expect("JSON"), kind.name());
    }
    assert_eq!(serde_json::from_str::<ConditionKind>("\"novel\"").expect("a kind"), ConditionKind::Other);
}

proptest! {
    #[test]
    fn any_fault_of_a_ring_member_is_a_warning_about_it(faults in proptest::collection::vec(0..12_u8, 3)) {
        let health = assess(&three_node_facts(|facts| {
            for (index, fault) in faults.iter().enumerate() {
                match fault {
                    0 => kill(facts, index),
                    1 => wipe(facts, index),
                    2 => facts.members[index].contact = Contact::Silent,
                    3 => facts.members[index].rebuilding = true,
                    4 => facts.members[index].zone = "z".to_owned(),
                    5 => report_mut(facts, index).disk_full = true,
                    6 => report_mut(facts, index).corrupt = true,
                    7 => report_mut(facts, index).disk_hangs = true,
                    8 => report_mut(facts, index).starting = true,
                    9 => report_mut(facts, index).draining = true,
                    _ => {}
                }
            }
        }));
        prop_assert_eq!(health.verdict == Verdict::Healthy, faults.iter().all(|fault| *fault > 9));
        for (name, fault) in ["a1", "b1", "c1"].into_iter().zip(faults) {
            prop_assert_eq!(health.conditions.iter().any(|it| it.node.as_deref() == Some(name)), fault <= 9);
        }
    }
}
