//! Supplies the files that are uploaded to AWS: secrets, the load balancer's certificate and the kvnode binary.
//!
//! Secrets are generated once and stored in the cluster's state directory, as for a local cluster; AWS gets copies.
//! This module never logs, prints or sends them.

use std::path::PathBuf;

use certificates::write_private;
use infra::network::Network;
use infra::provider::aws::MAX_PEM_BYTES;
use infra::provider::aws::{CertificateMaterial, MaterialError, MaterialSource, Secret, read_text};
use infra::user_data::tokens;

use crate::state::certificate_plan::CertificatePlan;
use crate::state::{self, ClusterDir, read_bounded, secrets};

/// Maximum size of the token list, the same as on the nodes.
const MAX_TOKEN_LIST_BYTES: u64 = 1 << 20;
/// The load balancer's certificate is renewed this many seconds before it expires: a month.
const RENEW_BEFORE_SECONDS: i64 = 30 * 24 * 60 * 60;

/// Generates the secrets that are missing from a cluster's directory.
///
/// If `exists`, AWS already holds copies, so a missing secret is an error and is never regenerated.
///
/// # Errors
/// A secret is lost, corrupt or accessible to other users, or the directory cannot be written.
pub(crate) fn ensure_secrets(dir: &ClusterDir, network: &Network, exists: bool) -> Result<(), secrets::Error> {
    ensure_lasting_secrets(dir, network, exists, secrets::now_seconds())
}

/// Like [`ensure_secrets`], at the time `now`. The load balancer's certificate is kept while it is valid, so that the
/// file is the one in ACM.
///
/// # Errors
/// See [`ensure_secrets`].
pub(crate) fn ensure_lasting_secrets(
    dir: &ClusterDir,
    network: &Network,
    cluster_exists: bool,
    now: i64,
) -> Result<(), secrets::Error> {
    // Without the CA's key nothing can be issued, but the nodes' own secrets are enough to repair a cluster.
    if cluster_exists && has_only_node_secrets(dir, network) {
        return Ok(());
    }
    secrets::ensure_planned(dir, &CertificatePlan::of_network(network), cluster_exists)?;
    // Only a new cluster gets the Prometheus token here. For an existing one, it must be delivered to the nodes.
    if !cluster_exists && let Some(entries) = super::prometheus_token::updated_list(dir, network)? {
        secrets::write_tokens(dir, &entries)?;
    }

    let ca_must_exist = true;
    secrets::ensure_balancer_certificate(dir, network, ca_must_exist, now + RENEW_BEFORE_SECONDS)
}

pub(crate) fn has_ca_key(dir: &ClusterDir) -> bool {
    dir.certificate_dir().join("ca-key.pem").exists()
}

/// Whether the directory has all that the nodes read, but not the CA's key. That is enough to repair a cluster.
pub(crate) fn has_only_node_secrets(dir: &ClusterDir, network: &Network) -> bool {
    let is_present = |role: &String| secret_file(dir, role).is_some_and(|file| file.exists());
    !has_ca_key(dir) && infra::terraform::secret_paths(network).iter().all(is_present)
}

/// Returns the file from which Terraform creates the `tokens` parameter: the whole list, or the first part of a long
/// one. kvctl writes the remaining parts itself, since they change without Terraform.
///
/// # Errors
/// The list cannot be read, or its first part cannot be written.
pub(crate) fn first_tokens_file(dir: &ClusterDir) -> Result<PathBuf, state::Error> {
    let path = dir.tokens_file();
    let list = read_bounded(&path, MAX_TOKEN_LIST_BYTES)?.unwrap_or_default();
    let parts = tokens::split_into_parameters("tokens", &String::from_utf8_lossy(&list));
    if parts.len() == 1 {
        return Ok(path);
    }

    let first_part_file = dir.root().join("tokens.first");
    write_private(&first_part_file, parts[0].as_bytes())?;
    Ok(first_part_file)
}

/// Returns the local file of a parameter, given its path relative to the cluster, or `None` for an unknown parameter.
#[must_use]
pub(crate) fn secret_file(dir: &ClusterDir, parameter: &str) -> Option<PathBuf> {
    match parameter {
        "ca.pem" => return Some(secrets::ca_file(dir)),
        "gossip-keyring" => return Some(dir.keyring_file()),
        "tokens" => return Some(dir.tokens_file()),
        _ => {}
    }
    let (node, file_name) = parameter.strip_prefix("nodes/")?.split_once('/')?;
    let files = secrets::node_files(dir, &node.parse().ok()?);
    match file_name {
        "certificate.pem" => Some(files.certificate),
        "key.pem" => Some(files.key),
        _ => None,
    }
}

/// A [`MaterialSource`] that reads from the cluster's directory on demand.
#[derive(Debug)]
pub(crate) struct ClusterDirMaterial {
    dir: ClusterDir,
    binary: PathBuf,
    sha256: String,
    /// The paths and digests of the programs of the nodes' jobs.
    job_programs: Vec<(PathBuf, String)>,
}

impl ClusterDirMaterial {
    /// Serves the secrets in `dir` and the binary `binary`, whose digest is `sha256`.
    #[must_use]
    pub(crate) fn new(dir: ClusterDir, binary: PathBuf, sha256: String) -> Self {
        Self { dir, binary, sha256, job_programs: Vec::new() }
    }

    pub(crate) fn with_job_programs(self, job_programs: Vec<(PathBuf, String)>) -> Self {
        Self { job_programs, ..self }
    }
}

impl MaterialSource for ClusterDirMaterial {
    /// Reads the secret of an SSM parameter. `role` is the parameter's path relative to the cluster.
    fn parameter(&self, role: &str) -> Result<Secret, MaterialError> {
        let missing = || MaterialError::Missing { what: format!("value for the parameter {role}") };
        let file = secret_file(&self.dir, role).ok_or_else(missing)?;
        match role {
            // The token list may be longer than `Secret::read` allows.
            "tokens" => read_text(&file, MAX_TOKEN_LIST_BYTES).map(Secret::new),
            _ => Secret::read(&file),
        }
    }

    fn certificate(&self, _domain: &str) -> Result<CertificateMaterial, MaterialError> {
        let files = secrets::balancer_files(&self.dir);
        Ok(CertificateMaterial {
            certificate_pem: read_text(&files.certificate, MAX_PEM_BYTES)?,
            key_pem: Secret::read(&files.key)?,
            chain_pem: read_text(&state::rotation::issuer_file(&self.dir), MAX_PEM_BYTES)?,
        })
    }

    /// Returns the local file with this digest: the kvnode binary, or the program of a scheduled job.
    fn artifact(&self, sha256: &str) -> Result<PathBuf, MaterialError> {
        if sha256 == self.sha256 {
            Ok(self.binary.clone())
        } else if let Some((path, _)) = self.job_programs.iter().find(|(_, digest)| digest == sha256) {
            Ok(path.clone())
        } else {
            Err(MaterialError::Missing { what: format!("file with the digest {sha256}") })
        }
    }
}

#[cfg(test)]
mod tests {
    use infra::network::NetworkSpec;

    use super::*;

    #[test]
    fn supplies_all_secrets_of_the_default_network() {
        let temporary = tempfile::tempdir().expect("a folder");
        let network = Network::parse(NetworkSpec::default()).expect("the default");
        let dir = ClusterDir::new(temporary.path(), &network.cluster().parse().expect("a name"));
        ClusterDir::ensure_dir(dir.root()).expect("made");
        ensure_secrets(&dir, &network, false).expect("made");
        let binary = temporary.path().join("kvnode");
        std::fs::write(&binary, b"abc").expect("written");
        let digest = crate::tools::digest::sha256(&binary).expect("read");
        assert_eq!(digest, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        let inputs =
            infra::desired::DesiredInputs { account: "123456789012".to_owned(), artifact_sha256: digest.clone() };
        let material = ClusterDirMaterial::new(dir, binary.clone(), digest.clone());
        let mut parameters = 0;
        for resource in infra::desired::resources(&network, &inputs) {
            if resource.key.kind == infra::resource::Kind::Parameter {
                let secret = material.parameter(&resource.key.role);
                assert!(secret.is_ok_and(|secret| !secret.expose().is_empty()), "{}", resource.key);
                parameters += 1;
            }
        }
        assert!(parameters >= 9, "three for all and two for each of three nodes, found {parameters}");
        assert!(material.certificate(&network.domain()).is_ok());
        assert_eq!(material.artifact(&digest).ok(), Some(binary));
        assert!(material.artifact("00").is_err());
        assert!(material.parameter("nodes/z9/key.pem").is_err());
    }

    #[test]
    fn domain_certificate_also_covers_load_balancer_name() {
        use rustls::pki_types::CertificateDer;
        use rustls::pki_types::pem::PemObject as _;

        let temporary = tempfile::tempdir().expect("a folder");
        let network =
            Network::parse(NetworkSpec { domain: Some("kv.example.com".to_owned()), ..NetworkSpec::default() })
                .expect("valid");
        let dir = ClusterDir::new(temporary.path(), &network.cluster().parse().expect("a name"));
        ClusterDir::ensure_dir(dir.root()).expect("made");
        ensure_secrets(&dir, &network, false).expect("made");
        let bytes = CertificateDer::from_pem_file(secrets::balancer_files(&dir).certificate).expect("written");
        let certificate = rustls::server::ParsedCertificate::try_from(&bytes).expect("a certificate");
        for (host, expected) in
            [("kv.example.com", true), ("alb-1.us-east-1.elb.amazonaws.com", true), ("example.com", false)]
        {
            let is_for = rustls::client::verify_server_name(&certificate, &host.try_into().expect("a name")).is_ok();
            assert_eq!(is_for, expected, "{host}");
        }
    }
}
