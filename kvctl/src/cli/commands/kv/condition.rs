//! The preconditions of `kvctl kv put` and `kvctl kv delete`, and the errors when one fails.
//!
//! The cluster evaluates the precondition.

use kvclient::{Changed, Precondition, Receipt};

use crate::error::CommandError;
use crate::exit_code::Exit;

/// Returns the precondition that the flags specify, if any.
pub(super) fn from_flags(create: bool, if_match: Option<&str>) -> Option<Precondition> {
    match if_match {
        Some(etag) => Some(from_if_match(etag)),
        None if create => Some(Precondition::Absent),
        None => None,
    }
}

/// Parses the value of `--if-match`.
pub(super) fn from_if_match(etag: &str) -> Precondition {
    match etag {
        "*" => Precondition::Present,
        // The quotes are part of an ETag, but shells strip them.
        _ if !etag.contains('"') => Precondition::Is(format!("\"{etag}\"")),
        _ => Precondition::Is(etag.to_owned()),
    }
}

/// The receipt, or exit 13 if the condition did not hold.
pub(super) fn require_receipt(changed: Changed) -> Result<Receipt, CommandError> {
    match changed {
        Changed::Done(receipt) => Ok(receipt),
        Changed::NotMet { etag } => Err(precondition_error(etag)),
    }
}

/// Returns the error for a failed precondition. `etag` is the current ETag, or `None` if the key is absent.
pub(super) fn precondition_error(etag: Option<String>) -> CommandError {
    let refused = |message: &str| CommandError::new(Exit::Refused, message);
    match etag {
        None => refused("the key does not exist; nothing was changed"),
        Some(etag) => refused("the key exists and does not meet the condition; nothing was changed")
            .hint(format!("its current ETag is {etag}; read the key again before you retry")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_quoted_and_unquoted_etags() {
        assert_eq!(from_flags(false, None), None);
        assert_eq!(from_flags(true, None), Some(Precondition::Absent));
        assert_eq!(from_flags(false, Some("*")), Some(Precondition::Present));
        for text in ["1-a-0", "\"1-a-0\""] {
            assert_eq!(from_flags(false, Some(text)), Some(Precondition::Is("\"1-a-0\"".to_owned())));
        }
    }
}
