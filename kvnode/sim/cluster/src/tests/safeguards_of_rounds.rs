//! The safeguards of the shortcuts that save round trips, and of the hedges that pass a slow node.
//!
//! As in `safeguards`, each has a plan that breaks a rule without it and passes with it.

use kvsim_daemon::Safeguard;

use super::safeguards::{SECOND, check_refuted};
use super::*;

const SWAPPERS: Workload = Workload { clients: 4, read_percent: 10, most_pause_millis: 100, ..IDLE };
const MIXED: Workload = Workload { read_percent: 50, conditional_percent: 60, ..SWAPPERS };
const UPDATERS: Workload = Workload { updaters: 4, most_pause_millis: 100, ..IDLE };
const JITTER: ScenarioStep = Degrade { delay_millis: 30, loss_percent: 0 };
/// The duration of an ambush that only a later step ends, in milliseconds.
const UNTIL_THE_END: u64 = 600_000;

fn with_five_nodes(replicas: usize, plan: Plan) -> Plan {
    Plan { members: 5, hosts: 5, replicas, ..plan }
}

/// Gives each of three nodes the same fault in turn, so that every key's first replica has it once.
fn each_in_turn<const STEPS: usize>(workload: Workload, fault: impl Fn(usize) -> [ScenarioStep; STEPS]) -> Plan {
    scripted_plan(workload, &[A1, B1, C1].map(fault).concat())
}

fn long_pauses_plan(workload: Workload) -> Plan {
    each_in_turn(workload, |node| {
        [ExpectPrompt, WaitMillis(200), Excuse(node), Pause(node), WaitMillis(1500), Resume(node)]
    })
}

fn hung_disks_plan(workload: Workload) -> Plan {
    each_in_turn(workload, |node| {
        [ExpectPrompt, Disk(node, Fault::HungSyncs), WaitMillis(1500), Disk(node, Fault::None)]
    })
}

/// Forwarded work often takes longer than its hedge delay, so that two attempts run at once.
fn lossy_links_plan(workload: Workload) -> Plan {
    with_five_nodes(3, scripted_plan(workload, &[Degrade { delay_millis: 10, loss_percent: 5 }, WaitMillis(15_000)]))
}

/// All nodes write the same keys at once, which have no votes yet.
fn first_writes_race() -> Plan {
    scripted_plan(IDLE, &[PutCold(A1), SECOND, JITTER, RaceCold, RaceCold])
}

/// a1 keeps its ballots and misses the puts through b1.
#[test]
fn refuted_a_kept_ballot_without_a_read() {
    let plan = scripted_plan(MIXED, &[Cut(B1, A1), WaitMillis(5000)]);
    check_refuted(Safeguard::KeptBallotReads, Rule::Linearizable, &plan);
}

#[test]
fn refuted_round_zero_for_every_replica() {
    check_refuted(Safeguard::RoundZeroOwner, Rule::UniqueEtags, &first_writes_race());
}

/// The network holds back the deciding votes of some creates, and delivers them in the middle of the next creates.
/// The disk of their proposer hangs by then, so the other two replicas answer the probe of round 0.
#[test]
fn refuted_round_zero_without_the_own_replica() {
    let round = |round: usize| {
        let overtaken_by = 4 + u32::try_from(round).expect("few rounds");
        let held = [Burst { node: A1, round }, WaitMillis(3), HoldBack { node: A1, overtaken_by }, WaitMillis(400)];
        let hung = [DropHeldConnections(A1), Disk(A1, Fault::Hung), WaitMillis(200), Burst { node: A1, round }];
        [&held[..], &hung, &[WaitMillis(400), Heal, Disk(A1, Fault::None), SECOND]].concat()
    };
    let steps: Vec<_> = (0..10).flat_map(round).collect();
    check_refuted(Safeguard::RoundZeroOwnVote, Rule::UniqueEtags, &scripted_plan(IDLE, &steps));
}

/// Only a1 stores the second puts. b1 refuses conditional writes because of them, and accepts the same ones without a1.
#[test]
fn refuted_differing_promises_as_a_read() {
    let slow = [PutCold(A1), SECOND, Disk(B1, Fault::Slow), Disk(C1, Fault::Slow)];
    let outage = [ambush(AmbushTrigger::Record, 0, AmbushFault::KillAll, UNTIL_THE_END), PutCold(B1)];
    let refused = [Disk(B1, Fault::None), Start(A1), Start(B1), WaitMillis(3000), SwapCold(B1)];
    let accepted = [Kill(A1), Disk(C1, Fault::None), Start(C1), WaitMillis(3000), SwapCold(B1)];
    let plan = scripted_plan(IDLE, &[&slow[..], &outage, &refused, &accepted].concat());
    check_refuted(Safeguard::AgreeingPromises, Rule::Linearizable, &plan);
}

#[test]
fn refuted_a_deciding_vote_before_the_own_one() {
    check_refuted(Safeguard::OwnVoteFirst, Rule::UniqueEtags, &first_writes_race());
}

#[test]
fn refuted_two_deciding_votes_among_five() {
    check_refuted(Safeguard::MajorityOfTwo, Rule::UniqueEtags, &with_five_nodes(5, first_writes_race()));
}

#[test]
fn refuted_an_outbid_record_that_is_stored() {
    check_refuted(Safeguard::OutbidStoresNothing, Rule::UniqueEtags, &first_writes_race());
}

#[test]
fn refuted_a_response_after_the_first_deciding_vote() {
    check_refuted(Safeguard::DecidedRecordOnQuorum, Rule::Durable, &scripted_plan(SWAPPERS, &[Kill(C1), SECOND]));
}

/// The network holds the proposals of c1 until b1 is syncing the next epoch, so their deciding votes queue behind it.
/// The disk of b1 hangs between the two, while c2 copies from a1 and b1.
#[test]
fn refuted_a_scan_that_overtakes_queued_votes() {
    let after_own_vote = ambush(AmbushTrigger::Accept, 0, AmbushFault::Isolate, UNTIL_THE_END);
    // a1 and b1 each sync a promise and a vote, and the slow b1 is last.
    let before_epoch = ambush(AmbushTrigger::RingVote, 3, AmbushFault::Disk(Fault::HungSyncs), UNTIL_THE_END);
    let after_epoch = ambush(AmbushTrigger::Epoch, 0, AmbushFault::Disk(Fault::Hung), 4000);
    let held = [PutCold(A1), SECOND, after_own_vote, SwapCold(C1), Kill(C1), WaitMillis(9000)];
    let queued = [Disk(B1, Fault::Slow), before_epoch, Add(C2), Heal, Cut(C1, A1), WaitMillis(500)];
    let copied = [after_epoch, Disk(B1, Fault::None), AwaitStableRing];
    let plan = scripted_plan(IDLE, &[&held[..], &queued, &copied].concat());
    check_refuted(Safeguard::VoteScanBarrier, Rule::Durable, &plan);
}

#[test]
fn refuted_a_proposer_that_waits_for_its_disk() {
    check_refuted(Safeguard::LateOwnVote, Rule::Prompt, &hung_disks_plan(UPDATERS));
}

#[test]
fn refuted_proposers_that_keep_outbidding_each_other() {
    check_refuted(Safeguard::ContendedKeys, Rule::Prompt, &hot_key_over_slow_links(10, 1000));
}

#[test]
fn refuted_forwarded_work_without_a_hedge() {
    check_refuted(Safeguard::ForwardHedging, Rule::Prompt, &long_pauses_plan(UPDATERS));
}

#[test]
fn refuted_a_hedge_under_another_name() {
    check_refuted(Safeguard::HedgeKeepsName, Rule::Linearizable, &lossy_links_plan(UPDATERS));
}

#[test]
fn refuted_a_refusal_that_a_hedge_overturns() {
    check_refuted(Safeguard::HedgedRefusals, Rule::HonestErrors, &lossy_links_plan(Workload { clients: 8, ..MIXED }));
}

#[test]
fn refuted_an_outbid_vote_that_waits_for_a_paused_replica() {
    let steps = [PutCold(A1), ExpectPrompt, Excuse(C1), Pause(C1), RaceCold];
    check_refuted(Safeguard::OutbidVotesEnd, Rule::Prompt, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_a_read_that_hedges_once() {
    check_refuted(Safeguard::RepeatedHedges, Rule::Prompt, &hung_disks_plan(MIXED));
}

#[test]
fn refuted_a_put_that_is_forwarded_to_a_paused_node() {
    check_refuted(
        Safeguard::DirectPuts,
        Rule::Prompt,
        &with_five_nodes(3, long_pauses_plan(Workload { conditional_percent: 0, ..SWAPPERS })),
    );
}

#[test]
fn refuted_a_watch_event_from_one_replica() {
    let steps = [SECOND, Disk(B1, Fault::Slow), Disk(C1, Fault::Slow), WaitMillis(3000)];
    check_refuted(
        Safeguard::ReportedByQuorum,
        Rule::Durable,
        &scripted_plan(Workload { watchers: 5, ..MIXED }, &steps),
    );
}

/// a1 gets a put and its report late, and misses the next put. A watcher that has seen both moves to a1 meanwhile.
/// The clients wake after the puts, so that their writes move the watcher's cursor past both.
#[test]
fn refuted_reports_from_before_a_watcher_joined() {
    let missed = [RestSeconds(2), WaitMillis(1800), Cut(B1, A1), Cut(C1, A1), PutCold(B1), WaitMillis(50), PutCold(C1)];
    let moves = [WaitMillis(300), RestSeconds(2), WatchAt(A1), WaitMillis(250), Heal, Cut(C1, A1), JITTER, SECOND];
    let plan =
        scripted_plan(Workload { watchers: 5, conditional_percent: 0, ..SWAPPERS }, &[&missed[..], &moves].concat());
    check_refuted(Safeguard::FreshReports, Rule::Watchers, &plan);
}
