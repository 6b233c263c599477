//! Completes a cluster in an existing VPC with what only AWS knows: CIDR blocks and free addresses.
//!
//! `infra::network` makes the choices. Only `up` in a shared VPC changes anything here, to find free addresses.

use infra::network::{Network, NetworkSpec, VpcLayout};
use infra::provider::aws::{probe_addresses, vpc_layout};

use super::connection::{AwsConnection, AwsTarget};
use super::failure::{self, CommandStage};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::invalid_spec_error;
use crate::session::Session;

/// The caller's use of the node addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PlacementPurpose {
    /// Only read or delete; addresses that are known are not checked again.
    Inspect,
    /// The node addresses are only used to show a plan.
    Plan,
    /// The node addresses are used to launch instances.
    Apply,
    /// Apply a saved plan, which must not depend on a choice that could now come out differently.
    ApplySaved,
}

impl PlacementPurpose {
    pub(crate) const fn for_up(dry_run: bool, saved: bool) -> Self {
        match (dry_run, saved) {
            (true, _) => Self::Plan,
            (_, true) => Self::ApplySaved,
            _ => Self::Apply,
        }
    }
}

async fn fetch_vpc_layout(
    connected: &AwsConnection,
    network: &Network,
    vpc_id: &str,
) -> Result<VpcLayout, CommandError> {
    let read = Box::pin(vpc_layout(&connected.cloud, vpc_id, network.cluster(), &connected.desired)).await;
    let layout = read.map_err(|failure| failure::from_call(&failure, network, CommandStage::Untouched))?;
    layout.ok_or_else(|| {
        let message = format!(
            "{vpc_id} does not exist in {}, is not shared with this account, or is this cluster's own VPC",
            network.region()
        );
        CommandError::new(Exit::Refused, message).hint("nothing was changed; check the VPC ID and the region")
    })
}

/// Refuses a change of `vpc_id`. Nodes in two VPCs cannot form one cluster, so a move would replace them all at once.
fn refuse_other_vpc(target: &AwsTarget) -> Result<(), CommandError> {
    // A new cluster has no saved specification to compare with.
    let Ok(saved) = target.saved_network() else { return Ok(()) };
    if saved.vpc_id() == target.network.vpc_id() {
        return Ok(());
    }
    let [from, to] = [&saved, &target.network].map(|network| network.vpc_id().unwrap_or("a VPC of its own"));
    Err(CommandError::new(Exit::Refused, format!("cluster {} cannot move from {from} to {to}", target.name))
        .hint("nothing was changed; undo the change of `vpc_id`, or restore a backup into a new cluster"))
}

/// Returns `target` with the VPC's actual CIDR blocks and an address for every node.
///
/// # Errors
/// The VPC or a subnet cannot be used, the cluster is in another VPC, or AWS does not respond.
pub(crate) async fn place_in_vpc(
    session: &Session,
    target: AwsTarget,
    purpose: PlacementPurpose,
) -> Result<AwsTarget, CommandError> {
    let requested = &target.network;
    if purpose != PlacementPurpose::Inspect {
        refuse_other_vpc(&target)?;
    }
    // A cluster that gets a VPC of its own has nothing to look up.
    let Some(vpc_id) = requested.vpc_id() else { return Ok(target) };
    if purpose == PlacementPurpose::Inspect && requested.is_placed() {
        return Ok(target);
    }

    let connected = target.connect_without_binary(session).await?;
    let mut vpc = fetch_vpc_layout(&connected, requested, vpc_id).await?;
    if purpose == PlacementPurpose::Inspect {
        // An inspection launches nothing, so a taken address or a full subnet must not fail the placement.
        vpc.taken.clear();
        vpc.subnets.iter_mut().for_each(|subnet| subnet.free = u32::MAX);
    }
    let mut network = vpc.place(requested).map_err(|problems| invalid_spec_error(&problems))?;

    let (names, subnets) = nodes_without_fixed_address(&network, requested, &vpc);
    let are_all_addresses_fixed = names.is_empty();
    if are_all_addresses_fixed {
        return Ok(AwsTarget { network, ..target });
    }

    match purpose {
        // EC2 would pick other addresses than the provisional ones that were reviewed.
        PlacementPurpose::ApplySaved if vpc.is_shared => {
            let message = format!("in a shared VPC, a saved plan needs fixed addresses for {}", names.join(", "));
            return Err(CommandError::new(Exit::Refused, message).hint(
                "nothing was changed; set `addresses` in each zone of cluster.yaml and plan again, or leave --plan out",
            ));
        }
        PlacementPurpose::Plan if vpc.is_shared => session.ui.note(format!(
            "{vpc_id} is shared, so the addresses of new nodes are provisional until `up` asks EC2 for free ones"
        )),
        PlacementPurpose::Apply if vpc.is_shared => {
            let free = find_free_addresses(session, &target, &connected, vpc_id, &subnets).await?;

            // The second placement gives the nodes the addresses that EC2 has picked.
            vpc.nodes.extend(names.into_iter().zip(free));
            network = vpc.place(requested).map_err(|problems| invalid_spec_error(&problems))?;
        }
        PlacementPurpose::Inspect | PlacementPurpose::Plan | PlacementPurpose::Apply | PlacementPurpose::ApplySaved => {
        }
    }

    Ok(AwsTarget { network, ..target })
}

/// Asks EC2 for a free address in each of `subnets`, once the operator has confirmed. The interfaces of other accounts
/// are invisible in a shared VPC, so kvctl cannot pick one itself.
async fn find_free_addresses(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    vpc_id: &str,
    subnets: &[&str],
) -> Result<Vec<std::net::Ipv4Addr>, CommandError> {
    let requested = &target.network;
    let question = format!("To find free addresses, this creates and deletes network interfaces in {vpc_id}");
    session.ui.confirm(&question, target.name.as_str())?;
    let group_name = requested.name("sg-address-probe");
    let tags = requested.draft().tags.clone();
    let probe = probe_addresses(connected.cloud.clients(), requested.cluster(), vpc_id, &group_name, tags, subnets);
    let free = Box::pin(probe).await;
    free.map_err(|failure| failure::from_call(&failure, requested, failure::DURING_UP))
}

/// Returns the names and subnet ids of the nodes whose address in `placed` is only a proposal: no node has it yet, and
/// the specification does not list it.
fn nodes_without_fixed_address<'a>(
    placed: &'a Network,
    requested: &Network,
    vpc: &VpcLayout,
) -> (Vec<String>, Vec<&'a str>) {
    let is_fixed = |address: std::net::Ipv4Addr| {
        vpc.nodes.values().any(|assigned| *assigned == address)
            || requested.existing().zones.values().any(|zone| zone.addresses.contains(&address.to_string()))
    };
    let new_nodes = placed.nodes().iter().filter(|node| !is_fixed(node.address)).filter_map(|node| {
        let zone = placed.zones().iter().find(|zone| zone.name == node.zone)?;
        let (node_subnet, _balancer_subnet) = placed.subnet_ids(zone)?;
        Some((node.name.to_string(), node_subnet))
    });
    new_nodes.unzip()
}

/// Suggests an initial specification in an existing VPC, for `cluster init`. Unless `zones_are_fixed` because the user
/// named them, zones without a private subnet are replaced by others.
///
/// # Errors
/// The VPC does not exist or lacks private subnets, or AWS does not respond.
pub(crate) async fn suggest_network(
    session: &Session,
    network: &Network,
    vpc_id: &str,
    zones_are_fixed: bool,
) -> Result<Network, CommandError> {
    let connected = AwsTarget::unrecorded(session, network)?.connect_without_binary(session).await?;
    let draft = NetworkSpec { account: Some(connected.caller.account.clone()), ..network.draft().clone() };
    fetch_vpc_layout(&connected, network, vpc_id)
        .await?
        .suggest(draft, zones_are_fixed)
        .map_err(|problems| invalid_spec_error(&problems))
}
