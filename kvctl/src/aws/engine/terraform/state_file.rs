//! Reads the resource addresses from Terraform's state file, which saves a run of `terraform state list`.
//!
//! Only format 4 is understood. Anything else, such as a state that OpenTofu has encrypted, is left to the tool.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

/// Size limit of a Terraform state in bytes, enough for hundreds of nodes.
pub(super) const MAX_STATE_BYTES: u64 = 64 * 1024 * 1024;
const KNOWN_FORMAT: u32 = 4;

#[derive(Deserialize)]
struct StateFile {
    version: u32,
    resources: Vec<ResourceBlock>,
}

#[derive(Deserialize)]
struct ResourceBlock {
    module: Option<String>,
    mode: String,
    #[serde(rename = "type")]
    kind: String,
    name: String,
    instances: Vec<ResourceInstance>,
}

#[derive(Deserialize)]
struct ResourceInstance {
    index_key: Option<Value>,
}

/// Returns the addresses as `terraform state list` spells them, or `None` if the format is unknown.
pub(super) fn addresses(bytes: &[u8]) -> Option<Vec<String>> {
    let state: StateFile = serde_json::from_slice(bytes).ok()?;
    if state.version != KNOWN_FORMAT {
        return None;
    }

    // A replaced object that awaits its deletion has the address of its successor.
    let mut addresses = BTreeSet::new();
    for ResourceBlock { module, mode, kind, name, instances } in state.resources {
        let module = module.map(|module| module + ".").unwrap_or_default();
        let mode = if mode == "data" { "data." } else { "" };
        for instance in instances {
            let index = instance.index_key.map(|key| format!("[{key}]")).unwrap_or_default();
            addresses.insert(format!("{module}{mode}{kind}.{name}{index}"));
        }
    }
    Some(addresses.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_their_module_mode_and_key() {
        let state = br#"{"version": 4, "resources": [
            {"mode": "data", "type": "aws_region", "name": "here", "instances": [{}]},
            {"module": "module.alb[\"main\"]", "mode": "managed", "type": "aws_acm_certificate", "name": "lb",
             "instances": [{"index_key": "a/b"}, {"index_key": "a/b", "deposed": "00000001"}]},
            {"module": "module.vpc", "mode": "managed", "type": "aws_vpc", "name": "main", "instances": [{"index_key": 0}]},
            {"module": "module.vpc", "mode": "managed", "type": "aws_route", "name": "none", "instances": []}
        ]}"#;
        let expected = [
            "data.aws_region.here",
            r#"module.alb["main"].aws_acm_certificate.lb["a/b"]"#,
            "module.vpc.aws_vpc.main[0]",
        ];
        assert_eq!(addresses(state).unwrap(), expected);
    }

    #[test]
    fn unknown_format_is_not_taken_for_an_empty_state() {
        for text in
            ["", r#"{"encrypted_data": "YQ==", "encryption_version": "v0"}"#, r#"{"version": 5, "resources": []}"#]
        {
            assert_eq!(addresses(text.as_bytes()), None, "{text}");
        }
    }
}
