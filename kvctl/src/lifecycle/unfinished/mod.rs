//! What earlier commands have left unfinished in a cluster, as one value.
//!
//! A command marks its work in the cluster's directory before it begins, so a marker also shows work that is still
//! running. Only the lock would distinguish the two, and taking that could make another command fail. `admission` decides
//! from the value whether a command may proceed, and `notices` words it for `status`, `doctor` and dry runs.

mod admission;
mod markers;
mod notices;
mod roll_kind;

#[cfg(feature = "aws")]
pub(crate) use self::admission::repair_refusal;
pub(crate) use self::admission::{Admission, Operation, admit, admit_roll};
pub(crate) use self::markers::Unfinished;
pub(crate) use self::notices::UnfinishedReport;
#[cfg(feature = "aws")]
pub(crate) use self::roll_kind::RollKind;
