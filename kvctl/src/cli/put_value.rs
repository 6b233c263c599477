//! Keeps a new global flag from changing the meaning of `kvctl kv put KEY VALUE`.
//!
//! A value may start with a hyphen, so `kv put KEY -v` stored `-v` before that flag existed. Such a flag is still the
//! value if the command has no other value and no `--file`.

use std::ffi::OsString;

use clap::Parser;

use super::{Cli, Command, grammar};
use crate::commands::kv;

/// The global flags of release 0.5.0, which are never taken as the value. Do not add to them.
const ALWAYS_FLAGS: [&str; 10] =
    ["state-dir", "context", "endpoint", "ca-file", "token-file", "lock-timeout", "output", "yes", "quiet", "color"];
/// No real argument can contain this character.
const PLACEHOLDER: &str = "\0";

/// Parses a command line that clap has refused, if it is a `kv put` with a newer global flag in its value's place.
pub(super) fn parse_with_flag_as_value(arguments: &[OsString]) -> Option<Cli> {
    let mut flags = arguments.iter().enumerate().filter(|(_, argument)| is_newer_flag(&argument.to_string_lossy()));
    flags.find_map(|(index, flag)| {
        let mut replaced = arguments.to_vec();
        replaced[index] = PLACEHOLDER.into();
        let mut cli = Cli::try_parse_from(replaced).ok()?;

        let Command::Kv(kv::Command::Put(put)) = &mut cli.command else { return None };
        let parsed_value = put.value.replace(flag.clone())?;
        (parsed_value == PLACEHOLDER).then_some(cli)
    })
}

fn is_newer_flag(word: &str) -> bool {
    let Some(name) = word.strip_prefix('-') else { return false };
    let globals = grammar().get_arguments().filter(|flag| flag.is_global_set());
    let mut newer = globals.filter(|flag| flag.get_long().is_none_or(|long| !ALWAYS_FLAGS.contains(&long)));
    match name.strip_prefix('-') {
        Some(long) => newer.any(|flag| flag.get_long() == long.split('=').next()),
        None => newer.filter_map(clap::Arg::get_short).any(|short| name.contains(short)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the value and whether the run is verbose, or `None` if the line is refused.
    fn parse(line: &str) -> Option<(String, bool)> {
        let arguments: Vec<OsString> = format!("kvctl {line}").split(' ').map(OsString::from).collect();
        let cli = crate::cli::parse(&arguments).ok()?;
        let Command::Kv(kv::Command::Put(put)) = cli.command else { panic!("{line} is no put") };
        Some((put.value.unwrap_or_default().to_string_lossy().into_owned(), cli.global.verbose))
    }

    #[test]
    fn a_newer_flag_is_the_value_only_if_there_is_no_other() {
        for value in ["-v", "-vv", "-qv", "-vh", "--verbose", "--verbose=2"] {
            assert_eq!(parse(&format!("kv put k -q {value} --ttl 1h")), Some((value.to_owned(), false)));
        }
        for (line, value) in
            [("kv put k -v a", "a"), ("kv put k a -v", "a"), ("kv put k -v --file f", ""), ("-v kv put k -v", "-v")]
        {
            assert_eq!(parse(line), Some((value.to_owned(), true)), "{line}");
        }
        for line in ["-v kv put k", "kv put -v k", "kv put k --content-type -v", "kv put k -v --help", "kv get -v"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }

    #[test]
    fn the_flags_of_0_5_0_stay_flags() {
        let long_flags = ALWAYS_FLAGS.map(|long| format!("--{long}"));
        for flag in long_flags.iter().map(String::as_str).chain(["-y", "-qy", "-o", "-h", "--create"]) {
            assert_eq!(parse(&format!("kv put k {flag}")), None, "{flag}");
        }
    }
}
