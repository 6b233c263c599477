//! Reads the resources around a cluster's own, which only verification needs.
//!
//! Each query covers the cluster's VPCs as a whole. Queries are paginated, concurrent and throttled like all calls. A
//! denied query is reported as unseen, never as empty; any other failure aborts. Nothing is changed or evaluated here.
//! A security group of another account cannot be queried and looks deleted.

mod all_groups;
mod buckets;
mod groups;
mod interfaces;
mod listeners;
mod neighbours;
mod prefix_lists;
mod target_groups;

use std::collections::BTreeMap;

use aws_sdk_ec2::types::Filter;
use futures_util::future::{join, join5, try_join_all};

pub use all_groups::read_group_inventory;
pub use buckets::StateBucketNames;

use super::client::clients::AwsClients;
use super::cloud::Aws;
use super::elb::target_registration;
use crate::observed::{ObservedCluster, ObservedResource};
use crate::provider::{Cloud, CloudFailure, FailureClass};
use crate::resource::{DesiredResource, Kind};
use crate::verify::snapshot::{FORMAT, Snapshot, SnapshotQuery, SnapshotSource, Surroundings, UnseenQuery};

/// Reads everything that verification needs. `taken` is the current time, as RFC 3339 in UTC.
///
/// # Errors
/// A call failed. Denied calls are recorded in the snapshot instead.
pub async fn take_snapshot(
    aws: &Aws,
    cluster: &str,
    desired: &[DesiredResource],
    state_buckets: &StateBucketNames,
    taken: String,
) -> Result<Snapshot, CloudFailure> {
    let clients = aws.clients();
    let calls_before = clients.log().count();
    let account = clients.caller().await?.account;
    let mut observed = aws.observe(cluster, desired).await?;

    // In a VPC that kvctl does not manage, traffic also depends on the routes and ACLs of the VPC's owner.
    let mut denied_queries = Vec::new();
    if let Some(vpc) = super::ec2::existing_vpc::existing_vpc_id(desired) {
        let owner_resources = record_if_denied(
            SnapshotQuery::Neighbours,
            super::ec2::existing_vpc::observe_owner_resources(clients, vpc).await,
            &mut denied_queries,
        )?;
        observed.found.extend(owner_resources.into_iter().flatten());
    }

    let (surroundings, buckets) =
        join(read_surroundings(clients, &observed), buckets::read_access(clients, &observed, state_buckets)).await;
    let mut surroundings = surroundings?;
    surroundings.buckets = record_if_denied(SnapshotQuery::Buckets, buckets, &mut denied_queries)?;
    surroundings.unseen.extend(denied_queries);

    let source = SnapshotSource::Live { account, region: clients.region().to_owned() };
    let calls = clients.log().count() - calls_before;
    Ok(Snapshot { format: FORMAT, source, taken, calls, observed, surroundings })
}

/// Reads the interfaces, foreign resources and target health around the observed cluster.
///
/// # Errors
/// See [`take_snapshot`].
async fn read_surroundings(clients: &AwsClients, observed: &ObservedCluster) -> Result<Surroundings, CloudFailure> {
    // Without the VPCs' ids, the queries would find nothing, and the surroundings would wrongly look empty.
    if let Some(vpc_denial) = observed.unseen.iter().find(|unseen| unseen.kinds.contains(&Kind::Vpc)) {
        return Ok(all_unreadable(&vpc_denial.action, &vpc_denial.reason));
    }

    let vpc_ids: Vec<String> = observed.of(Kind::Vpc).map(|vpc| vpc.id.clone()).collect();
    let (interfaces, (groups, lists), neighbours, health, target_groups) = join5(
        interfaces::list_in_vpcs(clients, &vpc_ids),
        groups_and_lists(clients, &vpc_ids, observed),
        neighbours::list_in_vpcs(clients, &vpc_ids, observed),
        read_target_health(clients, observed),
        target_groups::read_foreign(clients, &vpc_ids, observed),
    )
    .await;

    let mut surroundings = Surroundings::default();
    surroundings.interfaces = record_if_denied(SnapshotQuery::Interfaces, interfaces, &mut surroundings.unseen)?;
    surroundings.groups = record_if_denied(SnapshotQuery::Groups, groups, &mut surroundings.unseen)?;
    surroundings.prefix_lists = record_if_denied(SnapshotQuery::PrefixLists, lists, &mut surroundings.unseen)?;
    surroundings.target_health = record_if_denied(SnapshotQuery::TargetHealth, health, &mut surroundings.unseen)?;
    if let Some((neighbours, ipv6_blocks)) =
        record_if_denied(SnapshotQuery::Neighbours, neighbours, &mut surroundings.unseen)?
    {
        surroundings.neighbours = Some(neighbours);
        surroundings.vpc_ipv6 = ipv6_blocks;
    }

    // A role may be limited to the cluster's own target groups. Others forward nothing without a load balancer.
    let mut denials = Vec::new();
    surroundings.target_groups = record_if_denied(SnapshotQuery::TargetGroups, target_groups, &mut denials)?;
    if surroundings.may_have_foreign_balancer(observed) {
        surroundings.unseen.extend(denials);
    }
    Ok(surroundings)
}

/// Marks every query about the VPCs as unreadable, for when the VPCs themselves could not be listed.
fn all_unreadable(action: &str, reason: &str) -> Surroundings {
    let queries = SnapshotQuery::ALL.into_iter().filter(|query| *query != SnapshotQuery::Buckets);
    let unseen = queries.map(|query| UnseenQuery { query, action: action.to_owned(), reason: reason.to_owned() });
    Surroundings { unseen: unseen.collect(), ..Surroundings::default() }
}

/// Returns a query's result. A denied query is recorded in `unseen` and returns `None`.
fn record_if_denied<T>(
    query: SnapshotQuery,
    response: Result<T, CloudFailure>,
    unseen: &mut Vec<UnseenQuery>,
) -> Result<Option<T>, CloudFailure> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(CloudFailure { class: FailureClass::Denied, action, message, .. }) => {
            unseen.push(UnseenQuery { query, action, reason: message });
            Ok(None)
        }
        Err(failure) => Err(failure),
    }
}

type GroupsAndLists =
    (Result<groups::ForeignGroups, CloudFailure>, Result<BTreeMap<String, Vec<ipnet::IpNet>>, CloudFailure>);

/// Reads foreign security groups, then prefix lists, because the groups' rules may refer to more lists.
async fn groups_and_lists(clients: &AwsClients, networks: &[String], observed: &ObservedCluster) -> GroupsAndLists {
    let groups = groups::read_foreign_groups(clients, networks, observed).await;
    let ids = prefix_lists::referenced_lists(observed, groups.as_ref().ok());
    let lists = prefix_lists::read_entries(clients, ids).await;
    (groups, lists)
}

/// Returns the ELB health state of each registered target.
async fn read_target_health(
    clients: &AwsClients,
    observed: &ObservedCluster,
) -> Result<BTreeMap<String, String>, CloudFailure> {
    let is_owned = |found: &&ObservedResource| found.cluster() == Some(observed.cluster.as_str());
    let groups = observed.of(Kind::TargetGroup).filter(is_owned);
    let all = groups.map(|group| target_registration::read_health_states(clients, &group.id));
    Ok(try_join_all(all).await?.into_iter().flatten().collect())
}

/// Returns the filter for resources in the given VPCs.
fn vpc_filter(networks: &[String]) -> Filter {
    Filter::builder().name("vpc-id").set_values(Some(networks.to_vec())).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(class: FailureClass) -> CloudFailure {
        let text = |text: &str| text.to_owned();
        CloudFailure { action: text("ec2:DescribeNetworkInterfaces"), code: text("c"), message: text("no"), class }
    }

    #[test]
    fn denied_query_is_recorded_and_other_failures_abort() {
        let mut unseen = Vec::new();
        assert_eq!(record_if_denied(SnapshotQuery::Interfaces, Ok(7), &mut unseen), Ok(Some(7)));
        assert_eq!(
            record_if_denied::<u8>(SnapshotQuery::Interfaces, Err(failed(FailureClass::Denied)), &mut unseen),
            Ok(None)
        );
        let expected = UnseenQuery {
            query: SnapshotQuery::Interfaces,
            action: "ec2:DescribeNetworkInterfaces".to_owned(),
            reason: "no".to_owned(),
        };
        assert_eq!(unseen, [expected]);
        for class in [
            FailureClass::Throttled,
            FailureClass::Transient,
            FailureClass::Credentials,
            FailureClass::Gone,
            FailureClass::Invalid,
        ] {
            assert_eq!(
                record_if_denied::<u8>(SnapshotQuery::Interfaces, Err(failed(class)), &mut unseen),
                Err(failed(class))
            );
        }
        assert_eq!(unseen.len(), 1);
    }

    #[test]
    fn unreadable_vpcs_make_all_queries_unreadable() {
        let seen = all_unreadable("ec2:DescribeVpcs", "no");
        for query in [
            SnapshotQuery::Interfaces,
            SnapshotQuery::PrefixLists,
            SnapshotQuery::Groups,
            SnapshotQuery::Neighbours,
            SnapshotQuery::TargetHealth,
            SnapshotQuery::TargetGroups,
        ] {
            assert!(!seen.was_taken(query));
            assert_eq!(seen.refused(query).map(|one| one.action.as_str()), Some("ec2:DescribeVpcs"), "{query:?}");
        }
    }
}
