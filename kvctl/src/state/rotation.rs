//! The file changes that rotate a cluster's CA and its gossip keyring.
//!
//! There is no journal: the secrets themselves show how far a rotation is, and each step ends with one atomic write. The
//! caller takes a step only when every node has the previous one, so any command may deliver these files at any time.

use std::path::{Path, PathBuf};

use certificates::{write_private, write_public};

use super::ClusterDir;
use super::secrets::{self, Error, ca_file, ca_key_file, read_text};

/// The progress of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CaPhase {
    Idle,
    /// The new CA exists, and the old one still signs. Clients must get the bundle of both.
    Trusting,
    /// The new CA signs, and both are trusted.
    Reissuing,
    /// Only the new CA is trusted, but some nodes may not know that yet.
    Retiring,
}

/// The new CA's certificate, which exists only during a rotation. No node's file has a second dot in its name.
fn next_ca_file(dir: &ClusterDir) -> PathBuf {
    dir.certificate_dir().join("ca.next.pem")
}

fn next_key_file(dir: &ClusterDir) -> PathBuf {
    dir.certificate_dir().join("ca.next-key.pem")
}

/// The CA file from before the latest rotation.
fn previous_ca_file(dir: &ClusterDir) -> PathBuf {
    dir.certificate_dir().join("ca.previous.pem")
}

fn read_required(path: &Path) -> Result<String, Error> {
    read_text(path)?.ok_or_else(|| Error::Lost { path: path.to_owned() })
}

/// Infers how far a CA rotation is. The new CA is first trusted, then signs the reissued certificates, and is finally
/// the only one trusted while the old CA retires.
pub(crate) fn ca_phase(dir: &ClusterDir) -> Result<CaPhase, Error> {
    let Some(new_ca) = read_text(&next_ca_file(dir))? else { return Ok(CaPhase::Idle) };
    let trusts_only_new_ca = read_required(&ca_file(dir))? == new_ca;
    if trusts_only_new_ca {
        return Ok(CaPhase::Retiring);
    }

    let signing_key = read_text(&ca_key_file(dir))?;
    let new_key = read_required(&next_key_file(dir))?;
    if signing_key == Some(new_key) { Ok(CaPhase::Reissuing) } else { Ok(CaPhase::Trusting) }
}

/// Returns the file with only the CA that signs.
pub(crate) fn issuer_file(dir: &ClusterDir) -> PathBuf {
    match ca_phase(dir) {
        Ok(CaPhase::Trusting) => previous_ca_file(dir),
        Ok(CaPhase::Reissuing) => next_ca_file(dir),
        _ => ca_file(dir),
    }
}

/// Returns the earlier CA files that a node may still have during a rotation: the old CA, and the bundle of both.
pub(crate) fn transitional_bundles(dir: &ClusterDir) -> Result<Option<[String; 2]>, Error> {
    let Some(next) = read_text(&next_ca_file(dir))? else { return Ok(None) };
    let previous = read_required(&previous_ca_file(dir))?;
    let both = format!("{}\n{next}", previous.trim_end());
    Ok(Some([previous, both]))
}

/// Creates the new CA, unless it exists, and adds it to the bundle. The old CA's key is not needed.
pub(crate) fn trust_new_ca(dir: &ClusterDir) -> Result<(), Error> {
    if ca_phase(dir)? == CaPhase::Idle {
        write_public(&previous_ca_file(dir), read_required(&ca_file(dir))?.as_bytes())?;
        secrets::create_ca(dir)?.issued().write(&next_ca_file(dir), &next_key_file(dir))?;
    }
    let [_old_ca, old_and_new_ca] =
        transitional_bundles(dir)?.ok_or_else(|| Error::Lost { path: next_ca_file(dir) })?;
    Ok(write_public(&ca_file(dir), old_and_new_ca.as_bytes())?)
}

/// Replaces the old CA's key, so that the new CA signs from now on.
pub(crate) fn sign_with_new_ca(dir: &ClusterDir) -> Result<(), Error> {
    Ok(write_private(&ca_key_file(dir), read_required(&next_key_file(dir))?.as_bytes())?)
}

pub(crate) fn distrust_old_ca(dir: &ClusterDir) -> Result<(), Error> {
    Ok(write_public(&ca_file(dir), read_required(&next_ca_file(dir))?.as_bytes())?)
}

pub(crate) fn end_ca_rotation(dir: &ClusterDir) -> Result<(), Error> {
    for path in [next_key_file(dir), next_ca_file(dir)].into_iter().filter(|path| path.exists()) {
        std::fs::remove_file(&path).map_err(|source| super::Error::Io { action: "remove", path, source })?;
    }
    Ok(())
}

/// Whether the keyring has more keys than a finished rotation leaves.
pub(crate) fn has_spare_gossip_keys(dir: &ClusterDir) -> bool {
    read_required(&dir.keyring_file()).is_ok_and(|text| text.split_ascii_whitespace().count() > 1)
}

/// Returns the three keyrings of a rotation: a new key is added, used, and left alone.
///
/// All nodes must have the current keyring. None then uses any but its first key, so the others are dropped. An
/// interrupted rotation thus simply starts over.
pub(crate) fn plan_keyrings(dir: &ClusterDir) -> Result<[String; 3], Error> {
    let current = read_required(&dir.keyring_file())?;
    let new = secrets::new_gossip_key()?;
    let old = current.split_ascii_whitespace().next().ok_or_else(|| Error::Lost { path: dir.keyring_file() })?;
    Ok([format!("{old}\n{new}"), format!("{new}{old}\n"), new])
}

pub(crate) fn write_keyring(dir: &ClusterDir, text: &str) -> Result<(), Error> {
    Ok(write_private(&dir.keyring_file(), text.as_bytes())?)
}
