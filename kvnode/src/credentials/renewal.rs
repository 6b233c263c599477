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

/// Renews the certificate and the CA if that is needed. Files that are unparsable or an operator's are left alone.
fn renew_if_due(config: &Config, dir: &Path, now: i64) -> Result<(), Error> {
    let files = CredentialPaths::own(dir).credentials;
    let Some(current) = CertificateFacts::first(&read_public("the certificate", &files.cert_file)?) else {
        return Ok(());
    };

    // A renewal may have been interrupted between its two files, or made while the clock was ahead.
    let has_wrong_key = current.matches_key(&read_private("the private key", &files.key_file)?) == Some(false);
    let is_not_yet_valid = now < current.not_before;
    let needs_renewal = current.is_due(now) || has_wrong_key || is_not_yet_valid;
    if !needs_renewal {
        return Ok(());
    }

    let Some(old_ca) = generated_issuer(dir, &current)? else { return Ok(()) };
    let ca = old_ca.extend(DEFAULT_CA_VALIDITY)?;
    // Extending keeps only the common name of the CA's subject. If that changed the subject, another tool created the
    // CA, and clients would not recognize the extended one.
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

/// Issues the certificate again if it lacks one of the configured names. It keeps its other names, and the CA is
/// unchanged. An unparsable certificate is left for the TLS setup to reject.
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
    let issued = ca.issue(&NodeCertificateRequest::new(config.name.clone(), hosts))?;
    issued.write(&files.cert_file, &files.key_file)?;
    tracing::info!(hosts = ?config.certificate_hosts, "added names to the generated certificate");
    Ok(())
}

/// Returns the CA in `dir`, unless an operator has replaced it or the node's `certificate`.
fn generated_issuer(dir: &Path, certificate: &CertificateFacts) -> Result<Option<CertificateAuthority>, Error> {
    let ca_pem = read_public("the CA certificate", &CredentialPaths::own(dir).credentials.ca_file)?;
    let ca_key = read_private("the CA key", &dir.join("ca.key"))?;
    let ca = CertificateAuthority::from_pem(&ca_pem, &ca_key)?;

    // A generated CA file holds exactly one certificate, which belongs to the key beside it.
    let is_generated = ca.check_key().is_ok() && CertificateFacts::all(&ca_pem).count() == 1;
    Ok((is_generated && certificate.names_issuer(ca.facts())).then_some(ca))
}
