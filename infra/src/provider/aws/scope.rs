//! The scope of one observation: the cluster, the names to look up, and its cached VPCs and subnets.
//!
//! Kinds that are identified by name, such as load balancers and buckets, can be found only under known names. These
//! come from the desired resources and from [`optional`]. VPCs and subnets are listed once per observation, by the
//! first query that needs them.

use std::collections::BTreeSet;

use aws_sdk_ec2::types;
use tokio::sync::OnceCell;

use super::client::clients::AwsClients;
use super::ec2::tags::cluster_filter;
use super::ec2::{subnet, vpc};
use crate::provider::CloudFailure;
use crate::resource::{DesiredResource, Kind, multi_zone_names};

/// The inputs and cache that the queries of one observation share.
#[derive(Debug)]
pub(super) struct ObservationScope<'a> {
    /// The cluster's name (`project-environment`).
    pub(super) cluster: &'a str,
    /// The desired resources, which supply the names to look up.
    pub(super) desired: &'a [DesiredResource],
    optional: Vec<(Kind, String)>,
    vpcs: OnceCell<Vec<types::Vpc>>,
    subnets: OnceCell<Vec<types::Subnet>>,
}

impl<'a> ObservationScope<'a> {
    pub(super) fn new(cluster: &'a str, desired: &'a [DesiredResource]) -> Self {
        let vpcs = OnceCell::const_new();
        let subnets = OnceCell::const_new();
        Self { cluster, desired, optional: multi_zone_names(cluster).into(), vpcs, subnets }
    }

    /// Also looks for the roles that the cluster had before it was given existing ones.
    pub(super) fn with_former_roles(mut self, region: &str) -> Self {
        let names =
            [(Kind::Role, "role-nodes"), (Kind::Role, "role-flow-logs"), (Kind::InstanceProfile, "profile-nodes")];
        self.optional.extend(names.map(|(kind, name)| (kind, format!("{}-{name}-{region}", self.cluster))));
        self
    }

    /// The desired resources of one kind.
    pub(super) fn desired_of_kind(&self, kind: Kind) -> impl Iterator<Item = &'a DesiredResource> + use<'a> {
        self.desired.iter().filter(move |resource| resource.key.kind == kind)
    }

    /// Returns the names to look up for `kind`: the desired ones, and those that the cluster may have used before.
    pub(super) fn names(&self, kind: Kind) -> BTreeSet<&str> {
        let optional =
            self.optional.iter().filter(|(named_kind, _)| *named_kind == kind).map(|(_, name)| name.as_str());
        self.desired_of_kind(kind).map(|resource| resource.name.as_str()).chain(optional).collect()
    }

    /// Returns the cluster's VPCs.
    ///
    /// # Errors
    /// The listing failed. Failures are not cached.
    pub(super) async fn vpcs(&self, clients: &AwsClients) -> Result<&[types::Vpc], CloudFailure> {
        let list = || async { vpc::list(clients, &[cluster_filter(self.cluster)]).await };
        self.vpcs.get_or_try_init(list).await.map(Vec::as_slice)
    }

    /// Returns the ids of the cluster's VPCs.
    ///
    /// # Errors
    /// See [`ObservationScope::vpcs`].
    pub(super) async fn vpc_ids(&self, clients: &AwsClients) -> Result<Vec<String>, CloudFailure> {
        Ok(self.vpcs(clients).await?.iter().filter_map(|vpc| vpc.vpc_id.clone()).collect())
    }

    /// The cluster's subnets.
    ///
    /// # Errors
    /// The listing failed. Failures are not cached.
    pub(super) async fn subnets(&self, clients: &AwsClients) -> Result<&[types::Subnet], CloudFailure> {
        let list = || async { subnet::list(clients, &[cluster_filter(self.cluster)]).await };
        self.subnets.get_or_try_init(list).await.map(Vec::as_slice)
    }

    /// Ids of the cluster's subnets.
    ///
    /// # Errors
    /// See [`ObservationScope::subnets`].
    pub(super) async fn subnet_ids(&self, clients: &AwsClients) -> Result<Vec<String>, CloudFailure> {
        Ok(self.subnets(clients).await?.iter().filter_map(|subnet| subnet.subnet_id.clone()).collect())
    }
}
