//! Identifiers of nodes, clusters, zones, partitions and epochs.
//!
//! Each is a newtype, and parsing validates it. The caller supplies the bits of random ids; this module generates no
//! randomness.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// A string is not a valid id or name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// The text is empty or longer than its limit.
    #[error("{what} must have 1 to {max} characters, this has {length}")]
    Length {
        /// The kind of identifier, for example "node name".
        what: &'static str,
        /// Longest accepted length in characters.
        max: usize,
        length: usize,
    },
    /// A character outside the allowed set.
    #[error(
        "{what} may hold only a-z, 0-9 and '-', and must start and end with a letter or digit; found {found:?} at position {position}"
    )]
    Character {
        /// The kind of identifier.
        what: &'static str,
        found: char,
        /// The zero-based index of the invalid character.
        position: usize,
    },
    #[error("{what} must be 32 hexadecimal digits")]
    Hex {
        /// The kind of identifier.
        what: &'static str,
    },
}

macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(u128);

        impl $name {
            /// Wraps 128 bits that the caller drew at random.
            #[must_use]
            pub const fn from_bits(bits: u128) -> Self {
                Self(bits)
            }
            #[must_use]
            pub const fn bits(self) -> u128 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:032x})"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                let plain = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
                match u128::from_str_radix(text, 16) {
                    Ok(bits) if plain => Ok(Self(bits)),
                    _ => Err(IdError::Hex { what: $what }),
                }
            }
        }
    };
}

random_id!(
    /// A node's random id, generated once per data directory and kept in its store. Losing the directory yields a new
    /// id, so a node that lost acknowledged data never votes under its old id.
    NodeId,
    "node id"
);
random_id!(
    /// A cluster's random id, generated at bootstrap. Every ring epoch, peer handshake and gossip packet carries it.
    ClusterId,
    "cluster id"
);

macro_rules! label {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Longest accepted length in characters.
            pub const MAX: usize = $max;
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                parse_label(text, $what, $max).map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}

label!(
    /// A node's name, unique in its cluster: a DNS label, because certificates carry it.
    NodeName,
    "node name",
    63
);
label!(
    /// A node's failure domain, for example `a` or `us-east-1a`.
    ZoneName,
    "zone name",
    63
);

fn parse_label(text: &str, what: &'static str, max: usize) -> Result<Arc<str>, IdError> {
    let length = text.chars().count();
    if length == 0 || length > max {
        return Err(IdError::Length { what, max, length });
    }
    for (position, found) in text.chars().enumerate() {
        let is_first_or_last = position == 0 || position + 1 == length;
        let is_inner_hyphen = found == '-' && !is_first_or_last;
        let is_allowed = found.is_ascii_lowercase() || found.is_ascii_digit() || is_inner_hyphen;
        if !is_allowed {
            return Err(IdError::Character { what, found, position });
        }
    }
    Ok(Arc::from(text))
}

/// The zero-based index of one of the key space's fixed partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId(pub u16);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a ring epoch; the first is 1, 0 means "no ring yet".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct EpochNumber(pub u64);

impl fmt::Display for EpochNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_round_trip_and_invalid_names_fail() {
        for good in ["a", "a1", "node-7", "0", "us-east-1a"] {
            assert_eq!(good.parse::<NodeName>().map(|name| name.to_string()), Ok(good.to_owned()));
        }
        for (bad, position) in [("-a", 0), ("a-", 1), ("A", 0), ("a_b", 1), ("ä", 0), ("a.b", 1)] {
            match bad.parse::<NodeName>() {
                Err(IdError::Character { position: found, .. }) => assert_eq!(found, position, "{bad}"),
                other => panic!("{bad}: {other:?}"),
            }
        }
        assert!(matches!("".parse::<ZoneName>(), Err(IdError::Length { length: 0, .. })));
        assert!(matches!("a".repeat(64).parse::<ZoneName>(), Err(IdError::Length { length: 64, .. })));
    }

    #[test]
    fn random_ids_round_trip() {
        let id = NodeId::from_bits(0xabc);
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "abc", "+0000000000000000000000000000abc", "zz000000000000000000000000000abc"] {
            assert!(bad.parse::<NodeId>().is_err(), "{bad}");
        }
    }
}
