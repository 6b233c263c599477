//! Renews the certificate and the CA that a standalone node generated for itself, and adds names to the certificate.
//!
//! The CA keeps its name and key, so a client's copy of it works until that copy expires. Files that an operator put
//! into the directory are left alone.

use std::path::Path;

use certificates::lifetime::CertificateFacts;
use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, NodeCertificateRequest};
use config::Config;

use super::{CredentialPaths, Error, now_seconds, read_private, read_public};

/// Renews the generated files if they are due. A failure is only logged, because the old ones may last for months.
pub(crate) fn renew_generated(config: &Config) {
    if config.credentials.is_none()
        && let Err(error) = renew_if_due(config, &config.data_dir.join("credentials"), now_seconds())
    {
        tracing::warn!(%error, "cannot renew the generated certificate; retrying");
    }
}

fn renew_if_due(config: &Config, dir: &Path, now: i64) -> Result<(), Error> {
    let files = CredentialPaths::own(dir).credentials;
    let Some(current) = CertificateFacts::first(&read_public("the certificate", &files.cert_file)?) else {
        return Ok(());
    };

    // A renewal may have been interrupted between its two files, or made while the clock was ahead.
    let is_torn = current.matches_key(&read_private("the private key", &files.key_file)?) == Some(false);
    if !(current.is_due(now) || is_torn || now < current.not_before) {
        return Ok(());
    }

    let Some(old_ca) = generated_issuer(dir, &current)? else { return Ok(()) };
    let ca = old_ca.extend(DEFAULT_CA_VALIDITY)?;
    // Extending keeps only the common name, so it changes the subject of most CAs that other tools have created.
    if !current.names_issuer(ca.facts()) {
        return Ok(());
    }

    let issued = ca.issue(&NodeCertificateRequest::new(config.name.clone(), current.hosts))?;
    certificates::write_public(&files.ca_file, ca.issued().certificate_pem.as_bytes())?;
    issued.write(&files.cert_file, &files.key_file)?;

    tracing::warn!(
        file = %files.ca_file.display(), days = (old_ca.facts().not_after - now) / 86_400,
        "renewed the generated certificate and CA; clients with a copy of the CA file need a new copy within these days"
    );
    Ok(())
}

/// Issues the certificate again if it lacks one of the configured names. It keeps its other names, and the CA is unchanged.
pub(super) fn add_missing_hosts(config: &Config, dir: &Path) -> Result<(), Error> {
    let files = CredentialPaths::own(dir).credentials;
    let Some(current) = CertificateFacts::first(&read_public("the certificate", &files.cert_file)?) else {
        return Ok(());
    };
    let Some(missing) = config.certificate_hosts.iter().find(|host| !current.hosts.contains(host)) else {
        return Ok(());
    };
    let Some(ca) = generated_issuer(dir, &current)? else {
        let problem = format!("it lacks the name {missing}, and this node did not generate it; issue it again");
        return Err(Error::Content { what: "the certificate", path: files.cert_file, problem });
    };

    let hosts = [current.hosts, config.certificate_hosts.clone()].concat();
    ca.issue(&NodeCertificateRequest::new(config.name.clone(), hosts))?.write(&files.cert_file, &files.key_file)?;
    tracing::info!(hosts = ?config.certificate_hosts, "added names to the generated certificate");
    Ok(())
}

/// Returns the CA in `dir`, unless an operator has replaced it or the node's `certificate`.
fn generated_issuer(dir: &Path, certificate: &CertificateFacts) -> Result<Option<CertificateAuthority>, Error> {
    let ca_pem = read_public("the CA certificate", &CredentialPaths::own(dir).credentials.ca_file)?;
    let ca_key = read_private("the CA key", &dir.join("ca.key"))?;
    let ca = CertificateAuthority::from_pem(&ca_pem, &ca_key)?;

    let is_generated = ca.facts().matches_key(&ca_key) == Some(true) && CertificateFacts::all(&ca_pem).count() == 1;
    Ok((is_generated && certificate.names_issuer(ca.facts())).then_some(ca))
}
