//! Plans and rolls out the release that `version` in cluster.yaml names.
//!
//! Only a file or a saved plan has that key, so an `up` without them keeps an emergency rollback. The upgrade is the
//! ordinary roll with a canary, and comes after the provider's changes, whose new nodes start with the cluster's kvnode.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use infra::topology::NodeName;

use crate::advice::quote_path;
use crate::cluster::dispatch::{self, ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Subject};
use crate::lifecycle::unfinished::Unfinished;
use crate::nodes::metrics::NodeReleases;
use crate::nodes::names::format_nodes;
use crate::roll::change::RollChange;
use crate::roll::releases::{is_older, release_of};
use crate::roll::runner::{RollOptions, RollPurpose};
use crate::session::Session;
use crate::tools::digest;

const NAME: &str = "kvnode";

/// The step of `up` for the release, once the provider is done.
pub(super) enum PlannedRelease {
    Nothing,
    /// Some node runs an older release than this one, or did not say.
    Compare(String),
}

fn pinned_version(target: &Target) -> Option<&str> {
    target.request.file.as_ref()?.version.as_deref()
}

/// Returns the options for the provider. With `version`, only the roll gives `--kvnode` to an existing cluster.
pub(super) async fn for_provider(session: &Session, target: &Target, options: &UpOptions) -> UpOptions {
    let is_pinned = pinned_version(target).is_some() && options.kvnode.is_some();
    let exists = is_pinned && dispatch::fetch_existence(session, target).await;
    UpOptions { kvnode: options.kvnode.clone().filter(|_| !exists), ..options.clone() }
}

impl PlannedRelease {
    pub(super) async fn add_to(
        plan: &mut ClusterPlan,
        session: &Session,
        target: &Target,
        options: &UpOptions,
        is_new: bool,
    ) -> Result<Self, CommandError> {
        let Some(version) = pinned_version(target) else { return Ok(Self::Nothing) };
        if is_new {
            find_binary(session, target, options.kvnode.as_deref(), version).await?;
            plan.changes.push(Change::new(Subject::Release, Action::Create, NAME).with_value(
                "version",
                None,
                Some(version),
            ));
            return Ok(Self::Nothing);
        }

        let cluster = ClusterHandle::find(session, target)?;
        let running = cluster.node_releases(session, options.dry_run).await?;
        let silent = find_silent(&running);
        if !silent.is_empty() {
            plan.add_unknown(Subject::Release, format!("no answer from {}", format_nodes(&silent)));
        }
        if let Some(reason) = describe_downgrade(&running, version) {
            plan.listing.lines.push(format!("blocked  {reason}"));
            plan.blockers.push(reason);
            return Ok(Self::Nothing);
        }

        let outdated = find_outdated(&running, version);
        if !outdated.is_empty() {
            let binary = find_binary(session, target, options.kvnode.as_deref(), version).await?;
            plan.add(upgrade_change(&running, version).with_value("SHA-256", None, Some(&digest::sha256(&binary)?)));
            plan.add_restarts(&outdated, "for the upgrade", cluster.replicas());
        }
        Ok(if outdated.is_empty() && silent.is_empty() { Self::Nothing } else { Self::Compare(version.to_owned()) })
    }

    /// Upgrades the nodes that need it, and returns whether there were any.
    pub(super) async fn apply(
        &self,
        session: &Session,
        target: &Target,
        options: &UpOptions,
        named_binary: Option<&Path>,
    ) -> Result<bool, CommandError> {
        let Self::Compare(version) = self else { return Ok(false) };
        let cluster = ClusterHandle::find(session, target)?;
        let running = cluster.node_releases(session, options.dry_run).await?;
        if let Some(reason) = describe_downgrade(&running, version) {
            return Err(CommandError::new(Exit::Partial, reason));
        }
        if find_outdated(&running, version).is_empty() {
            let silent = find_silent(&running);
            if silent.is_empty() {
                return Ok(false);
            }
            let message =
                format!("{} did not answer, and may run another release than {version}", format_nodes(&silent));
            return Err(CommandError::new(Exit::Partial, message).hint("to see why: kvctl cluster status"));
        }

        let binary = find_binary(session, target, named_binary, version).await?;
        let change = upgrade_change(&running, version).with_value("SHA-256", None, Some(&digest::sha256(&binary)?));
        options.review.require_permitted(std::slice::from_ref(&change))?;
        session.ui.note(change.to_string());

        // The binary becomes that of new nodes only if the roll covers all nodes, so none is left out.
        let change = RollChange { program: Some(binary), ..RollChange::default() };
        roll(session, target, options, RollOptions { change, ..RollOptions::new(RollPurpose::Upgrade, Vec::new()) })
            .await?;
        cluster.node_releases(session, options.dry_run).await?;
        Ok(true)
    }
}

/// Whether an upgrade to the pinned release has been interrupted.
pub(super) async fn is_interrupted(session: &Session, target: &Target) -> Result<bool, CommandError> {
    let Some(version) = pinned_version(target) else { return Ok(false) };
    let unfinished = Unfinished::load(&dispatch::cluster_dir(session, target)?);
    Ok(match unfinished.saved_roll().and_then(|roll| roll.journal.change.program.as_deref()) {
        Some(binary) => release_of(binary).await.as_deref() == Some(version),
        None => false,
    })
}

/// Finishes that upgrade. If the cluster needs the provider's repairs first, [`PlannedRelease::apply`] reports the roll.
pub(super) async fn resume(session: &Session, target: &Target, options: &UpOptions) -> Result<(), CommandError> {
    let resumed = RollOptions { resume: true, ..RollOptions::new(RollPurpose::Upgrade, Vec::new()) };
    match roll(session, target, options, resumed).await {
        Err(error) if error.exit() != Exit::Interrupted => {
            session.ui.warn(format!("warning: {}", error.message().replace('\n', "\n         ")));
            Ok(())
        }
        result => result,
    }
}

async fn roll(session: &Session, target: &Target, up: &UpOptions, roll: RollOptions) -> Result<(), CommandError> {
    let roll = RollOptions { accept_outage: up.accept_outage, ..roll };
    let rolled = Box::pin(dispatch::rolling_restart(session, target, &roll)).await;
    // The roll has switched Ctrl-C to a graceful stop, which the following steps would not notice.
    session.interruption.end_at_once();
    rolled.map(drop)
}

fn find_silent(running: &NodeReleases) -> Vec<NodeName> {
    running.iter().filter(|(_, release)| release.is_none()).map(|(node, _)| node.clone()).collect()
}

fn find_outdated(running: &NodeReleases, version: &str) -> Vec<NodeName> {
    let is_outdated = |release: &Option<String>| release.as_deref().is_some_and(|release| release != version);
    running.iter().filter(|(_, release)| is_outdated(release)).map(|(node, _)| node.clone()).collect()
}

fn upgrade_change(running: &NodeReleases, version: &str) -> Change {
    let older: BTreeSet<&str> = running.values().flatten().map(String::as_str).filter(|it| *it != version).collect();
    let change = Change::new(Subject::Release, Action::Update, NAME).with_detail("the nodes restart one at a time");
    change.with_value("version", Some(&Vec::from_iter(older).join(", ")), Some(version))
}

/// A file that names an older release than the nodes run is more likely outdated than meant as a rollback.
fn describe_downgrade(running: &NodeReleases, version: &str) -> Option<String> {
    let (node, newer) =
        running.iter().find_map(|(node, it)| Some((node, it.as_ref().filter(|it| is_older(version, it))?)))?;
    Some(format!(
        "{node} runs release {newer}, but the file has `version: {version}` and may be outdated; correct it, or to go \
         back: kvctl rolling-restart --upgrade PATH"
    ))
}

/// Returns `--kvnode`, or else this machine's kvnode, if that is of the pinned release.
async fn find_binary(
    session: &Session,
    target: &Target,
    named: Option<&Path>,
    version: &str,
) -> Result<PathBuf, CommandError> {
    let binary = dispatch::find_kvnode(session, target, named)?;
    let release = release_of(&binary).await;
    if release.as_deref() == Some(version) {
        return Ok(binary);
    }
    let found = release.map_or("no kvnode".to_owned(), |release| format!("of release {release}"));
    Err(CommandError::new(
        Exit::Refused,
        format!("the file has `version: {version}`, but {} is {found}", quote_path(&binary)),
    )
    .hint(format!("nothing was changed; name the kvnode of release {version} with --kvnode PATH")))
}
