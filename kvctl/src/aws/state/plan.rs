//! What `up` changes in a cluster's state besides its resources: the sharing of secrets, deletion protection, and its records.
//!
//! Both engines show this with their plans. It is derived from the directory, which the caller has brought up to date.

use infra::observed::ObservedCluster;
use infra::plan::Plan;
use infra::resource::Kind;
use serde::Serialize;

use super::cache::{self, CachedVersions};
use super::record::digest;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::{binaries, daemon_record, volumes};
use crate::error::CommandError;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, HazardKind, Subject};
use crate::lifecycle::unfinished::Unfinished;
use crate::session::Session;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct StatePlan {
    /// Whether the CA key and the admin token go to AWS.
    pub(crate) shares_secrets: bool,
    /// The new value, if it changes.
    deletion_protection: Option<bool>,
    /// The digests of the kvnode for new instances, before and after.
    #[serde(skip)]
    binary: Option<[String; 2]>,
    /// The records that the state lacks, because an earlier command has not finished or could not write it.
    #[serde(skip)]
    unrecorded: Vec<&'static str>,
}

impl StatePlan {
    /// Plans the changes, and prints advice on what `up` leaves to the operator.
    pub(crate) fn detect(
        session: &Session,
        target: &AwsTarget,
        connected: &AwsConnection,
        observed: &ObservedCluster,
        steps: &Plan,
    ) -> Result<Self, CommandError> {
        let cached = CachedVersions::load(&target.dir)?;
        let sharing_setting = target.network.draft().share_secrets;
        let has_data = [Kind::Parameter, Kind::Volume].into_iter().any(|kind| observed.of(kind).next().is_some());
        // Without `share_secrets`, only a new cluster starts to share. An existing one gets the advice below.
        let is_new = !has_data && cached.config.is_none();
        let shares_secrets = !cached.is_shared && sharing_setting.unwrap_or(is_new);

        if !shares_secrets {
            advise_on_sharing(session, target, &cached);
        }

        Self::advise_on_binary(session, target, connected);

        let was_protected = cache::saved_target(session, target)?.is_some_and(|saved| saved.network.is_protected());
        let is_protected = target.network.is_protected();
        let deletion_protection = if is_protected == was_protected { None } else { Some(is_protected) };
        let recorded_binary = daemon_record::recorded_digest(target)?.filter(|digest| *digest != connected.binary.1);
        let binary = recorded_binary.map(|recorded| [recorded, connected.binary.1.clone()]);
        let unrecorded = if is_new { Vec::new() } else { find_unrecorded(session, target, &cached, steps)? };
        Ok(Self { shares_secrets, deletion_protection, binary, unrecorded })
    }

    /// Explains how to upgrade if `up` deploys a kvnode that was downloaded from the cluster.
    fn advise_on_binary(session: &Session, target: &AwsTarget, connected: &AwsConnection) {
        let binary_path = &connected.binary.0;
        if binaries::is_downloaded(target, binary_path) && !target.is_release_pinned {
            session.ui.note(
                "note: new instances get the cluster's kvnode, not this machine's; to change it: kvctl \
                 rolling-restart --upgrade PATH",
            );
        }
    }

    /// Adds the changes to `plan`. `is_short` selects the text for a terminal.
    pub(crate) fn add_to(&self, plan: &mut ClusterPlan, is_short: bool) {
        if self.shares_secrets {
            let encrypted = if is_short { " " } else { " with a key in Secrets Manager\n         " };
            plan.listing.lines.push(format!(
                "secrets  the CA key and the admin token go to AWS, encrypted{encrypted}(0.40 USD a month); \
                 `share_secrets: false` in cluster.yaml keeps them on this machine"
            ));
            let sharing = Change::new(Subject::Secrets, Action::Create, "the CA key and the admin token");
            plan.changes.push(sharing.with_detail("they go to AWS, encrypted"));
        }

        if let Some(is_protected) = self.deletion_protection {
            let (text, [before, after]) = match is_protected {
                true => ("deletion protection is turned on, at no cost", ["off", "on"]),
                false => ("deletion protection is turned OFF", ["on", "off"]),
            };
            plan.listing.lines.push(format!("protect  {text}"));
            let change = Change::new(Subject::Protection, Action::Update, "deletion_protection");
            plan.changes.push(change.with_value("value", Some(before), Some(after)));
            if !is_protected {
                plan.add_hazard(HazardKind::RemovedSafeguard, "deletion protection is turned off");
            }
        }

        if let Some([before, after]) = &self.binary {
            let change = Change::new(Subject::Release, Action::Update, "the kvnode of new instances");
            plan.add(change.with_value("SHA-256", Some(before), Some(after)));
        }
        if !self.unrecorded.is_empty() {
            let change = Change::new(Subject::Specification, Action::Finish, "the cluster's state");
            let change = change.with_detail(format!("it records {}", self.unrecorded.join(", and ")));
            plan.add(Change { can_wait: true, ..change });
        }
    }
}

/// Returns what `up` would add to the state of an existing cluster, apart from its specification.
fn find_unrecorded(
    session: &Session,
    target: &AwsTarget,
    cached: &CachedVersions,
    steps: &Plan,
) -> Result<Vec<&'static str>, CommandError> {
    let unfinished = Unfinished::load(&target.dir);
    let is_published = match cache::read_config(session, target)? {
        // The endpoint comes from the context, which the operator may have deleted.
        Some(config) if config.endpoint.is_none() && target.network.has_load_balancer() => cached.config.is_some(),
        config => cached.config.is_some() && cached.config == config.as_ref().map(digest),
    };

    let records = [
        (!is_published && !session.settings.without_lock, "what only this machine knows"),
        (unfinished.is_first_start() || !unfinished.repairs().is_empty(), "that the cluster is up"),
        (volumes::has_unrecorded(target, steps)?, "the nodes' volumes"),
    ];
    Ok(records.into_iter().filter(|(is_missing, _)| *is_missing).map(|(_, what)| what).collect())
}

/// Reports if the secrets are kept in an unwanted or risky place, which `up` does not change.
fn advise_on_sharing(session: &Session, target: &AwsTarget, cached: &CachedVersions) {
    let share_secrets = target.network.draft().share_secrets;
    let is_in_parameter_store = cache::is_in_parameter_store(&target.dir);
    let is_in_aws = cached.is_shared || is_in_parameter_store;

    if share_secrets == Some(false) && is_in_aws {
        session.ui.warn(
            "warning: `share_secrets` is false, but the secrets are in AWS; to delete them there: kvctl cluster \
             share --stop",
        );
    } else if is_in_parameter_store {
        session.ui.warn(
            "warning: the CA key and the admin token are in Parameter Store, where read-only roles may read them; \
             to move them: kvctl cluster share",
        );
    } else if share_secrets.is_none() && !is_in_aws {
        session.ui.note(
            "note: the CA key and the admin token are not in AWS, so they are lost with the state directory; to \
             store them: kvctl cluster share",
        );
    }
}
