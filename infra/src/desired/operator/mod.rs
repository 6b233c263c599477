//! Generates the IAM policies of the people who operate a cluster in AWS, for both engines.
//!
//! A resource whose id AWS chooses is limited by the cluster's tag, and any other by its name. `read`, `operate`,
//! `network` and `setup` hold the statements of each [`PolicyPart`]. `scope` builds ARNs and conditions, and `statement`
//! renders the documents. The emulator's tests check them against AWS's service authorization reference.

mod network;
mod operate;
mod read;
mod scope;
mod setup;
mod statement;
#[cfg(test)]
mod tests;

use serde_json::Value;

use crate::network::Network;
use scope::PolicyScope;
use statement::Statement;

/// Maximum length of a managed policy, excluding whitespace.
pub const MAX_POLICY_LENGTH: usize = 6144;

/// One managed policy. Every role gets `ReadOnly`, and the other parts add to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyPart {
    /// `status`, `plan` and `verify`. It reads no secret and no data.
    ReadOnly,
    /// Terraform's state and lock, and the nodes' secrets, all of which its plans need.
    TerraformPlan,
    /// Instances, volumes, secrets, backups and remote commands. It includes `TerraformPlan`.
    Operate,
    /// The CA's key and the admin token, as the operators share them in AWS.
    Secrets,
    /// Subnets, routes, firewalls, the load balancer and its DNS name.
    Network,
    /// The first `up` and `down`: roles, buckets and the VPC itself.
    Setup,
}

impl PolicyPart {
    const ALL: [Self; 6] =
        [Self::ReadOnly, Self::TerraformPlan, Self::Operate, Self::Secrets, Self::Network, Self::Setup];

    fn statements(self, scope: &PolicyScope<'_>) -> Vec<Statement> {
        match self {
            Self::ReadOnly => read::statements(scope),
            Self::TerraformPlan => read::terraform_plan(scope),
            Self::Operate => operate::statements(scope),
            Self::Secrets => operate::shared_secrets(scope),
            Self::Network => network::statements(scope),
            Self::Setup => setup::statements(scope),
        }
    }

    /// Returns the part's policy, which names every action. The arguments are those of [`operator_policy`].
    #[must_use]
    pub fn policy(self, network: &Network, account: &str, shared: bool) -> Value {
        statement::document(&self.statements(&PolicyScope { network, account, shared }))
    }
}

/// Returns one policy for every command. To fit a managed policy, it allows most actions on the cluster's resources.
///
/// Pass `*` for an unknown `account`. With `shared`, the policy also covers the parameters in which `cluster share` of
/// release 0.3.0 stored secrets, and the key of `share --kms-key`.
#[must_use]
pub fn operator_policy(network: &Network, account: &str, shared: bool) -> Value {
    let scope = PolicyScope { network, account, shared };
    let parts = PolicyPart::ALL.into_iter().filter(|part| *part != PolicyPart::TerraformPlan);
    statement::document(&statement::condense(parts.flat_map(|part| part.statements(&scope))))
}

/// Returns whether the setup statements let their holder give a role any permission in the account.
#[must_use]
pub fn writes_unbounded_roles(network: &Network) -> bool {
    let scope = PolicyScope { network, account: "*", shared: false };
    network.draft().permissions_boundary.is_none() && !scope.own_identities().is_empty()
}
