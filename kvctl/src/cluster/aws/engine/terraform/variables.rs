//! Builds a cluster's Terraform variables, and prints them for `kvctl terraform vars`.
//!
//! Secrets appear only as file paths, with a version number that changes when their content does.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::terraform::{ArtifactFile, CertificateFiles, TerraformInputs, build_variables, secret_paths};
use kvnode_runtime::clock;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::cluster::aws::account::binaries::HashedBinary;
use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::account::state_dir;
use crate::cluster::aws::nodes::prometheus;
use crate::cluster::lifecycle::closed_start;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::aws::material;
use crate::provider::digest;
use crate::session::Session;
use crate::state::{ClusterDir, read_bounded, rotation, secrets};

/// Size limit in bytes of a secret that is read for hashing.
const MAX_SECRET_BYTES: u64 = 256 * 1024;
/// Digest bytes used for the secrets' version number: as many as a double holds exactly.
const VERSION_BYTES: usize = 6;

/// The secrets' version number while one of their files is missing.
const INCOMPLETE_SECRETS_VERSION: u64 = 1;

/// The handling of missing secret files.
#[derive(Debug, Clone, Copy)]
pub(super) enum MissingSecrets<'a> {
    /// Create the missing secret files, unless AWS already holds copies.
    Create { aws_has_secrets: bool },
    /// Use the secret files' paths even though the files are missing.
    KeepPath,
    /// Use this placeholder instead. A destroy plan needs readable files but ignores their content.
    Placeholder(&'a Path),
}

/// Prints or writes the cluster's Terraform variables.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    kvnode: Option<&Path>,
    out: Option<&Path>,
) -> Result<Exit, CommandError> {
    let connected = target.connect(session, kvnode).await?;
    let variables = build(session, target, &connected, MissingSecrets::KeepPath)?;
    match out {
        None => session.ui.line(format!("{variables:#}"))?,
        Some(path) => {
            write_private(path, format!("{variables:#}\n").as_bytes())
                .map_err(|error| CommandError::failed(format!("cannot write {}", path.display())).because(&error))?;
            session.ui.note(format!("wrote the variables to {}", path.display()));
        }
    }
    Ok(Exit::Ok)
}

/// Creates the secret files that the directory lacks, unless AWS already holds copies.
fn create_missing_secrets(target: &AwsTarget, aws_has_secrets: bool) -> Result<(), CommandError> {
    ClusterDir::ensure_dir(target.dir.root())?;
    if aws_has_secrets {
        // An existing cluster's secrets may still be in the legacy directory, which all clusters of one name shared.
        state_dir::copy_legacy_secrets(&target.state_entry)?;
    }
    let now = clock::wall_seconds().cast_signed();
    material::ensure_lasting_secrets(&target.dir, &target.network, aws_has_secrets, now)?;
    Ok(())
}

/// Builds the cluster's Terraform variables. `missing` says what to do about files that do not exist.
pub(super) fn build(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
    missing: MissingSecrets<'_>,
) -> Result<Value, CommandError> {
    let AwsTarget { dir, network, .. } = target;
    if let MissingSecrets::Create { aws_has_secrets } = missing {
        create_missing_secrets(target, aws_has_secrets)?;
        // The files must not change between the plan and its apply.
        if !aws_has_secrets {
            closed_start::record_and_mark(session, dir)?;
        }
    }

    let or_placeholder = |file: PathBuf| match missing {
        MissingSecrets::Placeholder(placeholder) if !file.is_file() => placeholder.to_owned(),
        _ => file,
    };
    let secret_file = |parameter: &str| or_placeholder(material::secret_file(dir, parameter).unwrap_or_default());
    let mut files_by_parameter: BTreeMap<String, PathBuf> =
        secret_paths(network).into_iter().map(|parameter| (parameter.clone(), secret_file(&parameter))).collect();
    if dir.tokens_file().is_file() {
        // Terraform gets only the first part of a long token list. kvctl writes the other parts itself.
        files_by_parameter.insert("tokens".to_owned(), material::first_tokens_file(dir)?);
    }
    let secrets_version = version_of_secrets(&files_by_parameter)?;

    let balancer = secrets::balancer_files(dir);
    let inputs = TerraformInputs {
        account: connected.caller.account.clone(),
        artifact: kvnode_artifact(connected, missing)?,
        secrets: files_by_parameter.iter().map(|(parameter, file)| (parameter.clone(), path_string(file))).collect(),
        secrets_version,
        certificate: CertificateFiles {
            certificate: path_string(&or_placeholder(balancer.certificate)),
            key: path_string(&or_placeholder(balancer.key)),
            chain: path_string(&or_placeholder(rotation::issuer_file(dir))),
        },
        s3_path_style: session.settings.aws.endpoint.is_some(),
    };
    let mut variables = build_variables(network, &inputs);

    // A destroy plan has no kvctl or Prometheus binary. It ignores their content, so the kvnode file stands in.
    let binary_variable = |binary: &Option<HashedBinary>| {
        let file = binary.clone().map(|(path, sha256)| ArtifactFile { path: path_string(&path), sha256 });
        serde_json::json!(file.as_ref().unwrap_or(&inputs.artifact))
    };
    if network.has_backups() {
        variables["kvctl"] = binary_variable(&connected.kvctl);
    }
    if network.has_prometheus() {
        variables["prometheus"] = prometheus::terraform_variable(binary_variable(&connected.prometheus), dir.root())?;
    }

    Ok(variables)
}

fn kvnode_artifact(connected: &AwsConnection, missing: MissingSecrets<'_>) -> Result<ArtifactFile, CommandError> {
    let (path, sha256) = &connected.binary;
    match missing {
        MissingSecrets::Placeholder(placeholder) if !path.is_file() => {
            Ok(ArtifactFile { path: path_string(placeholder), sha256: digest::sha256(placeholder)? })
        }
        _ => Ok(ArtifactFile { path: path_string(path), sha256: sha256.clone() }),
    }
}

fn path_string(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Returns the first bytes of a hash over all secrets as a number. If a file is missing, the number is fixed.
fn version_of_secrets(files_by_parameter: &BTreeMap<String, PathBuf>) -> Result<u64, CommandError> {
    let mut hash = Sha256::new();
    for (parameter, file) in files_by_parameter {
        let Some(bytes) = read_bounded(file, MAX_SECRET_BYTES)? else { return Ok(INCOMPLETE_SECRETS_VERSION) };
        hash.update(parameter.as_bytes());
        hash.update(Sha256::digest(&bytes));
    }
    Ok(hash.finalize().iter().take(VERSION_BYTES).fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_changes_with_secret_content() {
        let dir = tempfile::tempdir().expect("a folder");
        let paths: BTreeMap<String, PathBuf> = ["a", "b"].map(|name| (name.to_owned(), dir.path().join(name))).into();
        assert_eq!(version_of_secrets(&paths).expect("readable"), 1);
        let put = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("written");
        put("a", "1");
        put("b", "2");
        let first = version_of_secrets(&paths).expect("readable");
        assert!(first > 1 && first < 1 << 48, "{first}");
        assert_eq!(version_of_secrets(&paths).expect("readable"), first);
        put("b", "3");
        assert_ne!(version_of_secrets(&paths).expect("readable"), first);
    }
}
