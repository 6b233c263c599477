//! Versions: fixed-width texts that sort as strings and increase with every write of a key, for use as fencing tokens.
//!
//! A version is a function of the ETag. Listing items and batch results therefore get their `version` field when they
//! are serialized, and the Rust types need no field for it.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::{BatchResult, ListItem};

/// The width of each part of an ETag, in hexadecimal digits. Only an intermediate state within a batch of updates has
/// the fourth part.
const ETAG_PART_WIDTHS: [usize; 4] = [16, 16, 8, 2];
const VERSION_DIGITS: usize = ETAG_PART_WIDTHS[0] + ETAG_PART_WIDTHS[1] + ETAG_PART_WIDTHS[2] + ETAG_PART_WIDTHS[3];

/// Converts a quoted ETag to its version of 42 hexadecimal digits. Returns `None` if kvstore did not issue the ETag.
#[must_use]
pub fn of_etag(etag: &str) -> Option<String> {
    digits_from_etag(etag).and_then(|digits| String::from_utf8(digits.to_vec()).ok())
}

/// Like [`of_etag`], but without allocating, because a listing calls it for each key.
fn digits_from_etag(etag: &str) -> Option<[u8; VERSION_DIGITS]> {
    // An ETag is three or four hexadecimal numbers, joined by `-` and quoted. A missing fourth one counts as 0.
    let mut parts = etag.strip_prefix('"')?.strip_suffix('"')?.as_bytes().split(|byte| *byte == b'-');
    let fields = [parts.next()?, parts.next()?, parts.next()?, parts.next().unwrap_or(b"0")];

    // Each field is right-aligned in its width, and padded with zeros.
    let mut digits = [b'0'; VERSION_DIGITS];
    let mut end = 0;
    for (part, width) in fields.into_iter().zip(ETAG_PART_WIDTHS) {
        if !(1..=width).contains(&part.len()) {
            return None;
        }
        end += width;
        digits[end - part.len()..end].copy_from_slice(part);
    }

    // Without an early exit, this compiles to a few vector instructions.
    let is_hexadecimal =
        digits.iter().fold(true, |all, byte| all & (byte.is_ascii_digit() | (b'a'..=b'f').contains(byte)));
    (is_hexadecimal && parts.next().is_none()).then_some(digits)
}

/// Implements the serde traits with an added `version` field, for a type that derives them with `remote = "Self"`.
macro_rules! with_version {
    ($name:ident, $fields:literal, $etag:expr) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                #[derive(Serialize)]
                struct Versioned<'a> {
                    #[serde(flatten, serialize_with = $fields)]
                    fields: &'a $name,
                    #[serde(skip_serializing_if = "Option::is_none")]
                    version: Option<&'a str>,
                }
                let etag: fn(&Self) -> Option<&str> = $etag;
                let digits = etag(self).and_then(digits_from_etag);
                let version = digits.as_ref().and_then(|digits| str::from_utf8(digits).ok());
                Versioned { fields: self, version }.serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $name::deserialize(deserializer)
            }
        }
    };
}

with_version!(ListItem, "ListItem::serialize", |item| Some(item.etag.as_str()));
with_version!(BatchResult, "BatchResult::serialize", |result| result.etag.as_deref());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_one_width_and_sort_like_their_writes() {
        let etags = ["0-f-1", "9-ff-0", "9-ff-0-1", "9-ff-0-40", "9-ff-1", "9-ff-10", "9-100-0", "10-0-0"];
        let versions = etags.map(|etag| of_etag(&format!("\"{etag}\"")).expect("an ETag"));
        assert!(versions.iter().all(|version| version.len() == 42) && versions.is_sorted_by(|one, next| one < next));
        for bad in ["1-2-3", "W/\"1-2-3\"", "\"1-2\"", "\"1--3\"", "\"1-2-3-100\"", "\"1-2-3-4-5\"", "\"1-2-G\""] {
            assert_eq!(of_etag(bad), None, "{bad}");
        }
    }
}
