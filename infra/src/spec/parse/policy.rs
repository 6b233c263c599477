//! Parses a policy file, and finds the empty values with which it would check less than its author meant.
//!
//! A template leaves such values behind if a variable is not set. Earlier releases accepted them, so they are warnings
//! rather than errors.

use serde_yaml::Value;

use super::{aws, open_reader};
use crate::network::{DeniedSpec, GroupPolicy, Network};
use crate::spec::SpecError;
use crate::spec::tree::YamlReader;

/// A key of an exception that is written without a value.
struct BlankKey {
    row: usize,
    exception: usize,
    key: &'static str,
}

impl BlankKey {
    /// An empty `from` or `to` matches nothing. Empty `ports` are the way to write `protocol: all` in full.
    fn is_from_or_to(&self) -> bool {
        self.key != "ports"
    }
}

/// Reads a file with only `denied` and `waivers`, or takes them from the specification of a cluster in AWS, which is
/// then returned too.
///
/// # Errors
/// All problems at once, each with its line.
pub fn parse_policy(text: &str) -> Result<(GroupPolicy, Option<Network>), SpecError> {
    let mut reader = open_reader(text)?;
    if is_cluster(&reader) {
        let (draft, existing) = aws::read_spec(&mut reader);
        let network = reader.finish(Network::parse_with(draft, existing))?;
        return Ok((GroupPolicy::of(&network), Some(network)));
    }

    let mut draft = aws::read_policy(&mut reader);
    let blank = blank_keys(&reader);

    // An exception with an empty `from` or `to` would exempt too much, so it is removed. Errors name exceptions by
    // position, so the first parse validates the file as written, and the second builds the policy.
    let policy = GroupPolicy::parse(&draft).and_then(|_| {
        remove_exceptions_with_blank_endpoints(&mut draft.denied, &blank);
        GroupPolicy::parse(&draft)
    });
    Ok((reader.finish(policy)?, None))
}

/// Removes each exception whose `from` or `to` is blank, because it would otherwise exempt every source or destination.
fn remove_exceptions_with_blank_endpoints(rows: &mut [DeniedSpec], blank: &[BlankKey]) {
    for (row_index, denied) in rows.iter_mut().enumerate() {
        for (exception_index, exception) in std::mem::take(&mut denied.except).into_iter().enumerate() {
            let has_blank_endpoint =
                blank.iter().any(|key| key.row == row_index && key.exception == exception_index && key.is_from_or_to());
            if !has_blank_endpoint {
                denied.except.push(exception);
            }
        }
    }
}

/// Describes what is empty in a policy file, or in the `denied` rows of a cluster's specification.
#[must_use]
pub fn policy_warnings(text: &str) -> Vec<String> {
    // An unreadable file gets no warnings, because parsing it reports the error.
    let Ok(reader) = open_reader(text) else { return Vec::new() };
    if reader.document().as_mapping().is_none_or(serde_yaml::Mapping::is_empty) {
        return vec![
            "the file is empty, so no `denied` row is checked; if that is meant, write `denied: []`".to_owned(),
        ];
    }

    let describe = |blank: &BlankKey| {
        // A policy file drops an exception with an empty `from` or `to`. A cluster's specification keeps it, because
        // the cluster's own rules could otherwise contradict the row and stop `up`.
        let is_dropped = blank.is_from_or_to() && !is_cluster(&reader);
        let effect = if is_dropped { "is ignored" } else { "is not limited by it" };
        let BlankKey { row, exception, key } = blank;
        format!(
            "denied[{row}].except[{exception}].{key} is empty, so the exception {effect}; fill in or remove the key"
        )
    };
    blank_keys(&reader).iter().map(describe).collect()
}

fn is_cluster(reader: &YamlReader) -> bool {
    reader.peek("provider") == Some("aws")
}

/// Finds the `from`, `to` and `ports` keys that are present but empty in the exceptions of the `denied` rows.
fn blank_keys(reader: &YamlReader) -> Vec<BlankKey> {
    let mut found = Vec::new();
    for (row, row_yaml) in items(reader.document(), "denied").enumerate() {
        for (exception, exception_yaml) in items(row_yaml, "except").enumerate() {
            for key in ["from", "to", "ports"] {
                if exception_yaml.get(key).is_some_and(|value| value.is_null() || value.as_str() == Some("")) {
                    found.push(BlankKey { row, exception, key });
                }
            }
        }
    }
    found
}

fn items<'a>(parent: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    parent.get(key).and_then(Value::as_sequence).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_exceptions(exceptions: &str) -> String {
        format!("denied: [{{from: internet, to: '*', ports: 22, except: [{exceptions}], reason: audit}}]")
    }

    fn parse(text: &str) -> GroupPolicy {
        parse_policy(text).expect("a policy").0
    }

    #[test]
    fn list_of_ports_stands_for_one_entry_each() {
        let listed = with_exceptions("{ports: [80, 8000-8100]}");
        assert_eq!(parse(&listed), parse(&with_exceptions("{ports: 80}, {ports: 8000-8100}")));

        let row = |ports| format!("{{from: internet, to: web, ports: {ports}, reason: audit}}");
        let separate = format!("denied: [{}, {}]", row("22"), row("3389"));
        assert_eq!(parse(&format!("denied: [{}]", row("[22, 3389]"))), parse(&separate));
    }

    #[test]
    fn invalid_list_of_ports_is_one_error() {
        for ports in ["[]", "['']", "[80, null]", "[80, ssh]", "[[80]]", "'80,'", &format!("{:?}", [80; 21])] {
            let error = parse_policy(&with_exceptions(&format!("{{ports: {ports}}}"))).expect_err(ports);
            let paths: Vec<&str> = error.problems.iter().map(|one| one.path.as_str()).collect();
            assert_eq!(paths, ["denied[0].except[0].ports"], "{ports}");
        }
    }

    #[test]
    fn exception_with_an_empty_name_allows_nothing() {
        for key in ["from", "to"] {
            let text = with_exceptions(&format!("{{ports: 80}}, {{{key}: '', ports: 22}}"));
            assert_eq!(parse(&text), parse(&with_exceptions("{ports: 80}")));

            let warning = policy_warnings(&text).concat();
            assert!(warning.starts_with(&format!("denied[0].except[1].{key} is empty, so the exception is ignored")));
        }
    }

    #[test]
    fn cluster_with_an_empty_name_stays_valid_and_gets_a_warning() {
        let text = "provider: aws\nregion: eu-west-1\n\
            denied: [{from: internet, to: lb, except: [{from: '', ports: 1-65535}], reason: audit}]";
        assert_eq!(parse(text).denied[0].except.len(), 1);
        assert!(policy_warnings(text).concat().contains("is not limited by it"));
    }

    #[test]
    fn only_empty_files_and_values_get_a_warning() {
        for text in ["", "# denied: []\n", "---\n", "{}", &with_exceptions("{from: 10.0.0.0/8, ports: }")] {
            assert_eq!(policy_warnings(text).len(), 1, "{text:?}");
        }
        for text in ["denied: []", "waivers: []", &with_exceptions("{from: 10.0.0.0/8}")] {
            assert_eq!(policy_warnings(text), [""; 0], "{text:?}");
        }
    }
}
