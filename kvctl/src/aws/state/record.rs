//! The document that holds a cluster's state and lock in S3, and the encryption of its secrets. It is pure.
//!
//! Read-only roles can read the document, so it holds secrets only as ciphertext. Their key is in Secrets Manager.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::XChaCha20Poly1305;
use chacha20poly1305::aead::{Aead, KeyInit};
use infra::network::{ExistingResources, NetworkSpec};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::context::AwsEngine;

/// How long a lock lasts unless its holder renews it. Expiry is checked against the operators' clocks.
pub(super) const LOCK_LIFETIME: Duration = Duration::from_secs(5 * 60);

/// The contents of files, by their path in the cluster's directory.
pub(super) type StateFiles = BTreeMap<String, String>;
pub(super) type DataKey = [u8; 32];

/// A cluster's state. Unknown fields are refused, because writing the document back would drop them.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StateRecord {
    /// Counts the writes. S3 derives the version tag from the content, so no two versions may be equal.
    pub(super) serial: u64,
    pub(super) lock: Option<StateLock>,
    pub(super) config: Option<ClusterConfig>,
    /// The digest of the secret files after their last change, even if they are not shared.
    pub(super) secrets_digest: Option<String>,
    /// The digest of a token list that has not reached every node yet.
    pub(super) undelivered_tokens: Option<String>,
    pub(super) secrets: Option<EncryptedSecrets>,
    /// The secrets that may exist in Secrets Manager. A name is listed before it is created, so none is left behind.
    pub(super) key_names: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StateLock {
    /// Identifies the state directory whose command took the lock.
    pub(super) owner: String,
    /// The user, machine, process and AWS identity, for messages.
    pub(super) holder: String,
    pub(super) since: String,
    /// Seconds since 1970.
    pub(super) expires_at: u64,
}

/// The part of the state that is not secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterConfig {
    pub(super) network: NetworkSpec,
    pub(super) existing: ExistingResources,
    pub(super) engine: AwsEngine,
    /// The load balancer's URL.
    pub(super) endpoint: Option<String>,
    pub(super) files: StateFiles,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EncryptedSecrets {
    /// The secret in Secrets Manager that holds the data key.
    pub(super) key_name: String,
    /// The KMS key of that secret, unless it is the account's default.
    pub(super) kms_key: Option<String>,
    /// The result of [`encrypt`].
    pub(super) data: String,
}

impl StateRecord {
    /// Returns the lock if it excludes `owner` at `now`, in seconds since 1970.
    pub(super) fn blocking_lock(&self, owner: &str, now: u64) -> Option<&StateLock> {
        self.lock.as_ref().filter(|lock| lock.owner != owner && now < lock.expires_at)
    }
}

/// Returns the SHA-256 of a value's JSON.
pub(super) fn digest(value: &impl Serialize) -> String {
    hex::encode(Sha256::digest(serde_json::to_vec(value).expect("invariant: plain structs serialize")))
}

/// Returns the nonce and the XChaCha20-Poly1305 ciphertext in base64. The nonce must be random.
pub(super) fn encrypt(files: &StateFiles, key: DataKey, nonce: [u8; 24]) -> String {
    let plain = serde_json::to_vec(files).expect("invariant: plain structs serialize");
    let encrypted = XChaCha20Poly1305::new(&key.into()).encrypt(&nonce.into(), plain.as_slice());
    STANDARD
        .encode([nonce.to_vec(), encrypted.expect("invariant: the files are far below the cipher's limit")].concat())
}

/// Returns `None` if the key is wrong or the data was altered.
pub(super) fn decrypt(data: &str, key: DataKey) -> Option<StateFiles> {
    let bytes = STANDARD.decode(data).ok()?;
    let (nonce, encrypted) = bytes.split_first_chunk::<24>()?;
    serde_json::from_slice(&XChaCha20Poly1305::new(&key.into()).decrypt(&(*nonce).into(), encrypted).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_needs_the_key_and_unaltered_data() {
        let files = StateFiles::from([("admin.token".to_owned(), "secret".to_owned())]);
        let data = encrypt(&files, [1; 32], [2; 24]);
        assert_eq!(decrypt(&data, [1; 32]), Some(files));
        assert_eq!(decrypt(&data, [3; 32]), None);
        for altered in [&data[..8], &data[4..], &data.replacen('A', "B", 1)] {
            assert_eq!(decrypt(altered, [1; 32]), None);
        }
    }

    #[test]
    fn lock_excludes_other_owners_until_it_expires() {
        let lock = StateLock { owner: "ann".to_owned(), holder: String::new(), since: String::new(), expires_at: 10 };
        let record = StateRecord { lock: Some(lock), ..StateRecord::default() };
        let blocked = [("bob", 9), ("bob", 10), ("ann", 9)].map(|(who, now)| record.blocking_lock(who, now).is_some());
        assert_eq!(blocked, [true, false, false]);
    }
}
