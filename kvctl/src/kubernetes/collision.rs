//! Refuses a new store if the application that depends on it has an object with the name of one of the store's.
//!
//! Helm 4 would silently keep one of the two. A subchart cannot see its parent's objects, but Helm stores the whole
//! revision in a Secret before it runs the prepare Job. Without that Secret, the chart's guess is only a warning.

use std::collections::BTreeMap;
use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde::Deserialize;

use super::api::KubernetesApi;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// A Secret holds at most 1 MiB, and a revision rarely compresses to less than a tenth.
const MAX_REVISION_BYTES: u64 = 16 << 20;

#[derive(Deserialize)]
struct HelmRevision {
    /// All objects except hooks, as YAML documents.
    manifest: String,
}

/// If the chart suspects a name collision, looks for it in the manifest that Helm stored. Only warns if that manifest
/// cannot be read.
pub(super) async fn check(session: &Session, api: &KubernetesApi<'_>) -> Result<(), CommandError> {
    let Some(suspected) = &api.release.suspected_collision else { return Ok(()) };
    let secret = api.find_secret(&suspected.revision_secret).await?;
    let Some(revision) = secret.and_then(|secret| decode_revision(secret.text("release").ok()?)) else {
        session.ui.warn(format!("warning: the application may have objects with the store's name; {}", suspected.fix));
        return Ok(());
    };

    match find_collision(&revision.manifest, &api.release.namespace) {
        Some(object) => {
            Err(CommandError::new(Exit::Refused, format!("both the application and the store have the {object}"))
                .hint(format!("nothing was changed; {}", suspected.fix)))
        }
        None => Ok(()),
    }
}

fn decode_revision(text: &str) -> Option<HelmRevision> {
    let compressed = STANDARD.decode(text).ok()?;
    let json = GzDecoder::new(compressed.as_slice()).take(MAX_REVISION_BYTES);
    serde_json::from_reader(std::io::BufReader::new(json)).ok()
}

/// Returns the kind and name of an object of the store that the manifest has twice.
fn find_collision(manifest: &str, namespace: &str) -> Option<String> {
    let mut is_from_store_by_object: BTreeMap<String, bool> = BTreeMap::new();
    for object in manifest.split("\n---\n").filter_map(infra::spec::read_yaml) {
        let Some(description) = kind_and_name(&object, namespace) else { continue };
        let is_from_store = object["metadata"]["labels"]["app.kubernetes.io/name"] == "kvstore";
        if let Some(&earlier_is_from_store) = is_from_store_by_object.get(&description)
            && (is_from_store || earlier_is_from_store)
        {
            return Some(description);
        }
        is_from_store_by_object.insert(description, is_from_store);
    }
    None
}

/// Returns `KIND NAME`, or `None` if the object lacks either or names another namespace.
fn kind_and_name(object: &serde_json::Value, namespace: &str) -> Option<String> {
    let metadata = &object["metadata"];
    let (Some(kind), Some(name)) = (object["kind"].as_str(), metadata["name"].as_str()) else { return None };
    if metadata["namespace"].as_str().is_some_and(|other| other != namespace) {
        return None;
    }

    Some(format!("{kind} {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_kind_name_and_namespace_collide() {
        fn check(application: &str, expected: Option<&str>) {
            let store =
                "kind: Service\nmetadata: {name: shop, namespace: prod, labels: {app.kubernetes.io/name: kvstore}}";
            for manifest in
                [format!("---\n{store}\n---\n{application}\n"), format!("---\n{application}\n---\n{store}\n")]
            {
                assert_eq!(find_collision(&manifest, "prod").as_deref(), expected, "{application}");
            }
        }
        check("kind: Service\nmetadata:\n  name: \"shop\"", Some("Service shop"));
        check("kind: Service\nmetadata: {name: shop-web}", None);
        check("kind: Deployment\nmetadata: {name: shop}", None);
        check("kind: Service\nmetadata: {name: shop, namespace: other}", None);
        check("kind: Secret\nmetadata: {name: twice}\n---\nkind: Secret\nmetadata: {name: twice}", None);
        check("# only a comment", None);
    }
}
