//! A machine that executes its user data as on EC2: once, at its first start, with a data volume.
//!
//! cloud-init finds the user data on the root disk; the volume is a loop device.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;

use crate::emulator;
use crate::host::Host;
use crate::lab::{Lab, attempt, run, wait_until};

/// Exit status of systemd-nspawn when the machine wants to be started again.
const REBOOT: i32 = 133;
/// Size of a data volume; sparse.
const VOLUME_BYTES: u64 = 1 << 30;
/// What user data writes, beside the data.
const WRITTEN: &str = "/etc/kvstore /usr/local /etc/systemd/system /etc/fstab /etc/passwd /etc/group";

/// What is on the data volume at first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Volume {
    /// Nothing: zeros.
    Empty,
    /// Nothing, and it is not attached yet.
    Later,
    /// Bytes that nobody knows.
    Noise,
    /// A partition table.
    Partitioned,
    /// Swap space.
    Swap,
}

/// A machine with its volume.
pub(crate) struct Machine {
    host: Host,
    user_data: String,
    /// Its loop device.
    device: String,
    attached: bool,
    /// How often it became another instance.
    instance: u32,
}

impl Machine {
    /// Makes and starts a machine.
    pub(crate) fn boot(lab: &Lab, name: &str, address: &str, user_data: &str, volume: Volume) -> Self {
        let host = Host::new(lab, name, address);
        let disk = host.folder.join("volume");
        fill(&disk, volume);
        let device = run(&["losetup", "--find", "--show", disk.to_str().expect("a plain path")]);
        let attached = volume != Volume::Later;
        let mut machine = Self { host, user_data: user_data.to_owned(), device, attached, instance: 0 };
        machine.install();
        machine.start();
        machine
    }

    pub(crate) fn name(&self) -> &str {
        self.host.name()
    }

    /// A new root disk with cloud-init's seed, and where the emulator is.
    fn install(&mut self) {
        self.instance += 1;
        let name = self.name();
        let instance = format!("instance-id: i-{name}-{}\nlocal-hostname: {name}\n", self.instance);
        self.host.install(&[
            ("var/lib/cloud/seed/nocloud/meta-data", instance),
            ("var/lib/cloud/seed/nocloud/user-data", self.user_data.clone()),
            ("etc/kvstore/aws.env", emulator::environment()),
        ]);
    }

    fn start(&mut self) {
        // Under its own name too: systemd takes a mounted device that it does not know for one that is gone.
        let mut binds = vec![self.device.clone()];
        if self.attached {
            binds.push(format!("{}:/dev/sdf", self.device));
        }
        self.host.start(&binds);
    }

    fn attempt(&self, line: &str) -> Result<String, String> {
        self.host.attempt(line)
    }

    /// Runs a line of shell inside that must succeed.
    pub(crate) fn run(&self, line: &str) -> String {
        self.host.run(line)
    }

    /// Waits until cloud-init ended, and how.
    pub(crate) fn await_cloud_init(&self, desired: &str) {
        let status = wait_until(|| {
            let said = self.attempt("cloud-init status || true")?;
            let ended = said.contains("status: done") || said.contains("status: error");
            if ended { Ok(said) } else { Err(format!("{}: cloud-init {said}", self.name())) }
        });
        assert!(status.contains(&format!("status: {desired}")), "{status}\n{}", self.cloud_init_output());
    }

    /// Waits until the user data said something.
    pub(crate) fn await_output(&self, desired: &str) {
        wait_until(|| {
            let said = self.attempt("cat /var/log/cloud-init-output.log")?;
            if said.contains(desired) { Ok(()) } else { Err(format!("{desired}; it said: {said}")) }
        });
    }

    /// What the user data printed.
    pub(crate) fn cloud_init_output(&self) -> String {
        self.run("cat /var/log/cloud-init-output.log")
    }

    /// Runs the user data once more.
    pub(crate) fn run_user_data(&self) -> Result<String, String> {
        self.attempt("bash /var/lib/cloud/instance/scripts/part-001")
    }

    /// Everything that user data writes, with the time of each change, and which process serves since when.
    pub(crate) fn snapshot(&self) -> BTreeSet<String> {
        let found = self.run(&format!(
            "find {WRITTEN} -printf '%p %i %T@ %M %u:%g\\n'; \
             systemctl show --property MainPID,NRestarts,ExecMainStartTimestampMonotonic kvnode"
        ));
        found.lines().map(str::to_owned).collect()
    }

    /// Owners and modes.
    pub(crate) fn check_files(&self) {
        let found = self.run(
            "find /etc/kvstore /var/lib/kvnode /usr/local/lib/kvstore /usr/local/bin/kvnode -maxdepth 2 \
             ! -name aws.env ! -path '*/data/*' -printf '%M %u:%g %p\\n' | sed -E 's/[0-9a-f]{64}/SHA256/' | sort -k 3",
        );
        insta::allow_duplicates! {
            insta::assert_snapshot!(found, @r"
            drwxr-x--- root:kvnode /etc/kvstore
            drwxr-x--- root:kvnode /etc/kvstore/credentials
            -rw-r----- root:kvnode /etc/kvstore/credentials/ca.pem
            -rw-r----- root:kvnode /etc/kvstore/credentials/certificate.pem
            -rw------- kvnode:kvnode /etc/kvstore/credentials/gossip-keyring
            -rw------- kvnode:kvnode /etc/kvstore/credentials/key.pem
            -rw-r----- root:kvnode /etc/kvstore/credentials/tokens
            -rw-r----- root:kvnode /etc/kvstore/kvnode.toml
            lrwxrwxrwx root:root /usr/local/bin/kvnode
            drwxr-xr-x root:root /usr/local/lib/kvstore
            drwxr-xr-x root:root /usr/local/lib/kvstore/SHA256
            -rwxr-xr-x root:root /usr/local/lib/kvstore/SHA256/kvnode
            -rwxr-xr-x root:root /usr/local/lib/kvstore/grow
            drwx------ kvnode:kvnode /var/lib/kvnode
            drwx------ kvnode:kvnode /var/lib/kvnode/data
            drwx------ kvnode:kvnode /var/lib/kvnode/lost+found
            ");
        }
    }

    /// Neither console nor logs nor the journal hold any of these.
    pub(crate) fn check_that_nothing_secret_was_shown(&self, secrets: &[String]) {
        assert!(!secrets.is_empty());
        let console = std::fs::read_to_string(self.host.console()).expect("the console");
        let logs = self.run("cat /var/log/cloud-init*.log; journalctl --no-pager --quiet");
        for secret in secrets {
            assert!(!console.contains(secret) && !logs.contains(secret), "a secret was shown on {}", self.name());
        }
    }

    /// systemd's own judgement of the unit: no complaint, and 2 of 10 at most.
    pub(crate) fn check_exposure(&self) {
        let complaints = self.run("systemd-analyze verify kvnode.service 2>&1 | grep kvnode || true");
        assert_eq!(complaints, "");
        self.run("systemd-analyze security --threshold=20 --no-pager kvnode.service");
    }

    /// Restarts the system, as `systemctl reboot` does.
    pub(crate) fn reboot(&mut self) {
        self.run("systemctl reboot");
        let status = self.host.running.take().expect("it runs").wait().expect("it ends");
        assert_eq!(status.code(), Some(REBOOT), "signal {:?}", status.signal());
        self.start();
    }

    /// Another machine with the same volume: the power is cut, the root disk is new.
    pub(crate) fn replace(&mut self) {
        self.host.cut_power();
        self.install();
        self.start();
    }

    /// Attaches the volume that was held back.
    pub(crate) fn attach_volume(&self) {
        self.run(&format!("ln -s {} /dev/sdf", self.device));
    }

    /// A digest of everything on the volume.
    pub(crate) fn volume_digest(&self) -> String {
        run(&["sha256sum", &self.device])
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.host.cut_power();
        drop(attempt(&["losetup", "--detach", &self.device]));
    }
}

fn fill(disk: &std::path::Path, volume: Volume) {
    let file = std::fs::File::create(disk).expect("a file");
    file.set_len(VOLUME_BYTES).expect("its length");
    let path = disk.to_str().expect("a plain path");
    match volume {
        Volume::Empty | Volume::Later => {}
        Volume::Noise => {
            let noise: Vec<u8> = (0..65_536_u32).map(|index| (index.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
            std::os::unix::fs::FileExt::write_all_at(&file, &noise, 1 << 20).expect("written");
        }
        Volume::Partitioned => {
            // A master boot record with one Linux partition: type, first sector, number of sectors.
            let mut record = [0; 512];
            record[446 + 4] = 0x83;
            record[446 + 8..446 + 12].copy_from_slice(&2048_u32.to_le_bytes());
            record[446 + 12..446 + 16].copy_from_slice(&65_536_u32.to_le_bytes());
            record[510..].copy_from_slice(&[0x55, 0xaa]);
            std::os::unix::fs::FileExt::write_all_at(&file, &record, 0).expect("written");
        }
        Volume::Swap => drop(run(&["mkswap", path])),
    }
}
