//! The optional certificate of the API port, and the choice between it and the node's certificate.
//!
//! kvctl, the playbooks and Prometheus trust only the cluster's CA, and connect by address or by node name. A client
//! therefore gets the node's certificate whenever the API certificate cannot be valid for it.

use std::sync::Arc;

use certificates::lifetime::CertificateFacts;
use config::{ApiCertificate, Config};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};

use super::{Error, now_seconds, read_private, read_public};

const FILE_DESCRIPTION: &str = "the API certificate";

/// An API certificate with its matching key.
#[derive(Debug, Clone)]
pub(crate) struct ApiIdentity {
    key: Arc<CertifiedKey>,
    facts: CertificateFacts,
}

/// Reads the certificate and the key.
pub(super) fn read(files: &ApiCertificate) -> Result<[String; 2], Error> {
    Ok([read_public(FILE_DESCRIPTION, &files.cert_file)?, read_private("the API key", &files.key_file)?])
}

/// Checks the API certificate, if there is one. An expired one passes, since the node can still serve its peers.
pub(crate) fn verify(config: &Config) -> Result<(), Error> {
    let Some(files) = &config.api_certificate else { return Ok(()) };
    let unusable = |problem| Error::Content { what: FILE_DESCRIPTION, path: files.cert_file.clone(), problem };
    ApiIdentity::parse(&read(files)?).map(drop).map_err(unusable)
}

impl ApiIdentity {
    /// Parses the PEM texts of a certificate chain and its private key. The error says what is wrong with them.
    pub(crate) fn parse([certificate, key]: &[String; 2]) -> Result<Self, String> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
        let incomplete = "it is not a complete PEM chain";
        let chain = chain.map_err(|_| incomplete)?;
        let facts = CertificateFacts::first(certificate).ok_or(incomplete)?;

        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "its key file has no complete PEM key")?;
        let key = CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider())
            .map_err(|error| format!("it cannot be used with its key: {error}"))?;
        Ok(Self { key: Arc::new(key), facts })
    }

    pub(crate) fn is_valid_now(&self) -> bool {
        (self.facts.not_before..=self.facts.not_after).contains(&now_seconds())
    }

    /// Adds this certificate to a configuration that has the node's.
    pub(crate) fn install(&self, config: &mut rustls::ServerConfig) {
        config.cert_resolver =
            Arc::new(CertificateChoice { api: self.clone(), node: Arc::clone(&config.cert_resolver) });
    }

    /// Whether the certificate can be valid for a client. One that connects by address sends no server name.
    fn suits(&self, server_name: Option<&str>) -> bool {
        let Some(name) = server_name else { return self.facts.covers_ip_address() };
        let leaf = self.key.cert.first().and_then(|leaf| webpki::EndEntityCert::try_from(leaf).ok());
        leaf.zip(ServerName::try_from(name).ok())
            .is_some_and(|(leaf, name)| leaf.verify_is_valid_for_subject_name(&name).is_ok())
    }
}

#[derive(Debug)]
struct CertificateChoice {
    api: ApiIdentity,
    node: Arc<dyn ResolvesServerCert>,
}

impl ResolvesServerCert for CertificateChoice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if self.api.suits(hello.server_name()) { Some(Arc::clone(&self.api.key)) } else { self.node.resolve(hello) }
    }
}
