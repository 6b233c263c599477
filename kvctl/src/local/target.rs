//! Loads a local cluster and its desired layout. Options override the file, which overrides the recorded layout and the
//! default.
//!
//! Changes to values that are fixed once the ring is formed are refused here.

use infra::network::{Network, NetworkSpec};
use infra::spec::Specification;
use infra::topology::{ClusterName, LocalSpec, Topology, TopologyNode};
use serde_json::Map;

use super::control::observe;
use crate::context::DEFAULT_CLUSTER;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::single_copy;
use crate::lifecycle::layout::invalid_spec_error;
use crate::lifecycle::node_settings::RecordedSettings;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::ring::resize::{DesiredRing, ResizePlan};
use crate::nodes::inventory::{AnsibleInventory, InventoryCluster};
use crate::nodes::node_settings;
use crate::nodes::process::{ProcessRecord, ProcessStatus};
use crate::nodes::shared_settings::NodeSettings;
use crate::platform;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::state::{ClusterDir, LocalClusterState};

/// The local cluster that a command operates on.
#[derive(Debug)]
pub(super) struct LocalTarget {
    pub(super) dir: ClusterDir,
    /// The saved state, if the cluster exists.
    pub(super) saved: Option<LocalClusterState>,
    /// The desired nodes, plus those that have yet to leave.
    pub(super) topology: Topology,
    /// The nodes that remain after the change.
    pub(super) desired: Topology,
    /// The `node_settings` of the file.
    pub(super) declared: Option<NodeSettings>,
}

/// Combines a request with the cluster's saved state.
///
/// # Errors
/// The specification or the options are invalid, or would change a fixed value.
pub(super) fn resolve(session: &Session, request: &ClusterRequest) -> Result<LocalTarget, CommandError> {
    platform::require_linux("a local cluster")?;
    let dir = cluster_dir(session, request)?;
    let saved = dir.load()?;
    let base = match (request.specification(), &saved) {
        (Some(Specification::Local(topology)), _) => topology.draft().clone(),
        // `next` is the target of an unfinished resize, which this run resumes.
        (_, Some(saved)) => saved.next.as_ref().unwrap_or(&saved.draft).clone(),
        (_, None) => LocalSpec { cluster: dir.cluster().to_string(), ..LocalSpec::default() },
    };
    let draft = request.layout.apply(base)?;

    let declared = request.node_settings().cloned();
    let formed_state = saved.as_ref().filter(|saved| saved.formed);
    let Some(current) = formed_state.map(|saved| &saved.draft) else {
        // Until the ring is formed, the request simply replaces the layout.
        let topology = parse(draft)?;
        return Ok(LocalTarget { dir, saved, desired: topology.clone(), topology, declared });
    };

    // Existing zones keep their addresses in the desired layout.
    let desired = parse(draft.after(current))?;
    refuse_immutable_changes(dir.cluster(), current, desired.draft())?;
    let current_and_desired = parse(current.with(desired.draft()))?;
    let target = LocalTarget { dir, saved, topology: current_and_desired, desired, declared };
    refuse_empty_file(request, &target)?;
    Ok(target)
}

/// Like [`resolve`], but returns only the cluster's directory and the layout that `up` would apply.
pub(crate) fn desired_layout(
    session: &Session,
    request: &ClusterRequest,
) -> Result<(ClusterDir, Topology), CommandError> {
    resolve(session, request).map(|target| (target.dir, target.desired))
}

/// Refuses to remove nodes because of an empty file.
fn refuse_empty_file(request: &ClusterRequest, target: &LocalTarget) -> Result<(), CommandError> {
    let Some(file) = request.file.as_ref().filter(|file| file.is_empty()) else { return Ok(()) };
    let leaving: Vec<String> = target.leaving().iter().map(|node| node.name.to_string()).collect();
    if leaving.is_empty() {
        return Ok(());
    }
    Err(CommandError::new(Exit::Refused, format!("{} is empty and would remove {}", file.name(), leaving.join(", ")))
        .hint("nothing was changed; restore the file, or write the zones that you want into it"))
}

impl LocalTarget {
    /// Returns the nodes that have yet to leave, the last of each zone first.
    pub(super) fn leaving(&self) -> Vec<TopologyNode> {
        self.topology.nodes().iter().rev().filter(|node| self.desired.node(&node.name).is_none()).cloned().collect()
    }

    /// Returns the current and the desired membership.
    pub(super) fn desired_ring<'a>(&'a self, leaving: &'a [TopologyNode]) -> DesiredRing<'a> {
        DesiredRing::direct(&self.dir, &self.topology, &self.desired, leaving)
    }

    /// Previews the change of the nodes' settings.
    pub(super) fn preview_settings(&self) -> SettingsPlan {
        let Some(declared) = &self.declared else { return SettingsPlan::default() };
        match self.saved.as_ref().filter(|saved| saved.formed) {
            Some(saved) => {
                SettingsPlan::between(&observe::observe_settings(&self.dir, saved, &self.desired), declared, None)
            }
            None => SettingsPlan::initial(declared),
        }
    }

    /// Previews the ring change, which is empty if no ring has been formed.
    pub(super) async fn preview_resize(&self) -> ResizePlan {
        if !self.saved.as_ref().is_some_and(|saved| saved.formed) {
            return ResizePlan::default();
        }
        ResizePlan::observe(self.desired_ring(&self.leaving())).await
    }
}

/// Loads the saved state of an existing cluster.
///
/// # Errors
/// There is no such cluster.
pub(crate) fn load_existing(
    session: &Session,
    request: &ClusterRequest,
) -> Result<(ClusterDir, LocalClusterState, Topology), CommandError> {
    let dir = cluster_dir(session, request)?;
    let saved = dir.load()?.ok_or_else(|| unknown_cluster_error(session, request))?;
    let topology = parse(saved.draft.clone())?;
    Ok((dir, saved, topology))
}

/// Returns the settings that a new node gets. A file that cannot be read counts as empty, because no node can use it.
pub(crate) fn recorded_settings(session: &Session, request: &ClusterRequest) -> Result<RecordedSettings, CommandError> {
    let (dir, saved, _) = load_existing(session, request)?;
    let values = saved.config.and_then(|path| node_settings::read(&path).ok()).unwrap_or_default();
    Ok(RecordedSettings::in_dir(&dir, values))
}

/// An unknown name counts as local unless the command says otherwise, so the user may have meant another provider.
fn unknown_cluster_error(session: &Session, request: &ClusterRequest) -> CommandError {
    let cluster = &request.cluster;
    let error =
        CommandError::usage(format!("there is no cluster {cluster} in {}", session.settings.state_dir.display()));
    if cluster == DEFAULT_CLUSTER || request.file.is_some() || request.layout.provider.is_some() {
        return error.hint(format!("create it: kvctl cluster up {cluster}"));
    }

    if Network::parse(NetworkSpec::default()).is_ok_and(|default| default.cluster() == cluster) {
        return error.hint(format!("to look for it in AWS: kvctl cluster status {cluster} --provider aws"));
    }
    error
        .hint("if it is in AWS or on hosts, give its specification: kvctl cluster status -f FILE")
        .hint(format!("to create a local cluster of that name: kvctl cluster up {cluster}"))
}

fn parse(draft: LocalSpec) -> Result<Topology, CommandError> {
    Topology::parse(draft).map_err(|problems| invalid_spec_error(&problems))
}

fn cluster_dir(session: &Session, request: &ClusterRequest) -> Result<ClusterDir, CommandError> {
    session.ui.caller.set_cluster(&request.label);
    Ok(session.folder(&request.cluster_name()?))
}

fn refuse_immutable_changes(
    cluster: &ClusterName,
    formed: &LocalSpec,
    desired: &LocalSpec,
) -> Result<(), CommandError> {
    let fixed = [
        ("replicas", u32::from(formed.replicas), u32::from(desired.replicas)),
        ("partitions", formed.partitions, desired.partitions),
    ];
    match fixed.into_iter().find(|(_, formed, desired)| formed != desired) {
        None => Ok(()),
        Some((what, formed, desired)) => {
            let message =
                format!("cluster {cluster} was formed with {formed} {what}; up cannot change that to {desired}");
            Err(CommandError::new(Exit::Refused, message)
                .hint("nothing was changed; to create another cluster: kvctl cluster up NAME")
                .hint(single_copy::copy_advice(&format!("--{what} {desired}"))))
        }
    }
}

/// Returns the number of running nodes, and of all nodes. Both are 0 if the saved layout is missing or invalid, so that
/// such a cluster can still be listed.
pub(crate) fn count_nodes(dir: &ClusterDir) -> Result<(usize, usize), CommandError> {
    let draft = dir.load()?.map(|saved| saved.draft);
    let Some(Ok(topology)) = draft.map(Topology::parse) else { return Ok((0, 0)) };
    let runs = |node: &&TopologyNode| {
        let record = ProcessRecord::load(&dir.process_file(&node.name)).ok().flatten();
        record.is_some_and(|record| matches!(record.presence(), ProcessStatus::Runs { .. }))
    };
    Ok((topology.nodes().iter().filter(runs).count(), topology.nodes().len()))
}

/// The process records of a cluster by node name; empty if the cluster cannot be read.
pub(crate) fn process_records(session: &Session, cluster: &str) -> Vec<(String, ProcessRecord)> {
    let Ok((dir, _, topology)) = load_existing(session, &ClusterRequest::recorded(cluster)) else { return Vec::new() };
    let record =
        |node: &TopologyNode| Some((node.name.to_string(), ProcessRecord::load(&dir.process_file(&node.name)).ok()??));
    topology.nodes().iter().filter_map(record).collect()
}

/// The cluster as an Ansible inventory, in which every node is this machine.
pub(crate) fn ansible_inventory(dir: &ClusterDir, topology: &Topology) -> AnsibleInventory {
    InventoryCluster::of(topology)
        .inventory(dir, |_| Map::from_iter([("ansible_connection".to_owned(), "local".into())]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formed_ring_refuses_changed_replica_count() {
        let cluster = "local".parse().expect("a name");
        let formed = LocalSpec::default();
        let error = refuse_immutable_changes(&cluster, &formed, &LocalSpec { replicas: 1, ..formed.clone() })
            .expect_err("fixed");
        assert_eq!(error.exit(), Exit::Refused);
        insta::assert_snapshot!(error.render(), @r"
        error: cluster local was formed with 3 replicas; up cannot change that to 1
               nothing was changed; to create another cluster: kvctl cluster up NAME
               to move the keys to a new cluster, stop the writers and run: kvctl backup all.kvb; then kvctl cluster up NEW --replicas 1 --restore-from all.kvb
        ");
    }
}
