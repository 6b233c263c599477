//! `cluster plan` on hosts: which machines would become nodes, and what would change on the others.
//!
//! Hosts that are already set up are checked by Ansible in check mode. No host is changed.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use infra::hosts::{DEFAULT_DATA_DIR, FirewallScope, Host, Hosts};
use infra::spec::Specification;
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
use super::programs::{find_ansible, select_binary};
use super::progress::{AnsibleDisplay, strip_role};
use super::target::{HostsTarget, read_recorded};
use super::{access, failure, requirements};
use crate::error::CommandError;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, HazardKind, PlanBasis, Subject, revision};
use crate::lifecycle::ring::resize::ResizePlan;
use crate::lifecycle::{certificates, node_settings};
use crate::nodes::shared_settings::NodeSettings;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::tools::digest::sha256;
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

    /// Returns the change of a host that stays or joins. `tasks` are those that check mode has found.
    fn to_change(&self, tasks: Option<&Vec<String>>) -> Option<Change> {
        let change = |action| Change::new(Subject::Node, action, &self.node);
        match self.action {
            "set up" => {
                Some(change(Action::Create).with_value("host", None, Some(&self.host)).with_detail(&self.because))
            }
            "start" => Some(change(Action::Start).with_detail(&self.because)),
            "change" => {
                let add_task = |change: Change, task: &String| change.with_value(task, Some("pending"), Some("done"));
                Some(tasks.into_iter().flatten().fold(change(Action::Update), add_task))
            }
            _ => None,
        }
    }
}

/// Runs the checks of `up`, and plans each host. An absent host decides the exit code.
pub(super) async fn make(
    session: &Session,
    target: &HostsTarget,
    declared: Option<&NodeSettings>,
    up: &UpOptions,
) -> Result<ClusterPlan, CommandError> {
    let ssh = observation::ssh_client(session, target)?;
    let observations = observation::observe(&ssh, &target.hosts).await;
    if let DataEvidence::Lost(lost) = lost_data::assess(target, &observations) {
        lost.warn(session);
    }

    let (change, staying) = HostChange::classify(target, observations)?;
    let managed = observation::refuse_unmanaged(target, staying)?;
    let binary = select_binary(session, target, up.kvnode.as_deref())?;
    observation::check_binary_compatible(&binary, managed.iter().map(|(host, facts)| (*host, facts)))?;
    let reached = change.absent.exclude_from(target.desired.hosts());
    let inspections = requirements::check(session, &ssh, &target.desired, &reached).await?;
    access::open_tunnels(session, target).await?;

    let set_up_nodes: Vec<String> =
        managed.iter().filter(|(_, facts)| is_set_up(facts)).map(|(host, _)| host.node.name.to_string()).collect();
    // Check mode is skipped if no host is set up, because the secrets that it needs may not exist yet.
    let pending_tasks = if set_up_nodes.is_empty() {
        BTreeMap::new()
    } else {
        run_check_mode(session, target, up.tools.ansible.as_deref(), &set_up_nodes).await?
    };

    let rows = plan_rows(target, &change, &managed, &pending_tasks, &inspections);
    if rows.iter().any(|row| !row.installs.is_empty()) {
        warn_of_prometheus_firewall(session, &target.desired);
    }

    let settings = preview_settings(&ssh, target, declared, &managed).await;
    let ring = change.preview_resize(target.state.formed).await;
    let mut plan = plan_without_playbook(target, declared, &ring, &settings)?;
    plan.changes.extend(rows.iter().filter_map(|row| row.to_change(pending_tasks.get(&row.node))));
    if up.is_reviewed() && !plan.is_empty() {
        plan.basis.binaries.insert("kvnode".to_owned(), sha256(&binary)?);
    }

    list_hosts(&mut plan, target, rows, &ring, &settings);
    if !change.absent.is_empty() {
        plan.add_unknown(Subject::Node, format!("{} cannot be reached", change.absent.names()));
        plan.failure_exit = change.absent.exit();
    }
    if up.dry_run {
        warn_of_absent_hosts(session, &change.absent);
    }
    Ok(plan)
}

/// Plans everything but the tasks of the playbook, which only its check mode can list.
pub(super) fn plan_without_playbook(
    target: &HostsTarget,
    declared: Option<&NodeSettings>,
    ring: &ResizePlan,
    settings: &SettingsPlan,
) -> Result<ClusterPlan, CommandError> {
    let HostsTarget { dir, state, hosts, desired } = target;
    let recorded = read_recorded(dir).transpose()?;
    let basis = PlanBasis {
        specification: Some(Specification::Hosts(Box::new(desired.clone()))),
        revision: revision::load(dir)?,
        is_new: recorded.is_none(),
        ..PlanBasis::default()
    };
    let mut plan = ClusterPlan::new(target.name().as_str(), basis);

    if !state.formed {
        plan.changes.push(Change::new(Subject::Data, Action::Create, "the ring"));
    }
    ring.add_to(&mut plan);
    add_opened_ports(&mut plan, recorded.as_ref(), desired);
    plan.add_specification(recorded.as_ref().map(with_node_names).as_ref(), &with_node_names(desired));
    node_settings::plan_resumption(&mut plan, dir, declared);
    plan.add_settings(settings, desired.draft().replicas);
    certificates::plan_renewal(&mut plan, dir, CertificatePlan::of_topology(hosts.topology()));
    Ok(plan)
}

/// Writes out each host's name, because a name that is left out equals the one that the host gets.
fn with_node_names(hosts: &Hosts) -> Specification {
    let named = Hosts::parse_with(hosts.draft().clone().after(hosts), hosts.setup().clone());
    Specification::Hosts(Box::new(named.expect("invariant: hosts stay valid under their own names")))
}

/// Names what the hosts' firewalls will admit that they did not before.
fn add_opened_ports(plan: &mut ClusterPlan, recorded: Option<&Hosts>, desired: &Hosts) {
    let describe = |hosts: &Hosts| {
        let (spec, options) = (hosts.draft(), hosts.setup());
        let mut admitted = Vec::from_iter(spec.client_cidrs.iter().map(|cidr| format!("{cidr} to the API")));
        admitted.extend(spec.monitoring_cidrs.iter().map(|cidr| format!("{cidr} to the hosts' metrics")));
        if options.firewall == Some(false) {
            admitted.push("everything, because `firewall` is off".to_owned());
        } else if options.firewall_scope == Some(FirewallScope::OwnPorts) {
            admitted.push("everything to the ports that kvstore does not use".to_owned());
        }
        admitted
    };

    let before = recorded.map(describe).unwrap_or_default();
    let mut opened = Vec::from_iter(describe(desired).into_iter().filter(|admitted| !before.contains(admitted)));
    let earlier_rules = recorded.map_or(&[][..], |hosts| &hosts.setup().firewall_more_rules);
    if desired.setup().firewall_more_rules.iter().any(|rule| !earlier_rules.contains(rule)) {
        opened.push("what the new entries of `firewall_more_rules` allow".to_owned());
    }
    opened.iter().for_each(|what| plan.add_hazard(HazardKind::OpenedPort, format!("the firewall admits {what}")));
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

/// Gives `plan` its table of hosts and its JSON fields.
fn list_hosts(
    plan: &mut ClusterPlan,
    target: &HostsTarget,
    mut rows: Vec<HostPlanRow>,
    ring: &ResizePlan,
    settings: &SettingsPlan,
) {
    let restarts = |row: &HostPlanRow| settings.restart.iter().any(|node| node.as_str() == row.node);
    for row in rows.iter_mut().filter(|row| row.action == "keep" && restarts(row)) {
        row.action = "restart";
        "it may not run with node_settings yet".clone_into(&mut row.because);
    }

    let forms_ring = !target.state.formed;
    let changed_hosts = rows.iter().filter(|row| row.action != "keep").count();
    let ring_note = if forms_ring { "; then the ring is formed" } else { "" };
    let listing = &mut plan.listing;
    listing.has_steps = changed_hosts > 0 || forms_ring || !ring.is_empty();
    listing.summary = format!("{changed_hosts} of {} hosts{ring_note}", rows.len());
    listing.idle_verdict = Some("NOTHING TO DO");
    listing.indent = "  ";
    listing.steps = render_details(&rows, ring);
    listing.set_fields(&HostsPlanReport {
        cluster: target.name().to_string(),
        changes: listing.has_steps,
        forms_ring,
        hosts: rows,
        ring: Some(ring).filter(|ring| !ring.is_empty()),
        node_settings: settings,
    });
}

/// Renders the table of hosts, what would be installed, and the ring change.
fn render_details(rows: &[HostPlanRow], ring: &ResizePlan) -> String {
    let cells = |row: &HostPlanRow| [row.action, &row.zone, &row.node, &row.host, &row.because].map(str::to_owned);
    let cells: Vec<[String; 5]> = rows.iter().map(cells).collect();
    // These are column indexes. A narrow terminal loses the last ones first: zone, then host.
    let columns_by_importance = [0, 2, 4, 3, 1];
    let table = draw_ranked_table(["action", "zone", "node", "host", "because"], columns_by_importance, &cells);

    let (installs, ring) = (render_installs(rows), ring.to_string());
    let lines = installs.iter().map(String::as_str).chain(ring.lines());
    lines.fold(format!("{table}\n"), |text, line| format!("{text}  {line}\n"))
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
