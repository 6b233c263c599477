//! Reads the parameters that change the shape of a listing's response: `delimiter` and `count`.
//!
//! The other parameters are handed back unread.

use protocol::key::Key;

use crate::api::handlers::query::{QueryError, for_each_parameter, invalid_value, parse_bytes, parse_flag};

const PARAMETERS: &[&str] = &["delimiter", "count"];
/// Parameters that describe a page, which a count does not have.
const NOT_WITH_COUNT: [&str; 4] = ["delimiter", "limit", "values", "form"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ListingShape {
    Keys,
    Delimited(Delimiter),
    Count,
}

/// A listing's delimiter, which groups keys into common prefixes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Delimiter {
    /// The delimiter's bytes; never empty.
    pub(super) bytes: Vec<u8>,
    /// The length of the listing's prefix. The delimiter is searched for only after it.
    pub(super) prefix_len: usize,
}

impl Delimiter {
    /// The key up to and including its first delimiter after the prefix, if it has one.
    pub(super) fn common_prefix<'a>(&self, key: &'a Key) -> Option<&'a [u8]> {
        let at =
            key.as_bytes().get(self.prefix_len..)?.windows(self.bytes.len()).position(|part| part == self.bytes)?;
        Some(&key.as_bytes()[..self.prefix_len + at + self.bytes.len()])
    }
}

impl ListingShape {
    /// Returns the shape, and the query string without `delimiter` and `count`.
    pub(super) fn parse(query: &str) -> Result<(Self, String), QueryError> {
        fn split(pair: &str) -> (&str, &str) {
            pair.split_once('=').unwrap_or((pair, ""))
        }
        let value_of =
            |wanted: &str| query.split('&').map(split).find(|(name, _)| *name == wanted).map(|(_, value)| value);
        let (shape_pairs, others): (Vec<&str>, Vec<&str>) =
            query.split('&').partition(|pair| PARAMETERS.contains(&split(pair).0));

        let mut shape = Self::Keys;
        for_each_parameter(&shape_pairs.join("&"), PARAMETERS, |name, value| {
            if name == "delimiter" {
                let bytes = parse_bytes(name, value)?;
                if !(1..=Key::MAX_BYTES).contains(&bytes.len()) {
                    return Err(invalid_value(name, value, "1 to 1024 bytes long"));
                }
                // The delimiter is searched for only in the part of a key after the listing's prefix.
                let prefix_len = parse_bytes("prefix", value_of("prefix").unwrap_or_default())?.len();
                shape = Self::Delimited(Delimiter { bytes, prefix_len });
            } else if name == "count" && parse_flag(name, value)? {
                for conflicting in NOT_WITH_COUNT {
                    if let Some(given) = value_of(conflicting) {
                        // The error reads "NAME=VALUE is not allowed with count".
                        return Err(invalid_value(conflicting, given, "allowed with count; remove one of them"));
                    }
                }
                shape = Self::Count;
            }
            Ok(())
        })?;

        Ok((shape, others.join("&")))
    }
}
