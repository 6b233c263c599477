//! Checks that the kvnode binary can run on its target machines, before anything is created there.
//!
//! An unknown architecture or glibc version is assumed to be compatible.

use std::io;
use std::path::{Path, PathBuf};

use super::elf::{self, Architecture, BinaryRequirements, ElfError, Glibc};

/// A machine's architecture and glibc version; `None` where unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MachinePlatform {
    pub processor: Option<Architecture>,
    pub glibc: Option<Glibc>,
}

/// The binary cannot be deployed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// The file is not an executable.
    #[error("{} is not a usable executable", path.display())]
    Strange { path: PathBuf, source: ElfError },
    /// Some machines cannot run the binary.
    #[error("{} cannot run on every machine:\n{}", path.display(), machines.join("\n"))]
    Misfit {
        path: PathBuf,
        /// One line per incompatible machine, with the reason.
        machines: Vec<String>,
        /// The architecture of the first incompatible machine.
        processor: Option<Architecture>,
    },
}

/// Checks a binary against `(name, machine)` pairs.
///
/// # Errors
/// See [`Error`]; all machines that cannot run it are named at once.
pub(crate) fn check<'a>(
    path: &Path,
    machines: impl IntoIterator<Item = (String, &'a MachinePlatform)>,
) -> Result<(), Error> {
    let bytes = std::fs::read(path).map_err(|source| Error::Unreadable { path: path.to_owned(), source })?;
    let binary = elf::read(&bytes).map_err(|source| Error::Strange { path: path.to_owned(), source })?;

    let mut reasons = Vec::new();
    let mut incompatible_machines = Vec::new();
    for (name, machine) in machines {
        if let Some(reason) = incompatibility(binary, machine, &name) {
            reasons.push(reason);
            incompatible_machines.push(machine);
        }
    }

    // The error's hint suggests a build for the CPU of the first incompatible machine.
    let Some(first) = incompatible_machines.first() else { return Ok(()) };
    Err(Error::Misfit { path: path.to_owned(), machines: reasons, processor: first.processor })
}

/// Returns the reason why a machine cannot run a binary, if one is known.
fn incompatibility(binary: BinaryRequirements, machine: &MachinePlatform, name: &str) -> Option<String> {
    let BinaryRequirements::Binary { processor, glibc } = binary else { return None };
    if let Some(actual) = machine.processor
        && actual != processor
    {
        return Some(format!("{name}: the program is for {processor}, the machine is {actual}"));
    }
    let required = glibc?;
    let installed = machine.glibc?;
    (required > installed).then(|| format!("{name}: the program needs glibc {required}, the machine has {installed}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::elf::tests::synthetic_elf;

    const OLD: MachinePlatform = MachinePlatform { processor: Some(Architecture::X86_64), glibc: Some(Glibc(2, 34)) };
    const ARM: MachinePlatform = MachinePlatform { processor: Some(Architecture::Aarch64), glibc: Some(Glibc(2, 41)) };
    const UNKNOWN: MachinePlatform = MachinePlatform { processor: None, glibc: None };

    fn reported(bytes: &[u8]) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), bytes).expect("written");
        let machines = [("old", &OLD), ("arm", &ARM), ("mute", &UNKNOWN)].map(|(name, it)| (name.to_owned(), it));
        let reported = check(file.path(), machines).map_or_else(|error| error.to_string(), |()| "fits".to_owned());
        reported.replace(&*file.path().to_string_lossy(), "PROGRAM")
    }

    #[test]
    fn error_lists_all_incompatible_machines() {
        assert_eq!(reported(b"#!/bin/sh\n"), "fits");
        assert_eq!(reported(b"no program"), "PROGRAM is not a usable executable");
        insta::assert_snapshot!(reported(&synthetic_elf(62, &[("GLIBC_2.38", 0)])), @r"
        PROGRAM cannot run on every machine:
        old: the program needs glibc 2.38, the machine has 2.34
        arm: the program is for x86_64, the machine is aarch64
        ");
        insta::assert_snapshot!(reported(&synthetic_elf(183, &[("GLIBC_2.34", 0)])), @r"
        PROGRAM cannot run on every machine:
        old: the program is for aarch64, the machine is x86_64
        ");
        insta::assert_snapshot!(reported(&synthetic_elf(62, &[])), @r"
        PROGRAM cannot run on every machine:
        arm: the program is for x86_64, the machine is aarch64
        ");
        let missing = check(Path::new("/nowhere/kvnode"), []).expect_err("it is not there");
        assert!(matches!(missing, Error::Unreadable { .. }), "{missing}");
    }
}
