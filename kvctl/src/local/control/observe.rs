//! Observes a local cluster's processes and each node's health. Changes nothing.
//!
//! A node that cannot be inspected is reported as such, and is never assumed to be absent.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use infra::processes::{LocalObservation, ObservedProcess, ProcessHealth};
use infra::topology::{NodeName, Topology, TopologyNode};
use kvclient::Client;

use super::launch::{self, MachineResources};
use crate::nodes::clients::{NodeClients, probe_health};
use crate::nodes::node_settings;
use crate::nodes::process::{self, ProcessRecord, ProcessStatus};
use crate::nodes::shared_settings::NodeSettings;
use crate::roll::settings::{LoadedSettings, ObservedSettings};
use crate::state::{ClusterDir, Error, LocalClusterState};

/// Returns the settings that each node runs with, or that a stopped one would start with.
pub(crate) fn observe_settings(dir: &ClusterDir, saved: &LocalClusterState, topology: &Topology) -> ObservedSettings {
    let arguments_of = |node: &TopologyNode| match process::find_for_node(dir, &node.name) {
        Some(running) => running.arguments,
        None => {
            let config = saved.start_of(&node.name).config;
            launch::node_arguments(topology, node, dir, MachineResources::observe(), config.as_deref())
        }
    };
    topology.nodes().iter().map(|node| (node.name.clone(), effective_settings(&arguments_of(node)))).collect()
}

/// Returns the settings in a command line's configuration file that none of its flags overrides.
fn effective_settings(arguments: &[String]) -> Result<LoadedSettings, String> {
    let mut values = match process::flag_value(arguments, "--config") {
        Some(path) => node_settings::read(path.as_ref())?,
        None => NodeSettings::new(),
    };
    values.retain(|name, _| process::flag_value(arguments, &format!("--{name}")).is_none());
    Ok(values.into())
}

/// Observes all nodes concurrently.
pub(crate) async fn observe_nodes(
    dir: &ClusterDir,
    saved: &LocalClusterState,
    topology: &Topology,
    machine: MachineResources,
) -> LocalObservation {
    // Without usable credentials the processes are still observed, and running nodes count as silent.
    let clients = NodeClients::new(dir, topology).ok();
    let observations = topology.nodes().iter().map(|node| async {
        let client = clients.as_ref().and_then(|clients| clients.of(&node.name));
        let config = saved.start_of(&node.name).config;
        let desired = launch::node_arguments(topology, node, dir, machine, config.as_deref());
        (node.name.clone(), observe_node(dir, node, &desired, client).await)
    });
    let mut nodes: BTreeMap<NodeName, ObservedProcess> = join_all(observations).await.into_iter().collect();
    nodes.extend(orphaned_nodes(dir, topology));
    LocalObservation { nodes, formed: saved.formed }
}

/// Returns the state of a node's process. For a running one, that includes its health and how its command line has
/// drifted from `desired_arguments`. Without a `client`, a running node counts as silent.
async fn observe_node(
    dir: &ClusterDir,
    node: &TopologyNode,
    desired_arguments: &[String],
    client: Option<&Client>,
) -> ObservedProcess {
    let record = match ProcessRecord::load(&dir.process_file(&node.name)) {
        Ok(record) => record,
        Err(error) => return ObservedProcess::NotSeen { why: describe_with_source(&error) },
    };

    let state_by_record = match record {
        None if dir.data_dir(&node.name).exists() => ObservedProcess::Stopped,
        None => ObservedProcess::Absent,
        Some(record) => match record.presence() {
            ProcessStatus::Runs { age } => {
                let health = match client {
                    Some(client) => probe_health(client).await,
                    None => ProcessHealth::Silent,
                };
                let drift = launch::describe_argument_drift(&record.arguments, desired_arguments);
                return ObservedProcess::Running { pid: record.pid, age, health, drift };
            }
            ProcessStatus::Gone => ObservedProcess::Died { pid: record.pid },
            ProcessStatus::Other { program } => ObservedProcess::ForeignPid { pid: record.pid, program },
        },
    };

    // A daemon may run without a valid record, if kvctl was killed just after starting it.
    match process::find_by_data_dir(&dir.data_dir(&node.name)) {
        Some(pid) => ObservedProcess::Unrecorded { pid },
        None => state_by_record,
    }
}

fn describe_with_source(error: &Error) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

/// Returns the nodes that have a data directory but are not in the topology.
fn orphaned_nodes(dir: &ClusterDir, topology: &Topology) -> BTreeMap<NodeName, ObservedProcess> {
    let Ok(entries) = std::fs::read_dir(dir.root()) else { return BTreeMap::new() };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<NodeName>().ok());
    let orphans = names.filter(|name| topology.node(name).is_none() && dir.data_dir(name).exists());
    orphans.map(|name| (name, ObservedProcess::Stopped)).collect()
}
