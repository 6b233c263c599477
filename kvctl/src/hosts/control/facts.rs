//! Gathers facts about a host in one ssh round trip: its service, disk, clock and installed files.
//!
//! [`HostFacts::parse`] is a pure parser for the script's output. A value that the host does not report stays absent
//! and is never guessed. The callers evaluate the facts.

use std::time::Duration;

use infra::hosts::{Host, Hosts};
use kvnode_runtime::clock;

use super::data::{self, with_data_script};
use super::ssh::{Error, RemoteCommand, Ssh};
use crate::nodes::observation::ClockOffset;
use crate::tools::binary_check::MachinePlatform;
use crate::tools::elf::{Architecture, Glibc};

const SCRIPT: &str = include_str!("facts.sh");
/// Timeout of the script: an ssh handshake and a few reads, possibly on a busy host.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(45);

/// The facts that a host reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostFacts {
    /// The operating system, for example `Debian GNU/Linux 12 (bookworm)`.
    pub system: String,
    /// The architecture and glibc version.
    pub machine: MachinePlatform,
    pub uptime: Option<Duration>,
    /// The kvnode service; `None` if it is not installed.
    pub service: Option<SystemdService>,
    /// SHA-256 of the binary that the next start will use.
    pub next_program: Option<String>,
    /// SHA-256 of the running binary.
    pub running_program: Option<String>,
    /// The installed binary's version, for example `kvnode 0.1.0`.
    pub version: Option<String>,
    /// SHA-256 of the CA certificate that the node trusts.
    pub authority: Option<String>,
    /// Expiry of the node's certificate, in seconds since 1970.
    pub certificate_end: Option<i64>,
    /// The file system of the data directory, unless that is not mounted.
    pub disk: Option<HostDisk>,
    /// Whether the host reports that its data directory has no store.
    pub lacks_store: bool,
    /// The mount point of the data's volume, if that is not mounted. Nothing is then known of the store.
    pub unmounted_volume: Option<String>,
    /// Whether a time service reports the clock as synchronised.
    pub synchronised: bool,
    /// How far the host's clock is ahead of this machine's.
    pub clock: Option<ClockOffset>,
}

/// The service's state according to systemd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SystemdService {
    /// The unit's state, for example `active`, `inactive`, `failed` or `activating`.
    pub state: String,
    /// Whether the service starts at boot.
    pub enabled: bool,
    pub pid: Option<u32>,
    /// The pid of the most recent main process.
    pub last_pid: Option<u32>,
    /// Number of automatic restarts.
    pub restarts: u32,
    /// The result of the last run, for example `exit-code`.
    pub result: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HostDisk {
    /// The file system's size in bytes.
    pub total: u64,
    /// Bytes available to the service.
    pub free: u64,
}

impl HostDisk {
    #[must_use]
    pub(crate) fn free_percent(self) -> u64 {
        self.free.saturating_mul(100) / self.total.max(1)
    }
}

impl SystemdService {
    /// Whether the service is running or starting.
    #[must_use]
    pub(crate) fn runs(&self) -> bool {
        matches!(self.state.as_str(), "active" | "activating" | "reloading")
    }
}

/// Like [`observe`], and also looks for the store where the specification puts it.
pub(crate) async fn observe_as_specified(ssh: &Ssh, hosts: &Hosts, host: &Host) -> Result<HostFacts, Error> {
    let arguments = data::script_arguments(hosts, host);
    run_script(ssh, host, &arguments.each_ref().map(String::as_str)).await
}

async fn run_script(ssh: &Ssh, host: &Host, arguments: &[&str]) -> Result<HostFacts, Error> {
    let remote_command = RemoteCommand {
        what: "be inspected",
        script: &with_data_script(SCRIPT),
        arguments,
        input: None,
        limit: SCRIPT_TIMEOUT,
    };
    let sent = clock::wall_micros();
    let text = ssh.run(host, &remote_command).await?;
    Ok(HostFacts::parse(&text, sent, clock::wall_micros()))
}

impl HostFacts {
    /// Whether the installed binary differs from the running one.
    #[must_use]
    pub(crate) fn restart_is_due(&self) -> bool {
        self.running_program.is_some() && self.running_program != self.next_program
    }

    /// Whether kvnode is installed and has its disk, but does not run.
    pub(crate) fn is_stopped(&self) -> bool {
        self.service.as_ref().is_some_and(|service| !service.runs()) && self.unmounted_volume.is_none()
    }

    /// Whether a start is all that a stopped node needs. After `down`, its service must also be enabled again.
    pub(crate) fn only_needs_start(&self) -> bool {
        self.is_stopped() && self.service.as_ref().is_some_and(|service| service.enabled)
    }

    /// Parses the script's output. `sent` and `received` are the local times before and after the call, in
    /// microseconds.
    #[must_use]
    pub(crate) fn parse(text: &str, sent: u64, received: u64) -> Self {
        let value = |key: &str| find_value(text, key);
        let digest = |key: &str| value(key).as_deref().and_then(digest_of_path);

        Self {
            system: value("system").unwrap_or_default(),
            machine: MachinePlatform {
                processor: value("processor").map(|name| Architecture::named(&name)),
                glibc: value("libc").and_then(|name| Glibc::parse(name.strip_prefix("glibc ")?)),
            },
            uptime: find_number(text, "uptime").map(Duration::from_secs),
            service: parse_service(text),
            next_program: digest("program.next"),
            running_program: digest("program.now"),
            version: value("version"),
            authority: value("authority"),
            // The script prints one line per fact, so it has replaced the PEM's line breaks with `|`.
            certificate_end: value("certificate").and_then(|pem| certificates::expiry(&pem.replace('|', "\n")).ok()),
            disk: value("disk").as_deref().and_then(parse_disk),
            lacks_store: value("store").as_deref() == Some("none"),
            unmounted_volume: value("unmounted"),
            synchronised: value("synchronised").is_some(),
            clock: value("clock").as_deref().and_then(|reported| clock_offset(reported, sent, received)),
        }
    }
}

/// Extracts the digest from a binary's path, `…/kvstore/<sha256>/kvnode`.
fn digest_of_path(path: &str) -> Option<String> {
    // The kernel appends this suffix if a running binary was replaced.
    let digest = path.trim_end_matches(" (deleted)").strip_suffix("/kvnode")?.rsplit('/').next()?;
    let is_sha256 = digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_sha256.then(|| digest.to_owned())
}

fn parse_disk(text: &str) -> Option<HostDisk> {
    let (total, free) = text.split_once(' ')?;
    let bytes = |kib: &str| kib.parse::<u64>().ok()?.checked_mul(1024);
    Some(HostDisk { total: bytes(total)?, free: bytes(free)? })
}

/// Estimates the clock offset from the host's timestamps at the start and end of the script. The script ran between
/// the local times `sent_micros` and `received_micros`, so the rest of that interval is the uncertainty.
fn clock_offset(host_nanos: &str, sent_micros: u64, received_micros: u64) -> Option<ClockOffset> {
    let (start, end) = host_nanos.split_once(' ')?;
    let nanos_to_micros = |nanos: &str| Some(nanos.parse::<u64>().ok()? / 1000);
    let host_end = nanos_to_micros(end)?;
    let run_time = host_end.checked_sub(nanos_to_micros(start)?)?;

    // By the local clock, the script ended between `earliest_end` and `received_micros`.
    let earliest_end = sent_micros.checked_add(run_time)?;
    let slack = received_micros.saturating_sub(earliest_end);
    let local_end = earliest_end + slack / 2;
    let micros = i64::try_from(i128::from(host_end) - i128::from(local_end)).ok()?;
    Some(ClockOffset { micros, uncertainty: Duration::from_micros(slack.div_ceil(2)) })
}

/// Returns the value of the first `key=value` line. An empty value counts as absent.
fn find_value(text: &str, key: &str) -> Option<String> {
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))?.trim();
    if value.is_empty() { None } else { Some(value.to_owned()) }
}

fn find_number(text: &str, key: &str) -> Option<u64> {
    find_value(text, key)?.parse().ok()
}

/// Parses the properties of kvnode's systemd unit. Returns `None` if it is not installed.
fn parse_service(text: &str) -> Option<SystemdService> {
    let value = |key: &str| find_value(text, key);
    let number = |key: &str| u32::try_from(find_number(text, key)?).ok();
    // systemd reports pid 0 if there is no process.
    let pid = |key: &str| number(key).filter(|pid| *pid > 0);

    let is_installed = value("unit.LoadState").as_deref() == Some("loaded");
    is_installed.then(|| SystemdService {
        state: value("unit.ActiveState").unwrap_or_default(),
        enabled: value("unit.UnitFileState").is_some_and(|state| state.starts_with("enabled")),
        pid: pid("unit.MainPID"),
        last_pid: pid("unit.ExecMainPID"),
        restarts: number("unit.NRestarts").unwrap_or(0),
        result: value("unit.Result").unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn parses_facts_of_an_installed_node() {
        let text = format!(
            "system=Debian GNU/Linux 12 (bookworm)\nprocessor=x86_64\nlibc=glibc 2.36\nuptime=3600\nunit.MainPID=41\nunit.ExecMainPID=40\nunit.Result=success\nunit.NRestarts=2\n\
             unit.LoadState=loaded\nunit.ActiveState=active\nunit.UnitFileState=enabled\n\
             program.next=/usr/local/lib/kvstore/{DIGEST}/kvnode\nprogram.now=/opt/kvnode (deleted)\n\
             version=kvnode 0.1.0\nauthority=beef\ncertificate=no certificate|\ndisk=1000 400\nsynchronised=yes\n\
             clock=5000000000 5200000000\n"
        );
        let facts = HostFacts::parse(&text, 4_000_000, 4_300_000);
        let service = SystemdService {
            state: "active".to_owned(),
            enabled: true,
            pid: Some(41),
            last_pid: Some(40),
            restarts: 2,
            result: "success".to_owned(),
        };
        assert_eq!(
            facts,
            HostFacts {
                system: "Debian GNU/Linux 12 (bookworm)".to_owned(),
                machine: MachinePlatform { processor: Some(Architecture::X86_64), glibc: Some(Glibc(2, 36)) },
                uptime: Some(Duration::from_secs(3600)),
                service: Some(service),
                next_program: Some(DIGEST.to_owned()),
                running_program: None,
                version: Some("kvnode 0.1.0".to_owned()),
                authority: Some("beef".to_owned()),
                certificate_end: None,
                disk: Some(HostDisk { total: 1_024_000, free: 409_600 }),
                lacks_store: false,
                unmounted_volume: None,
                synchronised: true,
                // Sent at 4.0, ran for 0.2 and received at 4.3: it finished at 4.25 ± 0.05.
                clock: Some(ClockOffset { micros: 950_000, uncertainty: Duration::from_millis(50) }),
            }
        );
        assert_eq!(facts.disk.map(HostDisk::free_percent), Some(40));
    }

    #[test]
    fn missing_or_invalid_facts_are_absent() {
        let text = "system=\nunit.LoadState=not-found\nunit.ActiveState=inactive\nunit.MainPID=0\nprogram.next=\nversion=\n\
                    disk=x\nclock=5000000N 6\n";
        assert_eq!(HostFacts::parse(text, 1, 2), HostFacts::default());
        assert_eq!(HostFacts::parse("", 1, 2), HostFacts::default());
    }

    #[test]
    fn the_script_runs_in_any_posix_shell() {
        let output =
            std::process::Command::new("sh").args(["-c", &with_data_script(SCRIPT)]).output().expect("a shell");
        let text = String::from_utf8_lossy(&output.stdout);
        let facts = HostFacts::parse(&text, 0, u64::MAX);
        assert!(facts.disk.is_some_and(|disk| disk.total > 0) && facts.clock.is_some(), "{text}");
        assert_eq!(facts.machine.processor, Some(Architecture::named(std::env::consts::ARCH)), "{text}");
    }
}
