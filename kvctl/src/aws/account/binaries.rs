//! Selects the programs that new instances of a cluster get.
//!
//! It finds them on this machine or in the cluster's bucket, and checks that the instances can run them.
//! `daemon_record` keeps their digests.

use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::network::Network;
use infra::provider::aws::{Aws, describe_image};
use sha2::{Digest, Sha256};

use super::daemon_record::{load, recorded_digest, recorded_kvctl_digest};
use super::failure::{self, CommandStage};
use crate::aws::definition::AwsTarget;
use crate::error::CommandError;
use crate::nodes::daemon;
use crate::session::Session;
use crate::state;
use crate::state::aws::DaemonRecord;
use crate::tools::binary_check;
use crate::tools::digest;
use crate::tools::elf::{Architecture, Glibc};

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

    fn digest_in(self, record: &DaemonRecord) -> Option<&str> {
        match self {
            Self::Kvnode => record.sha256.as_deref(),
            Self::Kvctl => record.kvctl_sha256.as_deref(),
            Self::Prometheus => record.prometheus_sha256.as_deref(),
        }
    }

    /// Returns the path of this machine's copy of the cluster's binary.
    fn download_path(self, target: &AwsTarget) -> PathBuf {
        target.dir.root().join(self.file_name())
    }

    fn find_download(self, target: &AwsTarget, sha256: &str) -> Option<PathBuf> {
        Some(self.download_path(target)).filter(|path| digest::sha256(path).is_ok_and(|digest| digest == sha256))
    }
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
    let record = load(target)?;
    let recorded = |program: Program| Some((program.download_path(target), program.digest_in(&record)?.to_owned()));
    Ok(RecordedPrograms {
        kvnode: recorded(Program::Kvnode),
        kvctl: recorded(Program::Kvctl),
        prometheus: recorded(Program::Prometheus),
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
        let digest = digest::sha256(&path)?;
        Ok(Some((path, digest)))
    }

    /// Downloads the [`RecordedPrograms`].
    pub(crate) async fn download_recorded(&self) -> Result<(), CommandError> {
        let record = load(self.target)?;
        for program in [Program::Kvnode, Program::Kvctl, Program::Prometheus] {
            if let Some(digest) = program.digest_in(&record)
                && self.download(program, digest).await?.is_none()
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
pub(crate) fn find_local_kvnode(
    session: &Session,
    target: &AwsTarget,
    named: Option<&Path>,
) -> Result<HashedBinary, CommandError> {
    let search_path = &session.settings.search_path;
    let kvctl_dir = std::env::current_exe().ok().and_then(|kvctl| kvctl.parent().map(Path::to_owned));
    let cross_binary = || find_cross_binary(&target.network, kvctl_dir.iter().chain(search_path));
    let preferred = named.map(Path::to_owned).or_else(cross_binary);
    let binary = daemon::find_binary(preferred.as_deref(), search_path)?;
    let digest = digest::sha256(&binary)?;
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
    let mut error_lines = vec![format!("taking backups needs a kvctl for Linux that runs on {instances}")];
    // A copy that was downloaded from the cluster is skipped, because the nodes may have a newer kvctl by now.
    let downloaded = Program::Kvctl.download_path(target);
    for path in candidates.into_iter().filter(|path| path.is_file() && *path != downloaded) {
        match binary_check::check(&path, [(instances.clone(), &instance_platform(network))]) {
            Ok(()) => return Ok((path.clone(), digest::sha256(&path)?)),
            Err(error) => error_lines.push(error.to_string()),
        }
    }
    error_lines.dedup();
    Err(CommandError::usage(error_lines.join("\n"))
        .hint(format!("nothing was changed; put {name} from a release or from `make dist` next to kvctl or in PATH"))
        .hint("to do without backups, set `backups: off` in cluster.yaml"))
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
