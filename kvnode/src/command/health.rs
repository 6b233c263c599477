//! `kvnode health`: one request to a probe of the local node.
//!
//! Like the kubelet's probes, it accepts any certificate. It sends no secret, and must work without access to the
//! node's files and while those are being replaced.

use std::error::Error;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use config::flags::HealthFlags;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::runtime::clock;

const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// Probes the node that listens on `address`. The error lists the checks that failed.
pub(super) async fn probe(mut address: SocketAddr, flags: &HealthFlags) -> Result<(), String> {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    let query = flags.exclude.as_ref().map(|check| format!("?exclude={check}")).unwrap_or_default();
    let target = if flags.live { "/livez".to_owned() } else { format!("/readyz{query}") };
    let deadline = clock::monotonic_now().checked_add(flags.timeout).ok_or("--timeout is too long")?;
    match clock::until(deadline, get(address, &target)).await {
        Some(Ok((StatusCode::OK, _))) => Ok(()),
        Some(Ok((status, text))) => {
            // The probe marks each check that passed with `[+]`.
            let failed: Vec<&str> = text.lines().filter(|line| !line.starts_with("[+]")).collect();
            Err(format!("the node at {address} responded with {status}\n{}", failed.join("\n")))
        }
        Some(Err(error)) => Err(format!(
            "cannot reach a node at {address}: {error}; it may still be starting, or use another --listen-api"
        )),
        None => Err(format!("the node at {address} did not respond within {:?}", flags.timeout)),
    }
}

async fn get(address: SocketAddr, target: &str) -> Result<(StatusCode, String), Box<dyn Error + Send + Sync>> {
    let provider = Arc::new(ring::default_provider());
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    let tcp = TcpStream::connect(address).await?;
    let stream = TlsConnector::from(Arc::new(tls)).connect(ServerName::from(address.ip()), tcp).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(target).header(header::HOST, address.to_string()).body(Empty::<Bytes>::new())?;
    let exchange = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes();
        Ok::<_, Box<dyn Error + Send + Sync>>((head.status, String::from_utf8_lossy(&body).into_owned()))
    };
    // The connection must be polled to carry the exchange, and ends when the exchange drops its sender.
    let (response, _connection_result) = tokio::join!(exchange, connection);
    response
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
