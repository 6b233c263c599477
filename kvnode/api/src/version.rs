//! Versions: fixed-width texts that sort as strings and increase with every write of a key, for use as fencing tokens.
//!
//! A version is a function of the ETag. Listing items and batch results therefore get their `version` field when they
//! are serialized, and the Rust types need no field for it.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::{BatchResult, ListItem};

/// The hexadecimal digits of each part of an ETag. Only a state inside a batch of updates has the last part.
const WIDTHS: [usize; 4] = [16, 16, 8, 2];

/// The version of an ETag with its quotes: 42 hexadecimal digits. `None` if kvstore did not issue the ETag.
#[must_use]
pub fn of_etag(etag: &str) -> Option<String> {
    let mut parts = etag.strip_prefix('"')?.strip_suffix('"')?.split('-');
    let all = [parts.next()?, parts.next()?, parts.next()?, parts.next().unwrap_or("0")];
    let mut version = String::with_capacity(WIDTHS.iter().sum());
    for (part, width) in all.into_iter().zip(WIDTHS) {
        if part.is_empty() || !part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return None;
        }
        version.push_str(&"0000000000000000"[..width.checked_sub(part.len())?]);
        version.push_str(part);
    }
    parts.next().is_none().then_some(version)
}

/// Implements the traits for a type that derives them with `remote = "Self"`.
macro_rules! with_version {
    ($name:ident, $fields:literal, $etag:expr) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                #[derive(Serialize)]
                struct Versioned<'a> {
                    #[serde(flatten, serialize_with = $fields)]
                    fields: &'a $name,
                    #[serde(skip_serializing_if = "Option::is_none")]
                    version: Option<String>,
                }
                let etag: fn(&Self) -> Option<&str> = $etag;
                Versioned { fields: self, version: etag(self).and_then(of_etag) }.serialize(serializer)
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
