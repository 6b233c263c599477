//! Associations between subnets and route tables, with ids like `subnet-1/rtbassoc-1`.
//!
//! AWS assigns a new association id whenever the table is replaced, so lookups use the subnet, which has at most one
//! association. A subnet without one uses the VPC's main table, which is not reported.

use aws_sdk_ec2::operation::associate_route_table::builders::AssociateRouteTableFluentBuilder;
use aws_sdk_ec2::operation::disassociate_route_table::builders::DisassociateRouteTableFluentBuilder;
use aws_sdk_ec2::types::{self, RouteTableAssociationStateCode};

use super::dry_run::{DryRun, probe};
use super::route_table::{self, DESCRIBE};
use super::tagged::{field_differs, observed_without_tags};
use super::tags::incomplete_response;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::{MAX_FILTER_VALUES, ResourceContext};
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Reference, RouteTableAssociation, Spec};

const CREATE: &str = "ec2:AssociateRouteTable";
const REPLACE: &str = "ec2:ReplaceRouteTableAssociation";
const DELETE: &str = "ec2:DisassociateRouteTable";
const BY_SUBNET: &str = "association.subnet-id";

/// Returns the associations of `tables` and of `subnets`, without duplicates.
pub(crate) async fn observe_associations(
    clients: &AwsClients,
    tables: &[types::RouteTable],
    subnets: &[String],
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = associations_of(tables);
    for chunk in subnets.chunks(MAX_FILTER_VALUES) {
        let filter = types::Filter::builder().name(BY_SUBNET).set_values(Some(chunk.to_vec())).build();
        let tables_of_subnets = route_table::list(clients, &[filter]).await?;
        // These tables may also be associated with subnets that the caller did not ask for.
        for association in associations_of(&tables_of_subnets) {
            let (subnet, _) = parse_id(&association.id);
            if subnets.iter().any(|requested| requested == subnet) {
                all.push(association);
            }
        }
    }
    all.sort_by(|a, b| a.id.cmp(&b.id));
    all.dedup_by(|a, b| a.id == b.id);
    Ok(all)
}

fn associations_of(tables: &[types::RouteTable]) -> Vec<ObservedResource> {
    let of_table = |table: &types::RouteTable| -> Vec<ObservedResource> {
        let id = table.route_table_id().unwrap_or_default().to_owned();
        table.associations().iter().filter_map(|association| to_observed(&id, association)).collect()
    };
    tables.iter().flat_map(of_table).collect()
}

/// Converts a subnet's association. Returns `None` for main, gateway and disassociated ones.
fn to_observed(table: &str, association: &types::RouteTableAssociation) -> Option<ObservedResource> {
    let subnet = association.subnet_id().filter(|subnet| !subnet.is_empty())?;
    let id = format!("{subnet}/{}", association.route_table_association_id()?);
    let spec = RouteTableAssociation {
        table: Reference::Id(association.route_table_id().unwrap_or(table).to_owned()),
        subnet: Reference::Id(subnet.to_owned()),
    };
    let condition = status_of(association);
    if condition == ResourceStatus::Gone {
        return None;
    }
    Some(observed_without_tags(id, Spec::RouteTableAssociation(spec), condition))
}

fn status_of(association: &types::RouteTableAssociation) -> ResourceStatus {
    let Some(reported) = association.association_state() else { return ResourceStatus::Ready };
    let reason = || reported.status_message().unwrap_or("failed").to_owned();
    match reported.state().map(RouteTableAssociationStateCode::as_str) {
        None | Some("associated") => ResourceStatus::Ready,
        Some("disassociated") => ResourceStatus::Gone,
        Some("disassociating") => ResourceStatus::Deleting { state: "disassociating".to_owned() },
        Some("failed") => ResourceStatus::Failed { reason: reason() },
        Some(state) => ResourceStatus::Pending { state: state.to_owned() },
    }
}

/// Splits an id into the subnet id and AWS's association id.
fn parse_id(id: &str) -> (&str, &str) {
    id.split_once('/').unwrap_or(("", id))
}

async fn list_by_subnet(clients: &AwsClients, subnet: &str) -> Result<Vec<ObservedResource>, CloudFailure> {
    observe_associations(clients, &[], &[subnet.to_owned()]).await
}

fn create_request(
    cx: ResourceContext<'_>,
    spec: &RouteTableAssociation,
) -> Result<AssociateRouteTableFluentBuilder, CloudFailure> {
    let table = cx.resolve(CREATE, &spec.table)?;
    let subnet = cx.resolve(CREATE, &spec.subnet)?;
    Ok(cx.clients.ec2.associate_route_table().route_table_id(table).subnet_id(subnet))
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &RouteTableAssociation,
    _token: &str,
) -> Result<String, CloudFailure> {
    let call = create_request(cx, spec)?.send();
    let response = cx.clients.call(CREATE, CallEffect::Create, call).await.map_err(classify_already_associated)?;
    let association_id =
        response.association_id.ok_or_else(|| incomplete_response(CREATE, "association id", FailureClass::Unknown))?;
    Ok(format!("{}/{association_id}", cx.resolve(CREATE, &spec.subnet)?))
}

/// Treats "already associated" as `Exists`, so that the engine adopts the association and corrects it.
fn classify_already_associated(failure: CloudFailure) -> CloudFailure {
    if failure.code == "Resource.AlreadyAssociated" {
        CloudFailure { class: FailureClass::Exists, ..failure }
    } else {
        failure
    }
}

/// Finds the subnet's association with any table. A subnet has at most one.
pub(crate) async fn find(cx: ResourceContext<'_>, spec: &RouteTableAssociation) -> Result<Vec<String>, CloudFailure> {
    let found = list_by_subnet(cx.clients, cx.resolve(DESCRIBE, &spec.subnet)?).await?;
    let is_active =
        |found: &ObservedResource| !matches!(found.condition, ResourceStatus::Deleting { .. } | ResourceStatus::Gone);
    Ok(found.into_iter().filter(is_active).map(|found| found.id).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &RouteTableAssociation,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    // `changes` is `None` if the association existed before kvctl tried to create it. It may then be with any table.
    let is_adopted = changes.is_none();
    let may_have_wrong_table = is_adopted || field_differs(changes, "table");
    if !may_have_wrong_table {
        return Ok(());
    }

    let table = cx.resolve(REPLACE, &spec.table)?;
    switch_table(cx.clients, id, table).await
}

/// Associates the subnet of association `id` with `table`, unless it already is.
async fn switch_table(clients: &AwsClients, id: &str, table: &str) -> Result<(), CloudFailure> {
    let (subnet, _) = parse_id(id);
    let current = list_by_subnet(clients, subnet).await?;
    let has_desired_table = current.iter().any(|found| match &found.spec {
        Spec::RouteTableAssociation(association) => association.table == Reference::Id(table.to_owned()),
        _ => false,
    });
    if has_desired_table {
        return Ok(());
    }

    // `id` may be out of date, because every replacement gives the association a new id.
    let current_id = current.first().map_or(id, |found| found.id.as_str());
    let (_, association_id) = parse_id(current_id);
    let call =
        clients.ec2.replace_route_table_association().association_id(association_id).route_table_id(table).send();
    clients.call(REPLACE, CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let found = list_by_subnet(clients, parse_id(id).0).await?;
    Ok(found.into_iter().next().map_or(ResourceStatus::Gone, |found| found.condition))
}

fn delete_request(clients: &AwsClients, id: &str) -> DisassociateRouteTableFluentBuilder {
    clients.ec2.disassociate_route_table().association_id(parse_id(id).1)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id).send();
    clients.call(DELETE, CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) fn may_create<'a>(
    cx: ResourceContext<'a>,
    spec: &RouteTableAssociation,
) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &RouteTableAssociation) -> Vec<DryRun<'a>> {
    vec![probe!(clients, DELETE, delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn association(state: &str) -> types::RouteTableAssociation {
        let state = types::RouteTableAssociationState::builder().state(state.into()).build();
        types::RouteTableAssociation::builder()
            .route_table_association_id("rtbassoc-1")
            .route_table_id("rtb-1")
            .subnet_id("subnet-1")
            .association_state(state)
            .build()
    }

    #[test]
    fn maps_states_to_status() {
        let text = |text: &str| text.to_owned();
        for (state, condition) in [
            ("associated", Some(ResourceStatus::Ready)),
            ("associating", Some(ResourceStatus::Pending { state: text("associating") })),
            ("disassociating", Some(ResourceStatus::Deleting { state: text("disassociating") })),
            ("disassociated", None),
            ("failed", Some(ResourceStatus::Failed { reason: text("failed") })),
        ] {
            let found = to_observed("rtb-1", &association(state));
            assert_eq!(found.as_ref().map(|found| found.condition.clone()), condition, "{state}");
            assert!(found.is_none_or(|found| found.id == "subnet-1/rtbassoc-1"));
        }
    }

    #[test]
    fn skips_main_and_gateway_associations() {
        let main = types::RouteTableAssociation::builder().main(true).route_table_association_id("rtbassoc-1").build();
        let gateway = types::RouteTableAssociation::builder().gateway_id("igw-1").build();
        for other in [main, gateway] {
            assert_eq!(to_observed("rtb-1", &other), None);
        }
    }
}
