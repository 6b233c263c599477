//! A node's credential files: loaded as configured, or generated in the data directory when a single node first starts.
//!
//! The generated files are a CA, the node's certificate, a gossip keyring, an admin token and the token file. All
//! except the two certificates are readable only by their owner. A private file that others can read is refused, not
//! fixed, so that the operator learns of the exposure. Secrets leave this module only in memory. `verify` checks that
//! the files are usable, `expiry` warns before they expire, and `renewal` renews generated ones. `snapshot` reads
//! the files of a running node, `api_certificate` chooses the certificate that a client gets, `ca_change` recognises
//! an unrelated CA, and `client_dir` writes the files of an application.

mod add_token;
pub(crate) mod api_certificate;
pub(crate) mod ca_change;
pub(crate) mod client_dir;
mod expiry;
pub(crate) mod renewal;
pub(crate) mod snapshot;
mod verify;

pub(crate) use add_token::add_token;
pub(crate) use expiry::warn_before_expiry;
pub(crate) use verify::verify;

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use base64::Engine;
use protocol::id::NodeName;

use crate::api::tokens::{Entry, Role, Token, Tokens};
use crate::peer::tls::PeerPemFiles;
use certificates::lifetime::staggered_validity;
use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, DEFAULT_NODE_VALIDITY, NodeCertificateRequest};
use config::{Config, Credentials};

/// Largest file read here, in bytes: chains and keyrings are a few KiB.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The credentials cannot be loaded or created. A first start may have written some files, but retrying is safe.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {what} {}", path.display())]
    Read {
        /// Describes the file, for example "the private key".
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A private file is readable by others.
    #[error("{what} {} is readable by other users (mode {mode:04o}); run: chmod 600 {}", path.display(), path.display())]
    Permissions {
        /// The kind of credential file, for the error message.
        what: &'static str,
        path: PathBuf,
        mode: u32,
    },
    /// A file has invalid content.
    #[error("{what} {} is not usable: {problem}", path.display())]
    Content {
        /// The kind of credential file, for the error message.
        what: &'static str,
        path: PathBuf,
        problem: String,
    },
    #[error("cannot add the token to {}: {problem}", path.display())]
    Token {
        /// The token file.
        path: PathBuf,
        /// The cause of the token error and how to fix it.
        problem: String,
    },
    #[error(transparent)]
    Write(#[from] certificates::WriteError),
    #[error("cannot create the directory {}", path.display())]
    Folder { path: PathBuf, source: io::Error },
    #[error("cannot create a certificate")]
    Certificate(#[from] certificates::Error),
}

/// The contents of a node's credential files.
pub(crate) struct LoadedCredentials {
    /// The CA certificate, node certificate and private key.
    pub pem: PeerPemFiles,
    /// The text of the gossip keyring file.
    pub gossip_keys: String,
    /// The API tokens that the node accepts.
    pub tokens: Tokens,
    pub files: CredentialPaths,
}

/// Paths of a node's credential files.
#[derive(Debug, Clone)]
pub struct CredentialPaths {
    /// Paths of the certificate and key files.
    pub credentials: Credentials,
    /// Path of the file of token hashes.
    pub tokens: PathBuf,
    /// The generated admin token of a standalone node.
    pub admin_token: Option<PathBuf>,
}

impl CredentialPaths {
    /// Returns the paths of the generated credentials in a directory.
    #[must_use]
    pub(crate) fn own(dir: &Path) -> Self {
        let credentials = Credentials {
            ca_file: dir.join("ca.pem"),
            cert_file: dir.join("node.pem"),
            key_file: dir.join("node.key"),
            gossip_key_file: dir.join("gossip.key"),
        };
        Self { credentials, tokens: dir.join("tokens"), admin_token: Some(dir.join("admin.token")) }
    }
}

/// Reads the configured credential files. If none are configured, uses generated ones: it creates or renews
/// them as needed, and copies what applications need into `client_dir`.
pub(crate) fn load(config: &Config) -> Result<LoadedCredentials, Error> {
    let generated_dir = config.data_dir.join("credentials");
    let generated = CredentialPaths::own(&generated_dir);

    // Mounting the data directory as a volume can give a group write access to its secrets, which `read` would refuse.
    let keys = config.credentials.as_ref().unwrap_or(&generated.credentials);
    let ca_key = generated_dir.join("ca.key");
    let mut secrets = vec![&keys.key_file, &keys.gossip_key_file, &ca_key, &generated.tokens];
    secrets.extend(&generated.admin_token);
    if let Some(api) = &config.api_certificate {
        secrets.push(&api.key_file);
    }
    for path in secrets {
        if path.starts_with(&config.data_dir) {
            undo_volume_group_access(path);
        }
    }

    let tokens = config.tokens_file.clone().unwrap_or_else(|| generated.tokens.clone());
    let files = match &config.credentials {
        Some(credentials) => CredentialPaths { credentials: credentials.clone(), tokens, admin_token: None },
        None => {
            generate_missing_credentials(&generated_dir, &generated, &config.name, &certificate_hosts(config))?;
            renewal::renew_generated(config);
            renewal::add_missing_hosts(config, &generated_dir)?;
            if let Some(dir) = &config.client_dir {
                client_dir::write(&generated_dir, dir)?;
            }
            CredentialPaths { tokens, ..generated }
        }
    };

    read(files, config)
}

/// Takes back the access that Kubernetes gives the pod's own group (`fsGroup`) each time that it mounts a volume. A
/// file that anyone else can read is left as it is, and refused when it is read.
fn undo_volume_group_access(path: &Path) {
    let is_widened = fs::symlink_metadata(path).is_ok_and(|file| {
        file.mode() & 0o777 == 0o660 && file.uid() == nix::unistd::geteuid().as_raw() && is_own_group(file.gid())
    });
    if is_widened && fs::set_permissions(path, fs::Permissions::from_mode(0o600)).is_ok() {
        tracing::info!(file = %path.display(), "removed the group's access to a secret");
    }
}

fn now_seconds() -> i64 {
    (crate::runtime::clock::wall_micros() / 1_000_000).cast_signed()
}

fn certificate_hosts(config: &Config) -> Vec<String> {
    let addresses = &config.addresses;
    let all: [SocketAddr; 3] = [addresses.listen_api, addresses.advertise_api, addresses.advertise_peer];
    let own = all.iter().filter(|address| !address.ip().is_unspecified()).map(|address| address.ip().to_string());
    own.chain(config.certificate_hosts.iter().cloned()).collect()
}

/// Reads the credential files, and publishes the certificate's expiry time for its metric and the daily warning.
fn read(files: CredentialPaths, config: &Config) -> Result<LoadedCredentials, Error> {
    let credentials = &files.credentials;
    let pem = PeerPemFiles {
        authority: read_public("the CA certificate", &credentials.ca_file)?.into_bytes(),
        certificate: read_public("the certificate", &credentials.cert_file)?.into_bytes(),
        key: read_private("the private key", &credentials.key_file)?.into_bytes(),
    };
    let gossip_keys = read_private("the gossip keyring", &credentials.gossip_key_file)?;
    // An unparsable certificate is rejected later, during TLS setup.
    if let Ok(end) = certificates::expiry(&String::from_utf8_lossy(&pem.certificate)) {
        crate::runtime::expiry::set_certificate_expiry(end);
    }
    if let Some(certificate) =
        certificates::lifetime::CertificateFacts::first(&String::from_utf8_lossy(&pem.certificate))
    {
        crate::runtime::cluster_name::set_from_authority(&certificate.issuer_name, config.name.as_str());
    }
    let tokens = match config.authentication {
        config::Authentication::Off => Tokens::default(),
        config::Authentication::Tokens => read_tokens(&files.tokens)?,
    };
    Ok(LoadedCredentials { pem, gossip_keys, tokens, files })
}

/// Reads a token file.
pub fn read_tokens(path: &Path) -> Result<Tokens, Error> {
    let text = read_public("the token file", path)?;
    Tokens::parse(&text).map_err(|error| Error::Content {
        what: "the token file",
        path: path.to_owned(),
        problem: error.to_string(),
    })
}

fn read_public(what: &'static str, path: &Path) -> Result<String, Error> {
    let failed = |source| Error::Read { what, path: path.to_owned(), source };
    let length = fs::metadata(path).map_err(failed)?.len();
    if length > MAX_FILE_BYTES {
        let problem = format!("it has {length} bytes; the limit is {MAX_FILE_BYTES}");
        return Err(Error::Content { what, path: path.to_owned(), problem });
    }
    text_file::read(path, MAX_FILE_BYTES).map_err(failed)
}

/// Reads a secret like any other file, after checking that its permissions keep other users out.
fn read_private(what: &'static str, path: &Path) -> Result<String, Error> {
    let metadata = fs::metadata(path).map_err(|source| Error::Read { what, path: path.to_owned(), source })?;
    let mode = metadata.mode() & 0o777;
    if !is_private(mode, metadata.uid(), || is_own_group(metadata.gid())) {
        return Err(Error::Permissions { what, path: path.to_owned(), mode });
    }
    read_public(what, path)
}

/// Returns whether a file is private enough for a secret. Either only its owner has access, or root owns it and one of
/// this process's groups can read it, which is how Kubernetes mounts secrets for non-root pods.
fn is_private(mode: u32, owner: u32, is_own_group: impl FnOnce() -> bool) -> bool {
    mode & 0o077 == 0 || (mode & 0o037 == 0 && owner == 0 && is_own_group())
}

fn is_own_group(group: u32) -> bool {
    let others = nix::unistd::getgroups().unwrap_or_default();
    others.into_iter().chain([nix::unistd::getegid()]).any(|own| own.as_raw() == group)
}

/// Creates one node's credentials from the cluster's CA directory, which is initialized on first use.
///
/// `out` receives everything that the node needs but not the CA key, so it can be copied to another host.
pub fn make_for_cluster(
    authority: &Path,
    out: &Path,
    name: &NodeName,
    hosts: &[String],
) -> Result<CredentialPaths, Error> {
    let shared = CredentialPaths::own(authority);
    create_private_dir(authority)?;
    create_private_dir(out)?;
    let _lock = lock_and_initialize_authority(authority)?;

    let ca = read_public("the CA certificate", &shared.credentials.ca_file)?;
    let ca_key = read_private("the CA key", &authority.join("ca.key"))?;
    let issuer = CertificateAuthority::from_pem(&ca, &ca_key)?;

    // Expiry dates are staggered, so that a missed renewal does not stop all nodes at once. The sum of the name's bytes
    // gives consecutive names, such as a1 and b1 or kv-0 and kv-1, different dates.
    let stagger_index = name.as_str().bytes().map(usize::from).sum();
    let validity = staggered_validity(DEFAULT_NODE_VALIDITY, stagger_index, issuer.facts().not_after, now_seconds());
    let node = issuer.issue(&NodeCertificateRequest { name: name.clone(), hosts: hosts.to_vec(), validity })?;

    let files = CredentialPaths { admin_token: None, ..CredentialPaths::own(out) };
    node.write(&files.credentials.cert_file, &files.credentials.key_file)?;
    let gossip = read_private("the gossip keyring", &shared.credentials.gossip_key_file)?;
    certificates::write_public(&files.credentials.ca_file, ca.as_bytes())?;
    certificates::write_private(&files.credentials.gossip_key_file, gossip.as_bytes())?;
    certificates::write_private(&files.tokens, read_public("the token file", &shared.tokens)?.as_bytes())?;
    Ok(files)
}

/// Locks a CA directory, and creates the files that it lacks. The lock lasts until the result is dropped.
fn lock_and_initialize_authority(authority: &Path) -> Result<fs::File, Error> {
    // Concurrent first calls would otherwise each create a CA.
    let lock = fs::File::open(authority).and_then(|dir| dir.lock().map(|()| dir));
    let lock = lock.map_err(|source| Error::Read { what: "the CA directory", path: authority.to_owned(), source })?;

    // Check only the certificate, which is written last. If just the key is missing, it may be stored elsewhere, so
    // the caller fails instead of using a new CA that no existing node trusts.
    let shared = CredentialPaths::own(authority);
    if !shared.credentials.ca_file.exists() {
        let made = CertificateAuthority::create("kvstore", DEFAULT_CA_VALIDITY)?;
        made.issued().write(&shared.credentials.ca_file, &authority.join("ca.key"))?;
    }
    make_missing_secrets(&shared)?;
    Ok(lock)
}

fn create_private_dir(dir: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|source| Error::Folder { path: dir.to_owned(), source })
}

/// Generates missing credentials. Each file is written atomically, so the next start completes an interrupted one.
fn generate_missing_credentials(
    dir: &Path,
    files: &CredentialPaths,
    name: &NodeName,
    hosts: &[String],
) -> Result<(), Error> {
    create_private_dir(dir)?;
    let credentials = &files.credentials;
    let has_tls_files = credentials.cert_file.exists() && credentials.key_file.exists() && credentials.ca_file.exists();
    if !has_tls_files {
        // An operator may delete the node's certificate to get a new one. The CA is kept, because clients trust it.
        let authority = match read_generated_ca(dir, files) {
            Some(existing) => existing,
            None => CertificateAuthority::create(&format!("kvstore {name}"), DEFAULT_CA_VALIDITY)?,
        };
        let node = authority.issue(&NodeCertificateRequest::new(name.clone(), hosts.to_vec()))?;
        authority.issued().write(&credentials.ca_file, &dir.join("ca.key"))?;
        node.write(&credentials.cert_file, &credentials.key_file)?;
    }
    make_missing_secrets(files)
}

/// Returns the CA in a standalone node's directory, if it can still issue certificates.
fn read_generated_ca(dir: &Path, files: &CredentialPaths) -> Option<CertificateAuthority> {
    let certificate = read_public("the CA certificate", &files.credentials.ca_file).ok()?;
    let key = read_public("the CA key", &dir.join("ca.key")).ok()?;
    let ca = CertificateAuthority::from_pem(&certificate, &key).ok()?;
    (ca.check_key().is_ok() && ca.facts().not_after > now_seconds()).then_some(ca)
}

fn make_missing_secrets(files: &CredentialPaths) -> Result<(), Error> {
    let credentials = &files.credentials;
    if !credentials.gossip_key_file.exists() {
        certificates::write_private(&credentials.gossip_key_file, new_gossip_key().as_bytes())?;
    }
    // The token file is written last, so if it is missing, no token was ever in use. If it exists, a missing admin
    // token file is fine: an operator who moved it to a safer place must not lose all other tokens.
    if let Some(admin_token) = &files.admin_token
        && !files.tokens.exists()
    {
        let token = Token::from_random(Role::Admin, rand::random());
        let entry = Entry { role: Role::Admin, name: "admin".to_owned(), hash: token.hash() };
        certificates::write_private(admin_token, token.secret_text().as_bytes())?;
        certificates::write_private(&files.tokens, format!("{}\n", entry.line()).as_bytes())?;
    }
    Ok(())
}

/// The text of a new keyring: one random key.
#[must_use]
pub fn new_gossip_key() -> String {
    let key: [u8; 32] = rand::random();
    format!("{}\n", base64::engine::general_purpose::STANDARD.encode(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_must_be_owner_only_or_root_with_own_group() {
        fn check(mode: u32, owner: u32, own_group: bool, expected: bool) {
            assert_eq!(is_private(mode, owner, || own_group), expected, "{mode:04o} {owner} {own_group}");
        }
        check(0o600, 1000, false, true);
        check(0o400, 0, false, true);
        check(0o440, 0, true, true);
        check(0o640, 0, true, true);
        check(0o440, 0, false, false);
        check(0o440, 1000, true, false);
        check(0o460, 0, true, false);
        check(0o444, 0, true, false);
        assert!(is_own_group(nix::unistd::getegid().as_raw()) && !is_own_group(u32::MAX - 1));
    }

    #[test]
    fn a_standalone_node_keeps_its_ca_until_that_is_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = CredentialPaths::own(dir.path());
        let generate = || {
            generate_missing_credentials(dir.path(), &files, &"n1".parse().expect("a name"), &[]).expect("made");
            let [ca, node] = ["ca.pem", "node.pem"].map(|file| fs::read(dir.path().join(file)).expect("there"));
            certificates::check_client(&ca, &node).expect("issued by the CA");
            ca
        };
        let first = generate();
        for (deleted, keeps_ca) in [("node.pem", true), ("node.key", true), ("ca.pem", false)] {
            fs::remove_file(dir.path().join(deleted)).expect("deleted");
            assert_eq!(generate() == first, keeps_ca, "{deleted}");
        }
    }

    #[test]
    fn removed_secrets_are_not_regenerated() {
        let dir = tempfile::tempdir().expect("folder");
        let (authority, out) = (dir.path().join("authority"), dir.path().join("a1"));
        let name: NodeName = "a1".parse().expect("a name");
        make_for_cluster(&authority, &out, &name, &[]).expect("made");
        let kept = |file: &str| fs::read(authority.join(file)).expect("there");
        let (tokens, ca) = (kept("tokens"), kept("ca.pem"));
        fs::remove_file(authority.join("admin.token")).expect("taken");
        make_for_cluster(&authority, &out, &name, &[]).expect("made again");
        assert_eq!(kept("tokens"), tokens);
        fs::remove_file(authority.join("ca.key")).expect("taken");
        let error = make_for_cluster(&authority, &out, &name, &[]).expect_err("no key").to_string();
        assert_eq!(error, format!("cannot read the CA key {}", authority.join("ca.key").display()));
        assert_eq!(kept("ca.pem"), ca);
    }
}
