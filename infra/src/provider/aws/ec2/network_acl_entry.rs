//! Network ACL entries, identified by ACL, direction and number: `acl-1/in/100`.
//!
//! `network_acl` observes them, except for the implicit final deny. EC2 can only replace an entry as a whole.

use aws_sdk_ec2::operation::create_network_acl_entry::builders::CreateNetworkAclEntryFluentBuilder;
use aws_sdk_ec2::operation::delete_network_acl_entry::builders::DeleteNetworkAclEntryFluentBuilder;
use aws_sdk_ec2::types::{
    IcmpTypeCode, NetworkAcl as SdkAcl, NetworkAclEntry as SdkAclEntry, PortRange as Ports, RuleAction,
};

use super::dry_run::{DryRun, probe};
use super::network_acl::{self, DESCRIBE};
use super::tagged::observed_without_tags;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::{ResourceContext, not_found, ready_if_exists};
use crate::resource::{Direction, NetworkAclEntry, PortRange, Reference, Spec};
use crate::verify::snapshot::SnapshotAclEntry;

const CREATE: &str = "ec2:CreateNetworkAclEntry";
const DELETE: &str = "ec2:DeleteNetworkAclEntry";
const REPLACE: &str = "ec2:ReplaceNetworkAclEntry";
/// The highest assignable entry number. The implicit final deny is 32767.
const MAX_ENTRY_NUMBER: i32 = 32766;
// IP protocol numbers.
const ALL_PROTOCOLS: &str = "-1";
const ICMP: &str = "1";
const TCP: &str = "6";
const UDP: &str = "17";
const ICMPV6: &str = "58";
/// Matches any ICMP type and code.
const ANY_ICMP: PortRange = PortRange { from: -1, to: -1 };

/// Returns an ACL's entries, except the implicit final deny.
pub(crate) fn observed_entries(list: &SdkAcl) -> Vec<ObservedResource> {
    let acl = list.network_acl_id().unwrap_or_default();
    let specs = list.entries().iter().filter_map(|entry| to_spec(acl, entry));
    specs
        .map(|spec| observed_without_tags(format_id(acl, &spec), Spec::NetworkAclEntry(spec), ResourceStatus::Ready))
        .collect()
}

/// Converts any entry for verification, including the implicit final deny. Returns `None` if it is malformed.
pub(crate) fn to_snapshot_entry(entry: &SdkAclEntry) -> Option<SnapshotAclEntry> {
    let spec = parse_entry("", entry)?;
    let cidr = spec.cidr.parse().ok()?;
    let NetworkAclEntry { direction, number, allow, protocol, ports, .. } = spec;
    Some(SnapshotAclEntry { direction, number, allow, protocol, ports, cidr })
}

fn to_spec(acl: &str, entry: &SdkAclEntry) -> Option<NetworkAclEntry> {
    entry.rule_number().filter(|number| (1..=MAX_ENTRY_NUMBER).contains(number))?;
    parse_entry(acl, entry)
}

fn parse_entry(acl: &str, entry: &SdkAclEntry) -> Option<NetworkAclEntry> {
    let protocol = normalize_protocol(entry.protocol().unwrap_or(ALL_PROTOCOLS));
    let ports = match protocol {
        TCP | UDP => entry.port_range().and_then(|ports| Some(PortRange { from: ports.from()?, to: ports.to()? })),
        // ICMP has no ports, so the model stores the ICMP type in `from` and the code in `to`.
        ICMP | ICMPV6 => {
            let type_and_code =
                entry.icmp_type_code().and_then(|icmp| Some(PortRange { from: icmp.r#type()?, to: icmp.code()? }));
            Some(type_and_code.unwrap_or(ANY_ICMP))
        }
        _ => None,
    };

    Some(NetworkAclEntry {
        acl: Reference::Id(acl.to_owned()),
        direction: if entry.egress().unwrap_or_default() { Direction::Out } else { Direction::In },
        number: u16::try_from(entry.rule_number()?).ok()?,
        allow: entry.rule_action() == Some(&RuleAction::Allow),
        ports,
        protocol: protocol.to_owned(),
        cidr: entry.cidr_block().or(entry.ipv6_cidr_block()).unwrap_or_default().to_owned(),
    })
}

/// Normalises a protocol to its number. EC2 always returns numbers, but compatible endpoints may echo names.
fn normalize_protocol(reported: &str) -> &str {
    match reported {
        "tcp" => TCP,
        "udp" => UDP,
        "icmp" => ICMP,
        "icmpv6" => ICMPV6,
        "all" => ALL_PROTOCOLS,
        other => other,
    }
}

fn format_id(acl: &str, spec: &NetworkAclEntry) -> String {
    format!("{acl}/{}/{}", spec.direction, spec.number)
}

/// Parses an ACL entry's id into (ACL id, is egress, rule number).
fn parse_id(id: &str) -> Option<(&str, bool, i32)> {
    let mut parts = id.split('/');
    let acl = parts.next()?;
    let egress = match parts.next()? {
        "in" => false,
        "out" => true,
        _ => return None,
    };
    let number = parts.next()?.parse().ok()?;
    let has_extra_parts = parts.next().is_some();
    if has_extra_parts { None } else { Some((acl, egress, number)) }
}

/// Sets the parameters that `CreateNetworkAclEntry` and `ReplaceNetworkAclEntry` share.
macro_rules! with_entry_parameters {
    ($call:expr, $acl:expr, $spec:expr) => {{
        let spec = $spec;
        let call = $call
            .network_acl_id($acl)
            .rule_number(i32::from(spec.number))
            .egress(spec.direction == Direction::Out)
            .protocol(&spec.protocol)
            .rule_action(if spec.allow { RuleAction::Allow } else { RuleAction::Deny });
        let call = if spec.cidr.contains(':') { call.ipv6_cidr_block(&spec.cidr) } else { call.cidr_block(&spec.cidr) };
        match spec.protocol.as_str() {
            ICMP | ICMPV6 => call.icmp_type_code(icmp_type_code(spec.ports)),
            _ => call.set_port_range(spec.ports.map(port_range)),
        }
    }};
}

fn port_range(ports: PortRange) -> Ports {
    Ports::builder().from(ports.from).to(ports.to).build()
}

/// ICMP entries must have a type and a code; -1 means any.
fn icmp_type_code(ports: Option<PortRange>) -> IcmpTypeCode {
    let ports = ports.unwrap_or(ANY_ICMP);
    IcmpTypeCode::builder().r#type(ports.from).code(ports.to).build()
}

fn create_request(
    cx: ResourceContext<'_>,
    spec: &NetworkAclEntry,
) -> Result<CreateNetworkAclEntryFluentBuilder, CloudFailure> {
    let acl = cx.resolve(CREATE, &spec.acl)?;
    Ok(with_entry_parameters!(cx.clients.ec2.create_network_acl_entry(), acl, spec))
}

/// Creates the ACL entry. EC2 rejects a duplicate rule number.
pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &NetworkAclEntry,
    _token: &str,
) -> Result<String, CloudFailure> {
    let acl = cx.resolve(CREATE, &spec.acl)?;
    let call = create_request(cx, spec)?;
    cx.clients.call(CREATE, CallEffect::Idempotent, call.send()).await?;
    Ok(format_id(acl, spec))
}

/// Finds the entry by direction and number. The cluster owns the ACL, so a differing entry is adopted and corrected.
pub(crate) async fn find(cx: ResourceContext<'_>, spec: &NetworkAclEntry) -> Result<Vec<String>, CloudFailure> {
    let acl = cx.resolve(DESCRIBE, &spec.acl)?;
    let observed_acl = network_acl::find_by_id(cx.clients, acl).await?;
    let is_match = |entry: &SdkAclEntry| {
        to_spec(acl, entry).is_some_and(|seen| (seen.direction, seen.number) == (spec.direction, spec.number))
    };
    let exists = observed_acl.is_some_and(|observed| observed.entries().iter().any(is_match));
    Ok(if exists { vec![format_id(acl, spec)] } else { Vec::new() })
}

/// Replaces the whole ACL entry if it differs. `changes` is `None` if the entry existed before kvctl tried to create
/// it; it may then have any settings, so it is replaced too.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    _id: &str,
    spec: &NetworkAclEntry,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let is_unchanged = matches!(changes, Some([]));
    if is_unchanged {
        return Ok(());
    }
    let call =
        with_entry_parameters!(cx.clients.ec2.replace_network_acl_entry(), cx.resolve(REPLACE, &spec.acl)?, spec);
    cx.clients.call(REPLACE, CallEffect::Idempotent, call.send()).await.map(|_| ())
}

/// An entry is ready as soon as it exists.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let Some((acl, egress, number)) = parse_id(id) else { return Ok(ResourceStatus::Gone) };
    let list = network_acl::find_by_id(clients, acl).await?;
    let is_match = |entry: &&SdkAclEntry| entry.egress() == Some(egress) && entry.rule_number() == Some(number);
    Ok(ready_if_exists(list.as_ref().and_then(|list| list.entries().iter().find(is_match))))
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    clients.call(DELETE, CallEffect::Idempotent, delete_request(clients, id)?.send()).await.map(|_| ())
}

fn delete_request(clients: &AwsClients, id: &str) -> Result<DeleteNetworkAclEntryFluentBuilder, CloudFailure> {
    let (acl, egress, number) = parse_id(id).ok_or_else(|| not_found(DELETE, id))?;
    Ok(clients.ec2.delete_network_acl_entry().network_acl_id(acl).egress(egress).rule_number(number))
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &NetworkAclEntry) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &NetworkAclEntry) -> Vec<DryRun<'a>> {
    delete_request(clients, id).map(|call| probe!(clients, DELETE, call)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: i32, protocol: &str) -> aws_sdk_ec2::types::builders::NetworkAclEntryBuilder {
        let ports = port_range(PortRange { from: 8080, to: 8080 });
        SdkAclEntry::builder()
            .rule_number(number)
            .protocol(protocol)
            .egress(false)
            .rule_action(RuleAction::Allow)
            .cidr_block("0.0.0.0/0")
            .port_range(ports)
            .icmp_type_code(icmp_type_code(None))
    }

    #[test]
    fn converts_sdk_entries() {
        let range = |from, to| Some(PortRange { from, to });
        for (entry, id, protocol, ports, cidr) in [
            (entry(100, "6"), "acl-1/in/100", "6", range(8080, 8080), "0.0.0.0/0"),
            (entry(100, "udp"), "acl-1/in/100", "17", range(8080, 8080), "0.0.0.0/0"),
            (entry(32766, "1").egress(true), "acl-1/out/32766", "1", range(-1, -1), "0.0.0.0/0"),
            (entry(1, "-1").set_cidr_block(None).ipv6_cidr_block("::/0"), "acl-1/in/1", "-1", None, "::/0"),
        ] {
            let list = SdkAcl::builder().network_acl_id("acl-1").entries(entry.build()).build();
            let found = observed_entries(&list);
            let Spec::NetworkAclEntry(spec) = &found[0].spec else { panic!("{found:?}") };
            assert_eq!(found[0].id, id);
            assert_eq!((spec.protocol.as_str(), spec.ports, spec.cidr.as_str()), (protocol, ports, cidr));
            assert!(spec.allow);
        }
    }

    #[test]
    fn skips_implicit_deny_entry() {
        for number in [32767, 0, -1, 40_000] {
            let list = SdkAcl::builder().network_acl_id("acl-1").entries(entry(number, "6").build()).build();
            assert_eq!(observed_entries(&list), [], "{number}");
        }
    }

    #[test]
    fn ids_round_trip() {
        for (id, read) in [
            ("acl-1/in/100", Some(("acl-1", false, 100))),
            ("acl-1/out/1", Some(("acl-1", true, 1))),
            ("acl-1", None),
            ("acl-1/up/1", None),
            ("acl-1/in/x", None),
            ("acl-1/in/1/2", None),
        ] {
            assert_eq!(parse_id(id), read, "{id}");
        }
    }
}
