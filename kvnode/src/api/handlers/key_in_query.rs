//! Accepts `/v1/kv/?key=KEY` as another spelling of `/v1/kv/KEY`.
//!
//! Load balancers normalise a path before they match their rules, so a key such as `../x` cannot pass them in the path.
//! The target is rewritten before anything else reads it: routing, token scopes and handlers see the path form only.

use http::Uri;

use super::action::KEY_PREFIX;

/// Moves the `key` parameter into the path if the path has no key. Any other target stays as it is.
pub(super) fn move_to_path(uri: &mut Uri) {
    if uri.path() != KEY_PREFIX {
        return;
    }
    let mut pairs: Vec<&str> = uri.query().unwrap_or_default().split('&').collect();
    let Some(position) = pairs.iter().position(|pair| pair.starts_with("key=")) else { return };
    // A query may contain `?`, which would end a path.
    let key = pairs.remove(position).replacen("key=", "", 1).replace('?', "%3F");
    let target = format!("{KEY_PREFIX}{key}?{}", pairs.join("&"));
    replace_target(uri, &target);
}

/// Replaces the path and the query, unless `target` is invalid.
pub(super) fn replace_target(uri: &mut Uri, target: &str) {
    let mut parts = uri.clone().into_parts();
    let Ok(target) = target.parse() else { return };
    parts.path_and_query = Some(target);
    if let Ok(rewritten) = Uri::from_parts(parts) {
        *uri = rewritten;
    }
}
