//! Reads `version`, the release that the nodes should run.
//!
//! It is not part of a specification, because earlier releases must still read the recorded one.

use super::open_reader;
use crate::spec::SpecError;

const KEY: &str = "version";

/// Returns the release that `version` names, such as `0.10.0`, or `None` without that key.
///
/// # Errors
/// The value is not three numbers. An empty value is an error too, because an unset template variable leaves one.
pub fn parse_version(text: &str) -> Result<Option<String>, SpecError> {
    let mut reader = open_reader(text)?;
    let version = reader.peek(KEY).filter(|version| is_release(version)).map(str::to_owned);
    if version.is_none() && reader.document().get(KEY).is_some() {
        reader.add_problem(KEY, "this is not a release number", "write three numbers and nothing else, such as 0.10.0");
    }
    reader.finish(Ok(version))
}

/// A number must have no sign or leading zero, so that the text equals the one that a node reports.
fn is_release(version: &str) -> bool {
    let is_number = |part: &str| part.parse::<u32>().is_ok_and(|number| number.to_string() == part);
    version.split('.').count() == 3 && version.split('.').all(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{parse, render};

    #[test]
    fn only_three_plain_numbers_are_a_version() {
        let (numbers, others) = (["0", "10"], ["", "v0", "01", "+1", "x", "0-rc1", "4294967296"]);
        let parts = [&numbers[..], &others].concat();
        let mut versions: Vec<Vec<&str>> = vec![Vec::new()];
        for _ in 0..4 {
            versions =
                versions.iter().flat_map(|start| parts.iter().map(|part| [&start[..], &[*part]].concat())).collect();
            for version in &versions {
                let text = version.join(".");
                let is_valid = version.len() == 3 && version.iter().all(|part| numbers.contains(part));

                let parsed = parse_version(&format!("replicas: 3\nversion: {text}\n"));

                let expected = if is_valid { Ok(Some(text.clone())) } else { Err(2) };
                assert_eq!(parsed.map_err(|error| error.problems[0].line), expected, "{text}");
            }
        }
        assert_eq!(parse_version("replicas: 3"), Ok(None));
    }

    #[test]
    fn version_is_no_part_of_any_specification() {
        let hosts = "provider: hosts\nreplicas: 1\naccept_zone_outage: true\nzones: [{name: a, hosts: [10.0.0.1]}]";
        for text in ["provider: local", "provider: aws", hosts] {
            let pinned = parse(&format!("{text}\nversion: 0.10.0")).expect("valid");
            assert!(!render(&pinned).contains("0.10.0"), "{text}");
            assert_eq!(Ok(pinned), parse(text));
        }
    }
}
