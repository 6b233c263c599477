//! What `up` changes in a cluster's state besides its resources: the sharing of secrets, and deletion protection.
//!
//! Both engines show this with their plans. It is derived from the directory, which the caller has brought up to date.

use infra::observed::ObservedCluster;
use infra::resource::Kind;
use serde::Serialize;

use super::cache::{self, CachedVersions};
use crate::aws::account::binaries;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::error::CommandError;
use crate::session::Session;

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct StatePlan {
    /// Whether the CA key and the admin token go to AWS.
    pub(crate) shares_secrets: bool,
    /// The new value, if it changes.
    deletion_protection: Option<bool>,
}

impl StatePlan {
    /// Plans the changes, and prints advice on what `up` leaves to the operator.
    pub(crate) fn detect(
        session: &Session,
        target: &AwsTarget,
        connected: &AwsConnection,
        observed: &ObservedCluster,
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
        Ok(Self { shares_secrets, deletion_protection })
    }

    /// Explains how to upgrade if `up` deploys a kvnode that was downloaded from the cluster.
    fn advise_on_binary(session: &Session, target: &AwsTarget, connected: &AwsConnection) {
        let binary_path = &connected.binary.0;
        if binaries::is_downloaded(target, binary_path) {
            session.ui.note(
                "note: new instances get the cluster's kvnode, not this machine's; to change it: kvctl \
                 rolling-restart --upgrade PATH",
            );
        }
    }

    pub(crate) const fn is_empty(self) -> bool {
        !self.shares_secrets && self.deletion_protection.is_none()
    }

    pub(crate) fn render(self, is_short: bool) -> String {
        let secrets = if is_short {
            "secrets  the CA key and the admin token go to AWS, encrypted (0.40 USD a month); \
             `share_secrets: false` in cluster.yaml keeps them on this machine\n"
        } else {
            "secrets  the CA key and the admin token go to AWS, encrypted with a key in Secrets Manager\n         \
             (0.40 USD a month); `share_secrets: false` in cluster.yaml keeps them on this machine\n"
        };
        let protection = match self.deletion_protection {
            Some(true) => "protect  deletion protection is turned on, at no cost\n",
            Some(false) => "protect  deletion protection is turned OFF\n",
            None => "",
        };
        if self.shares_secrets { format!("{secrets}{protection}") } else { protection.to_owned() }
    }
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
