//! `cluster plan` on hosts: which machines would become nodes, and what would change on the others.
//!
//! Hosts that are already set up are checked by Ansible in check mode. No host is changed.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use infra::hosts::{DEFAULT_DATA_DIR, FirewallScope, Host, Hosts};
use serde::Serialize;
use serde_json::Value;

use super::absent::{AbsentHost, AbsentHosts};
use super::change::HostChange;
use super::control::ansible::{AnsibleWorkspace, Playbook};
use super::control::facts::HostFacts;
use super::control::inspection::HostInspection;
use super::control::ssh::Ssh;
use super::control::{inventory, service};
use super::lost_data::{self, DataEvidence};
use super::observation::{self, is_set_up};
use super::progress::{AnsibleDisplay, strip_role};
use super::target::HostsTarget;
use super::up::{find_ansible, select_binary};
use super::{access, failure, requirements};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::resize::ResizePlan;
use crate::lifecycle::{certificates, partitions};
use crate::nodes::shared_settings::NodeSettings;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::ui::Tone;
use crate::ui::table::draw_ranked_table;

/// Timeout of Ansible's check mode run over all hosts.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[derive(Serialize)]
struct HostsPlanReport<'a> {
    cluster: String,
    changes: bool,
    forms_ring: bool,
    hosts: Vec<HostPlanRow>,
    /// The ring change, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    ring: Option<&'a ResizePlan>,
    #[serde(skip_serializing_if = "SettingsPlan::is_empty")]
    node_settings: &'a SettingsPlan,
}

/// The planned action for one host.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct HostPlanRow {
    node: String,
    zone: String,
    host: String,
    action: &'static str,
    because: String,
    /// The components that `up` installs on a host that is not a node yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    installs: Vec<String>,
}

impl HostPlanRow {
    fn new(host: &Host, action: &'static str, because: String) -> Self {
        let node = host.node.name.to_string();
        let zone = host.node.zone.to_string();
        Self { node, zone, host: host.ssh_host.clone(), action, because, installs: Vec::new() }
    }
}

/// Runs the checks of `up`, then prints a row for each host. The exit code reports an absent host first, and otherwise
/// whether anything would change.
pub(super) async fn run(
    session: &Session,
    target: &HostsTarget,
    declared: Option<&NodeSettings>,
    binary: Option<&Path>,
    ansible: Option<&Path>,
) -> Result<Exit, CommandError> {
    partitions::warn_for_topology(session, target.desired.topology());
    let ssh = observation::ssh_client(session, target)?;
    let observations = observation::observe(&ssh, &target.hosts).await;
    if let DataEvidence::Lost(lost) = lost_data::assess(target, &observations) {
        lost.warn(session);
    }

    let (change, staying) = HostChange::classify(target, observations)?;
    let managed = observation::refuse_unmanaged(target, staying)?;
    observation::check_binary_compatible(
        &select_binary(session, target, binary)?,
        managed.iter().map(|(host, facts)| (*host, facts)),
    )?;
    let reached = change.absent.exclude_from(target.desired.hosts());
    let inspections = requirements::check(session, &ssh, &target.desired, &reached).await?;
    access::open_tunnels(session, target).await?;

    let set_up_nodes: Vec<String> =
        managed.iter().filter(|(_, facts)| is_set_up(facts)).map(|(host, _)| host.node.name.to_string()).collect();
    // Check mode is skipped if no host is set up, because the secrets that it needs may not exist yet.
    let pending_tasks = if set_up_nodes.is_empty() {
        BTreeMap::new()
    } else {
        run_check_mode(session, target, ansible, &set_up_nodes).await?
    };

    let rows = plan_rows(target, &change, &managed, &pending_tasks, &inspections);
    if rows.iter().any(|row| !row.installs.is_empty()) {
        warn_of_prometheus_firewall(session, &target.desired);
    }

    let settings = preview_settings(&ssh, target, declared, &managed).await;
    let exit = show(session, target, rows, &change.preview_resize(target.state.formed).await, &settings)?;
    warn_of_absent_hosts(session, &change.absent);
    Ok(change.absent.exit().unwrap_or(exit))
}

/// Previews the change of the nodes' settings. A new host first starts with the recorded ones.
async fn preview_settings(
    ssh: &Ssh,
    target: &HostsTarget,
    declared: Option<&NodeSettings>,
    managed: &[(&Host, HostFacts)],
) -> SettingsPlan {
    let Some(declared) = declared else { return SettingsPlan::default() };
    if !target.state.formed {
        return SettingsPlan::initial(declared);
    }

    let recorded = &target.state.settings;
    let nodes = managed.iter().filter(|(_, facts)| is_set_up(facts)).map(|(host, _)| *host);
    let mut observed = service::observe_settings(ssh, nodes).await;
    for (host, _) in managed {
        observed.entry(host.node.name.clone()).or_insert_with(|| Ok(recorded.clone().into()));
    }
    SettingsPlan::between(&observed, declared, None)
}

/// Returns the rows of the `managed` hosts, which are reachable and stay or join, then of the absent and leaving ones.
fn plan_rows(
    target: &HostsTarget,
    change: &HostChange,
    managed: &[(&Host, HostFacts)],
    pending_tasks: &BTreeMap<String, Vec<String>>,
    inspections: &requirements::Inspections,
) -> Vec<HostPlanRow> {
    let mut rows = Vec::new();
    for (host, facts) in managed {
        let mut row = staying_row(host, facts, pending_tasks);
        if !is_set_up(facts)
            && let Some(inspection) = inspections.get(&host.node.name)
        {
            row.installs = list_installs(&target.desired, host, inspection);
        }
        rows.push(row);
    }
    rows.extend(change.absent.all().iter().map(absent_row));
    rows.extend(target.leaving().map(|host| leaving_row(host, &change.lost)));
    rows
}

/// The Prometheus host is in the operator's own inventory, so `cluster.yaml` does not set its firewall's scope.
fn warn_of_prometheus_firewall(session: &Session, hosts: &Hosts) {
    if hosts.setup().firewall_scope == Some(FirewallScope::OwnPorts) && !hosts.draft().monitoring_cidrs.is_empty() {
        session.ui.warn(
            "warning: firewall_scope covers only the nodes; on a separate Prometheus host, prometheus.yml drops all \
             other traffic unless you set kvstore_firewall_scope to own-ports for that host",
        );
    }
}

fn warn_of_absent_hosts(session: &Session, absent: &AbsentHosts) {
    if !absent.is_empty() {
        let outcome = format!("without {}, up starts the other nodes but does not change the ring", absent.names());
        session.ui.warn(absent.report(&outcome).render().trim_end());
    }
}

/// Describes what the playbook installs on a new host.
fn list_installs(hosts: &Hosts, host: &Host, inspection: &HostInspection) -> Vec<String> {
    let options = hosts.setup();
    let data_dir = hosts.data_dir(host).unwrap_or_else(|| DEFAULT_DATA_DIR.to_owned());
    let mut installs =
        vec![format!("kvnode, its service and user, with settings in /etc/kvstore and data in {data_dir}")];

    let wants_firewall = options.firewall.unwrap_or(true);
    if wants_firewall {
        let effect = match options.firewall_scope.unwrap_or_default() {
            FirewallScope::Host => "closes every port without a rule, except ssh",
            FirewallScope::OwnPorts if options.firewall_more_rules.is_empty() => "guards only kvstore's ports",
            FirewallScope::OwnPorts => "guards only kvstore's ports and those of firewall_more_rules",
        };
        installs.push(format!("an nftables table that {effect}"));
    }
    installs.extend(inspection.packages.iter().map(|package| format!("the package {package}")));
    let wants_exporter = options.node_exporter.unwrap_or(true);
    if wants_exporter && inspection.has_own_exporter {
        installs.push("no node exporter, because the host has its own".to_owned());
    }
    installs
}

/// Lists what is installed, once for all hosts that get the same.
fn render_installs(rows: &[HostPlanRow]) -> Vec<String> {
    let mut nodes: BTreeMap<&[String], Vec<&str>> = BTreeMap::new();
    for row in rows.iter().filter(|row| !row.installs.is_empty()) {
        nodes.entry(&row.installs).or_default().push(&row.node);
    }

    let mut lines = Vec::new();
    for (installs, nodes) in nodes {
        lines.push(format!("On {}, up installs:", nodes.join(", ")));
        lines.extend(installs.iter().map(|what| format!("  - {what}")));
    }
    lines
}

/// Runs the playbook in check mode, and returns the tasks that would change each host.
async fn run_check_mode(
    session: &Session,
    target: &HostsTarget,
    ansible: Option<&Path>,
    only: &[String],
) -> Result<BTreeMap<String, Vec<String>>, CommandError> {
    const UNCHANGED: &str = "nothing was changed";
    let binary = find_ansible(session, ansible).await?;
    let inventory = inventory::from_hosts(&target.dir, &target.desired, &target.state).file();
    let workspace = AnsibleWorkspace::prepare(&target.dir, binary, &inventory);
    let workspace = workspace.map_err(|error| failure::from_ansible(error, UNCHANGED))?;

    let display = AnsibleDisplay::new(session, target.desired.hosts());
    let playbook = Playbook { name: "bootstrap.yml", only, variables: Value::Null, check: true, limit: CHECK_TIMEOUT };
    let result = display.run(&workspace, &playbook, |_| {}).await;
    let result = result.map_err(|error| failure::from_ansible(error, UNCHANGED))?;

    let mut changes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (host, task) in result.changes {
        changes.entry(host).or_default().push(strip_role(&task));
    }
    Ok(changes)
}

/// Returns the row for a reachable host that stays or joins. `changes` lists each node's pending Ansible tasks.
fn staying_row(host: &Host, facts: &HostFacts, changes: &BTreeMap<String, Vec<String>>) -> HostPlanRow {
    let (action, because) = if !is_set_up(facts) {
        ("set up", format!("{}; it is not a node yet", facts.system))
    } else if let Some(volume) = &facts.unmounted_volume {
        ("start", format!("its volume at {volume} is not mounted"))
    } else if let Some(service) = &facts.service
        && !service.runs()
    {
        ("start", format!("its service is {}", service.state))
    } else if let Some(tasks) = changes.get(host.node.name.as_str()) {
        ("change", tasks.join(", "))
    } else {
        ("keep", "it is as desired".to_owned())
    };
    HostPlanRow::new(host, action, because)
}

fn absent_row(absent: &AbsentHost) -> HostPlanRow {
    HostPlanRow::new(&absent.host, "skip", "it cannot be reached".to_owned())
}

/// Returns the row for a host that the specification no longer lists.
fn leaving_row(host: &Host, lost: &[(Host, String)]) -> HostPlanRow {
    let lost = lost.iter().find(|(lost_host, _)| lost_host == host);
    let because = match lost {
        None => "it is no longer listed; its data is deleted too".to_owned(),
        Some((_, why)) => format!("it is no longer listed; the host is left as it is: {why}"),
    };
    HostPlanRow::new(host, "remove", because)
}

/// Prints the plan as JSON or as a table. Returns `Exit::Findings` if anything would change.
fn show(
    session: &Session,
    target: &HostsTarget,
    mut rows: Vec<HostPlanRow>,
    ring: &ResizePlan,
    settings: &SettingsPlan,
) -> Result<Exit, CommandError> {
    certificates::note_due(session, &target.dir, CertificatePlan::of_topology(target.hosts.topology()));
    let restarts = |row: &HostPlanRow| settings.restart.iter().any(|node| node.as_str() == row.node);
    for row in rows.iter_mut().filter(|row| row.action == "keep" && restarts(row)) {
        row.action = "restart";
        "it may not run with node_settings yet".clone_into(&mut row.because);
    }

    let cluster = target.name().to_string();
    let forms_ring = !target.state.formed;
    let changed_hosts = rows.iter().filter(|row| row.action != "keep").count();
    let changes = changed_hosts > 0 || forms_ring || !ring.is_empty();
    let exit = if changes { Exit::Findings } else { Exit::Ok };

    if session.is_machine_readable() {
        let ring = if ring.is_empty() { None } else { Some(ring) };
        session.ui.json(&HostsPlanReport {
            cluster,
            changes,
            forms_ring,
            hosts: rows,
            ring,
            node_settings: settings,
        })?;
        return Ok(exit);
    }

    let ring_note = if forms_ring { "; then the ring is formed" } else { "" };
    let (tone, label) = if changes { (Tone::Warning, "CHANGES") } else { (Tone::Good, "NOTHING TO DO") };
    let total = rows.len();
    session
        .ui
        .line(format!("{}  {cluster}: {changed_hosts} of {total} hosts{ring_note}", session.ui.paint(tone, label)))?;

    print_details(session, rows, ring)?;
    settings.lines().iter().try_for_each(|line| session.ui.line(format!("  {line}")))?;
    Ok(exit)
}

/// Prints the table of hosts, what would be installed, and the ring change.
fn print_details(session: &Session, rows: Vec<HostPlanRow>, ring: &ResizePlan) -> Result<(), CommandError> {
    let installs = render_installs(&rows);
    let cells = |row: HostPlanRow| [row.action.to_owned(), row.zone, row.node, row.host, row.because];
    let rows: Vec<[String; 5]> = rows.into_iter().map(cells).collect();
    // These are column indexes. A narrow terminal loses the last ones first: zone, then host.
    let columns_by_importance = [0, 2, 4, 3, 1];
    session.ui.line(draw_ranked_table(["action", "zone", "node", "host", "because"], columns_by_importance, &rows))?;
    for line in installs.iter().map(String::as_str).chain(ring.to_string().lines()) {
        session.ui.line(format!("  {line}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use infra::hosts::HostsSpec;

    use super::*;
    use crate::hosts::control::facts::SystemdService;

    #[test]
    fn planned_action_follows_host_state() {
        let hosts = Hosts::parse(HostsSpec::example(&infra::topology::LocalSpec::default().zones)).expect("possible");
        let changes = BTreeMap::from([("a1".to_owned(), vec!["Write the configuration".to_owned()])]);
        let plain = HostFacts { system: "Debian 12".to_owned(), ..HostFacts::default() };
        let node = |state: &str| HostFacts {
            service: Some(SystemdService { state: state.to_owned(), ..SystemdService::default() }),
            authority: Some("beef".to_owned()),
            next_program: Some("beef".to_owned()),
            ..plain.clone()
        };
        let check = |index: usize, facts: &HostFacts, expected: (&str, &str)| {
            let row = staying_row(&hosts.hosts()[index], facts, &changes);
            assert_eq!((row.action, row.because.as_str()), expected);
        };
        check(0, &plain, ("set up", "Debian 12; it is not a node yet"));
        check(0, &node("active"), ("change", "Write the configuration"));
        check(1, &node("active"), ("keep", "it is as desired"));
        check(1, &node("failed"), ("start", "its service is failed"));
        let (host, lost) = (&hosts.hosts()[2], [(hosts.hosts()[2].clone(), "no route to it".to_owned())]);
        let leaving = |lost: &[_]| {
            let row = leaving_row(host, lost);
            format!("{} {}: {}", row.action, row.node, row.because)
        };
        assert_eq!(leaving(&[]), "remove c1: it is no longer listed; its data is deleted too");
        assert!(leaving(&lost).ends_with("left as it is: no route to it"), "{}", leaving(&lost));
    }
}
