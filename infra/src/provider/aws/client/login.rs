//! Keeps the sign-in region of an `aws login` session, which is the only region that renews it.
//!
//! The AWS CLI records the region in its cache file. aws-config 1.13.0 ignores it, and drops it when it saves a renewed
//! session. Version 1.13.4 keeps it, and makes this module unnecessary.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

const REGION_KEY: &str = "signInRegion";

#[derive(Debug, Clone)]
pub(super) struct LoginSession {
    cache_file: PathBuf,
    pub(super) region: String,
}

impl LoginSession {
    /// Returns `None` if the session has no cache file that names a region. The SDK reports an unusable file.
    pub(super) fn find(session_arn: &str) -> Option<Self> {
        let dir = match std::env::var_os("AWS_LOGIN_CACHE_DIRECTORY") {
            Some(dir) => PathBuf::from(dir),
            None => std::env::home_dir()?.join(".aws/login/cache"),
        };
        let cache_file = dir.join(format!("{}.json", hex::encode(Sha256::digest(session_arn.trim()))));
        let region = read_session(&cache_file).ok()?.get(REGION_KEY)?.as_str()?.to_owned();
        Some(Self { cache_file, region })
    }

    /// Puts the region back into the cache file if a renewal has dropped it.
    pub(super) fn restore_region(&self) -> io::Result<()> {
        let mut session = read_session(&self.cache_file)?;
        if session.contains_key(REGION_KEY) {
            return Ok(());
        }
        session.insert(REGION_KEY.to_owned(), self.region.clone().into());

        // The AWS CLI may read the file at any time, so it is replaced in one step.
        let temporary = self.cache_file.with_extension(format!("kvctl-{}", std::process::id()));
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(&serde_json::to_vec(&session)?)?;
        fs::rename(temporary, &self.cache_file)
    }
}

fn read_session(path: &Path) -> io::Result<Map<String, Value>> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}
