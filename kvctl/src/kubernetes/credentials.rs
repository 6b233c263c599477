//! Creates the Secrets of a release, so that no secret passes through Helm's templates or history.
//!
//! The CA, the gossip key and each token are created once and never overwritten. The nodes' certificate and the token
//! file are derived from them, and are rewritten when their inputs change.

use certificates::lifetime::CertificateFacts;
use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, NodeCertificateRequest};
use kvnode_api::credentials::fingerprint;
use kvnode_api::tokens::Token;
use kvnode_runtime::clock;
use serde_json::json;

use super::api::{KubernetesApi, Secret};
use super::release::Release;
use super::token_file::{self, TokenFileWriter, TokenSecrets};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::state::secrets;

/// Creates what is missing and renews what is due. `formed` means that a cluster already depends on the Secrets.
pub(super) async fn ensure(api: &KubernetesApi<'_>, formed: bool) -> Result<(), CommandError> {
    let gossip = &api.release.gossip;
    if gossip.generate && api.find_secret(&gossip.secret).await?.is_none() {
        refuse_replacement(api.release, &gossip.secret, formed)?;
        api.create("secrets", &gossip.secret, json!({"stringData": {"keyring": secrets::new_gossip_key()?}})).await?;
    }

    generate_tokens(api).await?;
    let mut tokens = TokenSecrets::read(api).await;
    // The keyring and the tokens must be usable by now, except in a subchart: its parent creates or corrects the
    // Secrets only after this Job, so the rollout Job checks them.
    let is_subchart = api.release.dependency.is_some();
    if !is_subchart {
        require_keyring(api).await?;
        if let Some(problem) = tokens.problem.take() {
            return Err(problem);
        }
    }

    // Invalid token settings must end the Job before the certificate is replaced.
    validate_token_settings(api.release, &tokens)?;

    if api.release.tls.generate {
        ensure_certificate(api, formed).await?;
    }
    TokenFileWriter::default().update(api, &tokens).await
}

/// Builds the entries of a token file as a trial, and discards them.
fn validate_token_settings(release: &Release, tokens: &TokenSecrets) -> Result<(), CommandError> {
    let no_stored_entries = &[];
    let any_time = 0;
    token_file::next_entries(&release.tokens, tokens, no_stored_entries, any_time)?;
    Ok(())
}

/// Fails unless the gossip Secret exists and holds a keyring.
pub(super) async fn require_keyring(api: &KubernetesApi<'_>) -> Result<(), CommandError> {
    api.secret(&api.release.gossip.secret).await?.text("keyring")?;
    Ok(())
}

/// Refuses to recreate a missing Secret once the cluster is `formed`.
/// A node that restarted with a new CA or gossip key would be cut off from the others.
fn refuse_replacement(release: &Release, secret: &str, formed: bool) -> Result<(), CommandError> {
    if !formed {
        return Ok(());
    }
    Err(CommandError::new(Exit::Refused, format!("the cluster exists, but its Secret {secret} is missing")).hint(format!(
        "restore the Secret; if it is lost, uninstall the release, delete the ConfigMap {} and install it again, which \
         keeps the data",
        release.record
    )))
}

/// Creates the CA if it is missing, and issues the nodes' certificate unless the existing one is still current.
/// `formed` means that a cluster already depends on the CA.
async fn ensure_certificate(api: &KubernetesApi<'_>, formed: bool) -> Result<(), CommandError> {
    let Release { ca_secret, hosts, tls, .. } = api.release;

    if api.find_secret(ca_secret).await?.is_none() {
        refuse_replacement(api.release, ca_secret, formed)?;
        let ca = CertificateAuthority::create("kvstore", DEFAULT_CA_VALIDITY)
            .map_err(|error| unusable_ca_error(ca_secret, &error))?;
        let data = json!({"tls.crt": ca.issued().certificate_pem, "tls.key": ca.issued().key_pem});
        api.create("secrets", ca_secret, json!({"type": "kubernetes.io/tls", "stringData": data})).await?;
    }

    let ca = api.secret(ca_secret).await?;
    let bundle = ca.text("tls.crt")?;
    let key = ca.text("tls.key")?;
    // This fingerprint is stored with the certificate, so that a later run notices a changed CA or host name.
    let inputs = fingerprint(&format!("{bundle}{key}{}", hosts.join(",")));
    if api.find_secret(&tls.secret).await?.is_some_and(|secret| is_current(&secret, &inputs)) {
        return Ok(());
    }

    let data = issue_certificate(api.release, bundle, key, &inputs)?;
    api.merge("secrets", &tls.secret, json!({"type": "kubernetes.io/tls", "stringData": data})).await
}

/// Issues the nodes' certificate from the CA's `bundle` and `key`. Returns the data of the TLS Secret, which includes
/// `inputs`, the fingerprint of the CA and the host names.
fn issue_certificate(
    release: &Release,
    bundle: &str,
    key: &str,
    inputs: &str,
) -> Result<serde_json::Value, CommandError> {
    let Release { ca_secret, hosts, .. } = release;
    let unusable = |error: certificates::Error| unusable_ca_error(ca_secret, &error);
    let issuer = CertificateAuthority::from_pem(bundle, key).map_err(unusable)?;
    if issuer.check_key().is_err() {
        return Err(CommandError::usage(format!(
            "in the Secret {ca_secret}, tls.key matches no certificate of tls.crt"
        )));
    }

    let request = NodeCertificateRequest::new("kvnode".parse().expect("invariant: a valid name"), hosts.clone());
    let issued = issuer.issue(&request).map_err(unusable)?;
    Ok(json!({"ca.crt": bundle, "tls.crt": issued.certificate_pem, "tls.key": issued.key_pem, "inputs": inputs}))
}

fn unusable_ca_error(ca_secret: &str, error: &certificates::Error) -> CommandError {
    CommandError::usage(format!("cannot issue a certificate from the Secret {ca_secret}")).because(error)
}

fn is_current(tls: &Secret, inputs: &str) -> bool {
    let now = clock::wall_seconds().cast_signed();
    let facts = tls.text("tls.crt").ok().and_then(CertificateFacts::first);
    tls.text("inputs").ok() == Some(inputs) && facts.is_some_and(|facts| !facts.is_due(now))
}

async fn generate_tokens(api: &KubernetesApi<'_>) -> Result<(), CommandError> {
    for (name, spec) in &api.release.tokens {
        let secret = &spec.source.secret;
        if spec.source.generate && api.find_secret(secret).await?.is_none() {
            let token = Token::from_random(token_file::parse_role(name, spec)?, secrets::random_bytes()?);
            api.create("secrets", secret, json!({"stringData": {"token": token.secret_text()}})).await?;
        }
    }
    Ok(())
}
