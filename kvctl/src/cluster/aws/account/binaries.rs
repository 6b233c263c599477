//! Selects and records the binaries and the added settings that new instances of a cluster get.
//!
//! They are files in the cluster's directory, which `share` keeps in AWS. Only `up --kvnode`, a change of the CPU
//! architecture, and rolls that have reached every node change them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::desired::DesiredInputs;
use infra::network::{Network, NetworkSpec};
use infra::provider::aws::{Aws, describe_image};
use infra::topology::NodeName;
use infra::user_data;
use infra::user_data::scripts::JobDigests;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::failure::{self, CommandStage};
use super::repair_record::RepairRecord;
use super::state_dir::{DAEMON_FILE, load_json, save_json};
use crate::cluster::aws_target::{AwsTarget, MAX_SETTINGS_BYTES, NODE_SETTINGS_FILE};
use crate::cluster::lifecycle::node_settings::RecordedSettings;
use crate::error::CommandError;
use crate::provider::aws::material;
use crate::provider::elf::{Architecture, Glibc};
use crate::provider::local::launch;
use crate::provider::{binary_check, node_settings};
use crate::rolling::change::RollChange;
use crate::rolling::settings::NodeSettings;
use crate::session::Session;
use crate::state::{self, read_bounded};

/// The path and SHA-256 digest of a binary.
pub(crate) type HashedBinary = (PathBuf, String);

/// A program that the instances run.
#[derive(Clone, Copy)]
enum Program {
    Kvnode,
    Kvctl,
    Prometheus,
}

impl Program {
    const fn file_name(self) -> &'static str {
        match self {
            Self::Kvnode => "kvnode",
            Self::Kvctl => "kvctl",
            Self::Prometheus => "prometheus",
        }
    }

    /// Returns the path of this machine's copy of the cluster's binary.
    fn download_path(self, target: &AwsTarget) -> PathBuf {
        target.dir.root().join(self.file_name())
    }

    fn find_download(self, target: &AwsTarget, sha256: &str) -> Option<PathBuf> {
        Some(self.download_path(target)).filter(|path| material::hash_file(path).is_ok_and(|digest| digest == sha256))
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct DaemonRecord {
    sha256: Option<String>,
    is_arm: bool,
    /// The digest of the kvctl with which the nodes take backups.
    kvctl_sha256: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prometheus_sha256: Option<String>,
    binary_rollout: Rollout,
    settings_rollout: Rollout,
    /// Whether `up` has ever been given `node_settings`. Releases up to 0.6.0 may drop it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_declared_settings: bool,
    /// Whether no daemon has started yet. It is in this file because 0.4.0 refuses a state with any further file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_first_start: bool,
    /// The id of each node's data volume, which is here for the same reason. Releases up to 0.6.0 may drop it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) volumes: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "RepairRecord::is_empty")]
    repairs: RepairRecord,
}

/// The nodes that have received the latest binary or settings, possibly in several rolls.
#[derive(Default, Serialize, Deserialize)]
struct Rollout {
    sha256: String,
    nodes: BTreeSet<NodeName>,
}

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

/// Whether the cluster's first `up` is unfinished.
pub(crate) fn is_first_start(target: &AwsTarget) -> Result<bool, CommandError> {
    Ok(load(target)?.is_first_start)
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

pub(crate) fn recorded_repairs(target: &AwsTarget) -> Result<RepairRecord, CommandError> {
    Ok(load(target)?.repairs)
}

pub(crate) fn record_repairs(target: &AwsTarget, repairs: RepairRecord) -> Result<(), CommandError> {
    let record = load(target)?;
    if record.repairs == repairs {
        return Ok(());
    }
    save_json(&target.dir, DAEMON_FILE, &DaemonRecord { repairs, ..record })
}

/// Returns the digest of the cluster's binary, unless there is none for the instances' architecture.
fn recorded_digest(target: &AwsTarget) -> Result<Option<String>, CommandError> {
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
fn recorded_kvctl_digest(target: &AwsTarget) -> Result<Option<String>, CommandError> {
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

pub(crate) fn is_downloaded(target: &AwsTarget, binary: &Path) -> bool {
    binary == Program::Kvnode.download_path(target)
}

/// The programs that the cluster's state names. Their files exist only after [`BinarySelector::download_recorded`].
pub(super) struct RecordedPrograms {
    pub(super) kvnode: Option<HashedBinary>,
    pub(super) kvctl: Option<HashedBinary>,
    pub(super) prometheus: Option<HashedBinary>,
}

pub(super) fn recorded_programs(target: &AwsTarget) -> Result<RecordedPrograms, CommandError> {
    let DaemonRecord { sha256, kvctl_sha256, prometheus_sha256, .. } = load(target)?;
    let with_path = |program: Program, digest: Option<String>| Some((program.download_path(target), digest?));
    Ok(RecordedPrograms {
        kvnode: with_path(Program::Kvnode, sha256),
        kvctl: with_path(Program::Kvctl, kvctl_sha256),
        prometheus: with_path(Program::Prometheus, prometheus_sha256),
    })
}

/// Selects the binaries for new instances, and downloads those that only the cluster's bucket has.
pub(crate) struct BinarySelector<'a> {
    pub(crate) session: &'a Session,
    pub(crate) target: &'a AwsTarget,
    pub(crate) cloud: &'a Aws,
    pub(crate) account: &'a str,
}

impl BinarySelector<'_> {
    /// Returns the named kvnode, else the cluster's, else this machine's. The instances must be able to run it.
    pub(crate) async fn select_kvnode(&self, named: Option<&Path>) -> Result<HashedBinary, CommandError> {
        let (path, digest) = match named {
            Some(_) => find_local_kvnode(self.session, self.target, named)?,
            None => self.fetch_cluster_kvnode().await?,
        };
        self.check_platform(&path).await?;
        Ok((path, digest))
    }

    /// Returns the kvctl for the nodes' backups: one from this machine, else the one that they already have.
    /// Returns `None` if the cluster takes no backups.
    pub(crate) async fn select_kvctl(&self, kvnode: &Path) -> Result<Option<HashedBinary>, CommandError> {
        let Self { session, target, .. } = self;
        let deployed_digest = recorded_kvctl_digest(target)?;
        if !target.network.has_backups() {
            return Ok(None);
        }

        let local = find_kvctl(session, target, kvnode);
        if local.is_err()
            && let Some(digest) = deployed_digest
            && let Some(path) = self.download(Program::Kvctl, &digest).await?
        {
            return Ok(Some((path, digest)));
        }
        local.map(Some)
    }

    /// Returns the Prometheus that the specification names, or the cluster's if this machine lacks that file.
    pub(crate) async fn select_prometheus(&self) -> Result<Option<HashedBinary>, CommandError> {
        let network = &self.target.network;
        let Some(named) = network.draft().prometheus_path() else { return Ok(None) };
        let mut path = PathBuf::from(named);
        if !path.exists()
            && let Some(digest) = load(self.target)?.prometheus_sha256
            && let Some(download) = self.download(Program::Prometheus, &digest).await?
        {
            self.session.ui.note(format!("note: there is no {named}, so the nodes keep their Prometheus"));
            path = download;
        }
        let instances = format!("instances {}", network.draft().instance_type);
        binary_check::check(&path, [(instances, &instance_platform(network))]).map_err(|error| {
            let platform = if network.has_arm_processors() { "linux-arm64" } else { "linux-amd64" };
            CommandError::usage("`prometheus` in cluster.yaml cannot be used").because(&error).hint(format!(
                "name the file `prometheus` of the {platform} archive at https://prometheus.io/download/"
            ))
        })?;
        let digest = material::hash_file(&path)?;
        Ok(Some((path, digest)))
    }

    /// Downloads the [`RecordedPrograms`].
    pub(crate) async fn download_recorded(&self) -> Result<(), CommandError> {
        let DaemonRecord { sha256, kvctl_sha256, prometheus_sha256, .. } = load(self.target)?;
        let digests =
            [(Program::Kvnode, sha256), (Program::Kvctl, kvctl_sha256), (Program::Prometheus, prometheus_sha256)];
        for (program, digest) in digests {
            if let Some(digest) = digest
                && self.download(program, &digest).await?.is_none()
            {
                let message = format!("the cluster's {} is missing from its bucket, or damaged", program.file_name());
                return Err(CommandError::failed(message).hint("to upload it again: kvctl cluster up"));
            }
        }
        Ok(())
    }

    /// Returns the kvnode that the cluster runs, from this machine or else from the cluster's bucket. If neither has
    /// it, warns and returns this machine's own kvnode.
    async fn fetch_cluster_kvnode(&self) -> Result<HashedBinary, CommandError> {
        let (path, digest) = find_cluster_kvnode(self.session, self.target)?;
        if path.is_file() {
            return Ok((path, digest));
        }
        if let Some(path) = self.download(Program::Kvnode, &digest).await? {
            return Ok((path, digest));
        }
        self.session.ui.warn(format!(
            "warning: the cluster's kvnode (SHA-256 {digest}) is no longer in its bucket, so new instances get this \
             machine's; to choose another, add --kvnode PATH"
        ));
        find_local_kvnode(self.session, self.target, None)
    }

    /// Fails if the instances could not run `kvnode`, because of their CPU architecture or their glibc.
    async fn check_platform(&self, kvnode: &Path) -> Result<(), CommandError> {
        let network = &self.target.network;
        let platform = instance_platform(network);
        binary_check::check(kvnode, [(format!("instances {}", network.draft().instance_type), &platform)])?;

        // An AMI id does not reveal the glibc version, but the image's name in EC2 may. A failed lookup is ignored
        // here, because the preflight reports it.
        if network.glibc().is_none()
            && let Ok(Some(image)) = describe_image(self.cloud.clients(), &network.draft().image).await
            && let Some((major, minor)) = Network::glibc_of_image(&image.name)
        {
            let platform = binary_check::MachinePlatform { glibc: Some(Glibc(major, minor)), ..platform };
            binary_check::check(kvnode, [(format!("image {}", image.name), &platform)])?;
        }
        Ok(())
    }

    /// Downloads a binary from the cluster's bucket, once. Returns `None` if it is not there or not intact.
    async fn download(&self, program: Program, sha256: &str) -> Result<Option<PathBuf>, CommandError> {
        if let Some(path) = program.find_download(self.target, sha256) {
            return Ok(Some(path));
        }
        let network = &self.target.network;
        let bytes = Box::pin(self.cloud.read_binary(&network.bucket(self.account), sha256, program.file_name())).await;
        let bytes = bytes.map_err(|failure| failure::from_call(&failure, network, CommandStage::Untouched))?;
        let Some(bytes) = bytes.filter(|bytes| hex::encode(Sha256::digest(bytes)) == sha256) else { return Ok(None) };
        let path = program.download_path(self.target);
        write_private(&path, &bytes).map_err(state::Error::from)?;
        Ok(Some(path))
    }
}

/// Finds the cluster's kvnode on this machine. The path is empty if only its digest is known.
pub(crate) fn find_cluster_kvnode(session: &Session, target: &AwsTarget) -> Result<HashedBinary, CommandError> {
    let local = find_local_kvnode(session, target, None);
    let Some(recorded) = recorded_digest(target)? else { return local };
    if local.as_ref().is_ok_and(|(_, digest)| *digest == recorded) {
        return local;
    }
    let downloaded = Program::Kvnode.find_download(target, &recorded);
    Ok((downloaded.unwrap_or_default(), recorded))
}

/// Returns the `named` kvnode, else one that was cross-compiled for the instances, else this machine's own.
fn find_local_kvnode(
    session: &Session,
    target: &AwsTarget,
    named: Option<&Path>,
) -> Result<HashedBinary, CommandError> {
    let search_path = &session.settings.search_path;
    let kvctl_dir = std::env::current_exe().ok().and_then(|kvctl| kvctl.parent().map(Path::to_owned));
    let cross_binary = || find_cross_binary(&target.network, kvctl_dir.iter().chain(search_path));
    let preferred = named.map(Path::to_owned).or_else(cross_binary);
    let binary = launch::find_binary(preferred.as_deref(), search_path)?;
    let digest = material::hash_file(&binary)?;
    Ok((binary, digest))
}

/// Finds `kvnode-ARCH`, the binary that a release includes for instances of another platform than this machine's.
fn find_cross_binary<'a>(network: &Network, directories: impl Iterator<Item = &'a PathBuf>) -> Option<PathBuf> {
    let architecture = if network.has_arm_processors() { "aarch64" } else { "x86_64" };
    if (std::env::consts::OS, std::env::consts::ARCH) == ("linux", architecture) {
        return None;
    }
    directories.map(|directory| directory.join(format!("kvnode-{architecture}"))).find(|path| path.is_file())
}

/// Finds a kvctl that the instances can run, and returns its path and digest.
fn find_kvctl(session: &Session, target: &AwsTarget, kvnode: &Path) -> Result<HashedBinary, CommandError> {
    let network = &target.network;
    let name = if network.has_arm_processors() { "kvctl-aarch64" } else { "kvctl-x86_64" };
    let candidates = kvctl_candidates(session, name, kvnode);

    let instances = format!("instances {}", network.draft().instance_type);
    let mut error_lines = vec![format!("`backups: daily` needs a kvctl for Linux that runs on {instances}")];
    // A copy that was downloaded from the cluster is skipped, because the nodes may have a newer kvctl by now.
    let downloaded = Program::Kvctl.download_path(target);
    for path in candidates.into_iter().filter(|path| path.is_file() && *path != downloaded) {
        match binary_check::check(&path, [(instances.clone(), &instance_platform(network))]) {
            Ok(()) => return Ok((path.clone(), material::hash_file(&path)?)),
            Err(error) => error_lines.push(error.to_string()),
        }
    }
    error_lines.dedup();
    Err(CommandError::usage(error_lines.join("\n"))
        .hint(format!("nothing was changed; put {name} from a release or from `make dist` next to kvctl or in PATH")))
}

/// Returns the paths at which to look for kvctl, whose build for the instances is called `name`. The running kvctl and
/// its directory come first, because they hold the same release.
fn kvctl_candidates(session: &Session, name: &str, kvnode: &Path) -> Vec<PathBuf> {
    let this_kvctl = std::env::current_exe().unwrap_or_default();
    let beside_kvnode = [name, Program::Kvctl.file_name()].map(|name| kvnode.with_file_name(name));
    let in_path = session.settings.search_path.iter().map(|directory| directory.join(name));
    [this_kvctl.with_file_name(name), this_kvctl].into_iter().chain(beside_kvnode).chain(in_path).collect()
}

/// Returns the architecture and glibc version of the network's instances.
fn instance_platform(network: &Network) -> binary_check::MachinePlatform {
    let processor = if network.has_arm_processors() { Architecture::Aarch64 } else { Architecture::X86_64 };
    let glibc = network.glibc().map(|(major, minor)| Glibc(major, minor));
    binary_check::MachinePlatform { processor: Some(processor), glibc }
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
        let sha256 = material::hash_file(binary)?;
        let all_nodes_have_it = record.binary_rollout.advance(sha256.clone(), rolled, network);
        if all_nodes_have_it {
            record.sha256 = Some(sha256);
            record.is_arm = network.has_arm_processors();
        } else {
            note_partial("this binary");
        }
    }
    if let Some(path) = &change.config {
        let all_nodes_have_them = record.settings_rollout.advance(material::hash_file(path)?, rolled, network);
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
