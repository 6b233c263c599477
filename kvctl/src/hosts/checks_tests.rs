//! The grades that `kvctl doctor` gives healthy and faulty hosts.

use infra::hosts::{Hosts, HostsSpec};

use super::*;
use crate::hosts::control::facts::{HostDisk, SystemdService};
use crate::nodes::observation::ClockOffset;

const NOW: i64 = 1_800_000_000;

fn render(checks: &[DoctorCheck]) -> String {
    let line = |one: &DoctorCheck| format!("{:?} {}: {}", one.grade, one.check, one.found);
    checks.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn hosts() -> Hosts {
    Hosts::parse(HostsSpec::example(&infra::topology::LocalSpec::default().zones)).expect("possible")
}

fn healthy_facts() -> HostFacts {
    HostFacts {
        service: Some(SystemdService { state: "active".to_owned(), enabled: true, ..SystemdService::default() }),
        next_program: Some("beef".to_owned()),
        running_program: Some("beef".to_owned()),
        version: Some("kvnode 0.1.0".to_owned()),
        certificate_end: Some(NOW + 300 * SECONDS_PER_DAY),
        disk: Some(HostDisk { total: 100 << 30, free: 60 << 30 }),
        synchronised: true,
        clock: Some(ClockOffset { micros: -3000, uncertainty: Duration::from_millis(12) }),
        ..HostFacts::default()
    }
}

#[test]
fn healthy_host_passes_all_checks() {
    insta::assert_snapshot!(render(&check_facts(&hosts().hosts()[0], &healthy_facts(), NOW)), @r"
    Ok a1 service: runs
    Ok a1 clock: -3 ± 12 ms, synchronised
    Ok a1 disk: 60.0 GiB free (60 %)
    Ok a1 certificate: 300 days left
    ");
}

#[test]
fn faulty_host_reports_each_problem() {
    let bad = HostFacts {
        service: Some(SystemdService {
            state: "failed".to_owned(),
            result: "exit-code".to_owned(),
            ..SystemdService::default()
        }),
        certificate_end: Some(NOW + 3 * SECONDS_PER_DAY),
        disk: Some(HostDisk { total: 100 << 30, free: 512 << 20 }),
        synchronised: false,
        clock: Some(ClockOffset { micros: 2_000_000, uncertainty: Duration::from_millis(12) }),
        ..healthy_facts()
    };
    insta::assert_snapshot!(render(&check_facts(&hosts().hosts()[1], &bad, NOW)), @r"
    Fail b1 service: is failed (exit-code)
    Fail b1 clock: +2000 ± 12 ms
    Fail b1 disk: 512.0 MiB free (0 %)
    Warning b1 certificate: 3 days left
    ");
    insta::assert_snapshot!(render(&check_facts(&hosts().hosts()[1], &HostFacts::default(), NOW)), @r"
    Fail b1 service: is not installed
    Unknown b1 clock: the host did not report its time
    Unknown b1 disk: the host did not report it
    Fail b1 certificate: no readable certificate
    ");
}

#[test]
fn uncertain_clock_is_graded_unknown() {
    let clock = Some(ClockOffset { micros: 0, uncertainty: Duration::from_secs(2) });
    let checks = check_facts(&hosts().hosts()[0], &HostFacts { clock, synchronised: false, ..healthy_facts() }, NOW);
    assert_eq!(checks[1].grade, CheckGrade::Unknown);
}

#[test]
fn binary_mismatches_between_hosts_are_reported() {
    let hosts = hosts();
    let seen = |changes: [Option<&str>; 2]| {
        let one = |(host, next): (_, Option<&str>)| HostObservation {
            host,
            facts: Ok(HostFacts { next_program: next.map(str::to_owned), ..healthy_facts() }),
        };
        render(&[check_binaries(&hosts.hosts().iter().zip(changes).map(one).collect::<Vec<_>>())])
    };
    assert_eq!(seen([Some("beef"), Some("beef")]), "Ok program: kvnode 0.1.0 everywhere");
    assert_eq!(seen([Some("feed"), Some("beef")]), "Warning program: 2 different binaries are installed");
    assert_eq!(seen([Some("feed"), Some("feed")]), "Warning program: kvnode 0.1.0; a1, b1 still run another binary");
    assert_eq!(seen([None, None]), "Unknown program: no host has a kvnode binary");
}

#[test]
fn a_node_that_is_cut_off_is_named() {
    let node = |name: &str, state: NodeState, connected: bool| NodeDocument {
        id: String::new(),
        name: name.to_owned(),
        zone: String::new(),
        state,
        since: String::new(),
        incarnation: 1,
        version: String::new(),
        api: String::new(),
        peer: String::new(),
        gossip: String::new(),
        epoch: 1,
        in_ring: true,
        hints: 0,
        connected,
    };
    let name = |text: &str| text.parse::<NodeName>().expect("a name");
    let alive = |name: &str| node(name, NodeState::Alive, true);
    let mut views = vec![(name("a1"), Some(vec![alive("a1"), alive("b1")])), (name("b1"), Some(vec![alive("a1")]))];
    assert_eq!(check_peer_connectivity(&views).grade, CheckGrade::Ok);
    views[0].1 = Some(vec![alive("a1"), node("b1", NodeState::Alive, false)]);
    views[1].1 = Some(vec![node("a1", NodeState::Dead, false)]);
    views.push((name("c1"), None));
    let check = check_peer_connectivity(&views);
    insta::assert_snapshot!(render(&[check]), @"Fail who sees whom: a1 has no connection to b1; a1 has never heard of c1; b1 sees a1 as dead; b1 has never heard of c1; c1 does not answer");
}

#[test]
fn unmounted_volume_is_named() {
    let facts = HostFacts { disk: None, unmounted_volume: Some("/srv/disk".to_owned()), ..healthy_facts() };
    assert_eq!(grade_disk(&facts), (CheckGrade::Fail, "is not mounted at /srv/disk".to_owned()));
}
