//! Finds the directories of the clusters on hosts.
//!
//! Their contents belong to `hosts::control::cluster_state`.

use std::fs;
use std::path::{Path, PathBuf};

use infra::topology::ClusterName;

use super::{ClusterDir, Error};

/// The subdirectory of the state directory for clusters on hosts. It is not a valid cluster name.
const HOSTS_DIR: &str = ".hosts";

/// Returns the directory of a cluster on hosts.
#[must_use]
pub(crate) fn cluster_dir(state_dir: &Path, cluster: &ClusterName) -> ClusterDir {
    ClusterDir::new(&state_dir.join(HOSTS_DIR), cluster)
}

/// Names of the clusters on hosts that this machine knows, sorted.
///
/// # Errors
/// The state directory cannot be read.
pub(crate) fn list_clusters(state_dir: &Path) -> Result<Vec<ClusterName>, Error> {
    let path = state_dir.join(HOSTS_DIR);
    let entries = match fs::read_dir(&path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(Error::Io { action: "read", path, source }),
    };
    let file_names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let names = file_names.filter_map(|file_name| file_name.parse::<ClusterName>().ok());
    let mut names: Vec<ClusterName> =
        names.filter(|name| specification_file(&cluster_dir(state_dir, name)).exists()).collect();
    names.sort();
    Ok(names)
}

/// Returns the path of the saved specification.
#[must_use]
pub(crate) fn specification_file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("cluster.yaml")
}

/// Returns the path of the target specification, which exists while hosts are being removed. The saved specification
/// still lists those hosts until they are gone.
#[must_use]
pub(crate) fn target_spec_file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("next.yaml")
}
