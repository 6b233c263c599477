//! The revision of a cluster: a random id that `up` replaces whenever it applies a decision of the operator.
//!
//! A saved plan notes the revision that it was made at. While that plan is being applied, the revision is the plan's own
//! id. Any other value means that a later change has been applied, which the plan must not undo. A cluster in AWS has
//! its revision in the shared state; the others have it in the file that this module handles.

use certificates::write_private;

use crate::state::{self, ClusterDir, read_bounded};

const FILE: &str = "revision";
const MAX_FILE_BYTES: u64 = 1024;

pub(crate) fn generate() -> String {
    format!("{:032x}", rand::random::<u128>())
}

pub(crate) fn load(dir: &ClusterDir) -> Result<Option<String>, state::Error> {
    let bytes = read_bounded(&dir.root().join(FILE), MAX_FILE_BYTES)?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Saves `revision`. `None` keeps the current one.
pub(crate) fn save(dir: &ClusterDir, revision: Option<&str>) -> Result<(), state::Error> {
    let Some(revision) = revision else { return Ok(()) };
    Ok(write_private(&dir.root().join(FILE), revision.as_bytes())?)
}
