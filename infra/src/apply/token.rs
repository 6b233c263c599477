//! Client tokens, which make retried create calls idempotent.
//!
//! A token hashes the run's nonce, the resource key and all creation parameters with their references resolved. A retry
//! therefore has the same token, while other parameters or a later run get a new one that AWS cannot confuse with a
//! deleted resource. After a kill, the next run finds resources by their tags, and the planner deletes duplicates of
//! those that were not yet visible. Duplicate volumes are never deleted, so their tokens are constant within a lineage.

use std::fmt::Write as _;

use sha2::{Digest, Sha256};

use crate::provider::ResourceIds;
use crate::resource::DesiredResource;

/// Returns a client token of 32 hexadecimal digits. `generation` counts the replacements of `resource` in this run.
pub(super) fn client_token(nonce: &str, resource: &DesiredResource, ids: &ResourceIds, generation: u32) -> String {
    let mut text = format!("{nonce}\n{}\n{}\n{generation}\n", resource.key, resource.name);
    for (key, value) in &resource.tags {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "tag {key}={value}");
    }
    // Includes fields that are never compared (image, user data). Sets and maps are ordered, so the text is stable.
    text.push_str(&serde_json::to_string(&resource.spec).unwrap_or_default());
    for reference in resource.spec.references() {
        let id = reference.key().and_then(|key| ids.get(key));
        let _ = writeln!(text, "{reference}={}", id.map_or("", String::as_str));
    }

    let token_bytes: usize = 16;
    hex::encode(&Sha256::digest(text.as_bytes())[..token_bytes])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::{Kind, NatGateway, ResourceKey, Spec, Tags};

    fn gateway(address: &str) -> DesiredResource {
        let spec = Spec::NatGateway(NatGateway {
            subnet: ResourceKey::new(Kind::Subnet, "public-a").into(),
            address: ResourceKey::new(Kind::ElasticIp, address).into(),
        });
        DesiredResource {
            key: ResourceKey::new(Kind::NatGateway, "a"),
            name: "nat".to_owned(),
            tags: Tags::new(),
            spec,
            needs: Vec::new(),
        }
    }

    fn ids(address: &str) -> ResourceIds {
        [(ResourceKey::new(Kind::Subnet, "public-a"), "subnet-1"), (ResourceKey::new(Kind::ElasticIp, "a"), address)]
            .map(|(key, id)| (key, id.to_owned()))
            .into()
    }

    #[test]
    fn token_depends_on_every_input() {
        let first = client_token("run", &gateway("a"), &ids("eip-1"), 0);
        assert_eq!(first.len(), 32);
        assert_eq!(first, client_token("run", &gateway("a"), &ids("eip-1"), 0));
        let others = [
            client_token("next run", &gateway("a"), &ids("eip-1"), 0),
            client_token("run", &gateway("b"), &ids("eip-1"), 0),
            client_token("run", &gateway("a"), &ids("eip-2"), 0),
            client_token("run", &gateway("a"), &ids("eip-1"), 1),
        ];
        for other in others {
            assert_ne!(other, first);
        }
    }
}
