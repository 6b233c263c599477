//! The embedded sources of `terraform/`, which `embedded` extracts into a directory.
//!
//! Tests, readmes and what only other configurations call are omitted. So is `bootstrap`, because kvctl creates the
//! state bucket itself.

use std::path::{Path, PathBuf};

use super::{CACHES_DIR, Error, TerraformBinary, provider_lock};
use crate::state::{ClusterDir, read_bounded};
use crate::tools::embedded;

const MAX_LOCK_FILE_BYTES: u64 = 1024 * 1024;

macro_rules! sources {
    ($($path:literal)*) => {
        [$(($path, include_str!(concat!("../../../../terraform/", $path)))),*]
    };
}

/// The path and content of each embedded Terraform file.
pub(super) const SOURCES: [(&str, &str); 55] = sources! {
    ".terraform.lock.hcl"
    "alb/main.tf" "alb/outputs.tf" "alb/variables.tf" "alb/versions.tf"
    "alerts/alarms.json" "alerts/main.tf" "alerts/outputs.tf" "alerts/variables.tf" "alerts/versions.tf"
    "alerts/alarms/main.tf" "alerts/alarms/outputs.tf" "alerts/alarms/variables.tf" "alerts/alarms/versions.tf"
    "backend.tf"
    "endpoints/main.tf" "endpoints/outputs.tf" "endpoints/variables.tf" "endpoints/versions.tf"
    "main.tf"
    "nacls/main.tf" "nacls/outputs.tf" "nacls/variables.tf" "nacls/versions.tf"
    "nat/main.tf" "nat/outputs.tf" "nat/variables.tf" "nat/versions.tf"
    "nodes/jobs.sh" "nodes/jobs.tf" "nodes/kvnode.service" "nodes/loader.sh" "nodes/machine.sh"
    "nodes/main.tf" "nodes/outputs.tf" "nodes/script.tf" "nodes/services.tf" "nodes/variables.tf" "nodes/versions.tf"
    "outputs.tf"
    "provider.tf"
    "security_groups/main.tf" "security_groups/outputs.tf" "security_groups/variables.tf" "security_groups/versions.tf"
    "variables.tf"
    "versions.tf"
    "vpc-flow/main.tf" "vpc-flow/outputs.tf" "vpc-flow/variables.tf" "vpc-flow/versions.tf"
    "vpc/main.tf" "vpc/outputs.tf" "vpc/variables.tf" "vpc/versions.tf"
};

/// Extracts the embedded Terraform sources into a private directory, with the lock file for the binary's provider.
pub(super) fn write(dir: &Path, binary: &TerraformBinary) -> Result<(), Error> {
    let existing = read_text(&dir.join(provider_lock::FILE))?;
    let added_sums = added_sums_file(binary).map(|file| read_text(&file)).transpose()?.unwrap_or_default();
    let lock = binary.provider.lock_file(&existing, &added_sums);
    let sources = SOURCES.map(|(path, text)| (path, if path == provider_lock::FILE { lock.as_str() } else { text }));
    Ok(embedded::write(dir, &sources)?)
}

/// Saves the sums that a successful `init` has added to the embedded lock file, for later commands and other clusters.
pub(super) fn keep_added_sums(dir: &Path, binary: &TerraformBinary) -> Result<(), Error> {
    let Some(file) = added_sums_file(binary) else { return Ok(()) };
    let sums = provider_lock::find_added_sums(&read_text(&dir.join(provider_lock::FILE))?);
    if !sums.is_empty() {
        ClusterDir::ensure_dir(file.parent().unwrap_or(dir))?;
        embedded::write_if_changed(&file, &sums)?;
    }
    // The record of this `init` must match the file as the next command writes it.
    write(dir, binary)
}

fn added_sums_file(binary: &TerraformBinary) -> Option<PathBuf> {
    let state_dir = binary.shared_state_dir.as_ref().filter(|_| binary.provider.is_embedded())?;
    Some(state_dir.join(CACHES_DIR).join(format!("{}.sums", binary.provider.directory_name())))
}

fn read_text(path: &Path) -> Result<String, Error> {
    let bytes = read_bounded(path, MAX_LOCK_FILE_BYTES)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Collects the configuration files under `terraform/`.
    fn collect_files(dir: &Path, below: &str, found: &mut Vec<String>) {
        for entry in fs::read_dir(dir).expect("readable").map(|entry| entry.expect("an entry")) {
            let name = entry.file_name().into_string().expect("text");
            let path = if below.is_empty() { name.clone() } else { format!("{below}/{name}") };
            if entry.path().is_dir() {
                if !["tests", "bootstrap", "cluster", "examples", ".terraform"].contains(&name.as_str()) {
                    collect_files(&entry.path(), &path, found);
                }
            } else if [".tf", ".sh", ".service", "alarms.json", ".lock.hcl"].iter().any(|end| name.ends_with(end))
                && !name.ends_with("_override.tf")
            {
                found.push(path);
            }
        }
    }

    #[test]
    fn all_terraform_files_are_embedded() {
        let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../terraform");
        let mut found = Vec::new();
        collect_files(Path::new(dir), "", &mut found);
        found.sort_unstable();
        let mut listed: Vec<&str> = SOURCES.iter().map(|(path, _)| *path).collect();
        listed.sort_unstable();
        assert_eq!(listed, found);
    }
}
