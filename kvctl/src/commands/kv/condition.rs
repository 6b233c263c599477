//! Conditions of `kvctl kv put` and `kvctl kv delete`: which there are, and what a script is told if one does not hold.
//!
//! Whether it holds is decided by the cluster.

use kvclient::{Changed, Receipt, When, WriteError};

use crate::error::CommandError;
use crate::exit_code::Exit;

/// The condition that the options name; none if they name none.
pub(super) fn when(create: bool, if_match: Option<&str>) -> Option<When> {
    match if_match {
        None => create.then_some(When::Absent),
        Some("*") => Some(When::Present),
        // Its quotes belong to an ETag, and shells take them away.
        Some(etag) if !etag.contains('"') => Some(When::Is(format!("\"{etag}\""))),
        Some(etag) => Some(When::Is(etag.to_owned())),
    }
}

/// The receipt, or exit 13 if the condition did not hold.
pub(super) fn receipt(changed: Changed) -> Result<Receipt, CommandError> {
    match changed {
        Changed::Done(receipt) => Ok(receipt),
        Changed::NotMet { etag } => Err(refused(etag)),
    }
}

/// The condition did not hold: the key has the value with this ETag, or none.
pub(super) fn refused(etag: Option<String>) -> CommandError {
    let refused = |message: &str| CommandError::new(Exit::Refused, message);
    match etag {
        None => refused("the key does not exist; nothing was changed"),
        Some(etag) => refused("the key exists and does not meet the condition; nothing was changed")
            .hint(format!("its current ETag is {etag}; read the key again before you retry")),
    }
}

/// The error of a write that the client has already retried.
pub(super) fn failed(error: WriteError) -> CommandError {
    match error {
        WriteError::NotApplied(error) | WriteError::Unknown(error) => error.into(),
        other => CommandError::failed(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etags_are_taken_with_and_without_their_quotes() {
        assert_eq!(when(false, None), None);
        assert_eq!(when(true, None), Some(When::Absent));
        assert_eq!(when(false, Some("*")), Some(When::Present));
        for text in ["1-a-0", "\"1-a-0\""] {
            assert_eq!(when(false, Some(text)), Some(When::Is("\"1-a-0\"".to_owned())));
        }
    }
}
