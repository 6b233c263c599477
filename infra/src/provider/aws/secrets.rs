//! Secrets that no plan knows: keys in Secrets Manager, and the values of the nodes' parameters.
//!
//! A secret in Secrets Manager is written once under a name that is never used again. So no read can be stale, and no
//! creation has to wait for a deletion.

use aws_sdk_secretsmanager::types::Tag;
use sha2::{Digest, Sha256};

use super::client::clients::AwsClients;
use super::ec2::tags::incomplete_response;
use super::material::Secret;
use super::operation::none_if_not_found;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::Tags;
use crate::user_data::tokens;

const GET_PARAMETER: &str = "ssm:GetParameter";
/// Maximum number of parts of a token list.
const MAX_PARTS: usize = 999;

impl AwsClients {
    /// Creates a secret, encrypted with `kms_key` or the account's default key. It is safe to repeat.
    ///
    /// # Errors
    /// The call failed, and may have been applied.
    pub async fn create_secret(
        &self,
        name: &str,
        value: &Secret,
        kms_key: Option<&str>,
        tags: &Tags,
    ) -> Result<(), CloudFailure> {
        // Every attempt derives the same token from the name. AWS requires at least 32 characters, or 16 bytes in hex.
        let idempotency_token = hex::encode(&Sha256::digest(name)[..16]);
        let tags = tags.iter().map(|(key, value)| Tag::builder().key(key).value(value).build());
        let create = self
            .secrets
            .create_secret()
            .name(name)
            .description("Decrypts the CA key and the admin token of a kvstore cluster. Managed by kvctl.")
            .client_request_token(idempotency_token)
            .secret_string(value.expose())
            .set_kms_key_id(kms_key.map(str::to_owned))
            .set_tags(Some(tags.collect()));
        match self.call_idempotent("secretsmanager:CreateSecret", || create.clone().send()).await {
            // The name is unique, so an existing secret comes from an attempt whose response was lost.
            Err(failure) if failure.code == "ResourceExistsException" => Ok(()),
            result => result.map(drop),
        }
    }

    /// Returns a secret's value.
    ///
    /// # Errors
    /// The secret does not exist or cannot be read.
    pub async fn read_secret(&self, name: &str) -> Result<Secret, CloudFailure> {
        let call = || self.secrets.get_secret_value().secret_id(name).send();
        Ok(Secret::new(self.read("secretsmanager:GetSecretValue", call).await?.secret_string.unwrap_or_default()))
    }

    /// Deletes a secret without a recovery window, if it exists.
    ///
    /// # Errors
    /// The call failed. It is safe to retry.
    pub async fn delete_secret(&self, name: &str) -> Result<(), CloudFailure> {
        // A forced deletion succeeds for a missing secret. It frees the name only later, so kvctl reuses no name.
        let call = || self.secrets.delete_secret().secret_id(name).force_delete_without_recovery(true).send();
        none_if_not_found(self.call_idempotent("secretsmanager:DeleteSecret", call).await).map(drop)
    }

    /// Returns a parameter's value, or `None` if it does not exist. The parts of a long token list are joined.
    ///
    /// # Errors
    /// A read failed, or the parts belong to different versions of the list.
    pub async fn read_parameter(&self, name: &str) -> Result<Option<Secret>, CloudFailure> {
        let parts = self.read_parameter_parts(name).await?;
        if parts.is_empty() {
            return Ok(None);
        }
        let joined = tokens::join_parts(&parts).map(Secret::new);
        joined.map(Some).ok_or_else(|| incomplete_response(GET_PARAMETER, "complete token list", FailureClass::Invalid))
    }

    /// Reads the value of `name` and of each parameter that continues it. Stops at the first one that is missing.
    async fn read_parameter_parts(&self, name: &str) -> Result<Vec<String>, CloudFailure> {
        let mut parts: Vec<String> = Vec::new();
        for index in 0..MAX_PARTS {
            let part_name = tokens::part_name(name, index);
            let call = || self.ssm.get_parameter().name(&part_name).with_decryption(true).send();
            let response = none_if_not_found(self.read(GET_PARAMETER, call).await)?;
            let Some(part) = response.and_then(|response| response.parameter?.value) else { break };
            let is_last = !tokens::is_continued(&part);
            parts.push(part);
            if is_last {
                break;
            }
        }
        Ok(parts)
    }
}
