//! Accepts `plus=space`, with which a `+` in the query of a request for keys is a space, as HTML forms encode it.
//!
//! Most URL libraries encode queries that way, but existing programs rely on `+` being a plus sign. The target is
//! rewritten before anything else reads it, so token scopes and handlers see only `%20`.

use http::Uri;

const PARAMETER: &str = "plus=space";

/// Explains a result that may be empty because a `+` was meant as a space.
pub(super) const HINT: &str = "a + in the query is a plus sign; a space is %20, or + with the parameter plus=space";

/// Removes the parameter, and encodes each `+` of the query as a space. Any other target stays as it is.
pub(super) fn decode_if_requested(uri: &mut Uri) {
    let pairs = uri.query().unwrap_or_default().split('&');
    let applies = pairs.clone().any(|pair| pair == PARAMETER) && uri.path().starts_with("/v1/kv");
    if !applies {
        return;
    }
    let others: Vec<&str> = pairs.filter(|pair| *pair != PARAMETER).collect();
    let target = format!("{}?{}", uri.path(), others.join("&").replace('+', "%20"));
    super::key_in_query::replace_target(uri, &target);
}
