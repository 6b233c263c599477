//! Reads the CIDR blocks of the managed prefix lists that rules and routes refer to.
//!
//! Missing lists are omitted. A rule always uses the latest version of a list.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use ipnet::IpNet;

use super::groups::ForeignGroups;
use crate::observed::ObservedCluster;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::operation::none_if_not_found;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Peer, Spec};

const ENTRIES: &str = "ec2:GetManagedPrefixListEntries";
/// The prefix of a prefix list's id.
const LIST_ID_PREFIX: &str = "pl-";

/// Returns the prefix lists that the cluster's rules and routes, or the foreign groups' rules, refer to. `groups` is
/// `None` if the foreign groups could not be read.
pub(super) fn referenced_lists(observed: &ObservedCluster, groups: Option<&ForeignGroups>) -> BTreeSet<String> {
    let mut lists = BTreeSet::new();
    let list_id = |peer: &Peer| match peer {
        Peer::PrefixList(id) => Some(id.clone()),
        Peer::Cidr(_) | Peer::Group(_) => None,
    };

    for group in groups.into_iter().flat_map(BTreeMap::values) {
        lists.extend(group.rules.values().filter_map(|rule| list_id(&rule.peer)));
    }
    for found in &observed.found {
        match &found.spec {
            Spec::SecurityGroupRule(rule) => lists.extend(list_id(&rule.peer)),
            Spec::Route(route) if route.destination.starts_with(LIST_ID_PREFIX) => {
                lists.insert(route.destination.clone());
            }
            _ => {}
        }
    }
    lists
}

/// Returns the CIDR blocks of each managed prefix list that exists.
pub(super) async fn read_entries(
    clients: &AwsClients,
    ids: BTreeSet<String>,
) -> Result<BTreeMap<String, Vec<IpNet>>, CloudFailure> {
    let reads = ids.into_iter().map(|id| async move { Ok((read_blocks(clients, &id).await?, id)) });
    let lists = try_join_all(reads).await?;
    Ok(lists.into_iter().filter_map(|(blocks, id)| Some((id, blocks?))).collect())
}

/// The blocks of a list; none if it does not exist.
async fn read_blocks(clients: &AwsClients, id: &str) -> Result<Option<Vec<IpNet>>, CloudFailure> {
    let page = |token| clients.ec2.get_managed_prefix_list_entries().prefix_list_id(id).set_next_token(token).send();
    let response = clients.pages(ENTRIES, page, |response| (response.entries, response.next_token)).await;
    let Some(entries) = none_if_not_found(response)? else { return Ok(None) };
    let unreadable = || incomplete_response(ENTRIES, "readable block", FailureClass::Transient);
    let blocks = entries.into_iter().map(|entry| {
        let block = entry.cidr().and_then(|block| block.parse().ok());
        block.ok_or_else(unreadable)
    });
    blocks.collect::<Result<Vec<IpNet>, CloudFailure>>().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::{ObservedResource, ResourceStatus};
    use crate::resource::{Direction, Reference, Route, RouteTarget, SecurityGroupRule};
    use crate::verify::snapshot::ForeignSecurityGroup;

    fn rule(peer: Peer) -> SecurityGroupRule {
        SecurityGroupRule {
            group: Reference::Id("sg-1".to_owned()),
            direction: Direction::In,
            protocol: "-1".to_owned(),
            ports: None,
            peer,
            description: String::new(),
        }
    }

    fn found(spec: Spec) -> ObservedResource {
        let (id, name, tags, condition) = (String::new(), String::new(), BTreeMap::new(), ResourceStatus::Ready);
        ObservedResource { id, name, tags, spec, condition }
    }

    #[test]
    fn collects_prefix_lists_from_rules_and_routes() {
        let list = |id: &str| Peer::PrefixList(id.to_owned());
        let route = |destination: &str| Route {
            table: Reference::Id("rtb-1".to_owned()),
            destination: destination.to_owned(),
            target: RouteTarget::Other("tgw-1".to_owned()),
        };
        let seen = [
            Spec::SecurityGroupRule(rule(list("pl-1"))),
            Spec::SecurityGroupRule(rule(Peer::Cidr("0.0.0.0/0".to_owned()))),
            Spec::Route(route("pl-2")),
            Spec::Route(route("0.0.0.0/0")),
        ];
        let observed = ObservedCluster { found: seen.map(found).into(), ..ObservedCluster::default() };
        let neighbour = ForeignSecurityGroup {
            name: String::new(),
            vpc: String::new(),
            tags: BTreeMap::new(),
            rules: BTreeMap::from([("sgr-1".to_owned(), rule(list("pl-3")))]),
        };
        let groups = ForeignGroups::from([("sg-2".to_owned(), neighbour)]);
        assert_eq!(referenced_lists(&observed, Some(&groups)), ["pl-1", "pl-2", "pl-3"].map(str::to_owned).into());
        assert_eq!(referenced_lists(&observed, None), ["pl-1", "pl-2"].map(str::to_owned).into());
    }
}
