//! Creates the cluster's CA and its nodes' certificates, and stores them on disk.
//!
//! One CA signs both the REST and the peer certificates, so clients need only one file. Keys are ECDSA P-256, which is
//! fast to verify and widely supported. Key files are readable only by their owner, and every file is replaced
//! atomically, so a crash leaves either the old or the new version. kvnode's first start and `kvctl certs` use this
//! crate.
//!
//! It keeps no record of issued certificates and does not revoke them; a CA rotation serves instead.
//! `lifetime` decides when they are renewed. Callers choose the file paths.

pub mod lifetime;

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use protocol::id::NodeName;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};
use sha2::Digest as _;
use time::OffsetDateTime;

use self::lifetime::CertificateFacts;

/// Every node certificate carries `<node name>` under this domain; `.internal` is reserved for private use.
pub const NODE_DOMAIN: &str = "kvnode.internal";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Default CA lifetime: 10 years, because replacing the CA means updating every client.
pub const DEFAULT_CA_VALIDITY: Duration = DAY.saturating_mul(3650);
/// Default lifetime of a node certificate: 5 years. No certificate outlives its CA.
pub const DEFAULT_NODE_VALIDITY: Duration = DAY.saturating_mul(1825);
/// Certificates are backdated by this much, so that a node with a slow clock accepts them.
const CLOCK_SKEW_ALLOWANCE: Duration = Duration::from_secs(60 * 60);

/// A certificate could not be created or read. Nothing was changed on disk.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{name:?} is neither a DNS name nor an IP address")]
    SubjectName { name: String },
    /// The validity is zero or extends past the year 9999.
    #[error("a validity of {} days is out of range for a certificate", validity.as_secs() / DAY.as_secs())]
    Validity { validity: Duration },
    /// The CA's certificate or key cannot be parsed.
    #[error("cannot read the CA's {what}")]
    Authority {
        /// The part that could not be parsed: "certificate" or "key".
        what: &'static str,
        source: rcgen::Error,
    },
    #[error("the CA has expired")]
    ExpiredAuthority,
    #[error("the CA's key does not belong to its certificate; restore both files from the same backup")]
    MismatchedCaKey,
    /// Key generation or signing failed.
    #[error("cannot create the certificate")]
    Generate {
        #[from]
        source: rcgen::Error,
    },
    #[error("no certificate in this PEM text")]
    NoCertificate,
    /// The certificate would be rejected as a TLS client certificate.
    #[error("it is not valid for client authentication, so the other nodes would reject it ({reason})")]
    NoClient {
        /// The error message from `webpki`.
        reason: String,
    },
}

/// A file that could not be written; the old content, if any, is still in place.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}", path.display())]
pub struct WriteError {
    pub path: PathBuf,
    pub source: io::Error,
}

/// A certificate and its private key, both PEM.
#[derive(Clone)]
pub struct CertificateWithKey {
    pub certificate_pem: String,
    /// The private key, in PKCS #8 format.
    pub key_pem: String,
}

impl fmt::Debug for CertificateWithKey {
    /// Formats the pair without the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate_pem", &self.certificate_pem).finish_non_exhaustive()
    }
}

impl CertificateWithKey {
    /// Writes the key (mode 0600) and then the certificate. Safe to retry after a failure.
    pub fn write(&self, certificate: &Path, key: &Path) -> Result<(), WriteError> {
        write_private(key, self.key_pem.as_bytes())?;
        write_public(certificate, self.certificate_pem.as_bytes())
    }
}

/// Returns the DNS name that identifies a node in its certificate.
#[must_use]
pub fn node_dns_name(name: &NodeName) -> String {
    format!("{name}.{NODE_DOMAIN}")
}

/// Parameters of a node certificate.
#[derive(Debug, Clone)]
pub struct NodeCertificateRequest {
    /// The node name, which appears in the certificate as `<name>.kvnode.internal`.
    pub name: NodeName,
    /// DNS names and IP addresses that clients connect to. `localhost`, `127.0.0.1` and `::1` are always added.
    pub hosts: Vec<String>,
    /// The certificate's lifetime, counted from the time of issue.
    pub validity: Duration,
}

impl NodeCertificateRequest {
    /// Creates a request with [`DEFAULT_NODE_VALIDITY`].
    #[must_use]
    pub fn new(name: NodeName, hosts: Vec<String>) -> Self {
        Self { name, hosts, validity: DEFAULT_NODE_VALIDITY }
    }
}

/// A cluster's certificate authority with its key.
pub struct CertificateAuthority {
    issued: CertificateWithKey,
    issuer: Issuer<'static, KeyPair>,
    facts: CertificateFacts,
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("issued", &self.issued).finish_non_exhaustive()
    }
}

impl CertificateAuthority {
    /// Creates a CA. `label`, such as the cluster's name, becomes part of its common name.
    pub fn create(label: &str, validity: Duration) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        // Make the name unique. If two CAs shared one (two clusters, or a replaced CA), a certificate from the other CA
        // would be reported as having a bad signature instead of an unknown issuer.
        let digest = sha2::Sha256::digest(key.public_key_raw());
        Self::self_sign(&format!("{label} {}", hex::encode(&digest[..4])), key, validity)
    }

    /// Signs the CA's certificate again with the same name and key, so that copies of the old one still verify.
    pub fn extend(&self, validity: Duration) -> Result<Self, Error> {
        self.check_key()?;
        Self::self_sign(&self.facts.common_name, KeyPair::from_pem(&self.issued.key_pem)?, validity)
    }

    /// Refuses a key of another CA, because no peer would trust its signatures.
    pub fn check_key(&self) -> Result<(), Error> {
        if self.facts.matches_key(&self.issued.key_pem) == Some(false) {
            return Err(Error::MismatchedCaKey);
        }
        Ok(())
    }

    fn self_sign(common_name: &str, key: KeyPair, validity: Duration) -> Result<Self, Error> {
        let mut params = base_params(common_name, validity)?;
        let max_intermediates = 0;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(max_intermediates));
        params.key_usages =
            vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
        let certificate_pem = params.self_signed(&key)?.pem();
        let facts = CertificateFacts::first(&certificate_pem).ok_or(Error::NoCertificate)?;
        let issued = CertificateWithKey { certificate_pem, key_pem: key.serialize_pem() };
        Ok(Self { issued, issuer: Issuer::new(params, key), facts })
    }

    /// Loads an existing CA, created by [`Self::create`] or any other tool. Of several certificates, the one
    /// that belongs to the key is used. If none does, the first is loaded, and signing with it fails.
    pub fn from_pem(certificate_pem: &str, key_pem: &str) -> Result<Self, Error> {
        let key = KeyPair::from_pem(key_pem).map_err(|source| Error::Authority { what: "key", source })?;
        let matching = CertificateFacts::all(certificate_pem).find(|facts| facts.matches_key(key_pem) == Some(true));
        let facts = matching
            .or_else(|| CertificateFacts::first(certificate_pem))
            .ok_or(Error::Authority { what: "certificate", source: rcgen::Error::CouldNotParseCertificate })?;
        let issuer = Issuer::from_ca_cert_der(&facts.der, key)
            .map_err(|source| Error::Authority { what: "certificate", source })?;
        let issued = CertificateWithKey { certificate_pem: certificate_pem.to_owned(), key_pem: key_pem.to_owned() };
        Ok(Self { issued, issuer, facts })
    }

    /// Returns the facts of the certificate that signs.
    #[must_use]
    pub fn facts(&self) -> &CertificateFacts {
        &self.facts
    }

    /// Returns the CA's own certificate and key.
    #[must_use]
    pub fn issued(&self) -> &CertificateWithKey {
        &self.issued
    }

    /// Issues a node's key and certificate, valid for both server and client authentication.
    pub fn issue(&self, request: &NodeCertificateRequest) -> Result<CertificateWithKey, Error> {
        let always = [node_dns_name(&request.name), "localhost".into(), "127.0.0.1".into(), "::1".into()];
        let hosts = always.into_iter().chain(request.hosts.iter().cloned()).collect();
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(request.name.as_str(), hosts, usages, request.validity)
    }

    /// Issues a server-only key and certificate, for example for a load balancer. Peers reject it, because it names no
    /// node and is not valid for client authentication. `label` becomes its common name.
    pub fn issue_server(
        &self,
        label: &str,
        hosts: Vec<String>,
        validity: Duration,
    ) -> Result<CertificateWithKey, Error> {
        self.sign(label, hosts, vec![ExtendedKeyUsagePurpose::ServerAuth], validity)
    }

    fn sign(
        &self,
        label: &str,
        mut hosts: Vec<String>,
        usages: Vec<ExtendedKeyUsagePurpose>,
        validity: Duration,
    ) -> Result<CertificateWithKey, Error> {
        self.check_key()?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = base_params(label, validity)?;

        // `not_before` is backdated by the allowance, so adding that back gives the current time.
        let now = params.not_before + CLOCK_SKEW_ALLOWANCE;
        let ca_expiry = OffsetDateTime::from_unix_timestamp(self.facts.not_after).unwrap_or(params.not_after);
        if ca_expiry < now {
            return Err(Error::ExpiredAuthority);
        }
        params.not_after = params.not_after.min(ca_expiry);

        hosts.sort();
        hosts.dedup();
        for host in hosts {
            // These temporary parameters only parse the host as a DNS name or an IP address. Each host is parsed alone,
            // so that an error can name it.
            let parsed = CertificateParams::new(vec![host.clone()]);
            let names = parsed.map_err(|_| Error::SubjectName { name: host })?.subject_alt_names;
            params.subject_alt_names.extend(names);
        }

        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;

        let certificate_pem = params.signed_by(&key, &self.issuer)?.pem();
        Ok(CertificateWithKey { certificate_pem, key_pem: key.serialize_pem() })
    }
}

fn base_params(label: &str, validity: Duration) -> Result<CertificateParams, Error> {
    if validity.is_zero() {
        return Err(Error::Validity { validity });
    }

    let unix = UnixTime::now().as_secs();
    let now = i64::try_from(unix).ok().and_then(|unix| OffsetDateTime::from_unix_timestamp(unix).ok());
    let now = now.ok_or(Error::Validity { validity })?;
    let length = time::Duration::try_from(validity).ok();
    // Both X.509 (RFC 5280, 4.1.2.5) and `OffsetDateTime` end at the year 9999.
    let not_after = length.and_then(|length| now.checked_add(length)).ok_or(Error::Validity { validity })?;

    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, label);
    let mut params = CertificateParams::default();
    params.not_before = now - CLOCK_SKEW_ALLOWANCE;
    params.not_after = not_after;
    params.distinguished_name = name;
    Ok(params)
}

/// Returns the expiry time of the first certificate in a PEM text, in Unix seconds.
pub fn expiry(certificate_pem: &str) -> Result<i64, Error> {
    let der = CertificateDer::from_pem_slice(certificate_pem.as_bytes()).map_err(|_| Error::NoCertificate)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).map_err(|_| Error::NoCertificate)?;
    Ok(parsed.validity().not_after.timestamp())
}

/// Checks that the CA accepts the first certificate of the chain for client authentication.
pub fn check_client(ca_pem: &[u8], chain_pem: &[u8]) -> Result<(), Error> {
    let read =
        |pem| CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().map_err(|_| Error::NoCertificate);
    let refused = |error: webpki::Error| Error::NoClient { reason: error.to_string() };
    let ca_certificates = read(ca_pem)?;
    let chain = read(chain_pem)?;
    let anchors: Result<Vec<_>, _> = ca_certificates.iter().map(webpki::anchor_from_trusted_cert).collect();
    let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificate)?;
    let anchors = anchors.map_err(refused)?;
    let leaf = webpki::EndEntityCert::try_from(leaf).map_err(refused)?;

    let algorithms = webpki::ALL_VERIFICATION_ALGS;
    let usage = webpki::KeyUsage::client_auth();
    let revocation_lists = None;
    let extra_path_check = None;
    leaf.verify_for_usage(
        algorithms,
        &anchors,
        intermediates,
        UnixTime::now(),
        usage,
        revocation_lists,
        extra_path_check,
    )
    .map_err(refused)?;
    Ok(())
}

/// Replaces a file that only its owner may read (mode 0600).
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), WriteError> {
    write_with_mode(path, content, 0o600).map_err(|source| WriteError { path: path.to_owned(), source })
}

/// Replaces a file that everyone may read (mode 0644).
pub fn write_public(path: &Path, content: &[u8]) -> Result<(), WriteError> {
    write_with_mode(path, content, 0o644).map_err(|source| WriteError { path: path.to_owned(), source })
}

fn write_with_mode(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a file path"));
    };
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };

    // The name is fixed, so that the next write finds the copy of a secret that a crash has left.
    let temporary = dir.join(format!(".{}.new", name.to_string_lossy()));
    // Such a file may have a different mode. It was never in use, so delete it.
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    // Override the umask, so that public files are readable.
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    file.write_all(content)?;
    file.sync_all()?;

    fs::rename(&temporary, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> NodeName {
        text.parse().expect("valid name")
    }

    fn valid_names(pem: &str) -> Vec<String> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate");
        let certificate = webpki::EndEntityCert::try_from(&der).expect("well-formed");
        certificate.valid_dns_names().map(str::to_owned).collect()
    }

    #[test]
    fn a_node_certificate_names_the_node_and_its_hosts() {
        let authority = CertificateAuthority::create("test", DEFAULT_CA_VALIDITY).expect("made");
        let request =
            NodeCertificateRequest::new(name("a1"), vec!["db.example".into(), "10.0.0.1".into(), "localhost".into()]);
        let issued = authority.issue(&request).expect("issued");
        assert_eq!(valid_names(&issued.certificate_pem), ["a1.kvnode.internal", "db.example", "localhost"]);
        let bad = NodeCertificateRequest::new(name("a1"), vec!["not a host ä".into()]);
        assert!(matches!(authority.issue(&bad), Err(Error::SubjectName { .. })));
    }

    #[test]
    fn ca_can_be_reloaded_from_pem() {
        let made = CertificateAuthority::create("test", DEFAULT_CA_VALIDITY).expect("made");
        let again = CertificateAuthority::from_pem(&made.issued().certificate_pem, &made.issued().key_pem)
            .expect("own files are good");
        let issued = again.issue(&NodeCertificateRequest::new(name("b2"), vec![])).expect("issued");
        let is_signed_by = |authority: &CertificateAuthority| {
            check_client(authority.issued().certificate_pem.as_bytes(), issued.certificate_pem.as_bytes()).is_ok()
        };
        assert!(is_signed_by(&made));
        assert!(!is_signed_by(&CertificateAuthority::create("test", DAY).expect("made")));
        assert!(CertificateAuthority::from_pem("nonsense", &made.issued().key_pem).is_err());
        assert!(CertificateAuthority::from_pem(&made.issued().certificate_pem, "nonsense").is_err());
    }

    #[test]
    fn the_key_selects_the_ca_of_a_bundle_which_bounds_the_lifetime() {
        let [old, new] = [DAY * 9, DAY].map(|validity| CertificateAuthority::create("test", validity).expect("made"));
        let bundle = format!("{}{}", old.issued().certificate_pem, new.issued().certificate_pem);
        let loaded = CertificateAuthority::from_pem(&bundle, &new.issued().key_pem).expect("loaded");
        for (ca, is_bounded) in [(&loaded, true), (&loaded.extend(DEFAULT_CA_VALIDITY).expect("extended"), false)] {
            let pem = ca.issue(&NodeCertificateRequest::new(name("a1"), vec![])).expect("issued").certificate_pem;
            check_client(new.issued().certificate_pem.as_bytes(), pem.as_bytes()).expect("trusted");
            assert_eq!(expiry(&pem).expect("readable") == new.facts().not_after, is_bounded);
        }
    }

    #[test]
    fn key_of_another_ca_signs_nothing() {
        let [own, other] = ["own", "other"].map(|name| CertificateAuthority::create(name, DAY).expect("made"));
        let ca =
            CertificateAuthority::from_pem(&own.issued().certificate_pem, &other.issued().key_pem).expect("loaded");
        assert!(matches!(ca.issue(&NodeCertificateRequest::new(name("a1"), vec![])), Err(Error::MismatchedCaKey)));
        assert!(matches!(ca.extend(DAY), Err(Error::MismatchedCaKey)));
    }

    #[test]
    fn expiry_matches_requested_validity() {
        let authority = CertificateAuthority::create("test", DAY).expect("made");
        let now = i64::try_from(UnixTime::now().as_secs()).expect("this century");
        let left = expiry(&authority.issued().certificate_pem).expect("readable") - now;
        assert!((86_000..=86_400).contains(&left), "{left}");
        assert!(matches!(expiry("nothing"), Err(Error::NoCertificate)));
        for validity in [Duration::ZERO, Duration::MAX, DAY.saturating_mul(4_000_000)] {
            assert!(
                matches!(CertificateAuthority::create("test", validity), Err(Error::Validity { .. })),
                "{validity:?}"
            );
        }
    }

    #[test]
    fn files_are_replaced_and_keys_are_private() {
        let dir = tempfile::tempdir().expect("a folder");
        let (certificate, key) = (dir.path().join("node.pem"), dir.path().join("node.key"));
        fs::write(&key, "old and readable by all").expect("written");
        fs::write(dir.path().join(".node.key.new"), "left over").expect("written");
        let authority = CertificateAuthority::create("test", DAY).expect("made");
        authority.issued().write(&certificate, &key).expect("written");
        let mode = |path: &Path| fs::metadata(path).expect("exists").permissions().mode() & 0o777;
        assert_eq!((mode(&certificate), mode(&key)), (0o644, 0o600));
        assert_eq!(fs::read_to_string(&key).expect("readable"), authority.issued().key_pem);
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 2);
        assert!(!format!("{authority:?}").contains("PRIVATE"));
        assert!(write_public(&dir.path().join("missing/file"), b"x").is_err());
    }
}
