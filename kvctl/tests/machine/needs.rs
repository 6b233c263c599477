//! What must be on this machine before machines can be made on it.
//!
//! Nothing is installed here: the scripts in `.ci` do that. Used by the test programs `machine` and `hosts`.

use std::path::{Path, PathBuf};

/// Programs that every machine needs.
const PROGRAMS: [&str; 6] = ["systemd-nspawn", "nsenter", "ip", "mount", "curl", "openssl"];

/// The root folder that every machine starts from.
pub(crate) fn base() -> PathBuf {
    target().join("hosts/base")
}

/// The daemon that machines run.
pub(crate) fn daemon() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode")
}

/// Where machines live while they do.
pub(crate) fn target() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target")
}

/// Whether everything is here, these programs and files (with who makes them) included; says loudly what is not.
pub(crate) fn are_met(programs: &[&str], files: &[(PathBuf, &str)]) -> bool {
    let lacks = lacking(programs, files);
    for what in &lacks {
        testkit::skip(&format!("machines need {what}"));
    }
    lacks.is_empty()
}

fn lacking(programs: &[&str], files: &[(PathBuf, &str)]) -> Vec<String> {
    let mut lacks = Vec::new();
    if !nix::unistd::geteuid().is_root() {
        lacks.push("root".to_owned());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    let found = |program: &str| folders.iter().any(|folder| folder.join(program).is_file());
    let missing = PROGRAMS.iter().chain(programs).filter(|program| !found(program));
    lacks.extend(missing.map(|program| format!("the program {program}")));
    let own = [(base().join("usr/bin/cloud-init"), "sh .ci/hosts.sh"), (daemon(), "cargo build -p kvnode")];
    for (file, maker) in own.iter().chain(files) {
        if !file.exists() {
            lacks.push(format!("{} (made by: {maker})", file.display()));
        }
    }
    lacks
}
