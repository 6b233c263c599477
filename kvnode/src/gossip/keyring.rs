//! The cluster's gossip keys and packet encryption: XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03) with a random
//! 24-byte nonce, so that no node has to remember which nonces it used.
//!
//! An encrypted packet is `version | key id | nonce | ciphertext and tag`. The version, key id and a label are the
//! associated data. The first key encrypts and every key decrypts, so a rotation has three cluster-wide steps: install,
//! use, remove. Any holder of a key is fully trusted. No replay window is needed, because updates are ordered by
//! incarnation and acks are bound to an unguessable sequence number.
//! The same keys authenticate peer connections, through `peer::trust`.
//! It reads no files and checks no permissions; keys never show in `Debug` and errors never quote them.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::{Aead, AeadInOut, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use sha2::{Digest, Sha256};

/// The format version, which is the first byte of every encrypted packet.
const VERSION: u8 = 1;
/// Domain separation label that binds a ciphertext to its use as a gossip packet.
const LABEL: &[u8] = b"kvnode gossip packet v1";
/// Domain separation label that distinguishes key proofs from packets.
const PROOF_LABEL: &[u8] = b"kvnode peer key proof v1";
pub(crate) const NONCE_BYTES: usize = 24;
const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;
const TAG_BYTES: usize = 16;
const HEADER_BYTES: usize = 1 + ID_BYTES + NONCE_BYTES;
/// Encryption overhead per packet.
pub(crate) const ENCRYPTION_OVERHEAD_BYTES: usize = HEADER_BYTES + TAG_BYTES;
/// Maximum number of keys: the current, next and previous one, plus room for interrupted rotations.
pub(crate) const MAX_KEYS: usize = 8;

/// Proof of possession of a key: the authentication tag of an empty message under a nonce that both sides know.
pub(crate) type KeyProof = [u8; TAG_BYTES];

/// Identifies a key without revealing it: the first 8 bytes of its SHA-256.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct KeyId([u8; ID_BYTES]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A secret of 32 bytes that the caller drew at random.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct GossipKey([u8; KEY_BYTES]);

impl GossipKey {
    #[must_use]
    pub(crate) fn id(&self) -> KeyId {
        let mut id = [0; ID_BYTES];
        id.copy_from_slice(&Sha256::digest(self.0)[..ID_BYTES]);
        KeyId(id)
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GossipKey({})", self.id())
    }
}

/// A keyring file is invalid. Line numbers start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseError {
    #[error("the keyring is empty; it needs one base64 key of 32 bytes per line, and the first one encrypts")]
    Empty,
    #[error("line {line}: the keyring has more than {MAX_KEYS} keys; remove old ones")]
    TooMany { line: usize },
    #[error("line {line}: this is not the base64 of exactly 32 bytes")]
    NotAKey { line: usize },
    #[error("line {line}: duplicate key")]
    Twice { line: usize },
}

/// A packet could not be decrypted. The caller should drop and count it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OpenError {
    /// The packet is too short or has a different format version.
    #[error("not an encrypted gossip packet of version {VERSION}")]
    Malformed,
    /// The packet's key is not in the keyring.
    #[error("encrypted with a key that is not installed here")]
    UnknownKey,
    /// The packet was modified, or encrypted for another purpose.
    #[error("packet authentication failed")]
    Forged,
}

/// Encryption failed, which happens only for input beyond the cipher's size limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot encrypt the packet")]
pub(crate) struct SealError;

#[derive(Clone)]
struct KeyringEntry {
    id: KeyId,
    cipher: XChaCha20Poly1305,
}

impl KeyringEntry {
    fn new(key: &GossipKey) -> Self {
        let cipher = XChaCha20Poly1305::new(&key.0.into());
        Self { id: key.id(), cipher }
    }
}

/// One to [`MAX_KEYS`] gossip keys. The first one encrypts packets.
#[derive(Clone)]
pub(crate) struct Keyring {
    entries: Vec<KeyringEntry>,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ids()).finish()
    }
}

impl Keyring {
    /// Creates a keyring with one key for each byte, which that key repeats.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn of_repeated(bytes: &[u8]) -> Self {
        Self { entries: bytes.iter().map(|byte| KeyringEntry::new(&GossipKey([*byte; KEY_BYTES]))).collect() }
    }

    /// Reads a keyring file: one base64 key per line, the first in use; blank lines are skipped.
    ///
    /// # Errors
    /// Reports the first invalid line.
    pub(crate) fn parse(text: &str) -> Result<Self, ParseError> {
        let mut entries: Vec<KeyringEntry> = Vec::new();
        let lines = text.lines().enumerate().map(|(index, line)| (index + 1, line.trim()));
        for (line, content) in lines.filter(|(_, content)| !content.is_empty()) {
            let bytes = STANDARD.decode(content).map_err(|_| ParseError::NotAKey { line })?;
            let key: [u8; KEY_BYTES] = bytes.try_into().map_err(|_| ParseError::NotAKey { line })?;
            let entry = KeyringEntry::new(&GossipKey(key));
            if entries.iter().any(|other| other.id == entry.id) {
                return Err(ParseError::Twice { line });
            }
            if entries.len() == MAX_KEYS {
                return Err(ParseError::TooMany { line });
            }
            entries.push(entry);
        }
        if entries.is_empty() { Err(ParseError::Empty) } else { Ok(Self { entries }) }
    }

    /// Ids of all keys, the one in use first.
    pub(crate) fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.entries.iter().map(|entry| entry.id)
    }

    /// Encrypts `content`. The nonce must be random and never reused.
    ///
    /// # Errors
    /// Only for contents beyond the cipher's bound of gigabytes.
    pub(crate) fn seal(&self, content: &[u8], nonce: [u8; NONCE_BYTES]) -> Result<Vec<u8>, SealError> {
        let entry = &self.entries[0];
        let aad = associated_data(entry.id);
        let payload = Payload { msg: content, aad: &aad };
        let ciphertext = entry.cipher.encrypt(&nonce.into(), payload).map_err(|_| SealError)?;
        let mut sealed = Vec::with_capacity(HEADER_BYTES + ciphertext.len());
        sealed.push(VERSION);
        sealed.extend_from_slice(&entry.id.0);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(&ciphertext);
        Ok(sealed)
    }

    /// Authenticates and decrypts a packet. The caller must limit its size.
    ///
    /// # Errors
    /// If it was not sealed with one of the keys.
    pub(crate) fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
        if sealed.len() < ENCRYPTION_OVERHEAD_BYTES || sealed[0] != VERSION {
            return Err(OpenError::Malformed);
        }
        let (header, ciphertext) = sealed.split_at(HEADER_BYTES);
        let (id, nonce) = header[1..].split_at(ID_BYTES);
        let entry = self.entries.iter().find(|entry| entry.id.0 == id).ok_or(OpenError::UnknownKey)?;
        let aad = associated_data(entry.id);
        let payload = Payload { msg: ciphertext, aad: &aad };
        let nonce = XNonce::try_from(nonce).map_err(|_| OpenError::Malformed)?;
        entry.cipher.decrypt(&nonce, payload).map_err(|_| OpenError::Forged)
    }

    /// A proof for each key, because during a rotation the peer may have only one of them.
    pub(crate) fn prove(&self, nonce: [u8; NONCE_BYTES]) -> Vec<KeyProof> {
        let tag = |entry: &KeyringEntry| {
            entry.cipher.encrypt_inout_detached(&nonce.into(), PROOF_LABEL, [].as_mut_slice().into())
        };
        self.entries.iter().map(|entry| tag(entry).expect("invariant: an empty message fits").into()).collect()
    }

    /// Whether any of the proofs was made with any key of this ring.
    pub(crate) fn verifies(&self, proofs: &[KeyProof], nonce: [u8; NONCE_BYTES]) -> bool {
        // A proof is the authentication tag of an empty message, so decrypting that message verifies it.
        let matches = |entry: &KeyringEntry, proof: &KeyProof| {
            entry
                .cipher
                .decrypt_inout_detached(&nonce.into(), PROOF_LABEL, [].as_mut_slice().into(), proof.into())
                .is_ok()
        };
        self.entries.iter().any(|entry| proofs.iter().any(|proof| matches(entry, proof)))
    }
}

fn associated_data(id: KeyId) -> Vec<u8> {
    [LABEL, &[VERSION], &id.0].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NONCE: [u8; NONCE_BYTES] = [7; NONCE_BYTES];

    #[test]
    fn sealed_bytes_are_pinned() {
        let sealed = Keyring::of_repeated(&[1]).seal(b"hello", NONCE).unwrap();
        let hex = hex::encode(sealed);
        insta::assert_snapshot!(hex, @"0172cd6e8422c407fb070707070707070707070707070707070707070707070707f549e484d2c62f22ecee36e38e50b9fb64489af514");
    }

    #[test]
    fn tampered_packet_fails_to_decrypt() {
        let ring = Keyring::of_repeated(&[1]);
        let sealed = ring.seal(b"hello", NONCE).unwrap();
        assert_eq!(ring.open(&sealed).unwrap(), b"hello");
        for index in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[index] ^= 1;
            assert!(ring.open(&altered).is_err(), "byte {index}");
        }
        for length in 0..sealed.len() {
            assert!(ring.open(&sealed[..length]).is_err(), "{length} bytes");
        }
        assert_eq!(Keyring::of_repeated(&[2]).open(&sealed), Err(OpenError::UnknownKey));
    }

    #[test]
    fn a_rotation_never_locks_a_node_out() {
        let steps = [&[1][..], &[1, 2], &[2, 1], &[2]].map(Keyring::of_repeated);
        for (here_step, here) in steps.iter().enumerate() {
            for (there_step, there) in steps.iter().enumerate() {
                let opens = there.open(&here.seal(b"x", NONCE).unwrap()).is_ok();
                assert!(opens || here_step.abs_diff(there_step) > 1, "from step {here_step} to {there_step}");
            }
        }
    }

    #[test]
    fn a_bad_file_names_its_line_and_never_its_content() {
        let good = STANDARD.encode([1; 32]);
        let many: String = (0..9).map(|byte| STANDARD.encode([byte; 32]) + "\n").collect();
        for (text, expected) in [
            (String::new(), ParseError::Empty),
            (format!("{good}\n\nsecret!\n"), ParseError::NotAKey { line: 3 }),
            (STANDARD.encode([1; 31]), ParseError::NotAKey { line: 1 }),
            (format!("{good}\n{good}\n"), ParseError::Twice { line: 2 }),
            (many, ParseError::TooMany { line: 9 }),
        ] {
            assert_eq!(Keyring::parse(&text).unwrap_err(), expected);
        }
        let ring = Keyring::parse(&good).unwrap();
        assert_eq!(format!("{ring:?}"), "[KeyId([114, 205, 110, 132, 34, 196, 7, 251])]");
    }

    proptest! {
        #[test]
        fn encryption_round_trips_and_rejects_random_bytes(content: Vec<u8>, nonce: [u8; NONCE_BYTES], noise: Vec<u8>) {
            let ring = Keyring::of_repeated(&[3]);
            let sealed = ring.seal(&content, nonce).unwrap();
            prop_assert_eq!(sealed.len(), content.len() + ENCRYPTION_OVERHEAD_BYTES);
            prop_assert_eq!(ring.open(&sealed), Ok(content));
            prop_assert!(ring.open(&noise).is_err());
        }
    }
}
