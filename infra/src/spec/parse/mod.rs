//! Parses cluster.yaml: first the provider, then that provider's keys.
//!
//! Absent keys take their defaults. This module finds structural errors and each provider's model validates the values.
//! Both kinds of error are reported together.

mod aws;
mod hosts;
mod local;
mod node_settings;
mod policy;
mod tokens;
mod version;

use std::collections::BTreeMap;

pub use self::policy::{parse_policy, policy_warnings};
pub use self::tokens::{DeclaredToken, parse_tokens};
pub use self::version::parse_version;

use super::tree::{NO_LINE, OtherProviderKeys, YamlItem, YamlReader, YamlSection};
use super::{MAX_BYTES, SpecError, SpecProblem, Specification};
use crate::hosts::Hosts;
use crate::network::Network;
use crate::topology::{ApiCertificateSpec, CERTIFICATE_DAYS, Ports, StorageEngine, Topology};

/// The hint for keys that only the hosts provider has.
const HOSTS_PROVIDER_HINT: &str = "for machines that exist write provider: hosts";
const PORT_KEYS: [&str; 3] = ["api", "peer", "gossip"];

/// Reads a specification.
///
/// # Errors
/// All problems at once, each with its line.
pub fn parse(text: &str) -> Result<Specification, SpecError> {
    let mut reader = open_reader(text)?;
    node_settings::read(&mut reader);
    read_specification(reader)
}

/// Like [`parse`], and also returns `node_settings` if the file has that key. `check` describes what is wrong with a
/// setting's name or value.
///
/// # Errors
/// All problems at once, each with its line.
pub fn parse_with_node_settings(
    text: &str,
    check: impl Fn(&str, &str) -> Option<String>,
) -> Result<(Specification, Option<BTreeMap<String, String>>), SpecError> {
    // The settings get a reader of their own, because any problem makes a reader hold back those that may follow from it.
    let mut reader = open_reader(text)?;
    let specification = read_specification(reader.clone());

    let settings = node_settings::read(&mut reader);
    for (name, value) in settings.iter().flatten() {
        if let Some(problem) = check(name, value) {
            reader.add_problem(&format!("{}.{name}", node_settings::KEY), problem, "");
        }
    }
    match (specification, reader.finish(Ok(settings))) {
        (Ok(specification), Ok(settings)) => Ok((specification, settings)),
        (specification, settings) => Err(SpecError::merge(specification.err().into_iter().chain(settings.err()))),
    }
}

fn read_specification(mut reader: YamlReader) -> Result<Specification, SpecError> {
    if reader.peek("provider") == Some("aws") {
        let (draft, existing) = aws::read_spec(&mut reader);
        let network = reader.finish(Network::parse_with(draft, existing))?;
        return Ok(Specification::Aws(Box::new(network)));
    }
    if reader.peek("provider") == Some("hosts") {
        let (draft, setup) = hosts::read_spec(&mut reader);
        let hosts = reader.finish(Hosts::parse_with(draft, setup))?;
        return Ok(Specification::Hosts(Box::new(hosts)));
    }
    let draft = local::read_spec(&mut reader);
    reader.finish(Topology::parse(draft)).map(Specification::Local)
}

/// Whether a specification sets `nodes_per_zone` in vain, because every zone sets another number of `nodes`.
#[must_use]
pub fn overrides_nodes_per_zone(text: &str) -> bool {
    open_reader(text).is_ok_and(|reader| reader.is_overridden("nodes_per_zone", "zones", "nodes"))
}

fn open_reader(text: &str) -> Result<YamlReader, SpecError> {
    if text.len() > MAX_BYTES {
        let reason = format!("the file has {} bytes, at most {MAX_BYTES} are read", text.len());
        return Err(SpecError {
            problems: vec![SpecProblem { line: NO_LINE, path: String::new(), reason, fix: String::new() }],
        });
    }
    YamlReader::of(text)
}

fn read_ports(reader: &mut YamlReader, root: &YamlSection, default: Ports) -> Ports {
    let Some(section) = reader.section(root, "ports", &PORT_KEYS) else { return default };
    Ports {
        api: reader.number(&section, "api").unwrap_or(default.api),
        peer: reader.number(&section, "peer").unwrap_or(default.peer),
        gossip: reader.number(&section, "gossip").unwrap_or(default.gossip),
    }
}

fn read_certificate_days(reader: &mut YamlReader, root: &YamlSection) -> Option<u16> {
    let days = reader.number(root, "certificate_days")?;
    if !CERTIFICATE_DAYS.contains(&days) {
        let fix = format!("use {} to {}", CERTIFICATE_DAYS.start(), CERTIFICATE_DAYS.end());
        reader.add_problem("certificate_days", format!("{days} is out of range"), fix);
    }
    Some(days)
}

fn read_api_certificate(reader: &mut YamlReader, root: &YamlSection) -> Option<ApiCertificateSpec> {
    let keys = ["cert_file", "key_file"];
    let section = reader.section(root, "api_certificate", &keys)?;
    let [cert_file, key_file] = keys.map(|key| {
        let path = reader.text(&section, key).unwrap_or_default();
        // The path is used long after this command, and Ansible would evaluate a template in it.
        if !path.starts_with('/') || path.contains('{') {
            reader.add_problem(
                section.path(),
                format!("{key} is missing or invalid"),
                "use an absolute path without {",
            );
        }
        path
    });
    Some(ApiCertificateSpec { cert_file, key_file })
}

fn read_engine(reader: &mut YamlReader, root: &YamlSection) -> StorageEngine {
    let Some(word) = reader.optional_text(root, "engine") else { return StorageEngine::default() };
    let known = [StorageEngine::Sled, StorageEngine::Fjall].into_iter().find(|engine| engine.word() == word);
    known.unwrap_or_else(|| {
        let fix = if word == "terraform" { "that is a flag: --engine terraform" } else { "there are sled and fjall" };
        reader.add_problem("engine", format!("unknown storage engine {word}"), fix);
        StorageEngine::default()
    })
}

/// Returns the keys that are in `candidates` but not in `accepted`.
fn other_provider_keys<'a>(accepted: &[&str], candidates: &[&'a str]) -> Vec<&'a str> {
    candidates.iter().copied().filter(|key| !accepted.contains(key)).collect()
}
