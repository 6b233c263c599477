//! Recovers the load balancer's certificate and key from Terraform's state.
//!
//! Every plan needs both files. Without the CA's key no new ones can be issued, so a cluster that is not shared could
//! otherwise not be repaired after the loss of its state directory.

use certificates::write_private;
use infra::provider::aws::StateBucket;
use serde_json::Value;

use super::state_file::MAX_STATE_BYTES;
use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::account::failure::{self, CommandStage};
use crate::error::CommandError;
use crate::provider::aws::material;
use crate::state::{self, secrets};

/// Restores both files if this machine has the nodes' secrets, but not the CA's key with which to issue new ones.
pub(super) async fn recover(
    target: &AwsTarget,
    connected: &AwsConnection,
    bucket: &StateBucket,
    state_key: &str,
) -> Result<(), CommandError> {
    if !material::has_only_node_secrets(&target.dir, &target.network) {
        return Ok(());
    }

    let bytes = bucket.read(connected.cloud.clients(), state_key, MAX_STATE_BYTES).await;
    let bytes = bytes.map_err(|failure| failure::from_call(&failure, &target.network, CommandStage::Untouched))?;
    // An absent or malformed state becomes `null`, in which nothing is found, so nothing is restored.
    let state: Value = serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
    let resources = state["resources"].as_array().into_iter().flatten();
    let mut certificates = resources.filter(|resource| resource["type"] == "aws_acm_certificate");
    let certificate_and_key = certificates.find_map(|resource| {
        let attributes = &resource["instances"][0]["attributes"];
        let text = |name: &str| attributes[name].as_str().filter(|text| !text.is_empty());
        text("certificate_body").zip(text("private_key"))
    });
    let Some((certificate, key)) = certificate_and_key else { return Ok(()) };

    let files = secrets::balancer_files(&target.dir);
    for (path, text) in [(files.certificate, certificate), (files.key, key)] {
        write_private(&path, text.as_bytes()).map_err(state::Error::from)?;
    }
    Ok(())
}
