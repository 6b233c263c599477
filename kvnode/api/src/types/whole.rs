//! Deserializes integers in requests, which some clients write as `3.0`.
//!
//! JSON has one number type, and JSON Schema counts `3.0` as an integer. A value too large for its field is rejected.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Number;

pub(super) fn deserialize_integer<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
    parse(&Number::deserialize(from)?)
}

/// Like [`deserialize_integer`], but also accepts `null`.
pub(super) fn deserialize_optional_integer<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    Option::<Number>::deserialize(from)?.as_ref().map(parse).transpose()
}

fn parse<T: TryFrom<u64>, E: Error>(number: &Number) -> Result<T, E> {
    let text = number.to_string();
    let integer: Option<u64> = text.strip_suffix(".0").unwrap_or(&text).parse().ok();
    let fits = integer.and_then(|integer| T::try_from(integer).ok());
    fits.ok_or_else(|| E::custom(format!("{text} is not a non-negative integer, or is too large")))
}

#[cfg(test)]
mod tests {
    use crate::types::{LeaseRequest, RingChangeRequest};

    #[test]
    fn integers_may_be_written_as_floats() {
        let seconds = |text: &str| {
            let read = serde_json::from_str(&format!(r#"{{"id":"a","holder":"b","seconds":{text}}}"#));
            read.map(|request: LeaseRequest| request.seconds).ok()
        };
        assert_eq!(["3", "3.0", "3e0", "0"].map(seconds), [Some(3), Some(3), Some(3), Some(0)]);
        assert_eq!(["3.5", "-1", "4294967296", "\"3\"", "null"].map(seconds), [None; 5]);
        let epoch = |text: &str| serde_json::from_str(text).map(|request: RingChangeRequest| request.epoch).ok();
        assert_eq!([r#"{"epoch":7.0}"#, r#"{"epoch":null}"#, "{}"].map(epoch), [Some(Some(7)), Some(None), Some(None)]);
    }
}
