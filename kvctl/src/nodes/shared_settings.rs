//! Reads cluster-wide settings from a kvnode configuration file, and merges them into a host's configuration. Pure.
//!
//! The file cannot override what kvctl and the playbooks set, such as a node's name, addresses and paths. The same rule
//! applies to local clusters.

use std::collections::BTreeMap;

use config::file::collect_settings;
use config::flags::SETTINGS;
use config::raw::{ConfigError, RawSettings};
use infra::topology::StorageEngine;

/// The settings that `kvnode.toml.j2` writes for every node.
pub(crate) const PER_NODE_SETTINGS: [&str; 22] = [
    "name",
    "zone",
    "data-dir",
    "listen-api",
    "listen-peer",
    "listen-gossip",
    "advertise-api",
    "advertise-peer",
    "advertise-gossip",
    "join",
    "bootstrap",
    "replicas",
    "partitions",
    "ca-file",
    "cert-file",
    "key-file",
    "gossip-key-file",
    "tokens-file",
    "api-cert-file",
    "api-key-file",
    "log-format",
    "authentication",
];

/// The unparsed values of the kvnode settings that all nodes may share, by name.
pub(crate) type NodeSettings = BTreeMap<String, String>;

/// Reads the shared settings of a file.
///
/// # Errors
/// All errors in the file, each with its position.
pub(crate) fn parse(path: &str, text: &str) -> Result<NodeSettings, Vec<ConfigError>> {
    let mut raw_settings = RawSettings::default();
    let mut errors = Vec::new();
    collect_settings(path, text, &mut raw_settings, &mut errors);
    if !errors.is_empty() {
        return Err(errors);
    }

    let shared_names = SETTINGS.iter().map(|(name, _)| *name).filter(|name| !PER_NODE_SETTINGS.contains(name));
    let settings_in_file = shared_names.filter_map(|name| {
        let entries = &raw_settings.get(name)?.texts;
        // kvnode splits a list at its commas. An empty list sets nothing.
        (!entries.is_empty()).then(|| (name.to_owned(), entries.join(",")))
    });
    Ok(settings_in_file.collect())
}

/// Returns the settings of a file that [`parse`] leaves out, because each node has its own.
pub(crate) fn find_ignored(path: &str, text: &str) -> Vec<&'static str> {
    let mut raw_settings = RawSettings::default();
    collect_settings(path, text, &mut raw_settings, &mut Vec::new());
    PER_NODE_SETTINGS.into_iter().filter(|name| raw_settings.get(name).is_some()).collect()
}

/// Returns `settings` plus the storage engine that cluster.yaml names.
#[must_use]
pub(crate) fn with_engine(settings: &NodeSettings, engine: StorageEngine) -> NodeSettings {
    let mut all = settings.clone();
    all.extend(engine.setting().map(|engine| ("storage-engine".to_owned(), engine.to_owned())));
    all
}

/// Replaces the shared settings in a host's configuration, in the format that the playbook writes.
#[must_use]
pub(crate) fn merge(configuration: &str, settings: &NodeSettings) -> String {
    let mut lines: Vec<String> =
        configuration.lines().filter(|line| !sets_shared_setting(line)).map(str::to_owned).collect();
    // JSON supplies the quotes and escapes for the TOML string.
    let quote = |value: &String| serde_json::Value::from(value.as_str()).to_string();
    lines.extend(settings.iter().map(|(name, value)| format!("{name} = {}", quote(value))));
    lines.into_iter().map(|line| line + "\n").collect()
}

/// Whether a `name = value` line sets a cluster-wide setting.
fn sets_shared_setting(line: &str) -> bool {
    let name = line.split(" =").next().unwrap_or_default();
    SETTINGS.iter().any(|(known, _)| *known == name) && !PER_NODE_SETTINGS.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "# Written by Ansible.\nname = \"a1\"\njoin = [\"192.0.2.12:7946\"]\nlog-format = \"json\"\n";

    #[test]
    fn only_a_non_default_engine_is_written() {
        let merged = |engine| merge(HOST, &with_engine(&NodeSettings::new(), engine));
        assert_eq!(merged(StorageEngine::Sled), HOST);
        assert_eq!(merged(StorageEngine::Fjall), format!("{HOST}storage-engine = \"fjall\"\n"));
    }

    #[test]
    fn file_cannot_override_per_node_settings() {
        let settings = parse("x", "name = \"z9\"\ncache-size = \"1GiB\"\nmax-connections = 100\n").expect("good");
        let merged = merge(HOST, &settings);
        assert_eq!(merged, format!("{HOST}cache-size = \"1GiB\"\nmax-connections = \"100\"\n"));
        assert_eq!(merge(&merged, &settings), merged);
        assert_eq!(merge(&merged, &NodeSettings::new()), HOST);
    }

    #[test]
    fn list_keeps_all_its_entries() {
        let settings = parse("x", "trusted-proxy = [\"10.0.0.0/8\", \"192.0.2.1\"]\n").expect("good");
        assert_eq!(settings["trusted-proxy"], "10.0.0.0/8,192.0.2.1");
    }

    #[test]
    fn errors_include_their_positions() {
        let errors = parse("kv.toml", "cache-sice = \"1GiB\"\nzone = [1]\n").expect_err("wrong");
        let reported: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(reported.len(), 2);
        assert!(
            reported[0].starts_with("kv.toml:1:1: cache-sice: no such setting; did you mean cache-size?"),
            "{reported:?}"
        );
    }

    #[test]
    fn all_template_settings_are_per_node() {
        let template = include_str!("../../../playbooks/roles/kvnode/templates/kvnode.toml.j2");
        let written = template.lines().filter(|line| !line.starts_with('{')).filter_map(|line| line.split_once(" = "));
        for (name, _) in written {
            assert!(PER_NODE_SETTINGS.contains(&name), "{name}");
        }
    }
}
