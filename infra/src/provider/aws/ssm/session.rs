//! Starts and terminates SSM sessions, for a shell or for port forwarding.
//!
//! A session connects the instance's SSM agent to AWS's session-manager-plugin. This module prepares the plugin's
//! arguments, but does not run it.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::material::Secret;
use crate::provider::{CloudFailure, FailureClass};

const START: &str = "ssm:StartSession";
/// The SSM document that forwards a port of any host that the instance can reach, including itself.
const PORT_FORWARDING_DOCUMENT: &str = "AWS-StartPortForwardingSessionToRemoteHost";

/// The type of an SSM session: a shell or port forwarding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionOptions {
    /// An interactive shell.
    Shell,
    /// Port forwarding to an address that the instance can reach.
    Port { host: Ipv4Addr, port: u16 },
}

/// A started session that is waiting for the plugin to connect.
pub struct SsmSession {
    pub id: String,
    /// The `StartSession` response as JSON for the plugin. Its token grants access to the session.
    pub answer: Secret,
    /// The `StartSession` request as JSON, for the Session Manager plugin.
    pub request: String,
}

fn parameters(options: SessionOptions) -> Vec<(&'static str, String)> {
    match options {
        SessionOptions::Shell => Vec::new(),
        SessionOptions::Port { host, port } => vec![("host", host.to_string()), ("portNumber", port.to_string())],
    }
}

/// Returns the `StartSession` request as JSON, with the API's field names.
fn request(instance: &str, options: SessionOptions) -> Value {
    let parameters = parameters(options);
    if parameters.is_empty() {
        return json!({ "Target": instance });
    }
    let parameters: Value = parameters.into_iter().map(|(name, value)| (name.to_owned(), json!([value]))).collect();
    json!({ "Target": instance, "DocumentName": PORT_FORWARDING_DOCUMENT, "Parameters": parameters })
}

impl AwsClients {
    /// Begins a session with an instance.
    ///
    /// # Errors
    /// The agent is not connected ([`is_not_connected`]), or the call failed.
    pub async fn begin_session(&self, instance: &str, options: SessionOptions) -> Result<SsmSession, CloudFailure> {
        let mut call = self.ssm.start_session().target(instance);
        // Only port forwarding has parameters. A shell has none, and so keeps SSM's default document.
        for (name, value) in parameters(options) {
            call = call.document_name(PORT_FORWARDING_DOCUMENT).parameters(name, vec![value]);
        }
        // Safe to retry, because an unused session expires.
        let response = self.call_retrying_throttled(START, CallEffect::Idempotent, || call.clone().send()).await?;
        let incomplete = || incomplete_response(START, "session", FailureClass::Transient);
        let id = response.session_id.ok_or_else(incomplete)?;
        let url = response.stream_url.ok_or_else(incomplete)?;
        let token = response.token_value.ok_or_else(incomplete)?;
        let secret = json!({ "SessionId": id, "StreamUrl": url, "TokenValue": token }).to_string();
        Ok(SsmSession { id, answer: Secret::new(secret), request: request(instance, options).to_string() })
    }

    /// Terminates a session that the plugin never connected to.
    ///
    /// # Errors
    /// The call failed. The session will expire by itself.
    pub async fn end_session(&self, id: &str) -> Result<(), CloudFailure> {
        let call = self.ssm.terminate_session().session_id(id).send();
        self.call("ssm:TerminateSession", CallEffect::Idempotent, call).await.map(drop)
    }
}

/// Returns whether a session was refused because the instance's agent is not connected.
#[must_use]
pub fn is_not_connected(failure: &CloudFailure) -> bool {
    failure.code.starts_with("TargetNotConnected")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_request_json_for_plugin() {
        assert_eq!(request("i-1", SessionOptions::Shell).to_string(), r#"{"Target":"i-1"}"#);
        let port = SessionOptions::Port { host: [10, 0, 0, 11].into(), port: 8080 };
        assert_eq!(
            request("i-1", port).to_string(),
            r#"{"DocumentName":"AWS-StartPortForwardingSessionToRemoteHost","Parameters":{"host":["10.0.0.11"],"portNumber":["8080"]},"Target":"i-1"}"#
        );
    }
}
