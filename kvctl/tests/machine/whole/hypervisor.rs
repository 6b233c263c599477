//! Runs a machine for each instance of the emulator, and a disk for each volume.
//!
//! It follows `world.json`, which `instances.py` writes. A machine loses its power as soon as its instance stops
//! running. The volume appears only after the boot script has begun to wait for it, beside an empty disk that it must
//! not touch.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde::Deserialize;

use crate::disk::{DiskContent, LoopDisk};
use crate::host::LabHost;
use crate::lab::{BRIDGE_ADDRESS, LabNetwork, run};
use crate::machine::cloud_init_seed_files;

/// Logged by the boot script while it waits for its volume.
const WAITING_FOR_VOLUME: &str = "the data volume /dev/sdf: not yet";
/// Programs here are found before those of the system.
pub(super) const OVERRIDES: &str = "usr/local/sbin";

/// A stub of the SSM agent's unit, which counts its starts.
const AGENT_UNIT: &str = "[Service]\nExecStart=/bin/sh -c 'echo >>/var/log/agent-starts; exec sleep infinity'\n";
/// This node's agent was refused credentials at its start, and sleeps until it is restarted.
const SLEEPING_AGENT: &str = "c1";

#[derive(Debug, Default, Deserialize)]
pub(super) struct EmulatorResources {
    pub(super) instances: Vec<InstanceRecord>,
    /// Data volumes, with their tags.
    pub(super) volumes: BTreeMap<String, BTreeMap<String, String>>,
    /// The cluster's networks and snapshots, and all buckets.
    pub(super) others: Vec<String>,
    /// Permissions that the emulator has refused.
    pub(super) denied: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct InstanceRecord {
    pub(super) id: String,
    pub(super) node: String,
    pub(super) address: String,
    pub(super) architecture: String,
    user_data: String,
    volume: Option<String>,
    reboots: u32,
}

/// A running emulated EC2 instance.
pub(super) struct Guest {
    pub(super) host: LabHost,
    node: String,
    volume: Option<String>,
    reboots: u32,
}

impl Guest {
    pub(super) fn boot_log(&self) -> String {
        std::fs::read_to_string(self.host.root().join("var/log/kvstore-boot.log")).unwrap_or_default()
    }
}

pub(super) struct Hypervisor {
    // Dropped before the disks, which they have mounted.
    guests: BTreeMap<String, Guest>,
    disks: BTreeMap<String, LoopDisk>,
    decoy: LoopDisk,
    decoy_checksum: String,
    world_file: PathBuf,
    /// Nodes whose image has no SSM agent.
    pub(super) agentless: BTreeSet<&'static str>,
    /// Per node, a program to replace on new instances and the shell commands that replace it.
    pub(super) overrides: BTreeMap<&'static str, (&'static str, &'static str)>,
    /// Whether instances start with the node exporter, which Debian cannot install without internet access.
    pub(super) image_has_exporter: bool,
    /// Whether new volumes hold random bytes throughout. The first then also seems to have a partition table.
    pub(super) fills_volumes: bool,
    /// How many instances have been launched.
    pub(super) launched: usize,
}

impl Hypervisor {
    pub(super) fn new(lab: &LabNetwork) -> Self {
        let decoy = LoopDisk::new(&lab.dir, "vol-00000000000000000", DiskContent::Zeros);
        Self {
            guests: BTreeMap::new(),
            disks: BTreeMap::new(),
            decoy_checksum: decoy.checksum(),
            decoy,
            world_file: lab.dir.join("world.json"),
            agentless: BTreeSet::new(),
            overrides: BTreeMap::new(),
            image_has_exporter: false,
            fills_volumes: false,
            launched: 0,
        }
    }

    pub(super) fn world(&self) -> EmulatorResources {
        std::fs::read(&self.world_file).map(|text| serde_json::from_slice(&text).expect("JSON")).unwrap_or_default()
    }

    pub(super) fn guest(&self, node: &str) -> Option<&Guest> {
        self.guests.values().find(|guest| guest.node == node)
    }

    /// Returns the id of a running node's data volume.
    pub(super) fn volume_of(&self, node: &str) -> String {
        self.guest(node).and_then(|guest| guest.volume.clone()).expect("a node with its volume")
    }

    pub(super) fn disk(&self, volume: &str) -> &LoopDisk {
        &self.disks[volume]
    }

    /// Creates and removes machines and disks to match the emulator's state.
    pub(super) fn sync(&mut self, lab: &LabNetwork) {
        let world = self.world();
        self.guests.retain(|id, _| world.instances.iter().any(|instance| instance.id == *id));
        self.disks.retain(|id, _| world.volumes.contains_key(id));
        for id in world.volumes.keys() {
            let content = match self.fills_volumes {
                false => DiskContent::RandomStart,
                true if self.disks.is_empty() => DiskContent::PartitionTable,
                true => DiskContent::Random,
            };
            self.disks.entry(id.clone()).or_insert_with(|| LoopDisk::new(&lab.dir, id, content));
        }
        for instance in &world.instances {
            if !self.guests.contains_key(&instance.id) {
                let guest = self.launch(lab, instance);
                self.guests.insert(instance.id.clone(), guest);
            }
            self.sync_instance(instance);
        }
    }

    fn launch(&mut self, lab: &LabNetwork, instance: &InstanceRecord) -> Guest {
        let name = &instance.id[instance.id.len() - 8..];
        let mut host = LabHost::new(lab, name, &instance.address);
        // A VPC answers ARP itself, so no neighbour remembers the previous instance at this address.
        let octets =
            instance.address.split('.').map(|octet| format!(":{:02x}", octet.parse::<u8>().expect("an octet")));
        let mac = format!("02:00{}", octets.collect::<String>());
        run(&["ip", "-n", &format!("{}-{name}", lab.name), "link", "set", "host0", "address", &mac]);
        let environment = format!(
            "AWS_ENDPOINT_URL=http://{BRIDGE_ADDRESS}:5000\nAWS_EC2_METADATA_SERVICE_ENDPOINT=http://{BRIDGE_ADDRESS}:5001/\n"
        );
        let mut files = cloud_init_seed_files(&instance.id, &instance.user_data, environment);
        files.push(("etc/systemd/system/amazon-ssm-agent.service", AGENT_UNIT.to_owned()));
        files.push((
            "etc/systemd/system/basic.target.d/agent.conf",
            "[Unit]\nWants=amazon-ssm-agent.service\n".to_owned(),
        ));
        host.install(&files);
        if self.image_has_exporter {
            let install = "dpkg --install /srv/packages/prometheus-node-exporter_*.deb";
            run(&["chroot", &host.root().to_string_lossy(), "sh", "-c", install]);
        }
        if let Some((program, commands)) = self.overrides.get(instance.node.as_str()) {
            let path = host.root().join(OVERRIDES).join(program);
            std::fs::write(&path, format!("#!/bin/sh\n{commands}\n")).expect("written");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("executable");
        }
        if instance.architecture == "arm64" {
            super::graviton::install_qemu(&host.root());
        }
        host.start(&self.decoy.binds());
        self.launched += 1;
        Guest { host, node: instance.node.clone(), volume: None, reboots: 0 }
    }

    fn sync_instance(&mut self, instance: &InstanceRecord) {
        let guest = self.guests.get_mut(&instance.id).expect("it was launched");
        if guest.reboots < instance.reboots {
            guest.reboots = instance.reboots;
            return self.reset(&instance.node);
        }
        // The agent registers only after the boot script has started.
        let log = guest.boot_log();
        let starts = std::fs::read(guest.host.root().join("var/log/agent-starts")).map_or(0, |lines| lines.len());
        let awake = guest.node != SLEEPING_AGENT || starts > 1;
        if !log.is_empty() && awake && !self.agentless.contains(guest.node.as_str()) {
            let (path, init) = (guest.host.dir.join("agent"), guest.host.init_pid().unwrap_or_default());
            if std::fs::read_to_string(&path).ok().as_ref() != Some(&init) {
                std::fs::write(path, init).expect("written");
            }
        }
        if let (None, Some(volume), true) = (&guest.volume, &instance.volume, log.contains(WAITING_FOR_VOLUME)) {
            self.disks[volume].attach(&guest.host);
            guest.volume = Some(volume.clone());
        }
    }

    /// Cuts a machine's power and switches it on again.
    pub(super) fn reset(&mut self, node: &str) {
        let guest = self.guests.values_mut().find(|guest| guest.node == node).expect("it runs");
        drop(std::fs::remove_file(guest.host.dir.join("agent")));
        guest.host.cut_power();
        let disks = guest.volume.iter().map(|volume| &self.disks[volume]).chain([&self.decoy]);
        guest.host.start(&disks.flat_map(LoopDisk::binds).collect::<Vec<_>>());
    }

    #[track_caller]
    pub(super) fn assert_decoy_untouched(&self) {
        assert_eq!(self.decoy.checksum(), self.decoy_checksum, "a node wrote to a disk that is not its data volume");
    }

    /// Returns the boot logs of all machines, for failure messages.
    pub(super) fn logs(&self) -> String {
        self.guests.values().map(|guest| format!("\n-- {}\n{}", guest.node, guest.boot_log())).collect()
    }
}
