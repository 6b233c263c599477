//! Reads an instance's serial console and reboots it. Both work without the SSM agent.
//!
//! EC2 keeps the last 64 KB of the output. `user_data::boot` interprets it.

use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::{CloudFailure, FailureClass};

const READ: &str = "ec2:GetConsoleOutput";

impl AwsClients {
    /// The console output of an instance; empty if EC2 has none yet, or returns invalid Base64.
    ///
    /// # Errors
    /// EC2 refused the call or could not be reached.
    pub async fn console_output(&self, instance: &str) -> Result<String, CloudFailure> {
        let request = || self.ec2.get_console_output().instance_id(instance);
        let response = match self.read(READ, || request().latest(true).send()).await {
            // Only Nitro instances accept `latest`. Without it, a Xen instance returns output that is minutes old.
            Err(failure) if failure.class == FailureClass::Invalid => self.read(READ, || request().send()).await?,
            response => response?,
        };

        let encoded = response.output().unwrap_or_default().trim();
        let bytes = aws_smithy_types::base64::decode(encoded).unwrap_or_default();
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Asks EC2 to reboot an instance, and returns before it has done so.
    ///
    /// # Errors
    /// EC2 refused the call or could not be reached.
    pub async fn reboot(&self, instance: &str) -> Result<(), CloudFailure> {
        let call = self.ec2.reboot_instances().instance_ids(instance).send();
        self.call("ec2:RebootInstances", CallEffect::Idempotent, call).await.map(drop)
    }
}
