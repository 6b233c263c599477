//! Checks whether this machine can run kvctl and local nodes: kernel, limits, disk, clock, daemon and ports.
//!
//! Nothing is changed.

use std::path::Path;
use std::process::Command as Program;

use infra::topology::{LocalSpec, Topology};
use kvnode_api::disk::DiskFloor;
use kvnode_runtime::clock;
use nix::sys::resource::{Resource, getrlimit};

use crate::lifecycle::health::check::{CheckGrade, DoctorCheck, disk_grade};
use crate::local::control::ports;
use crate::nodes::daemon;
use crate::platform;
use crate::session::Session;
use crate::state::check_private;
use crate::ui::table::format_bytes;

/// Open files a node needs at full load: its default 4096 client connections, and its reserve for peers and store.
const REQUIRED_OPEN_FILES: u64 = 4096 + 2304;

/// A clock set before this is wrong: 2026-01-01 in seconds since 1970.
const EARLIEST_PLAUSIBLE_TIME: u64 = 1_767_225_600;

/// The use of this machine, which decides the checks that apply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MachineUse {
    /// It knows no cluster yet, so the next step is probably a local one on the default ports.
    FirstCluster,
    /// It runs nodes. `searches_binary` is false if every cluster has recorded its own kvnode. `cache_bytes` is the
    /// largest sum of page caches in one cluster.
    LocalNodes { searches_binary: bool, cache_bytes: u64 },
    /// All its clusters run elsewhere.
    Operator,
}

/// Checks this machine.
pub(crate) fn check_machine(session: &Session, usage: MachineUse) -> Vec<DoctorCheck> {
    let runs_nodes = usage != MachineUse::Operator;
    let state_dir = &session.settings.state_dir;
    let mut state_check = check_state_dir(state_dir);
    let needs_state_dir = runs_nodes || state_dir.exists();
    if state_check.grade == CheckGrade::Fail && !needs_state_dir {
        state_check = DoctorCheck::new("state folder", CheckGrade::Ok, "there is none, and --endpoint needs none");
    }

    let mut checks = vec![check_kernel(), state_check, check_clock()];
    if runs_nodes && platform::IS_LINUX {
        checks.extend(check_node_requirements(session, usage));
    }

    // The kvctl commands in the fixes get this invocation's options, such as `--state-dir`, but name no cluster.
    let no_cluster = None;
    for check in &mut checks {
        check.fix = check.fix.as_deref().map(|fix| session.ui.caller.complete_for(no_cluster, fix));
    }
    checks
}

/// Checks what only a machine that runs local nodes needs.
fn check_node_requirements(session: &Session, usage: MachineUse) -> Vec<DoctorCheck> {
    let mut checks = vec![check_open_files(), check_disk(&session.settings.state_dir), check_memory(usage)];
    let must_find_daemon =
        matches!(usage, MachineUse::FirstCluster | MachineUse::LocalNodes { searches_binary: true, .. });
    if must_find_daemon {
        checks.push(check_daemon(session));
    }
    if usage == MachineUse::FirstCluster {
        checks.push(check_default_ports());
    }
    checks
}

fn check_kernel() -> DoctorCheck {
    if !platform::IS_LINUX {
        return DoctorCheck::new(
            "system",
            CheckGrade::Ok,
            format!("{}; local clusters and the lock command need Linux", std::env::consts::OS),
        );
    }
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    match release.trim() {
        "" => DoctorCheck::new("system", CheckGrade::Fail, "/proc is missing").with_fix("mount /proc"),
        release => DoctorCheck::new("system", CheckGrade::Ok, format!("Linux {release}")),
    }
}

/// Checks the hard limit, because a node raises its own soft limit.
fn check_open_files() -> DoctorCheck {
    match getrlimit(Resource::RLIMIT_NOFILE) {
        Ok((_, hard)) if hard >= REQUIRED_OPEN_FILES => {
            DoctorCheck::new("open files", CheckGrade::Ok, format!("the hard limit is {hard}"))
        }
        Ok((_, hard)) => DoctorCheck::new(
            "open files",
            CheckGrade::Warning,
            format!(
                "the hard limit is {hard}, so nodes accept fewer connections; full load needs {REQUIRED_OPEN_FILES}"
            ),
        )
        .with_fix("raise nofile in /etc/security/limits.conf, and log in again"),
        Err(error) => DoctorCheck::new("open files", CheckGrade::Unknown, error.to_string()),
    }
}

/// Returns the nearest existing ancestor, because the state directory may not exist yet.
fn existing_ancestor(path: &Path) -> &Path {
    path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new("/"))
}

fn check_state_dir(state_dir: &Path) -> DoctorCheck {
    let shown = state_dir.display();
    if let Err(error) = check_private(state_dir, 0o700) {
        return DoctorCheck::new("state folder", CheckGrade::Fail, error.to_string())
            .with_fix(format!("chmod 700 {shown}"));
    }
    let ancestor = existing_ancestor(state_dir);
    match nix::unistd::access(ancestor, nix::unistd::AccessFlags::W_OK) {
        Ok(()) => DoctorCheck::new("state folder", CheckGrade::Ok, format!("{shown} is writable")),
        Err(error) => DoctorCheck::new(
            "state folder",
            CheckGrade::Fail,
            format!("{} is not writable: {error}", ancestor.display()),
        )
        .with_fix("to use another directory, add --state-dir DIR"),
    }
}

fn check_disk(state_dir: &Path) -> DoctorCheck {
    let ancestor = existing_ancestor(state_dir);
    let stat = match nix::sys::statvfs::statvfs(ancestor) {
        Ok(stat) => stat,
        Err(error) => return DoctorCheck::new("disk", CheckGrade::Unknown, error.to_string()),
    };
    // The integer type of a block count differs between Linux and macOS, and `u128` holds both.
    let to_bytes = |blocks| u64::try_from(u128::from(blocks) * u128::from(stat.fragment_size())).unwrap_or(u64::MAX);
    let free = to_bytes(stat.blocks_available());
    // The floor is the free space below which a node refuses writes. The check assumes its default.
    let floor = DiskFloor::DEFAULT.of(to_bytes(stat.blocks()));
    DoctorCheck::new("disk", disk_grade(free, floor), format!("{} free at {}", format_bytes(free), ancestor.display()))
        .with_fix(format!("nodes refuse writes when less than {} is free; free some disk space", format_bytes(floor)))
}

fn check_memory(usage: MachineUse) -> DoctorCheck {
    let usable = format_bytes(kvnode_runtime::memory::usable());
    let total_page_cache = format_bytes(match usage {
        MachineUse::LocalNodes { cache_bytes, .. } => cache_bytes,
        MachineUse::FirstCluster | MachineUse::Operator => kvnode_runtime::memory::cache_alone(),
    });
    let found = format!("{usable}, of which a cluster's nodes use {total_page_cache} for their page caches");
    DoctorCheck::new("memory", CheckGrade::Ok, found)
}

fn check_clock() -> DoctorCheck {
    let now = clock::wall_seconds();
    if now < EARLIEST_PLAUSIBLE_TIME {
        return DoctorCheck::new("clock", CheckGrade::Fail, "is set to a date before 2026")
            .with_fix("set the clock, or certificates will not be valid");
    }
    if Path::new("/run/systemd/timesync/synchronized").exists() || is_chrony_synchronised() {
        return DoctorCheck::new("clock", CheckGrade::Ok, "is synchronised");
    }
    DoctorCheck::new("clock", CheckGrade::Unknown, "looks right, but its synchronisation status is unknown")
        .with_fix("the clock affects only expiry and displayed times, not consistency; run chrony or systemd-timesyncd")
}

fn is_chrony_synchronised() -> bool {
    let Ok(output) = Program::new("chronyc").args(["-n", "tracking"]).output() else { return false };
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .any(|line| line.starts_with("Leap status") && line.ends_with(": Normal"))
}

fn check_daemon(session: &Session) -> DoctorCheck {
    let binary = match daemon::find_binary(None, &session.settings.search_path) {
        Ok(binary) => binary,
        Err(error) => {
            return DoctorCheck::new("daemon", CheckGrade::Fail, error.to_string()).with_fix("build it: make build");
        }
    };

    let version = Program::new(&binary).arg("--version").output();
    let text = version.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    match text {
        Ok(text) if text == format!("kvnode {}", env!("CARGO_PKG_VERSION")) => {
            DoctorCheck::new("daemon", CheckGrade::Ok, format!("{text} at {}", binary.display()))
        }
        Ok(text) => DoctorCheck::new(
            "daemon",
            CheckGrade::Warning,
            format!(
                "{} reports version {text:?}, but kvctl is version {}",
                binary.display(),
                env!("CARGO_PKG_VERSION")
            ),
        )
        .with_fix("use kvctl and kvnode from the same release"),
        Err(error) => DoctorCheck::new("daemon", CheckGrade::Fail, format!("{}: {error}", binary.display())),
    }
}

fn check_default_ports() -> DoctorCheck {
    let Ok(topology) = Topology::parse(LocalSpec::default()) else {
        return DoctorCheck::new("ports", CheckGrade::Unknown, "the default cluster layout is not valid");
    };

    let conflicts = ports::find_conflicts(topology.nodes().iter().flat_map(ports::node_addresses));
    if conflicts.is_empty() {
        let found = "8080, 7946 and 7947 are free on 127.0.1.1, 127.0.2.1 and 127.0.3.1";
        return DoctorCheck::new("ports", CheckGrade::Ok, found);
    }

    let found = conflicts.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    let fix = match ports::suggest_ports(topology.nodes(), &conflicts) {
        Some(suggested) => {
            let options: Vec<_> = suggested.iter().map(|(option, port)| format!("--{option} {port}")).collect();
            format!("use other ports: kvctl cluster up {}", options.join(" "))
        }
        None => "stop the process that is using these ports".to_owned(),
    };
    DoctorCheck::new("ports", CheckGrade::Warning, found).with_fix(fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_can_be_checked() {
        for check in [
            check_kernel(),
            check_open_files(),
            check_disk(Path::new("/nowhere/at/all")),
            check_memory(MachineUse::FirstCluster),
            check_clock(),
        ] {
            assert!(!check.found.is_empty(), "{}", check.check);
            assert!(check.grade != CheckGrade::Ok || check.fix.is_none(), "{}", check.check);
        }
    }

    #[test]
    fn finds_nearest_existing_ancestor() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(existing_ancestor(&dir.path().join("a/b")), dir.path());
    }
}
