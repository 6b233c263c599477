//! Decides what a `+` means in a key, a prefix or a bound in the query of a request for keys.
//!
//! Most URL libraries encode a space that way, but people type it for a plus sign, and a wrong guess selects other keys.
//! So it is refused unless `plus=space` makes it a space. The target is rewritten before anything else reads it, so token
//! scopes and handlers see only `%20`.

use http::Uri;

use crate::api::problem::{ApiError, INVALID_QUERY};

const PARAMETER: &str = "plus=space";
const PARAMETERS_WITH_KEYS: [&str; 5] = ["key", "prefix", "start", "end", "delimiter"];

/// Removes the parameter and encodes each `+` of the query as a space, or else refuses an ambiguous `+`.
pub(super) fn decode(uri: &mut Uri) -> Result<(), ApiError> {
    let Some(query) = uri.query().filter(|_| uri.path().starts_with("/v1/kv")) else { return Ok(()) };
    let pairs = query.split('&');
    if pairs.clone().any(|pair| pair == PARAMETER) {
        let others: Vec<&str> = pairs.filter(|pair| *pair != PARAMETER).collect();
        let target = format!("{}?{}", uri.path(), others.join("&").replace('+', "%20"));
        super::key_in_query::replace_target(uri, &target);
        return Ok(());
    }

    let mut parameters = pairs.filter_map(|pair| pair.split_once('='));
    match parameters.find(|(name, value)| value.contains('+') && PARAMETERS_WITH_KEYS.contains(name)) {
        Some((name, _)) => {
            Err(ApiError::new(INVALID_QUERY, format!("the + in {name} could be a space or a plus sign"))
                .with_hint("add plus=space if it is a space, or write %2B for a plus sign"))
        }
        None => Ok(()),
    }
}
