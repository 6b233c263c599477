//! `cluster up` on hosts: sets the machines up as nodes and brings the cluster into service. It is idempotent.
//!
//! All checks run before a host is changed. The playbook configures all hosts in parallel and restarts no running node;
//! only `node_settings` are rolled out. Other pending restarts are reported at the end. Hosts are cleaned only after their nodes have left the ring. If a host of a
//! formed cluster is absent, the others are started, but the ring is not changed.

use std::path::Path;
use std::time::{Duration, Instant};

use infra::hosts::Host;
use infra::topology::NodeName;
use kvclient::Client;
use kvnode_api::types::NodeDocument;
use kvnode_runtime::clock;
use serde_json::json;

use super::change::{DEFAULT_TIMEOUT, HostChange, RESUME_HINT};
use super::control::ansible::{AnsibleBinary, AnsibleWorkspace, Playbook, PlaybookResult};
use super::control::cluster_state::HostsState;
use super::control::facts::HostFacts;
use super::control::ssh::Ssh;
use super::control::{cluster_state, inventory, read_token};
use super::disruptions::HostsSettings;
use super::programs::{find_ansible, select_binary, store_binary};
use super::progress::AnsibleDisplay;
use super::requirements::{self, Inspections};
use super::target::{HostsTarget, read, resolve};
use super::{access, credentials, failure, lost_data, observation, plan};
use crate::advice::quote_path;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::closed_start;
use crate::lifecycle::deadline::UpDeadline;
use crate::lifecycle::node_settings::SettingsRollout;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{ClusterPlan, revision};
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::ring::resize::{ResizePlan, RingResizer};
use crate::lifecycle::startup::ClusterStartup;
use crate::lifecycle::up_report::{UpNodeReport, UpOutcome, UpReport};
use crate::lifecycle::{certificates, first_use, partitions, save_context};
use crate::nodes::clients::NodeClients;
use crate::nodes::inventory::AnsibleInventory;
use crate::nodes::shared_settings::{NodeSettings, with_engine};
use crate::roll::settings::{ObservedSettings, SettingsPlan};
use crate::session::Session;
use crate::state::secrets;
use crate::ui::pluralize;
use crate::ui::progress::ProgressDisplay;

/// How long the nodes get to serve requests while a host is absent. Without a quorum they never do.
const DEGRADED_TIMEOUT: Duration = Duration::from_secs(30);
const UNCHANGED_HINT: &str = "nothing was changed";

/// Checks the hosts, has the plan confirmed, saves the local state, and only then changes the hosts.
pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<UpOutcome, CommandError> {
    let began = clock::monotonic_now();
    let target = resolve(session, request)?;
    save_context::check_writable(session, target.name().as_str())?;
    check_specification(session, &target)?;
    let ssh = observation::ssh_client(session, &target)?;

    let _lock = target.dir.lock()?;
    let provider = HostsSettings { session, ssh: &ssh, recorded: request.without_changes() };
    let rollout = &SettingsRollout::new(session, &target.dir, provider, request.node_settings(), up);
    let reviewed = compare_with_saved_plan(session, request, up).await?;
    rollout.resume().await?;

    // Resolve again, because another kvctl may have changed the saved state before the lock was taken.
    let mut target = resolve(session, request)?;

    let ansible = find_ansible(session, up.tools.ansible.as_deref()).await?;
    let ObservedHosts { change, stopped } = observe_all(session, &target, &ssh, up.kvnode.as_deref()).await?;
    let reachable_hosts = change.absent.exclude_from(target.desired.hosts());
    let inspections = requirements::check(session, &ssh, &target.desired, &reachable_hosts).await?;

    access::open_tunnels(session, &target).await?;
    if target.state.formed {
        credentials::refuse_revoked_admin_token(&target).await?;
        credentials::compare_tokens(session, &target).await?;
    }

    let resize_plan = change.preview_resize(target.state.formed).await;
    resize_plan.show_and_confirm(session, target.name().as_str())?;

    let plan = reviewed.map_or_else(|| plan_unreviewed(session, &target, request, &resize_plan, up), Ok)?;
    prepare_cluster_dir(session, &mut target, request, &plan, up)?;

    // The playbook would start the stopped nodes with the recorded settings.
    let timeout = up.timeout;
    let deadline = UpDeadline::new(began, timeout, DEFAULT_TIMEOUT);
    let earlier_settings = with_engine(&target.state.settings, target.desired.draft().engine);
    // No node may form a ring before the playbook has added or removed the mark for a closed one.
    let starts_closed = closed_start::starts_closed(&target.dir, up);
    if target.state.formed && !starts_closed && !up.start_empty && rollout.start_stopped(&stopped).await? {
        target.state = HostsState::load(&target.dir)?;
    }

    let run = HostsUpRun {
        session,
        ssh: &ssh,
        ansible,
        change: &change,
        inspections,
        rollout,
        deadline,
        timeout,
        starts_closed,
    };
    let workspace = run.first_workspace(&target, &stopped, &earlier_settings)?;
    if !change.absent.is_empty() {
        let absent_hosts_error = run.start_reachable_nodes(&target, &workspace).await?;
        return Err(absent_hosts_error);
    }

    let AppliedChange { hosts_changed, has_failed_deletions } = run.apply(&mut target, &workspace).await?;
    let settings_changed = rollout.finish().await?;
    let changed = hosts_changed || !plan.is_empty() || settings_changed;

    let outcome = build_report(session, &target, changed, &nodes_needing_restart(&ssh, &target).await, began);
    Ok(if has_failed_deletions { outcome.with_exit(Exit::Partial) } else { outcome })
}

pub(super) fn check_specification(session: &Session, target: &HostsTarget) -> Result<(), CommandError> {
    certificates::check_api_certificate(target.desired.topology())?;
    partitions::warn_for_topology(session, target.desired.topology());
    Ok(())
}

/// With `--plan`, makes the whole plan again, and refuses it if it goes beyond the saved one.
async fn compare_with_saved_plan(
    session: &Session,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<Option<ClusterPlan>, CommandError> {
    if up.review.saved.is_none() {
        return Ok(None);
    }
    let plan = Box::pin(plan::make(session, &resolve(session, request)?, request.node_settings(), up)).await?;
    up.review.admit(session, plan).map(Some)
}

/// Plans without Ansible's check mode. That would take as long as the playbook, which changes only what differs.
fn plan_unreviewed(
    session: &Session,
    target: &HostsTarget,
    request: &ClusterRequest,
    ring: &ResizePlan,
    up: &UpOptions,
) -> Result<ClusterPlan, CommandError> {
    let declared = request.node_settings();
    let recorded = |host: &Host| (host.node.name.clone(), Ok(target.state.settings.clone().into()));
    let recorded: ObservedSettings = target.desired.hosts().iter().map(recorded).collect();
    let settings = declared.map(|declared| SettingsPlan::between(&recorded, declared, None)).unwrap_or_default();
    up.review.admit(session, plan::plan_without_playbook(target, declared, ring, &settings)?)
}

/// Writes the binary, the state, the secrets and any renewed certificates to the cluster's directory on this machine.
fn prepare_cluster_dir(
    session: &Session,
    target: &mut HostsTarget,
    request: &ClusterRequest,
    plan: &ClusterPlan,
    up: &UpOptions,
) -> Result<(), CommandError> {
    if target.state.formed {
        // The warning reads the previous specification, which `save_state_and_secrets` overwrites.
        warn_if_api_certificate_toggled(session, target);
    } else if let Some(declared) = request.node_settings() {
        target.state.settings.clone_from(declared);
    }

    store_binary(session, target, up.kvnode.as_deref())?;
    revision::save(&target.dir, up.review.begin(plan).as_deref())?;
    closed_start::record(&target.dir, up)?;
    save_state_and_secrets(target)?;
    if let Some(is_wanted) = closed_start::wanted_mark(&target.dir, up, !target.state.formed) {
        secrets::set_closed_start_mark(&target.dir, is_wanted)?;
    }
    certificates::renew_as_planned(session, &target.dir, target.hosts.topology(), plan)?;
    Ok(())
}

/// Warns if the desired specification adds or removes `api_certificate`.
fn warn_if_api_certificate_toggled(session: &Session, target: &HostsTarget) {
    let Ok(saved) = read(&cluster_state::specification_file(&target.dir)) else { return };
    if saved.draft().api_certificate.is_some() != target.desired.draft().api_certificate.is_some() {
        session.ui.warn(
            "adding or removing api_certificate takes effect at a restart; afterwards run: kvctl rolling-restart",
        );
    }
}

struct ObservedHosts {
    change: HostChange,
    /// The staying nodes that are set up, but do not run.
    stopped: Vec<NodeName>,
}

/// Observes the hosts and runs the checks that can fail before anything is installed or started.
async fn observe_all(
    session: &Session,
    target: &HostsTarget,
    ssh: &Ssh,
    given_binary: Option<&Path>,
) -> Result<ObservedHosts, CommandError> {
    let task = session.ui.progress().task("hosts");
    task.waiting("connecting over ssh");
    let observations = observation::observe(ssh, &target.hosts).await;
    let data_evidence = lost_data::assess(target, &observations);

    let (change, staying) = HostChange::classify(target, observations)?;
    let managed = observation::refuse_unmanaged(target, staying).inspect_err(|_| task.failed(""))?;
    let unreached_leaving = change.lost.len();
    let unreached_staying = change.absent.all().len();
    let unreached = unreached_leaving + unreached_staying;
    task.done(&format!("{} reached", target.hosts.hosts().len() - unreached));

    // This may mount volumes, so it comes after the check that the hosts are ours.
    lost_data::require_data(session, ssh, target, data_evidence).await?;

    let binary = select_binary(session, target, given_binary)?;
    observation::check_binary_compatible(&binary, managed.iter().map(|(host, facts)| (*host, facts)))?;
    let stopped = managed.iter().filter(|(_, facts)| facts.is_stopped()).map(|(host, _)| host.node.name.clone());
    Ok(ObservedHosts { change, stopped: stopped.collect() })
}

fn save_state_and_secrets(target: &HostsTarget) -> Result<(), CommandError> {
    // Save the desired hosts first, so that an interrupted run resumes towards them.
    if target.state.formed {
        cluster_state::save_target_spec(&target.dir, &target.desired)?;
    }
    // Save before creating secrets, so that a directory with secrets always identifies its cluster.
    target.state.save(&target.dir, &target.hosts)?;
    secrets::ensure(&target.dir, target.hosts.topology(), target.state.formed)?;
    Ok(read_token::ensure(&target.dir)?)
}

/// The state of one `cluster up` run.
struct HostsUpRun<'a> {
    session: &'a Session,
    ssh: &'a Ssh,
    ansible: AnsibleBinary,
    change: &'a HostChange,
    inspections: Inspections,
    rollout: &'a SettingsRollout<'a, HostsSettings<'a>>,
    deadline: UpDeadline,
    timeout: Option<Duration>,
    starts_closed: bool,
}

struct AppliedChange {
    hosts_changed: bool,
    /// Whether a host that has left the cluster still has its data.
    has_failed_deletions: bool,
}

impl HostsUpRun<'_> {
    /// Brings all hosts to their desired state.
    async fn apply(
        &self,
        target: &mut HostsTarget,
        workspace: &AnsibleWorkspace,
    ) -> Result<AppliedChange, CommandError> {
        let mut changed = self.set_up(workspace, self.change.queryable.hosts()).await?.changed();

        let progress = self.session.ui.progress();
        let desired_ring = self.change.desired_ring().with_accepted_risk(self.session);
        let resizer = RingResizer { desired_ring, progress: &progress, deadline: self.deadline.fixed() };
        self.bring_into_service(target, &progress, &resizer).await?;

        // Update the context first, so that no client is sent to a leaving node.
        save_context::save(self.session, target.name().as_str(), target.context())?;
        let mut has_failed_deletions = false;
        if self.change.has_leaving_hosts() {
            has_failed_deletions = self.change.retire(self.session, self.ssh, workspace, &resizer).await?;
            // Run the playbook again, so that the remaining hosts' firewalls no longer admit the removed ones.
            let inventory = inventory::from_hosts(&target.dir, &target.desired, &target.state);
            let workspace = self.workspace(target, &inventory, RESUME_HINT)?;
            changed |= self.set_up(&workspace, target.desired.hosts()).await?.changed();
        }

        // The leaving hosts are gone, so only the desired ones are saved, and no change is left to resume.
        target.hosts = target.desired.clone();
        target.state.save(&target.dir, &target.hosts)?;
        cluster_state::remove_target_spec(&target.dir)?;
        Ok(AppliedChange { hosts_changed: changed, has_failed_deletions })
    }

    /// Sets up and starts the nodes of the reachable hosts. `up` must still fail while hosts are absent, so `Ok` holds
    /// the error that reports them. `Err` means that the reachable nodes could not be started either.
    async fn start_reachable_nodes(
        &self,
        target: &HostsTarget,
        workspace: &AnsibleWorkspace,
    ) -> Result<CommandError, CommandError> {
        let HostChange { absent, queryable, .. } = self.change;
        let reached = absent.exclude_from(queryable.hosts());
        self.set_up(workspace, &reached).await?;
        access::require_apis(self.session, self.ssh, queryable, &reached, &self.inspections).await?;

        let service = if self.probe_ring_members(target, &reached).await? {
            "the cluster serves requests"
        } else {
            "a write and read failed; see: kvctl cluster status"
        };

        let names = absent.names();
        let running = pluralize(reached.len(), "node");
        Ok(absent
            .report(&format!("without {names}, the cluster has {running} running, and {service}"))
            .hint(format!("the ring was not changed; when you can reach {names} again: kvctl cluster up"))
            .hint("if a host is gone for good, replace it in cluster.yaml, and run up with that file"))
    }

    /// Returns whether a write and a read succeed through each ring member among the `reached` hosts.
    /// It returns `false` if none of them is a member.
    async fn probe_ring_members(&self, target: &HostsTarget, reached: &[Host]) -> Result<bool, CommandError> {
        let all_clients = NodeClients::new(&target.dir, self.change.queryable.topology())?;
        let mut members = Vec::new();
        for host in reached {
            let Some(client) = all_clients.of(&host.node.name) else { continue };
            // A node that has yet to join serves no requests. One that does not respond may be a member, so it is
            // probed.
            let has_yet_to_join = client.cluster().await.is_ok_and(|view| is_outside_ring(&view.nodes, host));
            if !has_yet_to_join {
                members.push((host.node.name.clone(), client.clone()));
            }
        }

        Ok(self.probe_nodes(members).await)
    }

    /// Returns whether there are `members`, and a write and a read succeed through each. Shows the progress.
    async fn probe_nodes(&self, members: Vec<(NodeName, Client)>) -> bool {
        let task = self.session.ui.progress().task("probe");
        let explicit_timeout = None;
        let deadline = UpDeadline::new(clock::monotonic_now(), explicit_timeout, DEGRADED_TIMEOUT);
        let has_members = !members.is_empty();
        let serves = has_members && deadline.wait_remote(&task).probe(&members.into_iter().collect()).await.is_ok();
        if serves {
            task.done("a quorum write and read through each running node");
        } else {
            task.failed("");
        }
        serves
    }

    /// Prepares the first run of the playbook. Hosts other than the `started` ones keep their `earlier` settings, because the
    /// roll that follows must find those in their files for a rollback.
    fn first_workspace(
        &self,
        target: &HostsTarget,
        started: &[NodeName],
        earlier: &NodeSettings,
    ) -> Result<AnsibleWorkspace, CommandError> {
        let mut inventory = inventory::from_hosts(&target.dir, &target.hosts, &target.state);
        for host in target.hosts.hosts().iter().filter(|host| !started.contains(&host.node.name)) {
            inventory.set_settings(&host.node.name, earlier);
        }
        self.workspace(target, &inventory, UNCHANGED_HINT)
    }

    fn workspace(
        &self,
        target: &HostsTarget,
        inventory: &AnsibleInventory,
        resume_hint: &str,
    ) -> Result<AnsibleWorkspace, CommandError> {
        let workspace = AnsibleWorkspace::prepare(&target.dir, self.ansible.clone(), &inventory.file());
        workspace.map_err(|error| failure::from_ansible(error, resume_hint))
    }

    /// Runs the bootstrap playbook on `hosts`.
    async fn set_up(&self, workspace: &AnsibleWorkspace, hosts: &[Host]) -> Result<PlaybookResult, CommandError> {
        let display = AnsibleDisplay::new(self.session, hosts);
        let only: Vec<String> = hosts.iter().map(|host| host.node.name.to_string()).collect();
        let limit = self.timeout.unwrap_or(DEFAULT_TIMEOUT);
        // kvctl waits for the ring itself, and can name what blocks it.
        let variables = json!({ "kvstore_wait_for_ring": false });
        let playbook = Playbook { name: "bootstrap.yml", only: &only, variables, check: false, limit };
        let result = display.run(workspace, &playbook, |_| {}).await;
        display.end(result.as_ref().ok());
        result.map_err(|error| failure::from_ansible(error, RESUME_HINT))
    }

    /// Waits for the running nodes, forms or changes the ring, and waits until the desired nodes serve.
    async fn bring_into_service(
        &self,
        target: &mut HostsTarget,
        progress: &ProgressDisplay,
        resizer: &RingResizer<'_>,
    ) -> Result<(), CommandError> {
        let HostsTarget { dir, state, hosts, desired } = target;
        // The queryable hosts are the desired ones, and the leaving ones that still have a node.
        let queryable = &self.change.queryable;
        access::require_apis(self.session, self.ssh, queryable, queryable.hosts(), &self.inspections).await?;
        let clients = NodeClients::new(dir, queryable.topology())?;
        self.await_responses(progress, &clients).await?;
        access::require_peers(self.session, self.ssh, desired, &clients, &self.inspections).await?;

        // Leaving nodes take part in the ring change, but only the others have to become ready.
        let was_formed = state.formed;
        let staying = NodeClients::new(dir, desired.topology())?;
        let startup = ClusterStartup {
            progress,
            topology: desired.topology(),
            clients: &staying,
            deadline: &self.deadline,
            starts_closed: self.starts_closed,
        };
        if was_formed {
            self.await_membership(progress, &clients).await?;
            startup.reform_ring_if_lost(self.session, dir, &clients).await?;
            // A roll refuses while partitions move, so this comes before the resize.
            self.rollout.cure_unready().await?;
            *state = HostsState::load(dir)?;
            resizer.converge().await?;
            // Moving data may have taken long, so the default timeout starts again for the remaining steps.
            self.deadline.renew(clock::monotonic_now());
        }

        let record_formed = || -> Result<(), CommandError> {
            state.formed = true;
            Ok(state.save(dir, hosts)?)
        };
        let no_child_processes: &mut [_] = &mut [];
        startup.run(no_child_processes, was_formed, record_formed).await?;
        self.session.ui.note("");
        Ok(())
    }

    /// Waits until every node responds.
    async fn await_responses(&self, progress: &ProgressDisplay, clients: &NodeClients) -> Result<(), CommandError> {
        let task = progress.task("nodes");
        for (name, client) in clients.all() {
            self.deadline.wait_remote(&task).answers(name, client).await.inspect_err(|_| task.failed(""))?;
        }
        task.done("all respond");
        Ok(())
    }

    /// Waits until every node sees all others.
    async fn await_membership(&self, progress: &ProgressDisplay, clients: &NodeClients) -> Result<(), CommandError> {
        let task = progress.task("members");
        self.deadline.wait_remote(&task).all_see_all(clients).await.inspect_err(|_| task.failed(""))?;
        Ok(())
    }
}

fn is_outside_ring(members: &[NodeDocument], host: &Host) -> bool {
    !members.iter().any(|member| member.in_ring && member.name == host.node.name.as_str())
}

/// Returns the nodes whose running binary differs from the installed one. Unreachable hosts are omitted.
async fn nodes_needing_restart(ssh: &Ssh, target: &HostsTarget) -> Vec<String> {
    let observations = observation::observe(ssh, &target.hosts).await;
    let stale = observations.iter().filter(|observed| observed.facts.as_ref().is_ok_and(HostFacts::restart_is_due));
    stale.map(|observed| observed.host.node.name.to_string()).collect()
}

fn build_report(session: &Session, target: &HostsTarget, changed: bool, stale: &[String], began: Instant) -> UpOutcome {
    let context = target.context();
    if let Some(digest) = target.state.program.as_deref().filter(|_| !stale.is_empty()) {
        // A plain roll would keep the running binary.
        let binary = quote_path(&cluster_state::stored_binary_path(&target.dir, digest));
        let nodes: String = stale.iter().map(|node| format!(" --node {node}")).collect();
        let command = format!("kvctl rolling-restart{nodes} --upgrade {binary}");
        session.ui.note(format!("{} still run the old binary; to switch: {command}", stale.join(", ")));
    }
    let local_pid = None;
    let nodes = target.hosts.topology().nodes().iter().map(|node| UpNodeReport::new(node, local_pid)).collect();
    UpOutcome::new(&UpReport::new(context, changed, began, nodes), render_report(target, changed))
}

fn render_report(target: &HostsTarget, changed: bool) -> String {
    let topology = target.hosts.topology();
    let context = target.context();
    let tolerance =
        if topology.survives_zone_loss() { "any one zone may fail" } else { "the loss of one zone stops it" };
    let state = if changed { "is up" } else { "was up already, nothing to do" };
    let cluster = &context.cluster;
    let nodes = topology.nodes().len();
    let zones = topology.zone_count();
    [
        format!(
            "Cluster {cluster} {state}: {} in {}; {tolerance}.\n",
            pluralize(nodes, "host"),
            pluralize(zones, "zone")
        ),
        first_use::render(&context),
        "  see it    kvctl cluster status        kvctl ring show".to_owned(),
        "  roll it   kvctl rolling-restart --dry-run".to_owned(),
        "  stop it   kvctl cluster down          (data stays; --delete-data removes it)".to_owned(),
    ]
    .join("\n")
}
