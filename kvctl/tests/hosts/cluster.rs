//! Machines with an ssh server, and an inventory for them based on `playbooks/hosts.example.yml`.
//!
//! The operator has only an ssh key and an account with sudo. Ansible runs inside the lab's network. The daemon
//! generates the credentials, as the playbooks' readme describes.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::authority::LabCa;
use crate::host::LabHost;
use crate::lab::{BRIDGE_ADDRESS, LabNetwork, run, wait_until};
use crate::needs;

/// Name, zone and address of each node, as in the reference network.
pub(crate) const NODES: [[&str; 3]; 3] =
    [["a1", "us-east-1a", "10.0.0.11"], ["b1", "us-east-1b", "10.0.32.11"], ["c1", "us-east-1c", "10.0.64.11"]];
/// A second node per zone, for six-node tests.
pub(crate) const EXTRA_NODES: [[&str; 3]; 3] =
    [["a2", "us-east-1a", "10.0.0.12"], ["b2", "us-east-1b", "10.0.32.12"], ["c2", "us-east-1c", "10.0.64.12"]];
/// Name and address of the Prometheus host.
pub(crate) const PROMETHEUS_HOST: [&str; 2] = ["watch", "10.0.96.11"];
const API_PORT: u16 = 8080;

/// Returns the directory of Ansible's executables.
pub(crate) fn ansible_bin_dir() -> PathBuf {
    needs::target_dir().join("ansible/venv/bin")
}

pub(crate) fn path_str(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

pub(crate) fn playbooks_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../playbooks").canonicalize().expect("the playbooks")
}

/// Returns the concatenated files of a support bundle.
pub(crate) fn read_bundle(archive: &Path) -> String {
    run(&["tar", "--extract", "--to-stdout", "--file", path_str(archive)])
}

/// Boots one machine per name and address, with only an ssh server.
fn boot_hosts(lab: &LabNetwork, base: &Path, machines: impl Iterator<Item = [&'static str; 2]>) -> Vec<LabHost> {
    let mut hosts: Vec<LabHost> = machines.map(|[name, address]| LabHost::new(lab, name, address)).collect();
    for host in &mut hosts {
        base.clone_into(&mut host.base);
        host.install(&[]);
        host.start(&[]);
    }
    hosts
}

/// The machines, and the operator's credentials and tools.
pub(crate) struct HostsCluster {
    /// The nodes in order, then the Prometheus host.
    pub(crate) hosts: Vec<LabHost>,
    pub(crate) ca: LabCa,
    /// The directory of Ansible's programs.
    pub(crate) ansible: PathBuf,
    /// Holds ssh's control sockets, whose paths must be short.
    sockets: tempfile::TempDir,
    pub(crate) lab: LabNetwork,
}

impl HostsCluster {
    /// Boots machines with nothing but an ssh server.
    pub(crate) fn boot() -> Self {
        let machines: Vec<_> =
            NODES.map(|[name, _, address]| [name, address]).into_iter().chain([PROMETHEUS_HOST]).collect();
        let cluster = Self::boot_with(&needs::base_rootfs(), &ansible_bin_dir(), &machines);
        cluster.write_inventory();
        cluster
    }

    /// Boots machines from the root file system `base`, to be managed with the given Ansible. Writes no inventory.
    pub(crate) fn boot_with(base: &Path, ansible: &Path, machines: &[[&'static str; 2]]) -> Self {
        let lab = LabNetwork::new();
        let hosts = boot_hosts(&lab, base, machines.iter().copied());
        let ansible = ansible.canonicalize().expect("Ansible");
        let ca = LabCa::new(lab.dir.join("authority"));
        let sockets = tempfile::Builder::new().prefix("kvt").tempdir().expect("a folder");
        let cluster = Self { hosts, ca, ansible, sockets, lab };
        cluster.make_operator();
        cluster.create_operator_accounts(&cluster.hosts);
        cluster
    }

    /// Boots a second machine for each zone.
    pub(crate) fn grow(&mut self) {
        let hosts = boot_hosts(
            &self.lab,
            &needs::base_rootfs(),
            EXTRA_NODES.into_iter().map(|[name, _, address]| [name, address]),
        );
        self.create_operator_accounts(&hosts);
        self.hosts.extend(hosts);
    }

    /// Returns a path in the operator's directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.lab.dir.join("operator").join(name)
    }

    fn write_inventory(&self) {
        let mut inventory =
            std::fs::read_to_string(playbooks_dir().join("hosts.example.yml")).expect("the example of an inventory");
        let mut changes = vec![
            ("ansible_user: root".to_owned(), "ansible_user: keeper".to_owned()),
            ("192.0.2.0/24".to_owned(), format!("{BRIDGE_ADDRESS}/32")),
            // Without the setting, the firewall is that of a dedicated host.
            ("kvstore_firewall_scope: own-ports".to_owned(), String::new()),
            ("192.0.2.20".to_owned(), PROMETHEUS_HOST[1].to_owned()),
        ];
        for ([_, zone, address], (last, letter)) in NODES.into_iter().zip([(11, 'a'), (12, 'b'), (13, 'c')]) {
            let example = format!("192.0.2.{last}, kvstore_zone: {letter}");
            changes.push((example, format!("{address}, kvstore_zone: {zone}")));
        }
        for (from, to) in &changes {
            assert!(inventory.contains(from.as_str()), "the example has no {from}: {inventory}");
            inventory = inventory.replace(from.as_str(), to);
        }
        for [name, _, address] in NODES {
            self.ca.issue(name, address, &self.file("credentials").join(name));
        }
        std::fs::write(self.file("hosts.yml"), inventory).expect("written");
        std::fs::write(self.file("credentials/read.token"), self.ca.token()).expect("written");
    }

    /// Creates the operator's daemon binary, ssh key and `known_hosts`.
    fn make_operator(&self) {
        std::fs::create_dir_all(self.file("")).expect("a directory");
        // Stripping shrinks the binary to a tenth, and it is copied to every machine.
        run(&["strip", "-o", path_str(&self.file("kvnode")), path_str(&needs::daemon_path())]);
        run(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path_str(&self.file("id"))]);
        let of_hosts =
            std::fs::read_to_string(self.hosts[0].base.join("etc/ssh/ssh_host_ed25519_key.pub")).expect("a key");
        std::fs::write(self.file("known_hosts"), format!("*10.0.* {of_hosts}")).expect("written");
    }

    /// Creates an account with sudo and the operator's key on each host.
    fn create_operator_accounts(&self, hosts: &[LabHost]) {
        let public = std::fs::read_to_string(self.file("id.pub")).expect("a key");
        let line = format!(
            "useradd --create-home --shell /bin/bash keeper && install -d -o keeper -m 0700 ~keeper/.ssh && \
             echo '{}' >~keeper/.ssh/authorized_keys && \
             echo 'keeper ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/keeper && systemctl is-active ssh",
            public.trim()
        );
        for host in hosts {
            wait_until(|| host.try_run("systemctl is-system-running --wait"));
            host.run(&line);
        }
    }

    /// Runs `ansible-playbook` and returns its output.
    ///
    /// # Errors
    /// Returns the full output if a playbook fails.
    pub(crate) fn play(&self, playbooks_and_options: &str) -> Result<String, String> {
        let ssh = format!("-o UserKnownHostsFile={} -o StrictHostKeyChecking=yes", path_str(&self.file("known_hosts")));
        let path = std::env::var("PATH").unwrap_or_default();
        let dir = playbooks_dir();
        let settings = [
            format!("PATH={}:{path}", path_str(&self.ansible)),
            format!("ANSIBLE_HOME={}", path_str(&self.file("ansible"))),
            format!("ANSIBLE_PRIVATE_KEY_FILE={}", path_str(&self.file("id"))),
            format!("ANSIBLE_SSH_CONTROL_PATH_DIR={}", path_str(self.sockets.path())),
            format!("ANSIBLE_SSH_COMMON_ARGS={ssh}"),
            format!("ANSIBLE_INVENTORY={}", path_str(&self.file("hosts.yml"))),
            "ANSIBLE_NOCOLOR=1".to_owned(),
            // Allow bytecode caching, or every Ansible process recompiles its modules.
            "PYTHONDONTWRITEBYTECODE=".to_owned(),
        ];
        let mut args = vec!["env", "-C", path_str(&dir)];
        args.extend(settings.iter().map(String::as_str));
        args.push("ansible-playbook");
        args.extend(playbooks_and_options.split(' '));
        self.lab.try_run_inside(&args)
    }

    pub(crate) fn host(&self, name: &str) -> &LabHost {
        self.hosts.iter().find(|host| host.name() == name).expect("a machine")
    }

    /// Calls a node's API as a client.
    pub(crate) fn call(&self, name: &str, path: &str, options: &[&str]) -> Result<String, String> {
        let [_, _, address] = NODES.into_iter().find(|[node, _, _]| *node == name).expect("a node");
        self.ca.call(&self.lab, &format!("{address}:{API_PORT}"), path, options)
    }

    /// Waits until all nodes are ready and see each other.
    pub(crate) fn await_in_sync(&self) {
        for [name, _, _] in NODES {
            wait_until(|| {
                let view = self.call(name, "/v1/cluster", &[])?;
                let view: serde_json::Value = serde_json::from_str(&view).map_err(|error| error.to_string())?;
                let in_sync = view["epoch"] != 0 && view["partition_status"]["ok"] == view["partitions"];
                if in_sync && view["this_node"]["hint_bytes"] == 0 { Ok(()) } else { Err(format!("{name}: {view}")) }
            });
        }
    }

    /// Returns strings that must never leak: the token, and lines of the private key and the keyring.
    pub(crate) fn secrets(&self, node: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::from([self.ca.token()]);
        for file in ["node.key", "gossip.key"] {
            let path = self.file("credentials").join(node).join(file);
            let mode = std::fs::metadata(&path).expect("a secret").permissions().mode();
            assert_eq!(mode & 0o77, 0, "{}", path.display());
            let secret = std::fs::read_to_string(path).expect("a secret");
            found.extend(secret.lines().filter(|line| !line.starts_with('-') && line.len() > 16).map(str::to_owned));
        }
        found
    }
}
