//! The content that is uploaded to AWS but kept out of plans: secrets, certificates and binaries.
//!
//! Plans are shown and saved, so they hold only names and digests. The content is fetched just before the call that
//! needs it, and is never cached or logged: neither [`Secret`] nor [`CertificateMaterial`] can be formatted.

use std::io;
use std::path::{Path, PathBuf};

use crate::provider::{CloudFailure, FailureClass};

/// The size limit of a standard-tier SSM parameter.
pub(crate) const MAX_SECRET_BYTES: u64 = 4096;
/// Maximum size of a PEM file. A certificate with a long chain has about 10 KiB.
pub const MAX_PEM_BYTES: u64 = 64 * 1024;
/// Maximum size of an artifact. The binary has about 20 MiB, and S3 accepts 5 GiB in one request.
pub(crate) const MAX_ARTIFACT_BYTES: u64 = 512 * 1024 * 1024;

/// A secret string. It cannot be formatted, compared or cloned.
pub struct Secret(String);

impl Secret {
    #[must_use]
    pub const fn new(text: String) -> Self {
        Self(text)
    }

    /// Reads a secret from a file of at most [`MAX_SECRET_BYTES`].
    ///
    /// # Errors
    /// The file cannot be read, is too long or is not text.
    pub fn read(path: &Path) -> Result<Self, MaterialError> {
        read_text(path, MAX_SECRET_BYTES).map(Self)
    }

    /// Returns the plain text, for the call that needs it.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// A certificate with its key, each as PEM.
pub struct CertificateMaterial {
    /// The leaf certificate.
    pub certificate_pem: String,
    /// The private key.
    pub key_pem: Secret,
    /// The CA certificates; empty if the certificate is self-signed.
    pub chain_pem: String,
}

/// A secret, certificate or binary could not be loaded. Nothing was sent.
#[derive(Debug, thiserror::Error)]
pub enum MaterialError {
    /// The requested secret, certificate or binary does not exist.
    #[error("there is no {what}")]
    Missing {
        /// The missing item, for example `value for the parameter nodes/a1/key.pem`.
        what: String,
    },
    /// The file cannot be read.
    #[error("cannot read {}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// The file exceeds its size limit.
    #[error("{} is longer than {limit} bytes", path.display())]
    TooLong {
        path: PathBuf,
        /// The file's size limit in bytes.
        limit: u64,
    },
}

impl MaterialError {
    /// Converts the error to a failure of `action`, the call that needed the content.
    pub(super) fn into_failure(self, action: &str) -> CloudFailure {
        let cause = std::error::Error::source(&self).map(|cause| format!(": {cause}")).unwrap_or_default();
        CloudFailure {
            action: action.to_owned(),
            code: "missing material".to_owned(),
            message: format!("{self}{cause}"),
            class: FailureClass::Invalid,
        }
    }
}

/// A source of secrets, certificates and binaries, such as the cluster's state directory. It is queried for each call.
pub trait MaterialSource: Send + Sync {
    /// The value of the parameter with a role, for example `gossip-keyring`.
    ///
    /// # Errors
    /// There is none, or it cannot be read.
    fn parameter(&self, role: &str) -> Result<Secret, MaterialError>;

    /// The certificate for a host name.
    ///
    /// # Errors
    /// There is none, or it cannot be read.
    fn certificate(&self, domain: &str) -> Result<CertificateMaterial, MaterialError>;

    /// Returns the path of the file with this SHA-256 (lower-case hexadecimal). The caller verifies the digest.
    ///
    /// # Errors
    /// There is none.
    fn artifact(&self, sha256: &str) -> Result<PathBuf, MaterialError>;
}

/// Reads a text file of at most `limit` bytes.
///
/// # Errors
/// The file cannot be read, is longer or is not UTF-8.
pub fn read_text(path: &Path, limit: u64) -> Result<String, MaterialError> {
    text_file::read(path, limit).map_err(|source| match source.kind() {
        io::ErrorKind::FileTooLarge => MaterialError::TooLong { path: path.to_owned(), limit },
        _ => MaterialError::Unreadable { path: path.to_owned(), source },
    })
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;

    use super::*;

    fn file(name: &str, content: &[u8]) -> PathBuf {
        let path = std::env::temp_dir().join(format!("infra-material-{}-{name}", std::process::id()));
        File::create(&path).and_then(|mut file| file.write_all(content)).unwrap();
        path
    }

    #[test]
    fn files_are_read_up_to_their_limit() {
        for (content, limit, expected) in [
            (&b"secret"[..], 6, Ok("secret")),
            (b"secret", 5, Err("is longer than 5 bytes")),
            (b"", 0, Ok("")),
            (b"\xff\xfea\0\r\0\n\0", 10, Ok("a\n")),
            (b"\xff\xff", 10, Err("cannot read")),
        ] {
            let path = file("limit", content);
            match (read_text(&path, limit), expected) {
                (Ok(text), Ok(expected)) => assert_eq!(text, expected),
                (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
                (other, expected) => panic!("{:?} instead of {expected:?}", other.map_err(|error| error.to_string())),
            }
            std::fs::remove_file(path).unwrap();
        }
    }

    #[test]
    fn a_failure_names_the_file_and_the_cause() {
        let error = Secret::read(Path::new("/nowhere/key.pem")).err().unwrap();
        let failure = error.into_failure("ssm:PutParameter");
        assert_eq!(
            failure.to_string(),
            "ssm:PutParameter: missing material: cannot read /nowhere/key.pem: No such file or directory (os error 2)"
        );
        assert_eq!(failure.class, FailureClass::Invalid);
    }
}
