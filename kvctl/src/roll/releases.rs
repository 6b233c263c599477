//! Refuses to change nodes that are too old for this kvctl, and rolls that would skip a release.
//!
//! Only consecutive releases can share a cluster. The new binary is asked for its release, and one for another platform
//! is searched for kvnode's mark. If the release stays unknown, the roll starts, and its first node is rolled back if it
//! cannot connect.

use std::fmt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use kvnode_api::types::{NodeDocument, NodeState};
use kvnode_runtime::clock;
use tokio::process::Command;

use super::journal::RollJournal;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::observation::ClusterObservation;

const VERSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Precedes the release in a kvnode binary. `>` follows it.
const RELEASE_MARK: &[u8] = b"<kvnode release ";
const MAX_RELEASE_BYTES: usize = 32;
/// The oldest release whose nodes this kvctl changes.
const OLDEST_RELEASE: ReleaseSeries = ReleaseSeries { major: 0, minor: 9 };
/// The last release whose tokens have no ids.
const LAST_RELEASE_WITHOUT_TOKEN_IDS: ReleaseSeries = ReleaseSeries { major: 0, minor: 9 };

/// The part of a version that decides which nodes can share a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReleaseSeries {
    major: u32,
    minor: u32,
}

impl ReleaseSeries {
    fn parse(version: &str) -> Option<Self> {
        let mut numbers = version.split('.').map(|number| number.parse().ok());
        Some(Self { major: numbers.next()??, minor: numbers.next()?? })
    }

    /// Returns the next release towards `target`, unless that is `target` itself. The numbers do not show which
    /// releases lie between two major versions.
    fn first_skipped(self, target: Self) -> Option<Self> {
        if self.major != target.major || self.minor.abs_diff(target.minor) < 2 {
            return None;
        }
        Some(Self { minor: if self.minor < target.minor { self.minor + 1 } else { self.minor - 1 }, ..self })
    }
}

impl fmt::Display for ReleaseSeries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

/// Fails if any `(node, version)` in `running` is too old to be changed. A version that cannot be parsed passes.
pub(crate) fn refuse_old_nodes<'a>(running: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<(), CommandError> {
    let parsed =
        running.into_iter().filter_map(|(node, version)| Some((ReleaseSeries::parse(version)?, node, version)));
    let Some((oldest, node, version)) = parsed.filter(|(series, ..)| *series < OLDEST_RELEASE).min() else {
        return Ok(());
    };

    let next = ReleaseSeries { minor: oldest.minor + 1, ..oldest };
    let message =
        format!("{node} runs release {version}, but this kvctl changes only nodes of {OLDEST_RELEASE} or later");
    let mut step = format!("upgrade the cluster to {next} with that release's own kvctl or chart");
    if next < OLDEST_RELEASE {
        step = format!("{step}, and so on up to {OLDEST_RELEASE}");
    }
    Err(CommandError::new(Exit::Refused, message).hint("nothing was changed").hint(step))
}

/// Returns the running members that would treat each secret of a token as a token of its own.
pub(crate) fn find_members_without_token_ids(members: &[NodeDocument]) -> Vec<&str> {
    let lacks_ids =
        |version| ReleaseSeries::parse(version).is_some_and(|series| series <= LAST_RELEASE_WITHOUT_TOKEN_IDS);
    running_versions(members).filter(|(_, version)| lacks_ids(version)).map(|(node, _)| node).collect()
}

/// Like [`refuse_old_nodes`], for a node's list of members.
pub(crate) fn refuse_old_members(members: &[NodeDocument]) -> Result<(), CommandError> {
    refuse_old_nodes(running_versions(members))
}

/// Returns the name and version of each running member. Those that are down may start with another release.
fn running_versions(members: &[NodeDocument]) -> impl Iterator<Item = (&str, &str)> {
    let running = members.iter().filter(|node| !matches!(node.state, NodeState::Dead | NodeState::Left));
    running.map(|node| (node.name.as_str(), node.version.as_str()))
}

/// Like [`refuse_old_nodes`], for the nodes that responded.
pub(crate) fn refuse_old_observed(observation: &ClusterObservation) -> Result<(), CommandError> {
    refuse_old_nodes(observation.answering().map(|(node, report)| (node.as_str(), report.version.as_str())))
}

/// Fails if a running node or the roll's binary is too old, or if they are more than one release apart.
pub(crate) async fn refuse_roll(observation: &ClusterObservation, journal: &RollJournal) -> Result<(), CommandError> {
    refuse_old_observed(observation)?;
    let Some(binary) = &journal.change.program else { return Ok(()) };
    let Some(target) = release_of(binary).await else { return Ok(()) };

    // The first node to restart is exempt, because its old process stops before any new one starts. This lets the
    // operator downgrade a single node that was upgraded too far.
    let first_to_restart = journal.left.first();
    let others = observation.answering().filter(|(node, _)| Some(*node) != first_to_restart);
    check_releases(others.map(|(node, report)| (node.as_str(), report.version.as_str())), &target)
}

/// Refuses `target` if it is too old, or skips a release for any `(node, version)` in `running`. A version that cannot
/// be parsed counts as unknown, and passes.
fn check_releases<'a>(running: impl IntoIterator<Item = (&'a str, &'a str)>, target: &str) -> Result<(), CommandError> {
    for (node, version) in running {
        if let Some(from) = ReleaseSeries::parse(version)
            && let Some(to) = ReleaseSeries::parse(target)
            && let Some(ReleaseSeries { major, minor }) = from.first_skipped(to)
        {
            let message = format!(
                "{node} runs release {version} and the new kvnode is {target}, but only consecutive releases can share \
                 a cluster"
            );
            let hint = format!("no node was stopped; roll out release {major}.{minor} to all nodes first");
            return Err(CommandError::new(Exit::Refused, message).hint(hint));
        }
    }

    if ReleaseSeries::parse(target).is_some_and(|target| target < OLDEST_RELEASE) {
        let message = format!("the new kvnode is {target}, but this kvctl rolls out only {OLDEST_RELEASE} or later");
        let hint = format!("no node was stopped; use the kvctl of release {OLDEST_RELEASE}");
        return Err(CommandError::new(Exit::Refused, message).hint(hint));
    }
    Ok(())
}

/// Whether `version` precedes `other`. One that cannot be parsed precedes none.
pub(crate) fn is_older(version: &str, other: &str) -> bool {
    let numbers = |version: &str| version.split('.').map(|number| number.parse().ok()).collect::<Option<Vec<u32>>>();
    numbers(version).zip(numbers(other)).is_some_and(|(version, other)| version < other)
}

/// Returns the release that `--version` prints, or else the one that is marked in the file.
pub(crate) async fn release_of(binary: &Path) -> Option<String> {
    let mut command = Command::new(binary);
    command.arg("--version").stdin(Stdio::null()).kill_on_drop(true);
    let deadline = clock::monotonic_now() + VERSION_TIMEOUT;
    if let Some(Ok(output)) = clock::until(deadline, command.output()).await
        && let Some(release) = String::from_utf8_lossy(&output.stdout).trim().strip_prefix("kvnode ")
    {
        return Some(release.to_owned());
    }
    marked_release(&std::fs::read(binary).ok()?).map(str::to_owned)
}

/// Finds the release in a binary's embedded mark, such as `<kvnode release 0.5.0>`.
fn marked_release(binary: &[u8]) -> Option<&str> {
    let candidate_offsets = (0..binary.len()).filter(|offset| binary[*offset] == RELEASE_MARK[0]);
    let mut after_prefixes = candidate_offsets.filter_map(|offset| binary[offset..].strip_prefix(RELEASE_MARK));

    // kvnode also contains the bare prefix as a string literal, so only a match with a valid version counts.
    after_prefixes.find_map(|rest| {
        let length = rest.iter().take(MAX_RELEASE_BYTES).position(|byte| *byte == b'>')?;
        str::from_utf8(&rest[..length]).ok().filter(|release| ReleaseSeries::parse(release).is_some())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_skipped_release_is_refused() {
        for (running, target, first) in [
            (["0.8.0", "0.8.0"], "0.9.0", None),
            (["0.10.0", "0.9.2"], "0.9.0", None),
            (["0.9.0", "0.8.0"], "0.10.0", Some("0.9")),
            (["0.8.0", "0.8.0"], "0.11.1-rc1", Some("0.9")),
            (["0.9.0", "0.9.0"], "0.7.0", Some("0.8")),
            (["0.9.0", "0.9.0"], "0.10.0", None),
            (["0.9.0", "unknown"], "1.0.0", None),
        ] {
            let refusal = check_releases(["a1", "b1"].into_iter().zip(running), target).err().map(|it| it.render());
            assert_eq!(refusal.is_some(), first.is_some(), "{running:?} to {target}");
            if let Some((refusal, first)) = refusal.zip(first) {
                assert!(refusal.contains(&format!("roll out release {first} ")), "{refusal}");
            }
        }
    }

    #[test]
    fn binary_before_the_oldest_release_is_refused() {
        let refusal = check_releases([("a1", "0.9.0")], "0.8.0").expect_err("too old").render();
        assert!(refusal.contains("use the kvctl of release 0.9.0"), "{refusal}");
    }

    #[test]
    fn refusal_names_the_oldest_node_and_its_next_release() {
        for first in 1..=12 {
            for second in 1..=12 {
                let versions = [first, second].map(|minor| format!("0.{minor}.3"));
                let running = [("a1", versions[0].as_str()), ("b1", versions[1].as_str()), ("c1", "unknown")];

                let refusal = refuse_old_nodes(running).err().map(|error| error.render());

                let oldest = first.min(second);
                assert_eq!(refusal.is_some(), oldest < 9, "{versions:?}");
                let Some(refusal) = refusal else { continue };
                let node = if first == oldest { "a1" } else { "b1" };
                assert!(refusal.contains(&format!("{node} runs release 0.{oldest}.3")), "{refusal}");
                assert!(refusal.contains(&format!("upgrade the cluster to 0.{}.0 ", oldest + 1)), "{refusal}");
                assert_eq!(refusal.contains("and so on"), oldest < 8, "{refusal}");
            }
        }
    }

    #[test]
    fn release_is_found_by_its_mark() {
        assert_eq!(marked_release(b"\x7fELF<kvnode release <kvnode release 0.5.0>\0"), Some("0.5.0"));
        assert_eq!(marked_release(b"\x7fELF0.3.0<kvnode release "), None);
    }
}
