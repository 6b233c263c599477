//! Lists the texts by which a cluster's report would reveal the values that Terraform marks as sensitive.
//!
//! Besides the strings and numbers themselves, these are the forms in which findings show a rule's ports.
//! `render::redaction` removes them.

use packets::{ICMP, ICMP_V6};
use serde_json::Value;

use super::document::{TerraformResource, has_mark, marks_below};
use super::filters::{normalize_protocol, read_number};
use crate::network::ProtocolPorts;
use crate::resource::PortRange;
use crate::verify::layers::groups::RuleTraffic;

/// Returns the texts that would reveal a resource's sensitive values. It walks the values together with Terraform's
/// marks, a tree of the same shape in which `true` means sensitive.
pub(super) fn texts_of(item: &TerraformResource) -> Vec<String> {
    let values = Value::Object(item.values.clone());
    let mut texts = Vec::new();
    let mut pending: Vec<(&Value, &Value)> = item.sensitive.iter().map(|marks| (&values, marks)).collect();
    while let Some((value, marks)) = pending.pop() {
        match value {
            Value::String(text) if *marks == true && !text.trim().is_empty() => texts.push(text.clone()),
            Value::Number(number) if *marks == true => texts.push(number.to_string()),
            Value::Array(children) => {
                pending.extend(
                    children.iter().enumerate().map(|(index, child)| (child, marks_below(marks, &index.to_string()))),
                );
            }
            Value::Object(children) => {
                texts.extend(port_texts(value, marks).into_iter().flatten());
                pending.extend(children.iter().map(|(name, child)| (child, marks_below(marks, name))));
            }
            _ => {}
        }
    }
    texts
}

/// For a rule with sensitive ports: both ends of its range, the ports beside them, and the name of an ICMP message.
fn port_texts(rule: &Value, marks: &Value) -> Option<Vec<String>> {
    let protocol = normalize_protocol(rule.get("ip_protocol").or_else(|| rule.get("protocol"))?.as_str()?);
    let is_icmp = protocol.starts_with("icmp");
    let [from_name, to_name] =
        if is_icmp && rule.get("icmp_type").is_some() { ["icmp_type", "icmp_code"] } else { ["from_port", "to_port"] };
    let range = PortRange { from: read_number(rule, from_name)?, to: read_number(rule, to_name)? };
    let is_all_traffic = protocol == "-1";
    let has_sensitive_port = has_mark(marks_below(marks, from_name)) || has_mark(marks_below(marks, to_name));
    if is_all_traffic || !has_sensitive_port {
        return None;
    }

    Some(range_texts(&protocol, range))
}

/// Returns the texts by which findings may show a range. For ICMP, `range` holds the type and the code.
fn range_texts(protocol: &str, range: PortRange) -> Vec<String> {
    let is_icmp = protocol.starts_with("icmp");
    // Only the port numbers are needed, so TCP also stands for UDP.
    let packets = if is_icmp { ProtocolPorts::Icmp(range) } else { ProtocolPorts::Tcp(range) };
    let no_remotes = Vec::new();
    let traffic = RuleTraffic::of_packets(packets, no_remotes);
    let first = *traffic.ports.start();
    let last = *traffic.ports.end();
    // A finding about the ports outside the range would reveal the range through its neighbours.
    let mut texts =
        [first.saturating_sub(1), first, last, last.saturating_add(1)].map(|port| port.to_string()).to_vec();
    if is_icmp {
        let number = if protocol == "icmp" { ICMP } else { ICMP_V6 };
        texts.push(RuleTraffic { protocols: number..=number, ..traffic }.to_string());
    }
    texts
}
