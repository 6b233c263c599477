//! Moves keys with a `.` or `..` segment from the path into the query.
//!
//! Load balancers decode and normalise a path before they match their rules, so `/v1/kv/..%2Fx` counts as `/v1/x` and
//! never reaches a node. No encoding prevents that, but a query is left alone.

const KEY_PREFIX: &str = "/v1/kv/";

/// Returns the request target with its key moved into the query, or `None` if the path is safe.
pub(super) fn rewrite_target(path_and_query: &str) -> Option<String> {
    let rest = path_and_query.strip_prefix(KEY_PREFIX)?;
    let key = rest.split('?').next()?;
    // `key_text::encode` escapes dots only in keys that have a dot segment.
    key.contains("%2E").then(|| format!("{KEY_PREFIX}?key={}", rest.replacen('?', "&", 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_with_dot_segments_move() {
        assert_eq!(rewrite_target("/v1/kv/%2E%2E%2Fx").as_deref(), Some("/v1/kv/?key=%2E%2E%2Fx"));
        assert_eq!(rewrite_target("/v1/kv/a%2F%2E?ttl=1ms").as_deref(), Some("/v1/kv/?key=a%2F%2E&ttl=1ms"));
        for safe in ["/v1/kv/a.b/c", "/v1/kv/%252E", "/v1/kv?prefix=%2E%2E%2F", "/v1/batch"] {
            assert_eq!(rewrite_target(safe), None, "{safe}");
        }
    }
}
