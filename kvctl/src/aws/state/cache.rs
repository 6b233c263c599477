//! The state directory as a cache: which versions it has seen, and its specification and context as one value.
//!
//! If AWS still has the version that the directory has seen, any difference is a local change that is not published
//! yet. Otherwise AWS wins. Only local files are used here.

use std::fs::File;

use infra::network::{Network, NetworkSpec};
use infra::provider::aws::CallerIdentity;
use kvnode_runtime::lock_file::{self, LockFileError};
use serde::{Deserialize, Serialize};

use super::bundle::FileSet;
use super::record::ClusterConfig;
use crate::aws::account::connection::{AwsTarget, resolve};
use crate::aws::account::state_dir::save_json;
use crate::context::Contexts;
use crate::error::CommandError;
use crate::lifecycle::layout::invalid_spec_error;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::save_context;
use crate::session::Session;
use crate::state::aws::load_json;
use crate::state::{self, ClusterDir};

const VERSIONS_FILE: &str = "synced.json";
/// Holds the [`ParameterRevision`].
pub(super) const REVISION_FILE: &str = "shared.json";

/// The digests that the directory last fetched or published.
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct CachedVersions {
    pub(super) config: Option<String>,
    pub(super) secrets: Option<String>,
    /// The digest of the directory's own secret files at that time. It can differ if they are not shared.
    pub(super) local_secrets: Option<String>,
    /// Whether the record holds the secrets.
    pub(super) is_shared: bool,
}

impl CachedVersions {
    /// A missing or corrupt file makes the directory count as stale.
    pub(super) fn load(dir: &ClusterDir) -> Result<Self, CommandError> {
        Ok(load_json(dir, VERSIONS_FILE)?.unwrap_or_default())
    }

    pub(super) fn update(dir: &ClusterDir, change: impl FnOnce(&mut Self)) -> Result<(), CommandError> {
        let before = Self::load(dir)?;
        let mut after = before.clone();
        change(&mut after);
        if after == before { Ok(()) } else { save_json(dir, VERSIONS_FILE, &after) }
    }
}

/// For a cluster that is shared in Parameter Store: the revision that the directory has seen, and its KMS key.
#[derive(Serialize, Deserialize)]
pub(super) struct ParameterRevision {
    pub(super) revision: String,
    pub(super) key: Option<String>,
}

/// Whether AWS had a state of the cluster when the directory was last updated.
pub(crate) fn has_record(dir: &ClusterDir) -> Result<bool, CommandError> {
    Ok(CachedVersions::load(dir)?.config.is_some())
}

/// Whether the directory last saw the secrets in Parameter Store.
pub(crate) fn is_in_parameter_store(dir: &ClusterDir) -> bool {
    dir.root().join(REVISION_FILE).exists() && !CachedVersions::load(dir).is_ok_and(|cached| cached.is_shared)
}

/// Excludes other processes from synchronizing the directory. The directory's own lock is left to the command.
pub(super) fn lock_cache(dir: &ClusterDir) -> Result<File, state::Error> {
    ClusterDir::ensure_dir(dir.root())?;
    let path = dir.root().join("sync.lock");
    lock_file::take(&path).map_err(|error| match error {
        LockFileError::Held(pid) => state::Error::Busy { cluster: dir.cluster().clone(), pid },
        LockFileError::Io(source) => state::Error::Io { action: "lock", path, source },
    })
}

/// Returns the cluster as the directory has it now, which may differ from the specification given to the command.
pub(crate) fn saved_target(session: &Session, target: &AwsTarget) -> Result<Option<AwsTarget>, CommandError> {
    if target.saved_network().is_err() {
        return Ok(None);
    }
    resolve(session, &ClusterRequest::recorded(&target.state_entry.label)).map(Some)
}

/// Returns the directory's configuration as the record stores it, without this machine's AWS profile. Returns `None`
/// if no specification is saved.
pub(super) fn read_config(session: &Session, target: &AwsTarget) -> Result<Option<ClusterConfig>, CommandError> {
    let Some(saved) = saved_target(session, target)? else { return Ok(None) };
    let contexts = Contexts::load(&session.settings.state_dir)?.contexts;
    let context = contexts.get(&saved.state_entry.label);
    Ok(Some(ClusterConfig {
        network: NetworkSpec { profile: None, ..saved.network.settled_draft() },
        existing: saved.network.existing().clone(),
        engine: saved.pinned.map(|place| place.engine).unwrap_or_default(),
        endpoint: context.and_then(|context| context.endpoints.first().cloned()),
        files: FileSet::Public.read(&target.dir)?,
    }))
}

/// Saves the specification and the context. This machine keeps its profile and its current context.
pub(super) fn write_config(
    session: &Session,
    target: &AwsTarget,
    caller: &CallerIdentity,
    config: &ClusterConfig,
) -> Result<(), CommandError> {
    save_context::check_writable(session, &target.state_entry.label)?;

    // A new directory has no saved specification yet, so the profile comes from the command's own.
    let local = target.saved_or_desired_network();
    let spec = NetworkSpec { profile: local.draft().profile.clone(), ..config.network.clone() };
    let network =
        Network::parse_with(spec, config.existing.clone()).map_err(|problems| invalid_spec_error(&problems))?;
    if (network.cluster(), network.region()) != (target.network.cluster(), target.network.region()) {
        let name = &target.name;
        let other = network.cluster();
        let region = network.region();
        return Err(CommandError::failed(format!("the state of {name} in AWS describes {other} in {region}"))
            .hint("nothing was changed; restore the previous version of the state in S3"));
    }

    FileSet::Public.write(&target.dir, &config.files)?;
    let mut session = session.clone();
    session.settings.keep_context = true;
    AwsTarget { network, ..target.clone() }.save_state(&session, caller, config.engine, config.endpoint.clone())
}
