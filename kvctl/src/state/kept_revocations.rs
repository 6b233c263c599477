//! Keeps a deleted cluster's revocations for a later cluster of that name, whose backup may still have the tokens.
//!
//! The file lies beside the cluster's directory. It has no token, and only the start of each revoked hash.

use std::path::PathBuf;

use certificates::write_private;
use kvnode_api::tokens::TokenRegistry;

use super::{ClusterDir, Error, read_bounded, secrets};

/// Saves the revocations of a directory that is about to be deleted. A missing or corrupt token file has none to save.
pub(super) fn save(dir: &ClusterDir) -> Result<(), Error> {
    let Ok(tokens) = secrets::read_token_file(dir) else { return Ok(()) };
    let revocations = tokens.registry().revocations().merged(&load(dir).unwrap_or_default());
    if revocations.is_empty() {
        return Ok(());
    }
    Ok(write_private(&file(dir), revocations.to_json().as_bytes())?)
}

/// Returns the revocations of the earlier clusters that had this directory.
pub(super) fn load(dir: &ClusterDir) -> Result<TokenRegistry, Error> {
    let path = file(dir);
    let Some(json) = read_bounded(&path, secrets::MAX_SECRET_BYTES)? else { return Ok(TokenRegistry::default()) };
    let parsed = serde_json::from_slice::<TokenRegistry>(&json);
    parsed.map(|kept| kept.revocations()).map_err(|error| Error::Io { action: "read", path, source: error.into() })
}

fn file(dir: &ClusterDir) -> PathBuf {
    let name = dir.root().file_name().unwrap_or_default().display();
    dir.root().with_file_name(format!(".revoked-in-{name}"))
}
