//! The interface between the engine and a cloud: its operations and its classes of failure.
//!
//! A cloud executes each operation once and never retries. `apply` decides from the failure's class whether to retry,
//! observe, wait or stop. `fake` is an in-memory cloud for tests and `aws` is the real one. Neither decides what a
//! cluster should look like.

#[cfg(feature = "aws")]
pub mod aws;
#[cfg(test)]
pub(crate) mod fake;

use std::collections::BTreeMap;
use std::future::Future;

use serde::{Deserialize, Serialize};

use crate::observed::{ObservedCluster, ResourceStatus};
use crate::plan::FieldDifference;
use crate::resource::{DesiredResource, Kind, ResourceKey};

/// The cloud ids of the cluster's known resources, for resolving references.
pub type ResourceIds = BTreeMap<ResourceKey, String>;

/// The class of a failure. `apply::decision` maps each class to an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureClass {
    /// Rate-limited (`RequestLimitExceeded`, `Throttling`). The call had no effect; back off and retry.
    Throttled,
    /// Safe to retry: the call had no effect, or is a read or idempotent.
    Transient,
    /// The outcome is unknown, because the response was lost, late or unreadable. Look up the resource before retrying.
    Unknown,
    /// A new resource, such as an instance profile, has not propagated yet.
    NotYet,
    /// The resource is in use (`DependencyViolation`, `ResourceInUse`, an address whose NAT gateway is being deleted).
    InUse,
    /// The resource already exists (`*.Duplicate`, `*AlreadyExists`). Look it up and continue.
    Exists,
    /// The resource was not found. If that persists, a deletion is complete and an update needs a new plan.
    Gone,
    /// An account quota is exhausted (`VpcLimitExceeded`).
    Quota,
    /// The cloud currently has no capacity (`InsufficientInstanceCapacity`).
    Capacity,
    /// A permission is missing (`UnauthorizedOperation`, `AccessDenied`).
    Denied,
    /// The credentials are missing, wrong or expired (`ExpiredToken`, or `AuthFailure` that is not about an address).
    Credentials,
    /// The request is invalid, so retrying cannot help.
    Invalid,
}

/// The error code with which EC2 holds back the first launch of a new account.
pub const PENDING_VERIFICATION: &str = "PendingVerification";

/// The error code with which EC2 refuses every launch in an account that AWS could not verify.
pub const ACCOUNT_BLOCKED: &str = "Blocked";

/// A failed cloud operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{action}: {code}: {message}")]
pub struct CloudFailure {
    /// The API call that failed, for example `ec2:CreateVpc`.
    pub action: String,
    /// The cloud's error code, or a local one such as `timeout` or `connection`.
    pub code: String,
    /// The cloud's error message.
    pub message: String,
    pub class: FailureClass,
}

/// The error code that [`CloudFailure::terminated`] sets.
const TERMINATED: &str = "terminated";

impl CloudFailure {
    /// Returns the failure of a poll that finds that the cloud itself terminated the resource.
    #[must_use]
    pub(crate) fn terminated(action: &str, reason: String) -> Self {
        Self { action: action.to_owned(), code: TERMINATED.to_owned(), message: reason, class: FailureClass::Gone }
    }

    /// Whether the cloud itself terminated the resource; see [`CloudFailure::terminated`].
    #[must_use]
    pub(crate) fn is_termination(&self) -> bool {
        self.class == FailureClass::Gone && self.code == TERMINATED
    }
}

/// A resource that blocks the deletion of another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceHolder {
    pub id: String,
    /// A description, for example `network interface eni-07 of load balancer app/kvstore-dev-alb`.
    pub what: String,
    /// The blocking resource's state, for example `in-use`.
    pub state: String,
    /// Whether the holder has the cluster's tag or serves one of the cluster's resources. Foreign holders are reported
    /// but never changed.
    pub ours: bool,
}

/// The cloud operations that the engine uses. Each method is one attempt and may be cancelled. Mutating calls are never
/// retried internally, but reads may be.
pub trait Cloud: Sync {
    /// Reads all resources of `cluster`. `desired` supplies the names to look up. Denied calls are recorded in
    /// [`ObservedCluster::unseen`]; any other failure aborts the observation.
    fn observe(
        &self,
        cluster: &str,
        desired: &[DesiredResource],
    ) -> impl Future<Output = Result<ObservedCluster, CloudFailure>> + Send;

    /// Creates a resource, with its tags in the same call where possible, and returns its
    /// [`id`](crate::observed::ObservedResource::id). `token` is the client token, which is the same for every
    /// retry. Resources that always exist (a default security group, a subnet's ACL association) are adopted or
    /// switched.
    fn create(
        &self,
        resource: &DesiredResource,
        ids: &ResourceIds,
        token: &str,
    ) -> impl Future<Output = Result<String, CloudFailure>> + Send;

    /// Returns the ids of the resources that `create` may have created, found by tags, name or content. An empty result
    /// may only mean that none is visible yet.
    fn find(
        &self,
        resource: &DesiredResource,
        ids: &ResourceIds,
    ) -> impl Future<Output = Result<Vec<String>, CloudFailure>> + Send;

    /// Idempotently updates a resource and its tags in place. `changes` lists the differences to repair. It is `None`
    /// after a creation or adoption; then all settings that `create` cannot set are applied. Kinds with
    /// [`Kind::is_made_at_once`] get `None` only when adopted, and then all their settings are applied.
    fn configure(
        &self,
        id: &str,
        resource: &DesiredResource,
        changes: Option<&[FieldDifference]>,
        ids: &ResourceIds,
    ) -> impl Future<Output = Result<(), CloudFailure>> + Send;

    /// Returns a resource's status, which is [`ResourceStatus::Gone`] if it does not exist.
    fn condition(&self, kind: Kind, id: &str) -> impl Future<Output = Result<ResourceStatus, CloudFailure>> + Send;

    /// Deletes a resource, starting with a security group's rules or a bucket's kvnode binaries. Fails with
    /// [`FailureClass::Gone`] if it does not exist.
    fn delete(&self, kind: Kind, id: &str) -> impl Future<Output = Result<(), CloudFailure>> + Send;

    /// Returns the resources that block a deletion.
    fn holders(&self, kind: Kind, id: &str) -> impl Future<Output = Result<Vec<ResourceHolder>, CloudFailure>> + Send;
}
