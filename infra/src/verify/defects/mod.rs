//! The defects that checks can find, as types, and the only place that turns them into text.
//!
//! A check returns a variant of its topic's type. The text is generated when the variant becomes a
//! [`Finding`](super::finding::Finding), and no later decision depends on it.

mod exposure;
mod groups;
mod machine;
mod network;
mod resources;

use std::fmt;

pub(super) use exposure::ExposureDefect;
pub(super) use groups::{GroupDefect, IntendedTraffic, RulesToRevoke};
pub(super) use machine::MachineDefect;
pub(super) use network::{AclDefect, NetworkDefect, PathDefect};
pub(super) use resources::ResourceDefect;

/// A deviation from the specification. `Display` gives the summary of its finding.
pub(super) trait Defect: fmt::Display {
    /// Whether this is an undetermined result rather than a failure.
    fn is_unknown(&self) -> bool {
        false
    }

    /// Describes the intended state, if the check's title is not specific enough.
    fn intended(&self) -> Option<String> {
        None
    }

    /// Describes the fix, if the check's general advice is not specific enough.
    fn fix(&self) -> Option<String> {
        None
    }
}

/// The reason why a check's result could not be determined.
#[derive(Debug, thiserror::Error)]
pub(super) enum UndeterminedReason<'a> {
    #[error("could not be determined: {action} was refused ({reason})")]
    Refused { action: &'a str, reason: &'a str },
    #[error("could not be determined: {reason}")]
    NotYet { reason: &'a str },
    /// A security group or a prefix list was denied, or is not in the input.
    #[error("could not be determined: {reason}")]
    Unread { reason: &'a str },
}

impl Defect for UndeterminedReason<'_> {
    fn is_unknown(&self) -> bool {
        true
    }

    fn fix(&self) -> Option<String> {
        Some(match self {
            Self::Refused { action, .. } => format!("allow {action}, then verify again"),
            Self::Unread { .. } => {
                "allow ec2:DescribeSecurityGroups and ec2:GetManagedPrefixListEntries for it, or stop using it"
                    .to_owned()
            }
            Self::NotYet { .. } => "verify again when it is known".to_owned(),
        })
    }
}

/// The first three items, and how many more there are.
pub(super) fn list_truncated<T: ToString>(items: &[T]) -> String {
    const NAMED: usize = 3;
    let named = join_with_commas(items.iter().take(NAMED).map(T::to_string));
    match items.len().saturating_sub(NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Joins items with commas.
fn join_with_commas<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
