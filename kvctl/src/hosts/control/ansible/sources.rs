//! The embedded playbooks and callback plugin, which `embedded` extracts into a directory.
//!
//! Readmes, examples, tests and the files that only an installed collection needs are left out.

use std::path::Path;

use crate::state::Error;
use crate::tools::embedded;

macro_rules! sources {
    ($($path:literal)*) => {
        &[
            ("callback/kvctl_events.py", include_str!("kvctl_events.py")),
            $(($path, include_str!(concat!("../../../../../playbooks/", $path)))),*
        ]
    };
}

/// The path and content of each embedded Ansible file.
const SOURCES: &[(&str, &str)] = sources! {
    "ansible.cfg"
    "bootstrap.yml" "collect.yml" "decommission.yml" "prometheus.yml" "rolling-restart.yml" "upgrade.yml"
    "roles/firewall/defaults/main.yml"
    "roles/firewall/files/kvstore-firewall.service"
    "roles/firewall/meta/argument_specs.yml"
    "roles/firewall/tasks/main.yml" "roles/firewall/tasks/remove.yml" "roles/firewall/tasks/trial.yml"
    "roles/firewall/templates/nftables-kvstore.conf.j2" "roles/firewall/templates/warnings.j2"
    "roles/host/defaults/main.yml" "roles/host/files/inspect.sh" "roles/host/files/packages.sh"
    "roles/host/files/data.sh" "roles/host/tasks/data.yml"
    "roles/host/meta/argument_specs.yml"
    "roles/host/tasks/inspect.yml" "roles/host/tasks/main.yml" "roles/host/tasks/packages.yml"
    "roles/kvnode/defaults/main.yml"
    "roles/kvnode/files/collect.py" "roles/kvnode/files/in_sync.py" "roles/kvnode/files/kvnode.service"
    "roles/kvnode/files/kvnode-volume.service" "roles/kvnode/files/kvnode.conf"
    "roles/kvnode/files/pending.sh" "roles/kvnode/files/remove.sh" "roles/kvnode/files/ring.py"
    "roles/kvnode/meta/argument_specs.yml"
    "roles/kvnode/handlers/main.yml" "roles/kvnode/handlers/none.yml"
    "roles/kvnode/tasks/collect.yml" "roles/kvnode/tasks/complain.yml" "roles/kvnode/tasks/credentials.yml"
    "roles/kvnode/tasks/deletable.yml" "roles/kvnode/tasks/formed.yml" "roles/kvnode/tasks/ring.yml"
    "roles/kvnode/tasks/in_sync.yml" "roles/kvnode/tasks/main.yml" "roles/kvnode/tasks/program.yml"
    "roles/kvnode/tasks/inputs.yml" "roles/kvnode/tasks/listening.yml"
    "roles/kvnode/tasks/remove.yml" "roles/kvnode/tasks/restart.yml" "roles/kvnode/tasks/roll.yml"
    "roles/kvnode/tasks/service.yml" "roles/kvnode/tasks/upgrade.yml"
    "roles/kvnode/templates/kvnode.toml.j2"
    "roles/node_exporter/defaults/main.yml" "roles/node_exporter/files/kvstore.conf" "roles/node_exporter/handlers/main.yml"
    "roles/node_exporter/meta/argument_specs.yml"
    "roles/node_exporter/tasks/main.yml" "roles/node_exporter/tasks/remove.yml"
    "roles/prometheus/defaults/main.yml" "roles/prometheus/files/kvstore.rules.yml"
    "roles/prometheus/meta/argument_specs.yml"
    "roles/prometheus/handlers/main.yml" "roles/prometheus/tasks/main.yml"
    "roles/prometheus/templates/prometheus.yml.j2"
};

/// Extracts the embedded Ansible files into a private directory.
pub(super) fn write(dir: &Path) -> Result<(), Error> {
    embedded::write(dir, SOURCES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect_files(dir: &Path, below: &str, found: &mut Vec<String>) {
        for entry in std::fs::read_dir(dir).expect("readable").map(|entry| entry.expect("an entry")) {
            let name = entry.file_name().into_string().expect("text");
            let path = if below.is_empty() { name.clone() } else { format!("{below}/{name}") };
            if ["galaxy.yml", "meta", "playbooks"].contains(&path.as_str()) {
                continue;
            }
            if entry.path().is_dir() {
                if !["tests", "__pycache__", ".ansible", "bundles"].contains(&name.as_str()) {
                    collect_files(&entry.path(), &path, found);
                }
            } else if !name.ends_with(".md") && !name.starts_with('.') && name != "hosts.example.yml" {
                found.push(path);
            }
        }
    }

    #[test]
    fn all_playbook_files_are_embedded() {
        let mut found = vec!["callback/kvctl_events.py".to_owned()];
        collect_files(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../playbooks")), "", &mut found);
        found.sort_unstable();
        let mut listed: Vec<&str> = SOURCES.iter().map(|(path, _)| *path).collect();
        listed.sort_unstable();
        assert_eq!(listed, found);
    }

    /// Each directory has a copy, because operators copy either one alone.
    #[test]
    fn playbooks_and_terraform_install_the_same_unit() {
        assert_eq!(include_str!("../../../../../playbooks/roles/kvnode/files/kvnode.service"), infra::user_data::UNIT);
    }

    #[test]
    fn collection_has_the_version_of_kvctl() {
        let version = concat!("\nversion: ", env!("CARGO_PKG_VERSION"), "\n");
        assert!(include_str!("../../../../../playbooks/galaxy.yml").contains(version));
    }
}
