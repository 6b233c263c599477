//! Runs scripts on instances through SSM Run Command and returns their output.
//!
//! Sending is retried only while throttled. Each instance is then polled until its script exits or times out. SSM keeps
//! scripts and their output for weeks, visible to every identity that may read commands, so neither may contain a
//! secret.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_sdk_ssm::operation::get_command_invocation::GetCommandInvocationOutput;
use aws_sdk_ssm::types::{Command, CommandInvocationStatus};
use futures_util::future::join_all;

use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::rate_limit::pause;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::{CloudFailure, FailureClass};

const SEND: &str = "ssm:SendCommand";
const GET_INVOCATION: &str = "ssm:GetCommandInvocation";
/// The SSM document that runs a shell script as root.
const DOCUMENT: &str = "AWS-RunShellScript";
/// Maximum instances per `SendCommand` call.
const MAX_INSTANCES_PER_COMMAND: usize = 50;
/// SSM truncates a script's output to this many characters.
pub const MAX_OUTPUT: usize = 24_000;
/// How long SSM tries to deliver a command to the agent. This is the minimum that it accepts.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a read-only script may wait to start. A healthy agent starts it within a second.
const READ_ONLY_START_TIMEOUT: Duration = Duration::from_secs(10);
/// The first poll interval, about the duration of a short script. Later intervals grow.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(300);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum bytes of standard error to show for a failed script.
const MAX_STDERR_BYTES: usize = 600;

/// A script to run on instances.
#[derive(Debug, Clone, Copy)]
pub struct SsmScript<'a> {
    /// The script's source, whose first line names the interpreter.
    pub text: &'a str,
    /// A description of at most 100 characters, which SSM shows as the command's comment.
    pub purpose: &'a str,
    /// The execution timeout, at least one second.
    pub limit: Duration,
    /// Whether the script has side effects. A read-only script is abandoned if the agent does not start it soon.
    pub changes: bool,
}

/// The reason that a script did not succeed on an instance.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScriptError {
    /// Sending or polling the command failed. After [`FailureClass::Unknown`] or [`FailureClass::Transient`], the
    /// script may still run or have run.
    #[error(transparent)]
    Cloud(#[from] CloudFailure),
    /// The SSM agent did not accept the command, so nothing ran.
    #[error(
        "the instance's SSM agent takes no commands ({state}); check that the instance is running and can reach SSM"
    )]
    NoAgent {
        /// The status or error code from SSM.
        state: String,
    },
    /// The script exited with an error. Its earlier effects remain.
    #[error("{reported}")]
    Failed {
        /// The end of the script's standard error, or its exit code.
        reported: String,
    },
    /// The script timed out, and may still be running.
    #[error("the command on the instance did not finish within {} s", .limit.as_secs())]
    Late {
        /// The execution timeout.
        limit: Duration,
    },
}

/// The status of a command on one instance.
#[derive(Debug, PartialEq, Eq)]
enum CommandStatus {
    /// The agent has not started the script yet.
    Pending,
    Running,
    Finished(Result<String, ScriptError>),
}

impl AwsClients {
    /// Runs a script on all `instances` concurrently. Returns each one's output, truncated to [`MAX_OUTPUT`]
    /// characters.
    pub async fn run_script(
        &self,
        instances: &[String],
        script: SsmScript<'_>,
    ) -> BTreeMap<String, Result<String, ScriptError>> {
        let parts = instances.chunks(MAX_INSTANCES_PER_COMMAND).map(|batch| self.run_on_batch(batch, script));
        join_all(parts).await.into_iter().flatten().collect()
    }

    async fn run_on_batch(
        &self,
        batch: &[String],
        script: SsmScript<'_>,
    ) -> Vec<(String, Result<String, ScriptError>)> {
        match self.send_script(batch, script).await {
            Ok(command) => self.await_all(&command, batch, script).await,
            // One instance without an agent fails the whole command, and the error does not identify it.
            Err(failure) if is_agentless(&failure) && batch.len() > 1 => {
                join_all(batch.iter().map(|instance| self.run_on_one(instance, script))).await
            }
            Err(failure) => batch.iter().map(|instance| (instance.clone(), Err(to_script_error(&failure)))).collect(),
        }
    }

    async fn run_on_one(&self, instance: &str, script: SsmScript<'_>) -> (String, Result<String, ScriptError>) {
        let result = match self.send_script(&[instance.to_owned()], script).await {
            Ok(command) => self.await_command(&command, instance, script).await,
            Err(failure) => Err(to_script_error(&failure)),
        };
        (instance.to_owned(), result)
    }

    /// Sends the script and returns the command id.
    async fn send_script(&self, instances: &[String], script: SsmScript<'_>) -> Result<String, CloudFailure> {
        // SSM takes whole seconds, and a limit below one second must not become zero.
        let limit_seconds = script.limit.as_secs().max(1);
        let call = self
            .ssm
            .send_command()
            .document_name(DOCUMENT)
            .set_instance_ids(Some(instances.to_vec()))
            .comment(script.purpose)
            .timeout_seconds(i32::try_from(DELIVERY_TIMEOUT.as_secs()).unwrap_or(i32::MAX))
            .parameters("commands", vec![script.text.to_owned()])
            .parameters("executionTimeout", vec![limit_seconds.to_string()]);
        // If the response is lost, the script may have run. `effect` marks that failure as safe to retry only for a
        // script that changes nothing.
        let effect = if script.changes { CallEffect::Create } else { CallEffect::Idempotent };
        let response = self.call_retrying_throttled(SEND, effect, || call.clone().send()).await?;
        let command = response.command().and_then(Command::command_id);
        command.map(str::to_owned).ok_or_else(|| incomplete_response(SEND, "command id", FailureClass::Unknown))
    }

    /// Waits for a sent command on all instances, and returns each instance's id with its output.
    async fn await_all(
        &self,
        command_id: &str,
        instances: &[String],
        script: SsmScript<'_>,
    ) -> Vec<(String, Result<String, ScriptError>)> {
        let results = instances
            .iter()
            .map(|instance| async move { (instance.clone(), self.await_command(command_id, instance, script).await) });
        join_all(results).await
    }

    /// Polls a sent command at growing intervals until it ends on the instance, and returns the script's output.
    async fn await_command(
        &self,
        command_id: &str,
        instance: &str,
        script: SsmScript<'_>,
    ) -> Result<String, ScriptError> {
        // SSM enforces the delivery timeout and the script's limit itself. This later timeout is only a fallback.
        let fallback_timeout = DELIVERY_TIMEOUT * 2 + script.limit;
        let is_read_only = !script.changes;

        let began = self.elapsed();
        let mut poll_interval = FIRST_POLL_INTERVAL;
        loop {
            pause(poll_interval).await;
            let spent = self.elapsed().saturating_sub(began);
            match self.poll_command(command_id, instance, script.limit).await? {
                CommandStatus::Finished(result) => return result,
                // A healthy agent starts a script within a second. Giving up early is safe only for a read-only script,
                // because the script may still run later.
                CommandStatus::Pending if is_read_only && spent > READ_ONLY_START_TIMEOUT => {
                    return Err(ScriptError::NoAgent { state: format!("silent for {} s", spent.as_secs()) });
                }
                CommandStatus::Pending | CommandStatus::Running if spent > fallback_timeout => {
                    return Err(ScriptError::Late { limit: script.limit });
                }
                CommandStatus::Pending | CommandStatus::Running => {
                    poll_interval = (poll_interval * 3 / 2).min(MAX_POLL_INTERVAL);
                }
            }
        }
    }

    async fn poll_command(
        &self,
        command: &str,
        instance: &str,
        limit: Duration,
    ) -> Result<CommandStatus, CloudFailure> {
        let call = || self.ssm.get_command_invocation().command_id(command).instance_id(instance).send();
        match self.read(GET_INVOCATION, call).await {
            Ok(response) => Ok(status_of(&response, limit)),
            // A new invocation is briefly invisible.
            Err(failure) if failure.code.starts_with("InvocationDoesNotExist") => Ok(CommandStatus::Pending),
            Err(failure) => Err(failure),
        }
    }
}

/// Matches SSM's single error code for an instance that is unknown, not running or without an agent.
fn is_agentless(failure: &CloudFailure) -> bool {
    failure.code.starts_with("InvalidInstanceId")
}

fn to_script_error(failure: &CloudFailure) -> ScriptError {
    match is_agentless(failure) {
        true => ScriptError::NoAgent { state: failure.code.clone() },
        false => ScriptError::Cloud(failure.clone()),
    }
}

fn status_of(response: &GetCommandInvocationOutput, limit: Duration) -> CommandStatus {
    let status = response.status().map_or("unknown", CommandInvocationStatus::as_str);
    let details = response.status_details().unwrap_or(status);
    match (status, details) {
        ("Pending" | "Delayed", _) => CommandStatus::Pending,
        ("InProgress" | "Cancelling", _) => CommandStatus::Running,
        ("Success", _) => {
            CommandStatus::Finished(Ok(response.standard_output_content().unwrap_or_default().to_owned()))
        }
        (_, "DeliveryTimedOut" | "Delivery Timed Out" | "Undeliverable" | "Terminated") => {
            CommandStatus::Finished(Err(ScriptError::NoAgent { state: details.to_owned() }))
        }
        ("TimedOut", _) => CommandStatus::Finished(Err(ScriptError::Late { limit })),
        _ => CommandStatus::Finished(Err(ScriptError::Failed { reported: failure_message(response, details) })),
    }
}

/// Returns the end of the script's standard error on one line, without the SSM agent's own message. If that is empty,
/// returns the exit code and SSM's status `details`.
fn failure_message(response: &GetCommandInvocationOutput, details: &str) -> String {
    const AGENT_MESSAGE_PREFIX: &str = "failed to run";

    let stderr = response.standard_error_content().unwrap_or_default();
    let lines: Vec<&str> = stderr
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with(AGENT_MESSAGE_PREFIX))
        .collect();
    let text = lines.join("; ");
    if text.is_empty() {
        return format!("the command on the instance ended with {} ({details})", response.response_code());
    }

    let earliest_start = text.len().saturating_sub(MAX_STDERR_BYTES);
    let tail_start = (earliest_start..text.len()).find(|index| text.is_char_boundary(*index)).unwrap_or_default();
    text[tail_start..].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(9);

    /// `recorded` holds an SSM response: status, details, exit code, standard output and standard error.
    fn check(recorded: (&str, &str, i32, &str, &str), expected: &CommandStatus) {
        let (status, details, code, output, error) = recorded;
        let response = GetCommandInvocationOutput::builder()
            .status(status.into())
            .status_details(details)
            .response_code(code)
            .standard_output_content(output)
            .standard_error_content(error)
            .build();
        assert_eq!(status_of(&response, LIMIT), *expected, "{recorded:?}");
    }

    fn failed(reported: &str) -> CommandStatus {
        CommandStatus::Finished(Err(ScriptError::Failed { reported: reported.to_owned() }))
    }

    #[test]
    fn maps_invocation_responses_to_status() {
        check(("Pending", "Pending", -1, "", ""), &CommandStatus::Pending);
        check(("Delayed", "Delayed", -1, "", ""), &CommandStatus::Pending);
        check(("InProgress", "InProgress", -1, "", ""), &CommandStatus::Running);
        check(("Success", "Success", 0, "5:hello", ""), &CommandStatus::Finished(Ok("5:hello".to_owned())));
        check(
            ("TimedOut", "ExecutionTimedOut", -1, "", ""),
            &CommandStatus::Finished(Err(ScriptError::Late { limit: LIMIT })),
        );
        for details in ["DeliveryTimedOut", "Undeliverable", "Terminated"] {
            let error = ScriptError::NoAgent { state: details.to_owned() };
            check(("TimedOut", details, -1, "", ""), &CommandStatus::Finished(Err(error)));
        }
        let stderr = "kvstore: no such program\nfailed to run commands: exit status 1";
        check(("Failed", "Failed", 1, "", stderr), &failed("kvstore: no such program"));
        check(("Failed", "Failed", 3, "", ""), &failed("the command on the instance ended with 3 (Failed)"));
        check(("Cancelled", "Cancelled", -1, "", ""), &failed("the command on the instance ended with -1 (Cancelled)"));
    }

    #[test]
    fn truncates_long_stderr_to_its_end() {
        let stderr = format!("{}é the end", "é".repeat(MAX_STDERR_BYTES));
        let response = GetCommandInvocationOutput::builder().standard_error_content(stderr).build();
        let reported = failure_message(&response, "Failed");
        assert!(reported.len() <= MAX_STDERR_BYTES && reported.ends_with("é the end"), "{reported}");
    }

    #[test]
    fn distinguishes_missing_agent_from_other_failures() {
        let failure = |code: &str, class| CloudFailure {
            action: SEND.to_owned(),
            code: code.to_owned(),
            message: "no".to_owned(),
            class,
        };
        let agentless = to_script_error(&failure("InvalidInstanceId", FailureClass::Invalid));
        assert_eq!(agentless, ScriptError::NoAgent { state: "InvalidInstanceId".to_owned() });
        let denied = failure("AccessDeniedException", FailureClass::Denied);
        assert_eq!(to_script_error(&denied), ScriptError::Cloud(denied));
    }
}
