//! Finds the paths that Consul redirects: those with an empty segment, `.` or `..`, even if it is percent-encoded.
//!
//! Settings such as `/app/` work there only because of this, so the path must not be taken as a key.

use http::Uri;
use kvnode_api::key_text;

/// Returns the clean path with the query, or `None` if the path is clean.
pub(super) fn redirect_of(uri: &Uri) -> Option<String> {
    let path = key_text::decode(uri.path().strip_prefix('/')?.as_bytes()).ok()?;
    let mut segments = Vec::new();
    for segment in path.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    if path.ends_with(b"/") || segments == [b"v1", b"kv"] {
        segments.push(b"");
    }

    let clean = segments.join(&b'/');
    let query = || uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    (clean != *path).then(|| format!("/{}{}", key_text::encode(&clean), query()))
}
