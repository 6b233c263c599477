//! Checks a roll's change before any node is touched, and describes it. The dry run and the real run share this.
//!
//! The driver checks the change, and reads the nodes' settings. Nothing is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use infra::topology::NodeName;
use serde::Serialize;

use crate::nodes::node_settings;
use crate::nodes::observation::ClusterObservation;
use crate::roll::change::{HostPatch, RollChange};
use crate::roll::driver::{ChangeCheck, RollDriver};
use crate::roll::journal::RollJournal;
use crate::roll::releases;
use crate::roll::settings::SettingsPlan;

/// A roll's change, and the result of its check. It is the JSON field `change`.
#[derive(Debug, Serialize)]
pub(super) struct ChangeReview {
    version: Option<VersionChange>,
    settings: Option<SettingsPlan>,
    certificates: bool,
    #[serde(flatten)]
    patch: Option<HostPatch>,
    /// Why the change would fail.
    rejected: Option<String>,
    /// The parts that could not be checked, with the reason.
    unchecked: Option<String>,
}

#[derive(Debug, Serialize)]
struct VersionChange {
    /// The versions that the responding nodes of the roll run.
    old: BTreeSet<String>,
    /// `None` if the binary does not reveal it.
    new: Option<String>,
}

impl VersionChange {
    /// Describes an upgrade, or a binary that has changed since its nodes started.
    async fn of(
        driver: &impl RollDriver,
        observation: &ClusterObservation,
        change: &RollChange,
        nodes: &[NodeName],
    ) -> Option<Self> {
        let version_of = |node: &NodeName| Some(observation.report(node)?.version.clone());
        if let Some(binary) = &change.program {
            let old = nodes.iter().filter_map(version_of).collect();
            return Some(Self { old, new: releases::release_of(binary).await });
        }

        let mut running_by_binary: BTreeMap<PathBuf, BTreeSet<String>> = BTreeMap::new();
        for (node, binary) in driver.next_binaries().into_iter().filter(|(node, _)| nodes.contains(node)) {
            running_by_binary.entry(binary).or_default().extend(version_of(&node));
        }
        for (binary, mut old) in running_by_binary {
            let Some(new) = releases::release_of(&binary).await else { continue };
            old.remove(&new);
            if !old.is_empty() {
                return Some(Self { old, new: Some(new) });
            }
        }
        None
    }
}

impl ChangeReview {
    /// Reviews the change of a new roll of `nodes`, which are in restart order. `requested` has the paths that the
    /// operator gave, whereas the journal may have those of copies. Returns `None` for a plain restart
    /// that keeps the nodes' version.
    pub(super) async fn of(
        driver: &impl RollDriver,
        observation: &ClusterObservation,
        journal: &RollJournal,
        nodes: &[NodeName],
        requested: &RollChange,
    ) -> Option<Self> {
        let RollJournal { change, patch, .. } = journal;
        let version = VersionChange::of(driver, observation, change, nodes).await;
        if *change == RollChange::default() && patch.is_none() && version.is_none() {
            return None;
        }

        let (rejected, unchecked) = match driver.check(change, nodes).await {
            ChangeCheck::Accepted => (None, None),
            ChangeCheck::Rejected(why) => (Some(with_requested_paths(why, change, requested)), None),
            ChangeCheck::Unchecked(what) => (None, Some(what)),
        };

        // A file that this release cannot parse is left to the check, because a newer kvnode may know its settings.
        let mut settings = None;
        if let Some(Ok(desired)) = change.config.as_deref().map(node_settings::read) {
            let mut observed = driver.settings().await;
            observed.retain(|node, _| nodes.contains(node));
            settings = Some(SettingsPlan::between(&observed, &desired, None));
        }

        Some(Self { version, settings, certificates: change.certificates, patch: patch.clone(), rejected, unchecked })
    }

    pub(super) fn rejection(&self) -> Option<&str> {
        self.rejected.as_deref()
    }

    /// Returns one line for each part of the change.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(VersionChange { old, new }) = &self.version {
            let old: Vec<&str> = old.iter().map(String::as_str).collect();
            let old = if old.is_empty() { "unknown".to_owned() } else { old.join(" and ") };
            lines.push(format!("version  {old} -> {}", new.as_deref().unwrap_or("unknown")));
        }
        lines.extend(self.settings.iter().flat_map(SettingsPlan::change_lines));
        if self.certificates {
            lines.push("renew    each node's certificate".to_owned());
        }
        if let Some(HostPatch { exec, reboot }) = &self.patch {
            lines.extend(exec.iter().map(|command| format!("run      as root, while the node is stopped: {command}")));
            lines.extend(reboot.then(|| "reboot   each node's host".to_owned()));
        }
        lines.extend(self.unchecked.iter().map(|what| format!("unknown  {what}")));
        lines
    }
}

/// Replaces the paths of stored copies in a message by those of the operator's own files.
fn with_requested_paths(mut message: String, stored: &RollChange, requested: &RollChange) -> String {
    for (copy, original) in [(&stored.program, &requested.program), (&stored.config, &requested.config)] {
        if let Some((copy, original)) = copy.as_ref().zip(original.as_ref()) {
            message = message.replace(&*copy.to_string_lossy(), &original.to_string_lossy());
        }
    }
    message
}
