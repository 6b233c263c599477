//! The certificates that a client trusts: those of a file, the system's roots, or both.
//!
//! One setting selects them wherever a CA file is expected: `FILE`, `system` or `system:FILE`. Contexts therefore need
//! no new field, which older releases would reject.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

const SYSTEM: &str = "system";

/// A parsed `ca_file` setting.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trust {
    /// The certificates of a PEM file.
    File(PathBuf),
    /// The system's roots, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    System,
    /// Both, for a cluster whose load balancer has a public certificate and whose nodes have private ones.
    SystemAndFile(PathBuf),
}

impl Trust {
    /// Parses `FILE`, `system` or `system:FILE`. Write `./system` for a file of that name.
    #[must_use]
    pub fn parse(setting: &Path) -> Self {
        match setting.to_str().and_then(|text| text.strip_prefix(SYSTEM)) {
            Some("") => Self::System,
            Some(rest) if rest.starts_with(':') => Self::SystemAndFile(rest[1..].into()),
            _ => Self::File(setting.to_owned()),
        }
    }

    /// Returns the setting that [`Trust::parse`] reads, with an absolute path.
    #[must_use]
    pub fn to_setting(&self) -> PathBuf {
        let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
        match self {
            Self::File(path) => absolute(path),
            Self::System => SYSTEM.into(),
            Self::SystemAndFile(path) => format!("{SYSTEM}:{}", absolute(path).display()).into(),
        }
    }

    /// Returns the PEM file, if there is one.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::File(path) | Self::SystemAndFile(path) => Some(path),
            Self::System => None,
        }
    }

    /// Returns all trusted certificates for [`crate::Config::ca_pem`], given the content of [`Trust::file`].
    #[must_use]
    pub fn to_pem(&self, file_content: &[u8]) -> Vec<u8> {
        match self {
            Self::File(_) => file_content.to_vec(),
            Self::System | Self::SystemAndFile(_) => [system_roots_pem().as_bytes(), file_content].concat(),
        }
    }
}

fn system_roots_pem() -> String {
    let mut pem = String::new();
    let mut usable = rustls::RootCertStore::empty();
    for certificate in rustls_native_certs::load_native_certs().certs {
        let text = STANDARD.encode(&certificate);
        // System stores often contain old certificates that rustls cannot parse. `usable` serves only to detect those.
        if usable.add(certificate).is_ok() {
            let _infallible = writeln!(pem, "-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----");
        }
    }
    pem
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_system_selects_the_system_roots() {
        for (setting, expected) in [("system", Trust::System), ("system:/ca", Trust::SystemAndFile("/ca".into()))] {
            assert_eq!(Trust::parse(setting.as_ref()), expected);
            assert_eq!(expected.to_setting(), Path::new(setting));
        }
        for file in ["./system", "system.pem", "system/ca.pem", "/system"] {
            assert_eq!(Trust::parse(file.as_ref()), Trust::File(file.into()));
        }
    }
}
