//! Checks the `node_settings` of cluster.yaml, and converts them to and from a kvnode configuration file.
//!
//! Every provider rolls that file out as it does one from `rolling-restart --config`. Only its first line differs.

use std::path::Path;

use config::file::collect_settings;
use config::raw::{RawSettings, SettingLocation};

use super::shared_settings::NodeSettings;
use super::shared_settings::{self, PER_NODE_SETTINGS};
use crate::user_file;

/// The first line of a file with declared settings. It also keeps the file from being empty, which AWS would ignore.
const DECLARED_HEADER: &str = "# node_settings of cluster.yaml\n";
pub(crate) const MAX_CONFIG_BYTES: u64 = 256 * 1024;
const LOG_FILTER: &str = "log-filter";
/// The names of the setting that the key `engine` of cluster.yaml decides.
const ENGINE_SETTINGS: [&str; 2] = ["storage-engine", "engine"];
/// Settings that conflict with the addresses and certificates that kvctl gives a node.
const CONFLICTING_SETTINGS: [&str; 3] = ["advertise-address", "certificate-host", "client-dir"];

/// Describes what is wrong with a declared setting, if anything.
pub(crate) fn find_problem(name: &str, value: &str) -> Option<String> {
    if ENGINE_SETTINGS.contains(&name) {
        return Some("kvctl sets this; use the top-level key engine".to_owned());
    }
    if PER_NODE_SETTINGS.contains(&name) || CONFLICTING_SETTINGS.contains(&name) {
        return Some("kvctl decides this for each node; remove it".to_owned());
    }
    // Ansible would evaluate a template, and would escape other characters differently from a roll.
    let has_template = ["{{", "{%", "{#"].iter().any(|opening| value.contains(opening));
    if has_template || !value.chars().all(|letter| letter == ' ' || letter.is_ascii_graphic()) {
        return Some("use only printable ASCII, without {{, {% or {#".to_owned());
    }

    // Release 0.7.0 accepted any filter, and commands such as `down` must still read such a file.
    if name == LOG_FILTER && !value.is_empty() {
        return None;
    }

    let mut raw_settings = RawSettings::default();
    raw_settings.set("data-dir", vec!["unused".to_owned()], SettingLocation::Absent);
    let mut errors = Vec::new();
    collect_settings("", &format!("{} = {}", quote(name), quote(value)), &mut raw_settings, &mut errors);
    let errors = config::parse::parse(&raw_settings, errors).err()?;
    errors.into_iter().next().map(|error| error.problem)
}

/// Describes a setting that [`find_problem`] lets pass, although kvnode cannot start with it.
pub(crate) fn find_start_problem(name: &str, value: &str) -> Option<String> {
    config::log_filter::parse(value).err().filter(|_| name == LOG_FILTER)
}

/// Describes the values that kvnode accepts, but that are probably mistakes.
pub(crate) fn warnings(settings: &NodeSettings) -> Vec<String> {
    settings.get(LOG_FILTER).map(|filter| config::log_filter::warnings(filter)).unwrap_or_default()
}

/// JSON supplies the quotes and escapes, which TOML and YAML share.
pub(crate) fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Returns one line of TOML for each setting.
pub(crate) fn lines(settings: &NodeSettings) -> Vec<String> {
    settings.iter().map(|(name, value)| format!("{name} = {}", quote(value))).collect()
}

/// Returns the configuration file for declared settings.
pub(crate) fn render_declared(settings: &NodeSettings) -> String {
    lines(settings).into_iter().fold(DECLARED_HEADER.to_owned(), |text, line| text + &line + "\n")
}

/// Returns the settings in a node's configuration, without those that kvctl sets itself.
pub(crate) fn parse(text: &str) -> Result<NodeSettings, String> {
    parse_named("kvnode.toml", text)
}

/// Like [`parse`], for a file.
pub(crate) fn read(path: &Path) -> Result<NodeSettings, String> {
    parse_named(&path.to_string_lossy(), &read_text(path)?)
}

fn parse_named(file: &str, text: &str) -> Result<NodeSettings, String> {
    let parsed = shared_settings::parse(file, text);
    let mut values = parsed.map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))?;
    values.retain(|name, _| !ENGINE_SETTINGS.contains(&name.as_str()));
    Ok(values)
}

/// Whether [`render_declared`] has written the file.
pub(crate) fn is_declared(path: &Path) -> bool {
    read_text(path).is_ok_and(|text| text.starts_with(DECLARED_HEADER))
}

fn read_text(path: &Path) -> Result<String, String> {
    user_file::read(path, MAX_CONFIG_BYTES).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use config::flags::SETTINGS;

    use super::*;

    #[test]
    fn only_settings_that_kvctl_leaves_alone_can_be_declared() {
        let is_owned = |name: &str| find_problem(name, "").is_some_and(|problem| problem.starts_with("kvctl "));
        let free: Vec<&str> = SETTINGS.iter().map(|(name, _)| *name).filter(|name| !is_owned(name)).collect();
        insta::assert_snapshot!(free.join(" "), @"trusted-proxy cache-size disk-floor hint-size hint-age max-value-size max-connections max-in-flight worker-threads drain-timeout log-filter");

        let schema: serde_json::Value = serde_json::from_str(&infra::spec::schema()).expect("JSON");
        let in_schema = schema["allOf"][0]["then"]["properties"]["node_settings"]["properties"].as_object();
        let in_schema: BTreeSet<&str> = in_schema.expect("listed").keys().map(String::as_str).collect();
        assert_eq!(in_schema, BTreeSet::from_iter(free), "the schema of cluster.yaml lists other settings");
    }

    #[test]
    fn wrong_names_and_values_are_described() {
        assert_eq!(find_problem("cache-size", "512MiB"), None);
        assert_eq!(find_problem("trusted-proxy", "10.0.0.0/8,192.0.2.1"), None);
        for (name, value, expected) in [
            ("cache_size", "512MiB", "did you mean cache-size?"),
            ("max-connections", "many", "expected a whole number"),
            ("hint-age", "", "must not be empty"),
            ("a = 1\nb", "1", "no such setting"),
            ("log-filter", "{{ lookup('env') }}", "only printable ASCII"),
            ("engine", "fjall", "top-level key engine"),
        ] {
            let problem = find_problem(name, value).unwrap_or_default();
            assert!(problem.contains(expected), "{name}: {problem}");
        }
    }

    #[test]
    fn any_text_survives_the_file() {
        for value in ["plain", "a \"b\" \\ 'c'", "line\nname = \"z\"", "${x} {{ y }} %{z} 名前"] {
            let settings = NodeSettings::from([("log-filter".to_owned(), value.to_owned())]);
            assert_eq!(parse(&render_declared(&settings)), Ok(settings));
        }
    }

    #[test]
    fn value_in_another_encoding_is_refused_instead_of_changed() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, b"log-filter = \"zo\xeb=debug\"\n").expect("written");
        let refusal = read(file.path()).expect_err("not UTF-8");
        assert!(refusal.contains("line 1 is not UTF-8"), "{refusal}");
    }
}
