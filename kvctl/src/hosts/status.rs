//! `cluster status` on hosts: the common report from the nodes, and one line of facts for each host.
//!
//! The state of a node comes from its own response. Its host is consulted only if it does not respond.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use infra::processes::{ObservedProcess, ProcessHealth};
use infra::topology::NodeName;
use kvclient::Client;
use serde::Serialize;

use super::control::facts::{HostFacts, SystemdService};
use super::control::ssh::Ssh;
use super::observation::{self, HostObservation};
use super::target::HostsTarget;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::status::{self, ClusterAssessment};
use crate::lifecycle::unfinished::Unfinished;
use crate::nodes::clients;
use crate::nodes::clients::NodeClients;
use crate::nodes::observation::ClockOffset;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::ui::table::{draw_table, format_bytes};

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// The status of one host.
#[derive(Debug, Serialize)]
pub(crate) struct HostStatusRow {
    node: String,
    host: String,
    /// The service's systemd state, or the error from querying the host.
    service: String,
    enabled: Option<bool>,
    restarts: Option<u32>,
    system: Option<String>,
    /// How far the host's clock is ahead of this machine's.
    clock_milliseconds: Option<f64>,
    clock_uncertainty_milliseconds: Option<f64>,
    disk_free_bytes: Option<u64>,
    disk_free_percent: Option<u64>,
    /// The mount point of the volume that the node waits for.
    unmounted_volume: Option<String>,
    certificate_days: Option<i64>,
    version: Option<String>,
    /// Whether the installed binary differs from the running one.
    restart_due: bool,
}

pub(super) async fn run(session: &Session, target: &HostsTarget) -> Result<Exit, CommandError> {
    let ssh = observation::ssh_client(session, target)?;
    let (assessment, observations) = assess(&ssh, target).await?;
    let now = kvnode_runtime::clock::wall_seconds().cast_signed();
    let rows: Vec<HostStatusRow> = observations.iter().map(|observed| host_row(observed, now)).collect();
    if session.is_machine_readable() {
        assessment.print_json(session, target.state.formed, &rows)?;
    } else {
        assessment.draw(session)?;
        session.ui.line("")?;
        session.ui.line(render_table(&rows))?;
        for row in &rows {
            if let Some(volume) = &row.unmounted_volume {
                session.ui.line(format!("{} waits for its data volume, which is not mounted at {volume}", row.node))?;
            }
        }
    }
    assessment.print_warnings(session);
    Ok(status::verdict_exit_code(&assessment))
}

/// Queries every node, and observes every host.
pub(super) async fn assess<'a>(
    ssh: &Ssh,
    target: &'a HostsTarget,
) -> Result<(ClusterAssessment, Vec<HostObservation<'a>>), CommandError> {
    let topology = target.hosts.topology();
    let clients = NodeClients::new(&target.dir, topology)?;
    let requests =
        join_all(clients.all().map(|(name, client)| async move { (name.clone(), query_node(client).await) }));
    let (responses, observations) = join(requests, observation::observe(ssh, &target.hosts)).await;
    let responses: BTreeMap<NodeName, Option<ObservedProcess>> = responses.into_iter().collect();

    let mut processes = BTreeMap::new();
    for observed in &observations {
        let name = &observed.host.node.name;
        let reported_by_node = responses.get(name).cloned().flatten();
        processes.insert(name.clone(), reported_by_node.unwrap_or_else(|| state_from_host(observed)));
    }

    let assessment = ClusterAssessment::from_processes(target.name().as_str(), topology, &processes, &clients).await;
    let assessment = assessment.with_certificates(&target.dir, &CertificatePlan::of_topology(topology));

    let can_start = |node: &NodeName| {
        let observed = observations.iter().find(|observed| observed.host.node.name == *node);
        observed.is_some_and(|observed| observed.facts.as_ref().is_ok_and(HostFacts::only_needs_start))
    };
    let assessment = assessment.with_remedies(Unfinished::load(&target.dir), can_start).with_lower_floor_advice();
    Ok((assessment, observations))
}

/// Returns the state that a node reports, or `None` if it does not respond.
async fn query_node(client: &Client) -> Option<ObservedProcess> {
    let health = clients::probe_health(client).await;
    if health == ProcessHealth::Silent {
        return None;
    }

    // The node has answered the probe, so it runs even if this request fails. Zeros then stand for unknown values.
    let node = client.cluster().await.ok().map(|view| view.this_node);
    let (pid, seconds) = node.map_or((0, 0), |node| (node.pid, node.uptime_seconds));
    Some(ObservedProcess::Running { pid, age: Duration::from_secs(seconds), health, drift: Vec::new() })
}

/// Infers the state of an unresponsive node from its host's facts.
fn state_from_host(observed: &HostObservation<'_>) -> ObservedProcess {
    let facts = match &observed.facts {
        Ok(facts) => facts,
        Err(error) => return ObservedProcess::NotSeen { why: format!("its API does not respond, and {error}") },
    };
    match &facts.service {
        None => ObservedProcess::Absent,
        Some(service) if service.runs() => {
            // The status report treats a pid of 0 as unknown.
            let pid = service.pid.unwrap_or(0);
            let age = facts.uptime.unwrap_or_default();
            ObservedProcess::Running { pid, age, health: ProcessHealth::Silent, drift: Vec::new() }
        }
        Some(SystemdService { state, last_pid: Some(pid), .. }) if state == "failed" => {
            ObservedProcess::Died { pid: *pid }
        }
        Some(_) => ObservedProcess::Stopped,
    }
}

/// Summarizes a host's facts at `now`, in seconds since 1970.
fn host_row(observed: &HostObservation<'_>, now: i64) -> HostStatusRow {
    let facts = observed.facts.as_ref().ok();
    let service = facts.and_then(|facts| facts.service.as_ref());
    let clock = facts.and_then(|facts| facts.clock);
    let disk = facts.and_then(|facts| facts.disk);
    HostStatusRow {
        node: observed.host.node.name.to_string(),
        host: observed.host.ssh_host.clone(),
        service: describe_service(observed),
        enabled: service.map(|service| service.enabled),
        restarts: service.map(|service| service.restarts),
        system: facts.map(|facts| facts.system.clone()),
        clock_milliseconds: clock.map(|clock| milliseconds(clock.micros)),
        clock_uncertainty_milliseconds: clock.map(|clock| clock.uncertainty.as_secs_f64() * 1000.0),
        disk_free_bytes: disk.map(|disk| disk.free),
        disk_free_percent: disk.map(super::control::facts::HostDisk::free_percent),
        unmounted_volume: facts.and_then(|facts| facts.unmounted_volume.clone()),
        certificate_days: facts
            .and_then(|facts| facts.certificate_end)
            .map(|end| (end - now).div_euclid(SECONDS_PER_DAY)),
        version: facts.and_then(|facts| facts.version.clone()),
        restart_due: facts.is_some_and(HostFacts::restart_is_due),
    }
}

/// Returns the state of the systemd service, or the error if the host could not be observed.
fn describe_service(observed: &HostObservation<'_>) -> String {
    match &observed.facts {
        Err(error) => error.to_string(),
        Ok(HostFacts { service: None, .. }) => "not installed".to_owned(),
        Ok(HostFacts { service: Some(service), .. }) if service.state == "failed" => {
            format!("failed ({})", service.result)
        }
        Ok(HostFacts { service: Some(service), .. }) => service.state.clone(),
    }
}

fn milliseconds(micros: i64) -> f64 {
    // An `f64` keeps microsecond precision for offsets of up to a few centuries.
    Duration::from_micros(micros.unsigned_abs()).as_secs_f64() * if micros < 0 { -1000.0 } else { 1000.0 }
}

/// Formats a clock offset with its uncertainty, for example `+3 ± 12 ms`.
pub(super) fn format_offset(clock: ClockOffset) -> String {
    let uncertainty = clock.uncertainty.as_millis();
    format!("{:+} ± {uncertainty} ms", clock.micros / 1000)
}

fn render_table(rows: &[HostStatusRow]) -> String {
    let rows: Vec<[String; 8]> = rows.iter().map(row_cells).collect();
    draw_table(["node", "host", "service", "restarts", "clock", "disk", "certificate", "installed"], &rows)
}

fn row_cells(row: &HostStatusRow) -> [String; 8] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let clock = row.clock_milliseconds.zip(row.clock_uncertainty_milliseconds);
    let disk = row.disk_free_bytes.zip(row.disk_free_percent);
    let version = row.version.clone().map(|version| version.trim_start_matches("kvnode ").to_owned());
    let due = if row.restart_due { " (a restart is due)" } else { "" };
    [
        row.node.clone(),
        row.host.clone(),
        row.service.lines().next().unwrap_or_default().to_owned(),
        or_dash(row.restarts.map(|count| count.to_string())),
        or_dash(clock.map(|(offset, uncertainty)| format!("{offset:+.0} ± {uncertainty:.0} ms"))),
        or_dash(disk.map(|(free, percent)| format!("{} free ({percent} %)", format_bytes(free)))),
        or_dash(row.certificate_days.map(|days| format!("{days} days left"))),
        format!("{}{due}", or_dash(version)),
    ]
}
