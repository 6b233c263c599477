//! The contents of a node's credential files at one moment, in the groups that are loaded together.
//!
//! Contents are compared instead of timestamps or inodes, so every way of replacing a file is noticed, including a
//! swapped symbolic link anywhere in its path. A snapshot holds secrets, so it does not implement `Debug`.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use config::{Authentication, Config};
use kvnode_api::credentials::{CERTIFICATE, KEYRING, TOKENS};

use super::{CredentialPaths, Error, api_certificate, read_private, read_public};

/// The texts of a group of files, or the reason that one cannot be read.
pub(crate) type FileGroup<const N: usize> = Result<[String; N], String>;

/// Stays the same while a file is rewritten in place, and changes when it is replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileIdentity {
    inode: u64,
    /// File systems reuse inode numbers.
    created: Option<SystemTime>,
}

impl FileIdentity {
    fn read(path: &Path) -> Option<Self> {
        std::fs::metadata(path).ok().map(|metadata| Self { inode: metadata.ino(), created: metadata.created().ok() })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct CredentialSnapshot {
    /// The CA bundle, the node's certificate and its key.
    pub(crate) node: FileGroup<3>,
    /// The API certificate and its key, if they are configured.
    pub(crate) api: Option<FileGroup<2>>,
    pub(crate) keyring: FileGroup<1>,
    /// `None` if authentication is off.
    pub(crate) tokens: Option<FileGroup<1>>,
    /// The files that are lists and stay valid without their end, by the name of their group.
    pub(crate) lists: BTreeMap<&'static str, FileIdentity>,
}

impl CredentialSnapshot {
    pub(crate) fn read(config: &Config, paths: &CredentialPaths) -> Self {
        let files = &paths.credentials;
        let node = read_group(|| {
            Ok([
                read_public("the CA certificate", &files.ca_file)?,
                read_public("the certificate", &files.cert_file)?,
                read_private("the private key", &files.key_file)?,
            ])
        });
        let api = config.api_certificate.as_ref().map(|files| read_group(|| api_certificate::read(files)));
        let keyring = read_group(|| Ok([read_private("the gossip keyring", &files.gossip_key_file)?]));
        let tokens = match config.authentication {
            Authentication::Tokens => Some(read_group(|| Ok([read_public("the token file", &paths.tokens)?]))),
            Authentication::Off => None,
        };

        // These files are lists, which look valid even when half written. Their identity shows the reloader whether one
        // was replaced whole, or is being rewritten in place.
        let list_files = [(CERTIFICATE, &files.ca_file), (KEYRING, &files.gossip_key_file), (TOKENS, &paths.tokens)];
        let lists =
            list_files.into_iter().filter_map(|(group, path)| Some((group, FileIdentity::read(path)?))).collect();
        Self { node, api, keyring, tokens, lists }
    }
}

fn read_group<const N: usize>(read: impl FnOnce() -> Result<[String; N], Error>) -> FileGroup<N> {
    read().map_err(|error| describe_with_source(&error))
}

/// Formats an error with its direct cause.
pub(crate) fn describe_with_source(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {source}"))
}
