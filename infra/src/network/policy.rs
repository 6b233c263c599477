//! The `denied` rows and waivers for checking all security groups of an account, without a cluster.
//!
//! The rows have the keys of those in cluster.yaml, but may name any security group and IPv6 blocks.

use std::fmt;

use ipnet::IpNet;

use super::rules::ALL_ICMP_MESSAGES;
use super::spec::{DeniedSpec, ExceptionSpec, NetworkSpec};
use super::{ClusterGroup, Network, ProtocolPorts, Waiver, denied, waivers};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

pub(super) const INTERNET: &str = "internet";
/// Maximum number of exceptions in one row.
const MAX_EXCEPTIONS: usize = 100;

/// The forbidden traffic and waivers for `kvctl verify sg-rules --all-groups`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupPolicy {
    /// Traffic that no rule may allow.
    pub denied: Vec<DeniedRow>,
    /// Findings that are temporarily accepted.
    pub waivers: Vec<Waiver>,
}

/// Traffic that no rule may allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeniedRow {
    /// The source of the denied traffic.
    pub from: DeniedSource,
    /// Name, id or Terraform address of a security group; `*` for all.
    pub to: String,
    /// The protocol and ports of the denied traffic.
    pub packets: ProtocolPorts,
    /// The reason for denying the traffic, shown in findings.
    pub reason: String,
    /// The traffic that stays allowed.
    pub except: Vec<DeniedException>,
}

/// Traffic that a `denied` row does not forbid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeniedException {
    /// `None` for every sender.
    pub from: Option<DeniedSource>,
    /// `None` for every group of the row.
    pub to: Option<String>,
    pub packets: ProtocolPorts,
}

/// The traffic source that a `denied` row names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeniedSource {
    /// Every address in a CIDR block.
    Addresses(IpNet),
    /// The members of a security group, named as in [`DeniedRow::to`].
    Group(String),
    /// Every public address, in both families.
    Internet,
}

impl fmt::Display for DeniedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Addresses(block) => block.fmt(f),
            Self::Group(name) => f.write_str(name),
            Self::Internet => f.write_str(INTERNET),
        }
    }
}

impl GroupPolicy {
    /// Validates the `denied` rows and the waivers of a draft, and ignores the rest of it.
    ///
    /// # Errors
    /// Every row and waiver that is not valid.
    pub(crate) fn parse(draft: &NetworkSpec) -> Result<Self, Vec<ValidationError>> {
        let mut errors = Vec::new();
        let denied = denied::parse_rows(draft, &mut errors, parse_row).concat();
        let waivers = waivers::parse(draft, &mut errors);
        if errors.is_empty() { Ok(Self { denied, waivers }) } else { Err(errors) }
    }

    /// The policy in a cluster's specification, with its three groups under their names in AWS.
    #[must_use]
    pub(crate) fn of(network: &Network) -> Self {
        // A `Network` is already validated, so parsing its rows again yields no errors.
        let mut denied = denied::parse_rows(network.draft(), &mut Vec::new(), parse_row).concat();
        for row in &mut denied {
            for name in group_names_mut(row).into_iter().filter(|name| ClusterGroup::from_name(name).is_some()) {
                *name = network.name(&format!("sg-{name}"));
            }
        }
        Self { denied, waivers: network.waivers().to_vec() }
    }
}

/// Parses one row of the file into a [`DeniedRow`] for each port or range that it lists.
pub(super) fn parse_row(spec: &DeniedSpec, path: &str, errors: &mut Vec<ValidationError>) -> Option<Vec<DeniedRow>> {
    let mut refuse =
        |field: &str, reason: String, fix: &str| errors.push(validation_error(format!("{path}.{field}"), reason, fix));
    let from = parse_source(&spec.from, &mut refuse);
    if spec.to.is_empty() {
        refuse("to", "no security group is given".to_owned(), "write its name, id or Terraform address, or \"*\"");
    }
    let packets = denied::parse_packets(&spec.protocol, &spec.ports, &mut refuse);
    let reason = denied::parse_reason(spec, &mut refuse);
    if spec.except.len() > MAX_EXCEPTIONS {
        let reason = format!("found {} exceptions; the limit is {MAX_EXCEPTIONS}", spec.except.len());
        refuse("except", reason, "merge them into wider port or address ranges");
    }

    let except = parse_exceptions(spec, path, errors)?;
    let from = from?;
    let reason = reason?;
    let row_for = |packets| DeniedRow {
        from: from.clone(),
        to: spec.to.clone(),
        packets,
        reason: reason.clone(),
        except: except.clone(),
    };
    Some(packets?.into_iter().map(row_for).collect())
}

/// Parses a row's exceptions. Returns `None` if any is invalid, after recording the errors of all of them.
fn parse_exceptions(spec: &DeniedSpec, path: &str, errors: &mut Vec<ValidationError>) -> Option<Vec<DeniedException>> {
    let mut exceptions = Vec::new();
    let mut are_all_valid = true;
    for (index, exception) in spec.except.iter().enumerate() {
        match parse_exception(exception, &format!("{path}.except[{index}]"), errors) {
            Some(parsed) => exceptions.extend(parsed),
            None => are_all_valid = false,
        }
    }
    are_all_valid.then_some(exceptions)
}

fn parse_exception(
    spec: &ExceptionSpec,
    path: &str,
    errors: &mut Vec<ValidationError>,
) -> Option<Vec<DeniedException>> {
    if spec.from.is_empty() && spec.to.is_empty() && spec.protocol == "all" && spec.ports.is_empty() {
        errors.push(validation_error(path, "the exception allows everything", "give it ports, a protocol, from or to"));
        return None;
    }
    let mut refuse =
        |field: &str, reason: String, fix: &str| errors.push(validation_error(format!("{path}.{field}"), reason, fix));
    let has_source = !spec.from.is_empty();
    let from = if has_source { parse_source(&spec.from, &mut refuse) } else { None };
    let packets = match spec.protocol.as_str() {
        "icmp" if spec.ports.is_empty() => vec![ProtocolPorts::Icmp(ALL_ICMP_MESSAGES)],
        "icmp" => {
            refuse("ports", "ICMP has no ports".to_owned(), "remove ports");
            return None;
        }
        protocol => denied::parse_packets(protocol, &spec.ports, &mut refuse)?,
    };

    // The return for an invalid source comes after the ports are parsed, so that their errors are reported too.
    if has_source && from.is_none() {
        return None;
    }
    let to = (!spec.to.is_empty()).then(|| spec.to.clone());
    Some(packets.into_iter().map(|packets| DeniedException { from: from.clone(), to: to.clone(), packets }).collect())
}

/// Parses `from`: a CIDR block without host bits, `internet`, or a security group. Other text that looks like a block
/// is refused, so that a mistyped block is not taken for a group's name.
fn parse_source(text: &str, refuse: &mut dyn FnMut(&str, String, &str)) -> Option<DeniedSource> {
    let is_address_character = |letter: char| letter.is_ascii_hexdigit() || ".:/".contains(letter);
    let looks_like_block = text.contains(['.', ':']) && text.chars().all(is_address_character);
    match text.parse::<IpNet>() {
        Ok(block) if block.trunc() == block => Some(DeniedSource::Addresses(block)),
        _ if looks_like_block || text.is_empty() => {
            let reason = format!("{text:?} is neither a CIDR block nor a security group");
            refuse("from", reason, "write a block without host bits, such as 10.1.0.0/16 or ::/0");
            None
        }
        _ if text == INTERNET => Some(DeniedSource::Internet),
        _ => Some(DeniedSource::Group(text.to_owned())),
    }
}

/// Returns every group name in the sources and destinations of `row` and of its exceptions.
fn group_names_mut(row: &mut DeniedRow) -> Vec<&mut String> {
    let mut names = vec![&mut row.to];
    let mut sources = vec![&mut row.from];
    for exception in &mut row.except {
        names.extend(&mut exception.to);
        sources.extend(&mut exception.from);
    }
    for source in sources {
        if let DeniedSource::Group(name) = source {
            names.push(name);
        }
    }
    names
}
