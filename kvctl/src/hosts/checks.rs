//! `kvctl doctor` for a cluster on hosts. It only reads.
//!
//! The grading is pure. A check that could not be made is unknown, never good.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::{join, join_all};
use infra::hosts::{Host, Hosts};
use infra::topology::NodeName;
use kvnode_api::disk::DiskFloor;
use kvnode_api::types::{NodeDocument, NodeState};
use kvnode_runtime::clock;

use super::access::explain_blocked;
use super::control::facts::HostFacts;
use super::control::inspection::{HostInspection, inspect};
use super::control::tunnel::{self, BlockedNode};
use super::observation::{self, HostObservation};
use super::status::{assess, format_offset};
use super::target::HostsTarget;
use crate::error::CommandError;
use crate::lifecycle::health::certificates::WARN_DAYS;
use crate::lifecycle::health::check::{CheckGrade, DataCheck, DoctorCheck, disk_grade};
use crate::lifecycle::health::health_checks;
use crate::lifecycle::health::status::find_member;
use crate::nodes::clients::NodeClients;
use crate::nodes::report::state_name;
use crate::session::Session;
use crate::ui::table::format_bytes;

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;
/// A larger clock offset fails the check, because nodes order writes primarily by timestamp.
const MAX_CLOCK_OFFSET: Duration = Duration::from_millis(500);

/// Checks every host of a cluster, and each node's view of its peers.
pub(crate) async fn doctor_checks(
    session: &Session,
    target: &HostsTarget,
    check_data: DataCheck,
) -> Result<Vec<DoctorCheck>, CommandError> {
    let ssh = observation::ssh_client(session, target)?;
    let hosts = &target.hosts;
    let use_long_timeout = false;
    let blocked = tunnel::open(&ssh, hosts.hosts(), use_long_timeout).await;

    let clients = NodeClients::new(&target.dir, target.hosts.topology())?;
    let member_requests = clients.all().map(|(name, client)| async move {
        let members = client.cluster().await.ok().map(|view| view.nodes);
        (name.clone(), members)
    });
    let (members_by_viewer, assessed) = join(join_all(member_requests), assess(&ssh, target)).await;
    let (assessment, observations) = assessed?;

    let now = clock::wall_seconds().cast_signed();
    let mut checks = health_checks::doctor_checks(&assessment, check_data).await;
    checks.extend(observations.iter().flat_map(|observed| check_host(observed, now)));

    let reached = observations.iter().filter(|observed| observed.facts.is_ok()).map(|observed| observed.host);
    let inspected = join_all(reached.clone().map(|host| inspect(&ssh, hosts, host))).await;
    for (host, inspection) in reached.zip(&inspected) {
        checks.extend(check_libraries_and_api(hosts, host, inspection.as_ref().ok(), &blocked));
    }

    checks.push(check_peer_connectivity(&members_by_viewer));
    checks.push(check_binaries(&observations));
    Ok(checks)
}

/// Checks a host's libraries, and its API if that is among the `blocked` ones. `inspection` is `None` if it failed.
fn check_libraries_and_api(
    hosts: &Hosts,
    host: &Host,
    inspection: Option<&HostInspection>,
    blocked: &[BlockedNode<'_>],
) -> Vec<DoctorCheck> {
    let mut checks = vec![check_libraries(host, inspection)];
    if let Some(blocked_node) = blocked.iter().find(|node| node.host == host) {
        checks.extend(check_api(hosts, blocked_node, inspection));
    }
    checks
}

fn host_check(host: &Host, what: &str, grade: CheckGrade, found: impl Into<String>, fix: &'static str) -> DoctorCheck {
    DoctorCheck::new(format!("{} {what}", host.node.name), grade, found).with_fix(fix)
}

fn check_host(observed: &HostObservation<'_>, now: i64) -> Vec<DoctorCheck> {
    match &observed.facts {
        Ok(facts) => check_facts(observed.host, facts, now),
        Err(error) => {
            vec![host_check(
                observed.host,
                "host",
                CheckGrade::Unknown,
                error.to_string(),
                "check ssh in cluster.yaml, and that the host is up",
            )]
        }
    }
}

fn check_facts(host: &Host, facts: &HostFacts, now: i64) -> Vec<DoctorCheck> {
    let disk_fix = match facts.unmounted_volume {
        Some(_) => "attach the volume, then run: kvctl cluster up",
        None => "nodes refuse writes when it is nearly full: make room",
    };
    [
        ("service", grade_service(facts), "see its log: kvctl logs; to bring it back, see: kvctl cluster status"),
        ("clock", grade_clock(facts), "synchronize the clock with chrony or systemd-timesyncd"),
        ("disk", grade_disk(facts), disk_fix),
        ("certificate", grade_certificate(facts, now), "kvctl certs renew"),
    ]
    .into_iter()
    .map(|(what, (grade, found), fix)| host_check(host, what, grade, found, fix))
    .collect()
}

/// Checks for outdated shared libraries. needrestart is configured to skip kvnode, so only a roll loads new ones.
fn check_libraries(host: &Host, inspection: Option<&HostInspection>) -> DoctorCheck {
    let (grade, found) = match inspection.map(|inspection| inspection.replaced.as_slice()) {
        None => (CheckGrade::Unknown, "the host could not be inspected".to_owned()),
        Some([]) => (CheckGrade::Ok, "none was replaced since the node started".to_owned()),
        Some(replaced) => (CheckGrade::Warning, format!("the node still uses the old {}", replaced.join(", "))),
    };
    host_check(host, "libraries", grade, found, "load the current ones: kvctl rolling-restart")
}

/// Reports an API that accepts no direct connection. A stopped node is left to the service check.
fn check_api(hosts: &Hosts, blocked: &BlockedNode<'_>, inspection: Option<&HostInspection>) -> Option<DoctorCheck> {
    let is_stopped = blocked.ssh_failure.is_some() && blocked.direct == ErrorKind::ConnectionRefused;
    if is_stopped {
        return None;
    }

    let (grade, ssh_outcome) = match &blocked.ssh_failure {
        Some(failure) => (CheckGrade::Fail, failure.as_str()),
        // A host behind a jump host is not expected to accept direct connections.
        None if hosts.jump(blocked.host).is_some() => (CheckGrade::Ok, "it is reached through ssh"),
        None => (CheckGrade::Warning, "it is reached through ssh"),
    };
    let found = format!("{}; {ssh_outcome}", explain_blocked(hosts, blocked, inspection));
    Some(host_check(blocked.host, "api", grade, found, "open the port to this machine if clients here need it"))
}

fn grade_service(facts: &HostFacts) -> (CheckGrade, String) {
    match &facts.service {
        None => (CheckGrade::Fail, "is not installed".to_owned()),
        Some(service) if !service.runs() => (CheckGrade::Fail, format!("is {} ({})", service.state, service.result)),
        Some(service) if !service.enabled => {
            (CheckGrade::Warning, "runs, but will not start after a reboot".to_owned())
        }
        Some(service) if service.restarts > 0 => {
            (CheckGrade::Warning, format!("runs; systemd had to start it again {} times", service.restarts))
        }
        Some(_) => (CheckGrade::Ok, "runs".to_owned()),
    }
}

fn grade_clock(facts: &HostFacts) -> (CheckGrade, String) {
    let Some(clock) = facts.clock else { return (CheckGrade::Unknown, "the host did not report its time".to_owned()) };
    let offset = Duration::from_micros(clock.micros.unsigned_abs());
    let smallest_possible_offset = offset.saturating_sub(clock.uncertainty);
    let grade = if smallest_possible_offset > MAX_CLOCK_OFFSET {
        CheckGrade::Fail
    } else if !facts.synchronised && clock.uncertainty > MAX_CLOCK_OFFSET {
        // The measurement is too imprecise to show that the clock is right, and the host does not claim it either.
        CheckGrade::Unknown
    } else {
        CheckGrade::Ok
    };
    let suffix = if facts.synchronised { ", synchronised" } else { "" };
    (grade, format!("{}{suffix}", format_offset(clock)))
}

fn grade_disk(facts: &HostFacts) -> (CheckGrade, String) {
    if let Some(volume) = &facts.unmounted_volume {
        return (CheckGrade::Fail, format!("is not mounted at {volume}"));
    }
    let Some(disk) = facts.disk else { return (CheckGrade::Unknown, "the host did not report it".to_owned()) };
    // Assume the daemon's default disk floor.
    let grade = disk_grade(disk.free, DiskFloor::DEFAULT.of(disk.total));
    (grade, format!("{} free ({} %)", format_bytes(disk.free), disk.free_percent()))
}

fn grade_certificate(facts: &HostFacts, now: i64) -> (CheckGrade, String) {
    let Some(end) = facts.certificate_end else {
        return (CheckGrade::Fail, "no readable certificate".to_owned());
    };
    let days = (end - now).div_euclid(SECONDS_PER_DAY);
    let grade = match days {
        ..0 => CheckGrade::Fail,
        0..WARN_DAYS => CheckGrade::Warning,
        _ => CheckGrade::Ok,
    };
    (grade, format!("{days} days left"))
}

/// Checks that every node responds, sees all others as alive, and is connected to them.
/// `views` has the member list of each node, or `None` if the node did not respond.
fn check_peer_connectivity(views: &[(NodeName, Option<Vec<NodeDocument>>)]) -> DoctorCheck {
    let mut problems = Vec::new();
    for (viewer, view) in views {
        let Some(view) = view else {
            problems.push(format!("{viewer} does not answer"));
            continue;
        };
        for (other, _) in views.iter().filter(|(other, _)| other != viewer) {
            problems.extend(peer_problem(viewer, view, other));
        }
    }

    let (grade, found) = if problems.is_empty() {
        (CheckGrade::Ok, "each sees all others, and is connected to them".to_owned())
    } else {
        (CheckGrade::Fail, problems.join("; "))
    };
    let fix = "is a node down, or a firewall between them? They need ports peer (TCP) and gossip (UDP) both ways";
    DoctorCheck::new("who sees whom", grade, found).with_fix(fix)
}

/// Describes what is wrong with `other` in `view`, the member list of `viewer`.
fn peer_problem(viewer: &NodeName, view: &[NodeDocument], other: &NodeName) -> Option<String> {
    match find_member(view, other.as_str()) {
        None => Some(format!("{viewer} has never heard of {other}")),
        Some(member) if !matches!(member.state, NodeState::Alive | NodeState::Draining) => {
            Some(format!("{viewer} sees {other} as {}", state_name(member.state)))
        }
        Some(member) if !member.connected => Some(format!("{viewer} has no connection to {other}")),
        Some(_) => None,
    }
}

/// Checks that all hosts have the same binary installed and are running it.
fn check_binaries(observations: &[HostObservation<'_>]) -> DoctorCheck {
    let reached_hosts =
        || observations.iter().filter_map(|observed| Some((observed.host, observed.facts.as_ref().ok()?)));
    let mut installed_digests: Vec<&str> =
        reached_hosts().filter_map(|(_, facts)| facts.next_program.as_deref()).collect();
    installed_digests.sort_unstable();
    installed_digests.dedup();
    let needing_restart = reached_hosts().filter(|(_, facts)| facts.restart_is_due());
    let needing_restart: Vec<&str> = needing_restart.map(|(host, _)| host.node.name.as_str()).collect();

    let version = reached_hosts().find_map(|(_, facts)| facts.version.clone()).unwrap_or_default();
    let (grade, found) = match (installed_digests.len(), needing_restart.as_slice()) {
        (0, _) => (CheckGrade::Unknown, "no host has a kvnode binary".to_owned()),
        (1, []) => (CheckGrade::Ok, format!("{version} everywhere")),
        (1, needing_restart) => {
            (CheckGrade::Warning, format!("{version}; {} still run another binary", needing_restart.join(", ")))
        }
        (count, _) => (CheckGrade::Warning, format!("{count} different binaries are installed")),
    };
    DoctorCheck::new("program", grade, found).with_fix("finish the change: kvctl rolling-restart")
}

#[cfg(test)]
#[path = "checks_tests.rs"]
mod tests;
