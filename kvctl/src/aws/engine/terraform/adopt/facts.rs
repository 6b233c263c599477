//! Gathers the facts that decide a change of engine, explains a refusal, and records the new engine.
//!
//! Both directions of `cluster adopt` use this.

use std::collections::BTreeSet;

use infra::observed::ObservedCluster;
use infra::provider::aws::StateBucketStatus;
use infra::resource::Kind;
use infra::terraform::{AclAssociationIds, AdoptionInputs, AdoptionRefusal, LockInfo};

use crate::aws::account::failure as aws_failure;
use crate::aws::account::failure::CommandStage;
use crate::aws::engine::terraform::driver::{StateSource, TerraformDriver};
use crate::aws::engine::terraform::failure;
use crate::aws::resources::observe;
use crate::aws::state::Transaction;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// A snapshot of the AWS resources and of Terraform's state and lock.
pub(super) struct AdoptionFacts {
    pub(super) observed: ObservedCluster,
    pub(super) acl_associations: AclAssociationIds,
    pub(super) state_addresses: BTreeSet<String>,
    pub(super) lock: Option<LockInfo>,
    pub(super) bucket_status: StateBucketStatus,
}

impl AdoptionFacts {
    /// Reads the AWS resources and Terraform's state. Without a bucket there is no state.
    pub(super) async fn gather(driver: &TerraformDriver<'_>, stage: CommandStage) -> Result<Self, CommandError> {
        let bucket_status = driver.bucket_status().await?;
        let has_bucket = bucket_status != StateBucketStatus::Absent;
        let lock = if has_bucket { driver.state_lock().await? } else { None };
        let mut state_addresses = BTreeSet::new();
        // Do not read a locked state, because the lock holder may be writing it.
        if has_bucket && lock.is_none() {
            driver.init(StateSource::Bucket).await?;
            state_addresses.extend(driver.state_list().await?);
        }

        let observed = observe::read_resources(driver.target, &driver.connected, stage).await?;
        let subnets: Vec<String> = observed.of(Kind::Subnet).map(|subnet| subnet.id.clone()).collect();
        let acl_associations = driver.connected.cloud.list_associations(&subnets).await;
        let acl_associations =
            acl_associations.map_err(|failure| aws_failure::from_call(&failure, &driver.target.network, stage))?;
        Ok(Self { observed, acl_associations, state_addresses, lock, bucket_status })
    }

    pub(super) fn as_input<'a>(&'a self, driver: &'a TerraformDriver<'_>) -> AdoptionInputs<'a> {
        AdoptionInputs {
            desired: &driver.connected.desired,
            observed: &self.observed,
            lists: &self.acl_associations,
            known: &self.state_addresses,
            lock: self.lock.as_ref(),
        }
    }
}

/// Converts a refusal to switch engines into an error with the next command.
pub(super) fn refusal_error(refusal: &AdoptionRefusal, stage: CommandStage) -> CommandError {
    let exit = match refusal {
        AdoptionRefusal::Locked(lock) => return failure::state_locked_error(lock),
        AdoptionRefusal::Unseen(_) => Exit::Undetermined,
        _ => Exit::Refused,
    };
    let error = CommandError::new(exit, format!("cannot switch engines: {refusal}"));
    let error = match refusal {
        AdoptionRefusal::Absent => {
            error.hint("to create the cluster: kvctl cluster up --engine sdk, or --engine terraform")
        }
        AdoptionRefusal::NotWhole(_) => {
            error.hint("bring the cluster up to date first: kvctl cluster up; then check it: kvctl verify all")
        }
        AdoptionRefusal::ThirdManager { .. } => error.hint("the tool in its ManagedBy tag must release it first"),
        AdoptionRefusal::Unseen(_) | AdoptionRefusal::Locked(_) => error,
    };
    error.hint(stage.hint())
}

/// Records the new engine, together with the existing load balancer's endpoint.
pub(super) async fn save_engine(
    transaction: &Transaction,
    driver: &TerraformDriver<'_>,
    engine: AwsEngine,
    stage: CommandStage,
) -> Result<(), CommandError> {
    let endpoint = driver.connected.endpoint(driver.target, stage).await?;
    driver.target.save_state(driver.session, &driver.connected.caller, engine, endpoint)?;
    transaction.publish().await
}

#[cfg(test)]
mod tests {
    use infra::observed::UnreadableKinds;

    use super::*;

    #[test]
    fn refusals_have_exit_code_and_next_command() {
        let unseen = UnreadableKinds {
            kinds: Vec::new(),
            action: "ec2:DescribeVpcs".to_owned(),
            reason: "no".to_owned(),
            permission: true,
        };
        let lock = LockInfo { id: "7".to_owned(), who: "me@laptop".to_owned(), ..LockInfo::default() };
        for (refusal, exit, expected) in [
            (AdoptionRefusal::Absent, Exit::Refused, "kvctl cluster up --engine"),
            (
                AdoptionRefusal::NotWhole(vec!["vpc/main is missing".to_owned()]),
                Exit::Refused,
                "bring the cluster up to date first: kvctl cluster up",
            ),
            (
                AdoptionRefusal::ThirdManager { id: "vpc-1".to_owned(), manager: "bob".to_owned() },
                Exit::Refused,
                "its ManagedBy tag",
            ),
            (AdoptionRefusal::Locked(Box::new(lock)), Exit::Refused, "kvctl terraform unlock 7"),
            (AdoptionRefusal::Unseen(unseen), Exit::Undetermined, "nothing was changed"),
        ] {
            let error = refusal_error(&refusal, CommandStage::Untouched);
            assert_eq!(error.exit(), exit, "{refusal}");
            assert!(
                error.render().contains(expected) && error.render().contains("nothing was changed"),
                "{}",
                error.render()
            );
        }
        let after = refusal_error(
            &AdoptionRefusal::NotWhole(Vec::new()),
            CommandStage::Changed("kvctl cluster adopt --engine sdk"),
        );
        assert!(after.render().contains("to continue: kvctl cluster adopt --engine sdk"), "{}", after.render());
    }
}
