//! A cluster's secrets: its CA, certificates, gossip key and admin token.
//!
//! Each file is generated once and independently, so an interrupted first start can resume. Once the cluster is formed,
//! a missing secret is an error, because the nodes would not accept a regenerated one. Secrets are readable only by
//! their owner, and never appear in arguments or messages.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use certificates::lifetime::{CertificateFacts, staggered_validity};
use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, NodeCertificateRequest, write_private};
use infra::network::Network;
use infra::topology::{NodeName, Topology};
use kvnode_api::tokens::{self, Entry, KVCTL_TOKEN, ParseError, Role, Token, TokenHash, TokenListDocument, Tokens};
use kvnode_runtime::clock;
use rand::TryRng;
use rand::rngs::SysRng;

use super::certificate_plan::{CertificatePlan, PlannedCertificate};
use super::kept_revocations;
use crate::state::{self, ClusterDir, check_private, read_bounded};

/// Maximum size of a secret, the same as in the daemon. A thousand tokens take 100 KiB, or more with long prefixes.
pub(crate) const MAX_SECRET_BYTES: u64 = 1 << 20;
pub(crate) const LOST_ADMIN_TOKEN_HINT: &str =
    "restore the file from a copy, or replace the lost token: kvctl token rotate --end-old";

/// A failure to create or read a secret. Files that were already written are reused by the next attempt.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster's directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
    /// A certificate could not be made or read.
    #[error("cannot create the certificate of {whose}")]
    Certificate {
        /// The certificate's owner: a node name or `the cluster`.
        whose: String,
        source: certificates::Error,
    },
    /// A formed cluster lost a secret.
    #[error("{} is missing, though the cluster was formed with it", path.display())]
    Lost { path: PathBuf },
    /// The CA's certificate or key is corrupt.
    #[error("{} and its key cannot be used", path.display())]
    Damaged { path: PathBuf, source: certificates::Error },
    /// The token file is corrupt.
    #[error("{}", path.display())]
    Tokens { path: PathBuf, source: ParseError },
    /// The token file would be larger than a node reads.
    #[error("the token file would have {bytes} bytes; the limit is {MAX_SECRET_BYTES}")]
    TooLong { bytes: usize },
    /// A name that is not a valid node name for the daemon.
    #[error("kvnode does not accept the name {name}")]
    Name { name: String },
    /// The system gave no random bytes.
    #[error("cannot get random bytes from the operating system")]
    Random { source: rand::rngs::SysError },
}

impl From<certificates::WriteError> for Error {
    fn from(error: certificates::WriteError) -> Self {
        Self::State(error.into())
    }
}

/// The paths of a certificate and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertificatePaths {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Returns the path of the CA certificate that clients trust.
#[must_use]
pub(crate) fn ca_file(dir: &ClusterDir) -> PathBuf {
    dir.certificate_dir().join("ca.pem")
}

pub(super) fn ca_key_file(dir: &ClusterDir) -> PathBuf {
    dir.certificate_dir().join("ca-key.pem")
}

/// Returns the paths of a node's certificate and key.
#[must_use]
pub(crate) fn node_files(dir: &ClusterDir, node: &NodeName) -> CertificatePaths {
    let dir = dir.certificate_dir();
    CertificatePaths { certificate: dir.join(format!("{node}.pem")), key: dir.join(format!("{node}-key.pem")) }
}

/// Generates a cluster's missing secrets.
///
/// # Errors
/// See [`Error`].
pub(crate) fn ensure(dir: &ClusterDir, topology: &Topology, formed: bool) -> Result<(), Error> {
    ensure_planned(dir, &CertificatePlan::of_topology(topology), formed)
}

/// Like [`ensure`], given each node's name and the address that clients use.
///
/// # Errors
/// See [`Error`].
pub(crate) fn ensure_for_nodes<'a>(
    dir: &ClusterDir,
    nodes: impl Iterator<Item = (&'a NodeName, String)>,
    formed: bool,
) -> Result<(), Error> {
    ensure_planned(dir, &CertificatePlan::without_zones(nodes), formed)
}

/// Generates a cluster's missing secrets, except the load balancer's certificate.
pub(crate) fn ensure_planned(dir: &ClusterDir, plan: &CertificatePlan<'_>, formed: bool) -> Result<(), Error> {
    ClusterDir::ensure_dir(&dir.certificate_dir())?;
    let ca = ensure_ca(dir, formed)?;
    for planned in &plan.nodes {
        let files = node_files(dir, planned.node);
        check_private(&files.key, 0o600)?;
        // Even a formed cluster accepts a new node certificate, because the same CA signs it.
        if !(files.certificate.exists() && files.key.exists()) {
            issue_node_certificate(dir, &ca, planned, plan.lifetime())?;
        }
    }
    ensure_keyring(dir, formed)?;
    ensure_admin_token(dir, formed)
}

/// Reads the CA of a formed cluster. A missing one is an error, and is never created.
pub(super) fn load_ca(dir: &ClusterDir) -> Result<CertificateAuthority, Error> {
    ensure_ca(dir, true)
}

/// Loads the CA. If one of its files is missing, creates a new CA unless the cluster is already `formed`.
fn ensure_ca(dir: &ClusterDir, formed: bool) -> Result<CertificateAuthority, Error> {
    let certificate = ca_file(dir);
    let key = ca_key_file(dir);
    check_private(&key, 0o600)?;
    match (read_text(&certificate)?, read_text(&key)?) {
        (Some(certificate_pem), Some(key_pem)) => CertificateAuthority::from_pem(&certificate_pem, &key_pem)
            .map_err(|source| Error::Damaged { path: certificate, source }),
        (None, _) if formed => Err(Error::Lost { path: certificate }),
        (_, None) if formed => Err(Error::Lost { path: key }),
        _ => {
            let ca = create_ca(dir)?;
            ca.issued().write(&certificate, &key)?;
            Ok(ca)
        }
    }
}

pub(super) fn create_ca(dir: &ClusterDir) -> Result<CertificateAuthority, Error> {
    CertificateAuthority::create(&format!("kvstore {}", dir.cluster()), DEFAULT_CA_VALIDITY)
        .map_err(|source| Error::Certificate { whose: "the cluster".to_owned(), source })
}

/// Issues every certificate of a plan again, each with a new key.
pub(crate) fn renew_planned(dir: &ClusterDir, plan: &CertificatePlan<'_>) -> Result<(), Error> {
    let ca = load_ca(dir)?;
    plan.nodes.iter().try_for_each(|planned| issue_node_certificate(dir, &ca, planned, plan.lifetime()))?;
    plan.balancer.map_or(Ok(()), |network| issue_balancer_certificate(dir, network, true))
}

/// Reads the first certificate of a file; `None` if the file is missing or corrupt.
pub(crate) fn read_certificate(path: &Path) -> Option<CertificateFacts> {
    CertificateFacts::first(&read_text(path).ok()??)
}

/// Returns the current time in Unix seconds, the unit of certificates.
pub(crate) fn now_seconds() -> i64 {
    clock::wall_seconds().cast_signed()
}

/// Deletes the certificate and key of a removed node.
///
/// # Errors
/// A file could not be removed.
pub(crate) fn remove_node_certificate(dir: &ClusterDir, node: &NodeName) -> Result<(), Error> {
    let CertificatePaths { certificate, key } = node_files(dir, node);
    for path in [key, certificate] {
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                return Err(state::Error::Io { action: "remove", path, source }.into());
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the paths of the load balancer's certificate and key.
#[must_use]
pub(crate) fn balancer_files(dir: &ClusterDir) -> CertificatePaths {
    let dir = dir.certificate_dir();
    CertificatePaths { certificate: dir.join("load-balancer.pem"), key: dir.join("load-balancer-key.pem") }
}

/// Issues a new load balancer certificate from the cluster's CA. It covers the cluster's domain and the load balancer's
/// own DNS name, which a context uses unless kvctl manages the domain's record. A missing CA is created, unless the
/// cluster is already `formed`.
///
/// # Errors
/// See [`Error`]; the old certificate stays in place.
pub(crate) fn issue_balancer_certificate(dir: &ClusterDir, network: &Network, formed: bool) -> Result<(), Error> {
    let domain = &network.domain();
    let mut names = vec![domain.clone(), network.balancer_names()];
    names.dedup();
    let ca = ensure_ca(dir, formed)?;
    // The domain also becomes the common name, because AWS lists certificates by that name.
    let issued = ca
        .issue_server(domain, names, CertificatePlan::of_network(network).lifetime())
        .map_err(|source| Error::Certificate { whose: "the load balancer".to_owned(), source })?;
    let files = balancer_files(dir);
    issued.write(&files.certificate, &files.key)?;
    Ok(write_private(&balancer_domain_file(dir), domain.as_bytes())?)
}

/// The file that records the domain of the load balancer's certificate.
fn balancer_domain_file(dir: &ClusterDir) -> PathBuf {
    dir.certificate_dir().join("load-balancer.domain")
}

/// Like [`issue_balancer_certificate`], but keeps a certificate for the same domain that is valid at `until`
/// (seconds since 1970). A missing CA is an error if the cluster is already `formed`.
///
/// # Errors
/// See [`issue_balancer_certificate`].
pub(crate) fn ensure_balancer_certificate(
    dir: &ClusterDir,
    network: &Network,
    formed: bool,
    until: i64,
) -> Result<(), Error> {
    let files = balancer_files(dir);
    check_private(&files.key, 0o600)?;
    let has_same_domain = read_text(&balancer_domain_file(dir))? == Some(network.domain());
    let is_valid = is_certificate_valid(dir, &files, until)?;
    if has_same_domain && is_valid && files.key.exists() {
        Ok(())
    } else {
        issue_balancer_certificate(dir, network, formed)
    }
}

/// Whether a certificate lasts to `until`, names a trusted CA as its issuer, and does not conflict with its key.
fn is_certificate_valid(dir: &ClusterDir, files: &CertificatePaths, until: i64) -> Result<bool, Error> {
    let ca_bundle = read_text(&ca_file(dir))?.unwrap_or_default();
    let key = read_text(&files.key)?.unwrap_or_default();
    let Some(certificate) = read_certificate(&files.certificate) else { return Ok(false) };

    // A certificate that was not in use during a CA rotation is still signed by the old CA.
    let is_trusted = CertificateFacts::all(&ca_bundle).any(|ca| certificate.names_issuer(&ca));
    let has_wrong_key = certificate.matches_key(&key) == Some(false);
    Ok(certificate.not_after >= until && is_trusted && !has_wrong_key)
}

fn issue_node_certificate(
    dir: &ClusterDir,
    ca: &CertificateAuthority,
    PlannedCertificate { node, host, zone }: &PlannedCertificate<'_>,
    lifetime: Duration,
) -> Result<(), Error> {
    let files = node_files(dir, node);
    let validity = staggered_validity(lifetime, *zone, ca.facts().not_after, now_seconds());
    let name = node.as_str().parse().map_err(|_| Error::Name { name: node.to_string() })?;
    let issued = ca
        .issue(&NodeCertificateRequest { name, hosts: vec![host.clone()], validity })
        .map_err(|source| Error::Certificate { whose: node.to_string(), source })?;
    Ok(issued.write(&files.certificate, &files.key)?)
}

/// Generates the gossip keyring if it is missing. In a cluster that is already `formed`, that is an error instead.
fn ensure_keyring(dir: &ClusterDir, formed: bool) -> Result<(), Error> {
    let path = dir.keyring_file();
    check_private(&path, 0o600)?;
    if path.exists() {
        return Ok(());
    }
    if formed {
        return Err(Error::Lost { path });
    }
    Ok(write_private(&path, new_gossip_key()?.as_bytes())?)
}

/// Returns a random key as a line of a keyring.
pub(crate) fn new_gossip_key() -> Result<String, Error> {
    Ok(format!("{}\n", STANDARD.encode(random_bytes()?)))
}

/// Fails if the nodes have tokens, but kvctl's own is gone.
pub(crate) fn check_admin_token(dir: &ClusterDir) -> Result<(), Error> {
    let path = dir.admin_token_file();
    if dir.tokens_file().exists() && !path.exists() { Err(Error::Lost { path }) } else { Ok(()) }
}

/// Generates the admin token and the file with its hash, unless both exist. In a cluster that is already `formed`, a
/// missing file is an error instead.
fn ensure_admin_token(dir: &ClusterDir, formed: bool) -> Result<(), Error> {
    let hashes_file = dir.tokens_file();
    let token_file = dir.admin_token_file();
    check_private(&token_file, 0o600)?;
    if hashes_file.exists() && token_file.exists() {
        return Ok(());
    }
    if formed {
        return Err(Error::Lost { path: if hashes_file.exists() { token_file } else { hashes_file } });
    }

    let token = Token::from_random(Role::Admin, random_bytes()?);
    write_admin_token(dir, &token)?;
    let entry = Entry { role: Role::Admin, name: KVCTL_TOKEN.to_owned(), hash: token.hash() };
    write_token_file(dir, &Tokens::new(vec![entry], kept_revocations::load(dir)?))
}

/// Reads the token file.
///
/// # Errors
/// The file is missing or corrupt.
pub(crate) fn read_token_file(dir: &ClusterDir) -> Result<Tokens, Error> {
    let path = dir.tokens_file();
    let text = read_text(&path)?.ok_or_else(|| Error::Lost { path: path.clone() })?;
    Tokens::parse(&text).map_err(|source| Error::Tokens { path, source })
}

/// Lists the tokens as a node with this directory's file would, when it is asked with the directory's admin token.
pub(crate) fn list_tokens(dir: &ClusterDir) -> Result<TokenListDocument, Error> {
    let file = read_token_file(dir)?;
    let caller = admin_token(dir)?.map(|token| TokenHash::of(token.as_bytes()));
    Ok(TokenListDocument { tokens: file.accepted(), caller, registry: file.registry().clone(), ..Default::default() })
}

/// Returns the lines of the token file.
pub(crate) fn read_tokens(dir: &ClusterDir) -> Result<Vec<Entry>, Error> {
    Ok(read_token_file(dir)?.entries().to_vec())
}

/// Replaces the lines of the token file, and keeps its copy of the registry.
pub(crate) fn write_tokens(dir: &ClusterDir, entries: &[Entry]) -> Result<(), Error> {
    write_token_file(dir, &Tokens::new(entries.to_vec(), read_token_file(dir)?.registry().clone()))
}

/// Whether the token file has the form of release 0.8.0.
pub(crate) fn has_marked_token_lines(dir: &ClusterDir) -> bool {
    read_text(&dir.tokens_file()).ok().flatten().is_some_and(|text| tokens::has_marked_lines(&text))
}

/// Replaces the token file. Nodes use it after their next reload.
///
/// # Errors
/// The file cannot be written; the old one is in place.
pub(crate) fn write_token_file(dir: &ClusterDir, file: &Tokens) -> Result<(), Error> {
    let mark = if has_closed_start_mark(dir) { tokens::CLOSED_START_MARK } else { "" };
    let text = [mark, &file.to_text()].concat();
    if text.len() as u64 > MAX_SECRET_BYTES {
        return Err(Error::TooLong { bytes: text.len() });
    }
    Ok(write_private(&dir.tokens_file(), text.as_bytes())?)
}

/// Whether a ring starts closed if the nodes form it by themselves.
pub(crate) fn has_closed_start_mark(dir: &ClusterDir) -> bool {
    read_text(&dir.tokens_file()).ok().flatten().is_some_and(|text| tokens::has_closed_start_mark(&text))
}

/// Adds that mark to the token file, or removes it.
pub(crate) fn set_closed_start_mark(dir: &ClusterDir, is_wanted: bool) -> Result<(), Error> {
    if has_closed_start_mark(dir) == is_wanted {
        return Ok(());
    }
    let path = dir.tokens_file();
    let text = read_text(&path)?.ok_or_else(|| Error::Lost { path: path.clone() })?;
    let others: String = text.split_inclusive('\n').filter(|line| !tokens::has_closed_start_mark(line)).collect();
    let mark = if is_wanted { tokens::CLOSED_START_MARK } else { "" };
    Ok(write_private(&path, [mark, &others].concat().as_bytes())?)
}

/// The token that contexts use; none if its file is missing.
///
/// # Errors
/// The file cannot be read.
pub(crate) fn admin_token(dir: &ClusterDir) -> Result<Option<String>, Error> {
    Ok(read_text(&dir.admin_token_file())?.map(|text| text.trim().to_owned()))
}

/// Replaces the token that contexts use. The nodes must already accept it.
///
/// # Errors
/// The file cannot be written; the old one is in place.
pub(crate) fn write_admin_token(dir: &ClusterDir, token: &Token) -> Result<(), Error> {
    Ok(write_private(&dir.admin_token_file(), format!("{}\n", token.secret_text()).as_bytes())?)
}

/// Generates a random token.
///
/// # Errors
/// The system gives no random bytes.
pub(crate) fn new_token(role: Role) -> Result<Token, Error> {
    Ok(Token::from_random(role, random_bytes()?))
}

pub(crate) fn random_bytes() -> Result<[u8; 32], Error> {
    let mut bytes = [0; 32];
    SysRng.try_fill_bytes(&mut bytes).map_err(|source| Error::Random { source })?;
    Ok(bytes)
}

pub(crate) fn read_text(path: &Path) -> Result<Option<String>, Error> {
    let Some(bytes) = read_bounded(path, MAX_SECRET_BYTES)? else { return Ok(None) };
    let invalid =
        |error: std::io::Error| state::Error::HalfWritten { path: path.to_owned(), reason: error.to_string() };
    Ok(Some(text_file::decode_utf8(bytes).map_err(invalid)?))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use infra::topology::LocalSpec;

    use super::*;

    #[test]
    fn secrets_are_generated_once_and_loss_is_an_error() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = ClusterDir::new(temporary.path(), &"local".parse().expect("a name"));
        drop(dir.prepare().expect("prepared"));
        let topology = Topology::parse(LocalSpec::default()).expect("the default");
        ensure(&dir, &topology, false).expect("made");
        let before = std::fs::read(ca_file(&dir)).expect("there");
        ensure(&dir, &topology, true).expect("all there");
        assert_eq!(std::fs::read(ca_file(&dir)).expect("there"), before);
        let secret = std::fs::read_to_string(dir.admin_token_file()).expect("there");
        let accepted = Tokens::parse(&std::fs::read_to_string(dir.tokens_file()).expect("there")).expect("good");
        assert_eq!(accepted.entry_of(secret.trim().as_bytes()).map(|entry| entry.role), Some(Role::Admin));
        for path in [dir.admin_token_file(), dir.keyring_file(), ca_key_file(&dir)] {
            let mode = std::fs::metadata(&path).expect("there").permissions().mode() & 0o777;
            assert_eq!(mode, 0o600, "{}", path.display());
        }
        std::fs::remove_file(dir.keyring_file()).expect("removed");
        assert!(matches!(ensure(&dir, &topology, true), Err(Error::Lost { .. })));
        ensure(&dir, &topology, false).expect("a first start goes on");
    }

    #[test]
    fn a_key_open_to_others_is_refused() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = ClusterDir::new(temporary.path(), &"local".parse().expect("a name"));
        drop(dir.prepare().expect("prepared"));
        let topology = Topology::parse(LocalSpec::default()).expect("the default");
        ensure(&dir, &topology, false).expect("made");
        let open = std::fs::Permissions::from_mode(0o644);
        std::fs::set_permissions(dir.admin_token_file(), open).expect("changed");
        assert!(matches!(
            ensure(&dir, &topology, true),
            Err(Error::State(state::Error::Open { mode: 0o644, desired: 0o600, .. }))
        ));
    }
}
