//! Finds the text in which each number and boolean of a YAML document was written.
//!
//! The library's tree keeps only the value, so `1.10` would become `1.1`. But the library hands over the text of any
//! scalar if it is asked for a string. So the document is read again, and the tree says where to ask for one.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_yaml::Value;

use super::lines::{MAX_PATH_BYTES, join_path};

/// Returns the texts by path. `root` is the tree that was built from `text`.
pub(super) fn collect(text: &str, root: &Value) -> Result<BTreeMap<String, String>, serde_yaml::Error> {
    let mut texts = BTreeMap::new();
    let collector = TextCollector { value: root, path: String::new(), texts: &mut texts };
    collector.deserialize(serde_yaml::Deserializer::from_str(text))?;
    Ok(texts)
}

/// Reads one value again, and adds the texts within it to `texts`.
struct TextCollector<'a> {
    value: &'a Value,
    path: String,
    texts: &'a mut BTreeMap<String, String>,
}

impl<'de> DeserializeSeed<'de> for TextCollector<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        match self.value {
            _ if self.path.len() > MAX_PATH_BYTES => IgnoredAny::deserialize(deserializer).map(drop),
            Value::Number(_) | Value::Bool(_) => {
                self.texts.insert(self.path, String::deserialize(deserializer)?);
                Ok(())
            }
            Value::Sequence(_) => deserializer.deserialize_seq(self),
            Value::Mapping(_) => deserializer.deserialize_map(self),
            Value::Null | Value::String(_) | Value::Tagged(_) => IgnoredAny::deserialize(deserializer).map(drop),
        }
    }
}

impl<'de> Visitor<'de> for TextCollector<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or a mapping")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        for (index, value) in self.value.as_sequence().into_iter().flatten().enumerate() {
            let path = format!("{}[{index}]", self.path);
            items.next_element_seed(TextCollector { value, path, texts: self.texts })?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        // The tree keeps a mapping's entries in the order of the text.
        for (key, value) in self.value.as_mapping().into_iter().flatten() {
            entries.next_key::<IgnoredAny>()?;
            let path = join_path(&self.path, key.as_str().unwrap_or("?"));
            entries.next_value_seed(TextCollector { value, path, texts: self.texts })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::spec::{Specification, parse, parse_tokens, parse_with_node_settings};

    /// Returns what the parser makes of every place that takes free text, if each holds `value`.
    fn read_everywhere(layout: &str, value: &str) -> Vec<String> {
        let text = layout.replace("VALUE", value);
        let (specification, settings) = parse_with_node_settings(&text, |_, _| None).expect(&text);
        let Specification::Aws(network) = specification else { panic!("{text}") };

        let mut texts = vec![network.draft().tags["Release"].clone(), network.draft().waivers[0].reason.clone()];
        texts.extend(settings.expect("set").into_values());
        let token_texts =
            |token: &crate::spec::DeclaredToken| Ok([token.name.clone(), token.hashes.concat(), token.allow.concat()]);
        texts.extend(parse_tokens(&text, token_texts, |_| None).expect(&text).expect("set").concat());
        texts
    }

    #[test]
    fn number_or_boolean_keeps_its_text_wherever_it_stands() {
        let flow = "{provider: aws, tags: {Team: 1, Release: VALUE}, node_settings: {a: VALUE, b: [VALUE]},
            waivers: [{check: KV-TAG-001, resource: '*', reason: VALUE, until: 2030-01-31}],
            tokens: [{name: VALUE, hash: [VALUE], allow: [VALUE]}]}";
        let block = "provider: aws\ntags:\n  Release: VALUE # note\nnode_settings:\n  a:\n    VALUE\n  b:\n  - VALUE\n\
            waivers:\n- check: KV-TAG-001\n  resource: '*'\n  reason: VALUE\n  until: 2030-01-31\n\
            tokens:\n- name: VALUE\n  hash: VALUE\n  allow:\n  - VALUE\n";
        let aliases = "provider: aws\nnode_settings: {a: &one VALUE, b: &list [*one]}\ntags: {Release: *one}\n\
            waivers: [{check: KV-TAG-001, resource: '*', reason: *one, until: 2030-01-31}]\n\
            tokens: [{name: *one, hash: *list, allow: *list}]";
        let digits = "1".repeat(64);
        let values = "7 1.10 1. .5 007 1e3 1E+3 0x10 0o17 0b11 1_000 +1 -0 -0.0 .inf .NaN true True FALSE no 1:30";

        for layout in [flow, block, aliases] {
            for value in values.split(' ').chain([digits.as_str()]) {
                assert_eq!(read_everywhere(layout, value), [value; 7], "{layout}");
            }
        }
    }

    #[test]
    fn zone_may_be_named_by_a_number() {
        assert_eq!(parse("zones: [1, 0x10, {name: 1e3}]"), Ok(parse("zones: ['1', '0x10', '1e3']").expect("valid")));
    }

    #[test]
    fn number_that_is_read_as_one_may_have_any_notation() {
        assert_eq!(parse("partitions: 0x10"), Ok(parse("partitions: 16").expect("valid")));
    }

    #[test]
    fn false_does_not_become_the_name_of_something_optional() {
        for key in ["profile", "prometheus", "instance_profile"] {
            let error = parse(&format!("provider: aws\n{key}: false")).expect_err(key).to_string();
            assert!(error.contains("remove the key"), "{error}");
        }
    }
}
