//! Peer authentication: mutual TLS 1.3 under the cluster's CA, with the node's name as a DNS name in its certificate.
//!
//! Node `a1` has the name `a1.kvnode.internal`, which the dialer verifies. A seed's name is not known in advance, so
//! TLS checks only its chain, and [`is_valid_for_name`] checks the name from its hello. Certificates can be reloaded at
//! runtime. Dialers then replace their connections, and both ends close those whose peer is no longer trusted.
//!
//! TLS 1.2 and the system trust store are deliberately unused. So is session resumption, because a resumed session
//! would outlive a replaced certificate.

use std::sync::Arc;

use arc_swap::ArcSwap;
use certificates::node_dns_name;
use parking_lot::Mutex;
use protocol::id::NodeName;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, DnsName, PrivateKeyDer, ServerName, UnixTime};
use tokio::sync::watch;

/// The contents of the certificate files.
pub struct PeerPemFiles {
    /// One or more CA certificates (two during a CA rotation).
    pub authority: Vec<u8>,
    /// This node's certificate, followed by intermediates if there are any.
    pub certificate: Vec<u8>,
    /// The private key of this node's certificate.
    pub key: Vec<u8>,
}

/// The reason that certificates were rejected. Any previous ones stay in use.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A PEM file holds no usable item.
    #[error("the {what} file contains no usable PEM data")]
    Pem {
        /// The kind of PEM file: "authority", "certificate" or "key".
        what: &'static str,
    },
    /// The certificate does not carry this node's name.
    #[error("the certificate is not valid for {expected}")]
    Name {
        /// The required DNS name.
        expected: String,
    },
    /// The certificate is expired or not signed by the CA.
    #[error("the certificate is not valid for the cluster's CA")]
    NotTrusted { source: rustls::Error },
    /// Certificate and key do not belong together, or the TLS library refuses them.
    #[error("certificate and key cannot be used")]
    Unusable { source: rustls::Error },
    /// The CA certificate cannot be used to verify clients.
    #[error("the CA certificate cannot be used to verify clients")]
    Verifier { source: rustls::server::VerifierBuilderError },
}

/// The TLS configurations for peer connections. [`PeerTls::reload`] replaces them atomically.
pub struct PeerTls {
    name: NodeName,
    configs: ArcSwap<Configs>,
    /// One channel for each load that connections still depend on, the current one last. True means replaced.
    generations: Mutex<Vec<watch::Sender<bool>>>,
}

/// A connection's dependence on one load of the credentials.
pub(super) struct CredentialGeneration(watch::Receiver<bool>);

impl CredentialGeneration {
    /// Waits until other credentials are loaded.
    pub(super) async fn replaced(&mut self) {
        // The sender is kept for as long as it has a receiver.
        drop(self.0.wait_for(|is_replaced| *is_replaced).await);
    }
}

struct Configs {
    verifier: Arc<ChainOnlyVerifier>,
    named: Arc<ClientConfig>,
    unnamed: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl PeerTls {
    /// Builds the configurations. The certificate must name this node, chain to the CA and match its key.
    pub fn new(name: &NodeName, pem: &PeerPemFiles) -> Result<Self, Error> {
        let configs = ArcSwap::from_pointee(Configs::new(name, pem)?);
        Ok(Self { name: name.clone(), configs, generations: Mutex::new(vec![watch::Sender::new(false)]) })
    }

    /// Replaces the certificates. On error nothing changes.
    pub(crate) fn reload(&self, pem: &PeerPemFiles) -> Result<(), Error> {
        self.configs.store(Arc::new(Configs::new(&self.name, pem)?));
        self.renew_connections();
        Ok(())
    }

    /// Has every connection authenticated again, after a change of the certificates or the keyring.
    pub(crate) fn renew_connections(&self) {
        let mut generations = self.generations.lock();
        generations.retain(|generation| generation.send(true).is_ok());
        generations.push(watch::Sender::new(false));
    }

    /// Returns the current generation. Take it before the credentials are used, so that no change is missed.
    pub(super) fn generation(&self) -> CredentialGeneration {
        CredentialGeneration(self.generations.lock().last().expect("invariant: one is current").subscribe())
    }

    /// Counts the connections that still depend on replaced credentials.
    pub(crate) fn outdated_connections(&self) -> usize {
        self.generations.lock().iter().rev().skip(1).map(watch::Sender::receiver_count).sum()
    }

    /// Whether the current CAs would have accepted a chain at the time `at`.
    pub(super) fn trusts(&self, chain: &[CertificateDer<'_>], at: UnixTime) -> bool {
        chain
            .split_first()
            .is_some_and(|(leaf, rest)| self.configs.load().verifier.verify_chain(leaf, rest, at).is_ok())
    }

    /// Returns the client configuration that verifies the peer's name.
    #[must_use]
    pub(crate) fn dial_named(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.configs.load().named)
    }

    /// Returns the client configuration that accepts any name under the CA. Call [`is_valid_for_name`] after the hello.
    #[must_use]
    pub(crate) fn dial_unnamed(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.configs.load().unnamed)
    }

    /// Returns the server configuration, which requires a client certificate from the CA.
    #[must_use]
    pub(crate) fn accept(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.configs.load().server)
    }
}

impl Configs {
    fn new(name: &NodeName, pem: &PeerPemFiles) -> Result<Self, Error> {
        let roots = Arc::new(parse_root_store(&pem.authority)?);
        let chain = parse_certificates(&pem.certificate, "certificate")?;
        let key = PrivateKeyDer::from_pem_slice(&pem.key).map_err(|_| Error::Pem { what: "key" })?;
        let provider = Arc::new(provider());
        let chain_verifier = Arc::new(ChainOnlyVerifier {
            roots: Arc::clone(&roots),
            algorithms: provider.signature_verification_algorithms,
        });

        // This node's own certificate must pass the checks that its peers will make.
        let (own, intermediates) = chain.split_first().ok_or(Error::Pem { what: "certificate" })?;
        chain_verifier
            .verify_chain(own, intermediates, UnixTime::now())
            .map_err(|source| Error::NotTrusted { source })?;
        if !is_valid_for_name(own, name) {
            return Err(Error::Name { expected: node_dns_name(name) });
        }

        let unusable = |source| Error::Unusable { source };
        let client_builder = || {
            let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
            builder.with_protocol_versions(&[&rustls::version::TLS13]).map_err(unusable)
        };

        // A known peer is dialed with a check of its name.
        let mut peer_client = client_builder()?
            .with_root_certificates(Arc::clone(&roots))
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(unusable)?;
        peer_client.resumption = Resumption::disabled();

        // A seed's name is not known in advance, so only its chain is checked.
        let mut seed_client = client_builder()?
            .dangerous()
            .with_custom_certificate_verifier(chain_verifier.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(unusable)?;
        seed_client.resumption = Resumption::disabled();
        seed_client.enable_sni = false;

        let client_verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .build()
            .map_err(|source| Error::Verifier { source })?;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(client_verifier)
            .with_single_cert(chain, key)
            .map_err(unusable)?;
        server.send_tls13_tickets = 0;
        Ok(Self {
            verifier: chain_verifier,
            named: Arc::new(peer_client),
            unnamed: Arc::new(seed_client),
            server: Arc::new(server),
        })
    }
}

/// Returns the `ring` provider with AES-128 first, which takes ten rounds per block instead of AES-256's fourteen.
fn provider() -> CryptoProvider {
    let mut provider = ring::default_provider();
    provider.cipher_suites = vec![
        ring::cipher_suite::TLS13_AES_128_GCM_SHA256,
        ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ring::cipher_suite::TLS13_AES_256_GCM_SHA384,
    ];
    provider
}

fn parse_certificates(pem: &[u8], what: &'static str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or(Error::Pem { what })
}

fn parse_root_store(pem: &[u8]) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for ca in parse_certificates(pem, "authority")? {
        roots.add(ca).map_err(|_| Error::Pem { what: "authority" })?;
    }
    Ok(roots)
}

/// Returns the DNS name to verify when dialing a node.
#[must_use]
pub(crate) fn server_name(name: &NodeName) -> ServerName<'static> {
    let name = DnsName::try_from(node_dns_name(name)).expect("invariant: a node name is a DNS label");
    ServerName::DnsName(name)
}

/// Whether a certificate is valid for `name`. Its chain must already be verified.
#[must_use]
pub(crate) fn is_valid_for_name(certificate: &CertificateDer<'_>, name: &NodeName) -> bool {
    webpki::EndEntityCert::try_from(certificate)
        .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&server_name(name)).is_ok())
}

/// Verifies the certificate chain, but not the name.
#[derive(Debug)]
struct ChainOnlyVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ChainOnlyVerifier {
    fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for ChainOnlyVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify_chain(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // Unreachable, because only TLS 1.3 is enabled. Refusing is the safe default.
        Err(rustls::Error::PeerIncompatible(rustls::PeerIncompatible::Tls12NotOffered))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, NodeCertificateRequest};

    fn name(text: &str) -> NodeName {
        text.parse().expect("valid name")
    }

    fn pem(ca: &CertificateAuthority, node: &str) -> PeerPemFiles {
        let issued = ca.issue(&NodeCertificateRequest::new(name(node), vec![])).expect("issued");
        PeerPemFiles {
            authority: ca.issued().certificate_pem.clone().into_bytes(),
            certificate: issued.certificate_pem.into_bytes(),
            key: issued.key_pem.into_bytes(),
        }
    }

    fn reason(result: Result<PeerTls, Error>) -> String {
        result.map_or_else(|error| error.to_string(), |_| "accepted".to_owned())
    }

    #[test]
    fn invalid_certificates_are_refused_with_reason() {
        let ours = CertificateAuthority::create("ours", DEFAULT_CA_VALIDITY).expect("made");
        let theirs = CertificateAuthority::create("theirs", DEFAULT_CA_VALIDITY).expect("made");
        let a1 = || pem(&ours, "a1");
        let with = |node: &str, pem: &PeerPemFiles| reason(PeerTls::new(&name(node), pem));
        insta::assert_snapshot!(with("a1", &a1()), @"accepted");
        insta::assert_snapshot!(with("a2", &a1()), @"the certificate is not valid for a2.kvnode.internal");
        insta::assert_snapshot!(with("a1", &PeerPemFiles { key: pem(&ours, "a1").key, ..a1() }), @"certificate and key cannot be used");
        insta::assert_snapshot!(with("a1", &PeerPemFiles { authority: pem(&theirs, "a1").authority, ..a1() }), @"the certificate is not valid for the cluster's CA");
        insta::assert_snapshot!(with("a1", &PeerPemFiles { authority: vec![], ..a1() }), @"the authority file contains no usable PEM data");
        insta::assert_snapshot!(with("a1", &PeerPemFiles { certificate: b"junk".to_vec(), ..a1() }), @"the certificate file contains no usable PEM data");
        insta::assert_snapshot!(with("a1", &PeerPemFiles { key: vec![], ..a1() }), @"the key file contains no usable PEM data");
    }

    #[test]
    fn failed_reload_keeps_current_certificates() {
        let ca = CertificateAuthority::create("ours", DEFAULT_CA_VALIDITY).expect("made");
        let tls = PeerTls::new(&name("a1"), &pem(&ca, "a1")).expect("good");
        let before = tls.accept();
        assert!(tls.reload(&pem(&ca, "a2")).is_err());
        assert!(Arc::ptr_eq(&before, &tls.accept()));
        tls.reload(&pem(&ca, "a1")).expect("good");
        assert!(!Arc::ptr_eq(&before, &tls.accept()));
    }

    #[test]
    fn certificate_from_reloaded_ca_is_accepted() {
        let made = CertificateAuthority::create("test", DEFAULT_CA_VALIDITY).expect("made");
        let again = CertificateAuthority::from_pem(&made.issued().certificate_pem, &made.issued().key_pem)
            .expect("own files are good");
        let pem = PeerPemFiles { authority: made.issued().certificate_pem.clone().into_bytes(), ..pem(&again, "b2") };
        assert!(PeerTls::new(&name("b2"), &pem).is_ok());
    }
}
