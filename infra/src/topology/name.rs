//! Cluster, zone and node names. They are DNS labels, because they appear in directories, certificates and cloud tags.
//!
//! Each is a newtype with one fallible constructor. The rules match the daemon's, so it accepts every valid name.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The reason why a name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty, or longer than a DNS label.
    #[error("a {what} must have 1 to {max} characters, but this one has {length}")]
    Length {
        /// The kind of name, for example `zone name`.
        what: &'static str,
        max: usize,
        length: usize,
    },
    /// A character outside the allowed set or in the wrong place.
    #[error("a {what} may contain only a-z, 0-9 and inner '-'; found {found:?} at position {position}")]
    Character {
        /// The kind of name, for example `zone name`.
        what: &'static str,
        found: char,
        /// The 0-based index of the invalid character in the name.
        position: usize,
    },
}

fn check(text: &str, what: &'static str, max: usize) -> Result<(), NameError> {
    let length = text.chars().count();
    if length == 0 || length > max {
        return Err(NameError::Length { what, max, length });
    }
    for (position, found) in text.chars().enumerate() {
        let is_inner = position > 0 && position + 1 < length;
        let is_allowed = found.is_ascii_lowercase() || found.is_ascii_digit() || (found == '-' && is_inner);
        if !is_allowed {
            return Err(NameError::Character { what, found, position });
        }
    }
    Ok(())
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(String);

        impl $name {
            /// Maximum length of the name in characters.
            pub const MAX: usize = $max;
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = NameError;
            fn from_str(text: &str) -> Result<Self, NameError> {
                check(text, $what, $max)?;
                Ok(Self(text.to_owned()))
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

name!(
    /// Name of a cluster; shorter than a label, because cloud names add a prefix and a suffix to it.
    ClusterName,
    "cluster name",
    40
);
name!(
    /// The name of a failure domain. Its length limit leaves room to append a node's number.
    ZoneName,
    "zone name",
    56
);
name!(
    /// Name of a node.
    NodeName,
    "node name",
    63
);
