//! The JSON Schema of cluster.yaml, with which editors complete and check its keys.
//!
//! It is written in `schema.yaml`. The parser does not use it, so the tests below keep the two in step.

use serde_yaml::Value;

/// Returns the schema as JSON text, without references. Each item of `allOf` has one provider's keys in its `then`.
#[must_use]
pub fn schema() -> String {
    let mut schema: Value = serde_yaml::from_str(include_str!("schema.yaml")).expect("invariant: the schema is YAML");
    schema.apply_merge().expect("invariant: the schema merges only mappings");
    serde_json::to_string_pretty(&schema).expect("invariant: the schema's keys are strings")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Value, json};

    use crate::spec::{SpecProblem, parse, parse_tokens};

    /// A key that no mapping has, and that resembles no other.
    const UNKNOWN_KEY: &str = "xxxxxxxxxx";

    /// Returns the problems of a file that has only `value`, at a path such as `zones[0].name`.
    fn find_problems(provider: &str, path: &str, value: Value) -> Vec<SpecProblem> {
        let mut document = path.rsplit('.').fold(value, |inner, step| match step.strip_suffix("[0]") {
            Some(key) => json!({ key: [inner] }),
            None => json!({ step: inner }),
        });
        document["provider"] = provider.into();
        let text = document.to_string();
        let errors = [parse(&text).err(), parse_tokens(&text, |_| Ok(()), |_| None).err()];
        errors.into_iter().flatten().flat_map(|error| error.problems).collect()
    }

    /// Returns the paths that begin with `prefix`. The parser lists a mapping's keys when it meets an unknown one.
    fn list_parser_paths(provider: &str, prefix: &str) -> BTreeSet<String> {
        let probe = format!("{prefix}{UNKNOWN_KEY}");
        let problems = find_problems(provider, &probe, Value::Null);
        let keys = problems.iter().find(|it| it.path == probe).and_then(|it| it.fix.strip_prefix("keys: "));

        let mut paths = BTreeSet::new();
        for key in keys.into_iter().flat_map(|keys| keys.split(", ")) {
            paths.extend(list_parser_paths(provider, &format!("{prefix}{key}.")));
            paths.extend(list_parser_paths(provider, &format!("{prefix}{key}[0].")));
            paths.insert(format!("{prefix}{key}"));
        }
        paths
    }

    /// Returns the path and the schema of every key below `schema`.
    fn list_schema_keys(schema: &Value, prefix: &str) -> Vec<(String, Value)> {
        let Some(properties) = schema["properties"].as_object() else { return Vec::new() };
        assert_eq!(schema["additionalProperties"], false, "{prefix} accepts unknown keys");

        let mut keys = Vec::new();
        for (key, inner) in properties {
            keys.push((format!("{prefix}{key}"), inner.clone()));
            keys.extend(list_schema_keys(inner, &format!("{prefix}{key}.")));
            keys.extend(list_schema_keys(&inner["items"], &format!("{prefix}{key}[0].")));
        }
        keys
    }

    fn list_keys_by_provider() -> [(&'static str, Vec<(String, Value)>); 3] {
        let schema: Value = serde_json::from_str(&super::schema()).expect("JSON");
        ["local", "hosts", "aws"].map(|provider| {
            let mut branches = schema["allOf"].as_array().into_iter().flatten();
            let branch = branches.find(|it| it["if"]["properties"]["provider"]["const"] == provider).expect(provider);
            (provider, list_schema_keys(&branch["then"], ""))
        })
    }

    #[test]
    fn schema_describes_exactly_the_keys_of_the_parser() {
        for (provider, keys) in list_keys_by_provider() {
            for (path, key) in &keys {
                assert!(key["description"].as_str().is_some_and(|text| text.ends_with('.')), "{provider}: {path}");
            }

            // This crate does not know kvnode's settings, so a test in kvctl compares those.
            let in_schema = keys.into_iter().map(|(path, _)| path).filter(|path| !path.starts_with("node_settings."));
            let (in_schema, in_parser) = (in_schema.collect::<BTreeSet<_>>(), list_parser_paths(provider, ""));
            let differences: Vec<&String> = in_schema.symmetric_difference(&in_parser).collect();
            assert!(differences.is_empty(), "{provider}: only the parser or only schema.yaml has {differences:?}");
        }
    }
}
