//! Implements `Cloud` for AWS by dispatching each operation to the module for its resource kind.
//!
//! A denied query does not fail an observation; its kinds are reported as unreadable.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

use super::client::clients::AwsClients;
use super::client::rate_limit::pause;
use super::client::retry::Patience;
use super::ec2::{consistency, network_acl_association};
use super::elb::{load_balancer, target_registration};
use super::material::{MAX_ARTIFACT_BYTES, MaterialSource};
use super::operation::ResourceContext;
use super::s3::state_bucket::read_object;
use super::s3::{bucket, bucket_content};
use super::scope::ObservationScope;
use super::ssm::parameter;
use super::{by_kind, holders};
use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus, UnreadableKinds};
use crate::plan::FieldDifference;
use crate::provider::{Cloud, CloudFailure, FailureClass, ResourceHolder, ResourceIds};
use crate::resource::{ALERTS_TAG, Certificate, DesiredResource, Kind, Object, OnChange, ResourceKey};

/// A boxed call. Without boxing, the dispatching future would be as large as that of the largest kind.
pub(super) type BoxedCall<'a, T> = Pin<Box<dyn Future<Output = Result<T, CloudFailure>> + Send + 'a>>;

/// Maximum attempts to get a consistent observation. One listing can lag behind another by seconds.
const MAX_OBSERVATIONS: u32 = 4;
/// Delay before observing again, multiplied by the number of attempts so far.
const OBSERVATION_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The AWS provider. It caches no resource state between calls.
pub struct Aws {
    clients: AwsClients,
    material: Arc<dyn MaterialSource>,
}

impl Aws {
    /// Creates the provider. `material` supplies the secrets and files that plans do not contain.
    #[must_use]
    pub fn new(clients: AwsClients, material: Arc<dyn MaterialSource>) -> Self {
        Self { clients, material }
    }

    /// Keeps the connection, and takes secrets and binaries from `material` instead.
    #[must_use]
    pub fn with_material(self, material: Arc<dyn MaterialSource>) -> Self {
        Self { material, ..self }
    }

    #[must_use]
    pub const fn clients(&self) -> &AwsClients {
        &self.clients
    }

    /// Returns a load balancer's DNS name, or `None` if it does not exist.
    ///
    /// # Errors
    /// The read failed.
    pub async fn balancer_host(&self, name: &str) -> Result<Option<String>, CloudFailure> {
        load_balancer::read_dns_name(&self.clients, name).await
    }

    /// Returns the network ACL association id of each subnet. Observations omit these ids, because they change whenever
    /// a subnet switches ACLs.
    ///
    /// # Errors
    /// The read failed.
    pub async fn list_associations(&self, subnets: &[String]) -> Result<BTreeMap<String, String>, CloudFailure> {
        network_acl_association::association_ids(&self.clients, subnets).await
    }

    /// Like [`Cloud::observe`], but runs only the queries for `kinds` and skips the consistency check. Use it for
    /// resources that are known to exist.
    ///
    /// # Errors
    /// See [`Cloud::observe`].
    pub async fn observe_only(
        &self,
        kinds: &[Kind],
        cluster: &str,
        desired: &[DesiredResource],
    ) -> Result<ObservedCluster, CloudFailure> {
        self.observe_once(cluster, desired, |query| query.kinds.iter().any(|kind| kinds.contains(kind))).await
    }

    /// Returns the registered targets of a target group, with their health.
    ///
    /// # Errors
    /// The read failed.
    pub async fn targets(&self, group: &str) -> Result<Vec<ObservedResource>, CloudFailure> {
        target_registration::list(&self.clients, group).await
    }

    /// Overwrites a parameter with its current value from [`MaterialSource`]. Does nothing if the parameter does not
    /// exist.
    ///
    /// # Errors
    /// The value is missing or the call failed. It is safe to retry.
    pub async fn renew_parameter(&self, name: &str, role: &str) -> Result<(), CloudFailure> {
        parameter::update_value(&self.clients, name, role, self.material.as_ref()).await
    }

    /// Imports the load balancer's certificate again under its ARN. Does nothing if it does not exist.
    ///
    /// # Errors
    /// See [`Aws::renew_parameter`].
    pub async fn reimport_certificate(&self, desired: &[DesiredResource]) -> Result<(), CloudFailure> {
        let key = ResourceKey::new(Kind::Certificate, Certificate::IMPORTED_ROLE);
        let Some(resource) = desired.iter().find(|resource| resource.key == key) else { return Ok(()) };

        // This synthetic difference shows `configure` that the certificate expires soon, which makes it reimport.
        let changes = [FieldDifference {
            field: "ends soon".to_owned(),
            from: "true".to_owned(),
            to: "false".to_owned(),
            on_change: OnChange::Configure,
        }];
        let ids = ResourceIds::new();
        for arn in self.find(resource, &ids).await? {
            self.configure(&arn, resource, Some(&changes), &ids).await?;
        }
        Ok(())
    }

    /// Writes the part of the token list that does not fit in its first SSM parameter to further parameters.
    /// Terraform creates the first one afterwards.
    ///
    /// # Errors
    /// See [`Aws::renew_parameter`].
    pub async fn continue_tokens(&self, desired: &[DesiredResource]) -> Result<(), CloudFailure> {
        let tokens =
            desired.iter().find(|resource| resource.key.kind == Kind::Parameter && resource.key.role == "tokens");
        match tokens {
            Some(tokens) => parameter::write_token_continuations(&self.clients, tokens, self.material.as_ref()).await,
            None => Ok(()),
        }
    }

    /// Returns the digest of the newest kvnode binary in a cluster's bucket, if there is one.
    ///
    /// # Errors
    /// The bucket cannot be listed.
    pub async fn newest_binary(&self, name: &str) -> Result<Option<String>, CloudFailure> {
        Ok(bucket::none_if_gone(bucket_content::find_newest_binary(&self.clients, name).await)?.flatten())
    }

    /// Downloads a kvnode binary from a cluster's bucket, if it is there. The caller checks the digest.
    ///
    /// # Errors
    /// The download failed.
    pub async fn read_binary(&self, name: &str, sha256: &str, program: &str) -> Result<Option<Vec<u8>>, CloudFailure> {
        read_object(&self.clients, name, &Object::file_path(sha256, program), MAX_ARTIFACT_BYTES).await
    }

    /// The key of some object in a cluster's bucket that neither engine put there.
    ///
    /// # Errors
    /// The bucket cannot be listed; nothing was changed.
    pub async fn foreign_object(&self, name: &str) -> Result<Option<String>, CloudFailure> {
        Ok(bucket::none_if_gone(bucket_content::find_foreign_object(&self.clients, name).await)?.flatten())
    }

    /// Deletes the kvnode binaries from a bucket that outlives its cluster, and lets either engine reuse it.
    ///
    /// # Errors
    /// S3 refuses or does not respond; the call can be repeated.
    pub async fn release_bucket(&self, name: &str) -> Result<(), CloudFailure> {
        bucket::release(&self.clients, name).await
    }

    /// Runs the queries that `is_chosen` selects, without checking that their results are consistent. Just after a
    /// resource was created or deleted, one read may find it and the next one not. All queries are then repeated.
    async fn observe_once(
        &self,
        cluster: &str,
        desired: &[DesiredResource],
        is_chosen: impl Fn(&ObservationQuery<'_>) -> bool,
    ) -> Result<ObservedCluster, CloudFailure> {
        let attempt = || self.run_queries(cluster, desired, &is_chosen);
        self.clients.retry_on(Patience::Brief, &[FailureClass::Gone], attempt).await
    }

    async fn run_queries(
        &self,
        cluster: &str,
        desired: &[DesiredResource],
        is_chosen: impl Fn(&ObservationQuery<'_>) -> bool,
    ) -> Result<ObservedCluster, CloudFailure> {
        // A cluster that now uses existing IAM roles may still have those that kvctl created for it earlier.
        let scope = ObservationScope::new(cluster, desired).with_former_roles(self.clients.region());
        let mut observed = ObservedCluster { cluster: cluster.to_owned(), ..ObservedCluster::default() };

        // If alerts are off, topics and alarms can only be leftovers. Their queries are set aside, and run only if the
        // bucket's tag shows that the cluster once had alerts.
        let (leftover_alert_queries, required_queries): (Vec<_>, Vec<_>) = by_kind::queries(&self.clients, &scope)
            .into_iter()
            .filter(is_chosen)
            .partition(|query| query.is_for_unwanted_alerts(&scope));

        for result in try_join_all(required_queries.into_iter().map(ObservationQuery::run)).await? {
            match result {
                Ok(found) => observed.found.extend(found),
                Err(denied_kinds) => observed.unseen.push(denied_kinds),
            }
        }

        let has_had_alerts = observed.of(Kind::Bucket).any(|bucket| bucket.tags.contains_key(ALERTS_TAG));
        if has_had_alerts {
            let results = try_join_all(leftover_alert_queries.into_iter().map(ObservationQuery::run)).await?;
            // A denied query is ignored: with alerts turned off, the operator may no longer be allowed to list them.
            observed.found.extend(results.into_iter().filter_map(Result::ok).flatten());
        }
        Ok(observed)
    }
}

/// A query that reads the resources of one or more kinds.
pub(super) struct ObservationQuery<'a> {
    kinds: &'static [Kind],
    call: BoxedCall<'a, Vec<ObservedResource>>,
}

impl<'a> ObservationQuery<'a> {
    pub(super) fn new(
        kinds: &'static [Kind],
        call: impl Future<Output = Result<Vec<ObservedResource>, CloudFailure>> + Send + 'a,
    ) -> Self {
        Self { kinds, call: Box::pin(call) }
    }

    /// Runs the query. The inner error means that it was denied; any other failure aborts the observation.
    async fn run(self) -> Result<Result<Vec<ObservedResource>, UnreadableKinds>, CloudFailure> {
        match self.call.await {
            Err(CloudFailure { class: FailureClass::Denied, action, message, .. }) => {
                Ok(Err(UnreadableKinds { kinds: self.kinds.to_vec(), action, reason: message, permission: true }))
            }
            Err(failure) => Err(failure),
            Ok(found) => {
                debug_assert!(
                    found.iter().all(|resource| self.kinds.contains(&resource.kind())),
                    "a query must declare every kind that it returns, or its denial would make that kind look absent"
                );
                Ok(Ok(found))
            }
        }
    }

    /// Returns whether the query lists topics or alarms although none is desired.
    fn is_for_unwanted_alerts(&self, scope: &ObservationScope<'_>) -> bool {
        match self.kinds {
            [kind @ (Kind::Topic | Kind::Alarm)] => scope.desired_of_kind(*kind).next().is_none(),
            _ => false,
        }
    }
}

impl Cloud for Aws {
    /// Observes the cluster, and retries while a listed resource refers to one that EC2's eventually consistent
    /// listings omit. Kinds that are still incomplete after the last attempt are reported in `unseen`.
    async fn observe(&self, cluster: &str, desired: &[DesiredResource]) -> Result<ObservedCluster, CloudFailure> {
        let mut attempts = 1;
        loop {
            let mut observed = self.observe_once(cluster, desired, |_| true).await?;
            let unlisted = consistency::find_unlisted(&self.clients, cluster, &observed.found).await?;
            if unlisted.is_empty() {
                return Ok(observed);
            }
            if attempts == MAX_OBSERVATIONS {
                observed.unseen.push(consistency::report_unlisted(cluster, &unlisted));
                return Ok(observed);
            }
            pause(OBSERVATION_RETRY_DELAY * attempts).await;
            attempts += 1;
        }
    }

    async fn create(&self, resource: &DesiredResource, ids: &ResourceIds, token: &str) -> Result<String, CloudFailure> {
        by_kind::create(ResourceContext { clients: &self.clients, resource, ids }, token, self.material.as_ref()).await
    }

    async fn find(&self, resource: &DesiredResource, ids: &ResourceIds) -> Result<Vec<String>, CloudFailure> {
        by_kind::find(ResourceContext { clients: &self.clients, resource, ids }).await
    }

    async fn configure(
        &self,
        id: &str,
        resource: &DesiredResource,
        changes: Option<&[FieldDifference]>,
        ids: &ResourceIds,
    ) -> Result<(), CloudFailure> {
        by_kind::configure(
            ResourceContext { clients: &self.clients, resource, ids },
            id,
            changes,
            self.material.as_ref(),
        )
        .await
    }

    async fn condition(&self, kind: Kind, id: &str) -> Result<ResourceStatus, CloudFailure> {
        by_kind::condition(&self.clients, kind, id).await
    }

    async fn delete(&self, kind: Kind, id: &str) -> Result<(), CloudFailure> {
        by_kind::delete(&self.clients, kind, id).await
    }

    async fn holders(&self, kind: Kind, id: &str) -> Result<Vec<ResourceHolder>, CloudFailure> {
        holders::find_holders(&self.clients, kind, id).await
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::provider::aws::client::clients::AwsOptions;
    use crate::provider::aws::material::{CertificateMaterial, MaterialError, Secret};

    const ROUTING: [Kind; 2] = [Kind::RouteTable, Kind::Route];

    struct EmptyMaterial;

    impl MaterialSource for EmptyMaterial {
        fn parameter(&self, role: &str) -> Result<Secret, MaterialError> {
            Err(MaterialError::Missing { what: role.to_owned() })
        }

        fn certificate(&self, domain: &str) -> Result<CertificateMaterial, MaterialError> {
            Err(MaterialError::Missing { what: domain.to_owned() })
        }

        fn artifact(&self, sha256: &str) -> Result<PathBuf, MaterialError> {
            Err(MaterialError::Missing { what: sha256.to_owned() })
        }
    }

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
    }

    fn query(
        kinds: &'static [Kind],
        class: FailureClass,
    ) -> Result<Result<Vec<ObservedResource>, UnreadableKinds>, CloudFailure> {
        let text = |text: &str| text.to_owned();
        let failure = CloudFailure { action: text("ec2:DescribeVpcs"), code: text("c"), message: text("no"), class };
        run(ObservationQuery::new(kinds, std::future::ready(Err(failure))).run())
    }

    #[test]
    fn every_kind_has_exactly_one_query() {
        let options = AwsOptions { loopback_only: true, ..AwsOptions::new("us-east-1") };
        let aws = Aws::new(run(AwsClients::connect(&options)).unwrap(), Arc::new(EmptyMaterial));
        let scope = ObservationScope::new("kvstore-dev", &[]);
        let mut kinds: Vec<Kind> =
            by_kind::queries(aws.clients(), &scope).iter().flat_map(|query| query.kinds).copied().collect();
        kinds.sort_unstable();
        let mut all = Kind::ALL;
        all.sort_unstable();
        assert_eq!(kinds, all);
    }

    #[test]
    fn denied_query_is_recorded_and_other_failures_abort() {
        let unseen = query(&ROUTING, FailureClass::Denied).unwrap().unwrap_err();
        assert_eq!(unseen.kinds, ROUTING);
        assert_eq!(
            (unseen.action.as_str(), unseen.reason.as_str(), unseen.permission),
            ("ec2:DescribeVpcs", "no", true)
        );
        for class in [
            FailureClass::Throttled,
            FailureClass::Transient,
            FailureClass::Credentials,
            FailureClass::Gone,
            FailureClass::Invalid,
        ] {
            assert_eq!(query(&ROUTING, class).unwrap_err().class, class);
        }
    }
}
