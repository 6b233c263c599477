//! Builds a cluster's Terraform variables, and prints them for `kvctl terraform vars`.
//!
//! Secrets appear only as file paths.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::terraform::{
    ArtifactFile, CertificateFiles, CertificateInput, TerraformInputs, build_variables, certificate, secret_paths,
};
use kvnode_runtime::clock;
use serde_json::Value;

use crate::aws::account::binaries::HashedBinary;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::state_dir;
use crate::aws::control::material;
use crate::aws::nodes::prometheus;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::{ClusterDir, rotation, secrets};
use crate::tools::digest;

/// The handling of missing secret files.
#[derive(Debug, Clone, Copy)]
pub(super) enum MissingSecrets<'a> {
    /// Create the missing secret files, unless AWS already holds copies.
    Create { aws_has_secrets: bool },
    /// Use the secret files' paths even though the files are missing, for Terraform that is run by hand.
    KeepPath,
    /// Use this placeholder instead. A plan that writes no secret still needs readable files.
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
pub(super) fn create_missing_secrets(target: &AwsTarget, aws_has_secrets: bool) -> Result<(), CommandError> {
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

    let inputs = TerraformInputs {
        account: connected.caller.account.clone(),
        artifact: kvnode_artifact(connected, missing)?,
        secrets: files_by_parameter.iter().map(|(parameter, file)| (parameter.clone(), path_string(file))).collect(),
        certificate: certificate_input(target, connected, missing),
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

/// Terraform that is run by hand imports the files. Otherwise the driver gives the real ARN, once it knows that.
fn certificate_input(target: &AwsTarget, connected: &AwsConnection, missing: MissingSecrets<'_>) -> CertificateInput {
    let is_run_by_hand = matches!(missing, MissingSecrets::KeepPath);
    if !is_run_by_hand {
        return CertificateInput::Arn(certificate::placeholder_arn(&target.network, &connected.caller.account));
    }

    let files = secrets::balancer_files(&target.dir);
    CertificateInput::Files(CertificateFiles {
        certificate: path_string(&files.certificate),
        key: path_string(&files.key),
        chain: path_string(&rotation::issuer_file(&target.dir)),
    })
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
