//! Records what new instances of a cluster get: the digests of the programs, and the added settings.
//!
//! The records are files in the cluster's directory, which `state` keeps in AWS. Only `up --kvnode`, a change of the CPU
//! architecture, and rolls that have reached every node change the programs. `binaries` finds their files.

use std::collections::BTreeSet;

use certificates::write_private;
use infra::desired::DesiredInputs;
use infra::network::{Network, NetworkSpec};
use infra::topology::NodeName;
use infra::user_data;
use infra::user_data::scripts::JobDigests;

use super::state_dir::save_json;
use crate::aws::definition::{AwsTarget, MAX_SETTINGS_BYTES, NODE_SETTINGS_FILE};
use crate::error::CommandError;
use crate::lifecycle::node_settings::RecordedSettings;
use crate::nodes::node_settings;
use crate::nodes::shared_settings::NodeSettings;
use crate::roll::change::RollChange;
use crate::session::Session;
use crate::state::aws::{DAEMON_FILE, DaemonRecord, RepairRecord, Rollout, load_json};
use crate::state::restore::RestoreRecord;
use crate::state::{self, read_bounded};
use crate::tools::digest;

impl Rollout {
    /// Adds the nodes of a roll, and returns whether all nodes have the file now.
    fn advance(&mut self, sha256: String, rolled: &[NodeName], network: &Network) -> bool {
        if self.sha256 != sha256 {
            *self = Self { sha256, nodes: BTreeSet::new() };
        }
        self.nodes.extend(rolled.iter().cloned());
        network.nodes().iter().all(|node| self.nodes.contains(&node.name))
    }
}

pub(super) fn load(target: &AwsTarget) -> Result<DaemonRecord, CommandError> {
    Ok(load_json(&target.dir, DAEMON_FILE)?.unwrap_or_default())
}

pub(crate) fn record_first_start(target: &AwsTarget, is_first_start: bool) -> Result<(), CommandError> {
    let record = load(target)?;
    if record.is_first_start == is_first_start {
        return Ok(());
    }

    // A new cluster starts with its declared settings, also if another command finishes its first `up`.
    let settings = &target.network.draft().node_settings;
    if is_first_start && !settings.is_empty() {
        save_settings(target, settings)?;
    }
    save_json(&target.dir, DAEMON_FILE, &DaemonRecord { is_first_start, ..record })
}

pub(crate) fn record_repairs(target: &AwsTarget, repairs: RepairRecord) -> Result<(), CommandError> {
    let record = load(target)?;
    if record.repairs == repairs {
        return Ok(());
    }
    save_json(&target.dir, DAEMON_FILE, &DaemonRecord { repairs, ..record })
}

pub(crate) fn record_restore(target: &AwsTarget, restore: RestoreRecord) -> Result<(), CommandError> {
    save_json(&target.dir, DAEMON_FILE, &DaemonRecord { restore, ..load(target)? })
}

/// See `lifecycle::plan::revision`.
pub(crate) fn revision(target: &AwsTarget) -> Result<Option<String>, CommandError> {
    Ok(load(target)?.revision)
}

/// Saves `revision`. `None` keeps the current one.
pub(crate) fn record_revision(target: &AwsTarget, revision: Option<String>) -> Result<(), CommandError> {
    if revision.is_none() {
        return Ok(());
    }
    save_json(&target.dir, DAEMON_FILE, &DaemonRecord { revision, ..load(target)? })
}

/// Returns the nodes whose scheduled jobs were not installed by the script with this digest.
pub(crate) fn nodes_without_jobs(target: &AwsTarget, digest: &str) -> Result<Vec<NodeName>, CommandError> {
    let installed = load(target)?.jobs;
    let names = target.network.nodes().iter().map(|node| node.name.clone());
    Ok(names.filter(|node| installed.get(node).is_none_or(|installed| installed != digest)).collect())
}

/// Records that `nodes` have the scheduled jobs of the script with this digest, and forgets nodes that have left.
pub(crate) fn record_jobs(target: &AwsTarget, nodes: &[NodeName], digest: &str) -> Result<(), CommandError> {
    let mut record = load(target)?;
    record.jobs.retain(|node, _| target.network.nodes().iter().any(|desired| desired.name == *node));
    record.jobs.extend(nodes.iter().map(|node| (node.clone(), digest.to_owned())));
    save_json(&target.dir, DAEMON_FILE, &record)
}

/// Returns the digest of the cluster's binary, unless there is none for the instances' architecture.
pub(crate) fn recorded_digest(target: &AwsTarget) -> Result<Option<String>, CommandError> {
    let DaemonRecord { sha256, is_arm, .. } = load(target)?;
    Ok(if is_arm == target.network.has_arm_processors() { sha256 } else { None })
}

/// Records the digest of the kvnode that new instances get, with their CPU architecture. `None` clears the digest.
pub(crate) fn record_binary(target: &AwsTarget, sha256: Option<&str>) -> Result<(), CommandError> {
    if recorded_digest(target)?.as_deref() == sha256 {
        return Ok(());
    }
    let sha256 = sha256.map(str::to_owned);
    let is_arm = target.network.has_arm_processors();
    let record = load(target)?;
    save_json(&target.dir, DAEMON_FILE, &DaemonRecord { sha256, is_arm, ..record })
}

/// Returns the digest of the nodes' kvctl, unless there is none for the instances' architecture.
pub(super) fn recorded_kvctl_digest(target: &AwsTarget) -> Result<Option<String>, CommandError> {
    let DaemonRecord { kvctl_sha256, is_arm, .. } = load(target)?;
    Ok(if is_arm == target.network.has_arm_processors() { kvctl_sha256 } else { None })
}

/// Records the digests of the jobs' programs. That of a job that is off is empty.
pub(crate) fn record_job_programs(target: &AwsTarget, digests: JobDigests) -> Result<(), CommandError> {
    let record = load(target)?;
    let kvctl_sha256 = Some(digests.kvctl).filter(|digest| !digest.is_empty());
    let prometheus_sha256 = Some(digests.prometheus).filter(|digest| !digest.is_empty());
    if record.kvctl_sha256 == kvctl_sha256 && record.prometheus_sha256 == prometheus_sha256 {
        return Ok(());
    }
    save_json(&target.dir, DAEMON_FILE, &DaemonRecord { kvctl_sha256, prometheus_sha256, ..record })
}

/// Records that the nodes `rolled` have the binary and settings of `change`. Once all do, new instances get them too.
pub(crate) fn record_roll(
    session: &Session,
    target: &AwsTarget,
    change: &RollChange,
    rolled: &[NodeName],
) -> Result<(), CommandError> {
    let mut record = load(target)?;
    let network = &target.network;
    let note_partial =
        |what: &str| session.ui.note(format!("new instances get {what} once all nodes have been rolled"));
    if let Some(binary) = &change.program {
        let sha256 = digest::sha256(binary)?;
        let all_nodes_have_it = record.binary_rollout.advance(sha256.clone(), rolled, network);
        if all_nodes_have_it {
            record.sha256 = Some(sha256);
            record.is_arm = network.has_arm_processors();
        } else {
            note_partial("this binary");
        }
    }
    if let Some(path) = &change.config {
        let all_nodes_have_them = record.settings_rollout.advance(digest::sha256(path)?, rolled, network);
        if all_nodes_have_them {
            let settings = read_bounded(path, MAX_SETTINGS_BYTES)?.unwrap_or_default();
            record_settings(session, target, &settings)?;
        } else {
            note_partial("these settings");
        }
    }
    save_json(&target.dir, DAEMON_FILE, &record)
}

/// Saves the content of a rolled settings `file` for new instances, without its comments and blank lines.
fn record_settings(session: &Session, target: &AwsTarget, file: &[u8]) -> Result<(), CommandError> {
    // An empty file leaves the nodes' settings as they are.
    if file.is_empty() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(file);
    let lines: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let settings = lines.join("\n");
    if !fits_user_data(&target.network, &settings) {
        session.ui.warn("warning: new instances will not get these settings, which exceed EC2's limit for user data");
        return Ok(());
    }
    save_settings(target, &settings)
}

fn save_settings(target: &AwsTarget, settings: &str) -> Result<(), CommandError> {
    Ok(write_private(&target.dir.root().join(NODE_SETTINGS_FILE), settings.as_bytes()).map_err(state::Error::from)?)
}

/// Returns the settings that new instances get. Text that this release cannot parse counts as empty.
pub(crate) fn recorded_settings(target: &AwsTarget) -> Result<RecordedSettings, CommandError> {
    let text = read_bounded(&target.dir.root().join(NODE_SETTINGS_FILE), MAX_SETTINGS_BYTES)?.unwrap_or_default();
    let values = node_settings::parse(&String::from_utf8_lossy(&text)).unwrap_or_default();
    Ok(RecordedSettings { values, is_declared: load(target)?.has_declared_settings })
}

/// Records declared settings that all nodes run with, so that new instances get them too.
pub(crate) fn record_declared_settings(target: &AwsTarget, declared: &NodeSettings) -> Result<(), CommandError> {
    save_settings(target, &node_settings::lines(declared).join("\n"))?;
    let record = DaemonRecord { has_declared_settings: true, settings_rollout: Rollout::default(), ..load(target)? };
    save_json(&target.dir, DAEMON_FILE, &record)
}

/// Refuses declared settings that a new instance could not get.
pub(crate) fn check_declared_settings(target: &AwsTarget) -> Result<(), CommandError> {
    let Some(declared) = &target.declared_settings else { return Ok(()) };
    if fits_user_data(&target.network, &node_settings::lines(declared).join("\n")) {
        return Ok(());
    }
    Err(CommandError::usage("node_settings exceed EC2's limit for an instance's user data")
        .hint("nothing was changed; shorten them"))
}

fn fits_user_data(network: &Network, settings: &str) -> bool {
    let spec = NetworkSpec { node_settings: settings.to_owned(), ..network.draft().clone() };
    // Only the lengths of the account id and the digest matter.
    let inputs = DesiredInputs { account: "0".repeat(12), artifact_sha256: "0".repeat(64) };
    Network::parse_with(spec, network.existing().clone()).is_ok_and(|network| {
        network.nodes().iter().all(|node| user_data::render(&network, node, &inputs).len() <= user_data::MAX_BYTES)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollout_completes_when_all_nodes_have_the_same_file() {
        let (network, mut rollout) = (Network::parse(NetworkSpec::default()).expect("the default"), Rollout::default());
        let complete = [("1", "a1"), ("2", "b1"), ("2", "c1"), ("2", "a1")]
            .map(|(file, node)| rollout.advance(file.to_owned(), &[node.parse().expect("a name")], &network));
        assert_eq!(complete, [false, false, false, true]);
    }

    #[test]
    fn oversized_settings_do_not_fit_user_data() {
        let network = Network::parse(NetworkSpec::default()).expect("the default");
        assert_eq!(
            [100, user_data::MAX_BYTES].map(|bytes| fits_user_data(&network, &"a".repeat(bytes))),
            [true, false]
        );
    }
}
