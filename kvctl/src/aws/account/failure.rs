//! Turns AWS failures into command errors, with the message from AWS, an exit code and the next command.
//!
//! Work that was done before a failure is kept, and the error says so.

use infra::apply::{ApplyOutcome, BALANCERS_FORBIDDEN, StepFailure, StepFailureReason};
use infra::network::Network;
use infra::plan::{Blocker, Outage, Plan};
use infra::provider::{CloudFailure, FailureClass};
use infra::topology::NodeName;

use crate::aws::control::instances::InstanceError;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// Maximum number of failed steps listed in an error.
const MAX_LISTED_FAILURES: usize = 5;

/// The command that resumes an `up`.
pub(crate) const UP_COMMAND: &str = "kvctl cluster up";
/// The stage of errors that occur after the first change of an `up`.
pub(crate) const DURING_UP: CommandStage = CommandStage::Changed(UP_COMMAND);

/// Whether a command had changed anything when it failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandStage {
    /// The command has not changed anything yet.
    Untouched,
    /// Changes were made. Holds the command line that resumes.
    Changed(&'static str),
}

impl CommandStage {
    /// Returns the hint that says whether anything changed and how to resume.
    pub(crate) fn hint(self) -> String {
        match self {
            Self::Untouched => "nothing was changed".to_owned(),
            Self::Changed(command) => format!("completed steps are kept; to continue: {command}"),
        }
    }

    /// Returns the exit code for a failed AWS call at this stage.
    pub(crate) const fn exit(self) -> Exit {
        match self {
            Self::Untouched => Exit::Undetermined,
            Self::Changed(_) => Exit::Partial,
        }
    }
}

/// Fails if `engine` must not apply the plan: a read was denied (exit 11), or something is in the way (exit 13).
pub(crate) fn refuse_blocked(plan: &Plan, engine: AwsEngine, stage: CommandStage) -> Result<(), CommandError> {
    if plan.blockers.is_empty() {
        return Ok(());
    }

    // All resources that another engine manages share a single line.
    let manager = describe_other_manager(&plan.blockers);
    let others = plan.blockers.iter().filter(|blocker| !matches!(blocker, Blocker::OtherManager { .. }));
    let lines: Vec<String> = manager.iter().cloned().chain(others.map(ToString::to_string)).collect();
    let has_denied_read = plan.blockers.iter().any(|blocker| matches!(blocker, Blocker::Unseen(_)));

    let mut error =
        CommandError::new(if has_denied_read { Exit::Undetermined } else { Exit::Refused }, lines.join("\n"));
    if manager.is_some() {
        error = switch_engine_hints(engine).into_iter().fold(error, CommandError::hint);
    }
    Err(error.hint(stage.hint()))
}

/// Describes the resources that another engine manages, if there are any.
pub(crate) fn describe_other_manager(blockers: &[Blocker]) -> Option<String> {
    let mut others = blockers.iter().filter_map(|blocker| match blocker {
        Blocker::OtherManager { id, manager } => Some((id, manager)),
        _ => None,
    });
    let (id, manager) = others.next()?;
    let subject = match others.count() {
        0 => format!("{id} is"),
        more => format!("{id} and {more} more are"),
    };
    Some(format!("{subject} managed by {manager}; only one engine can manage a cluster"))
}

/// Returns the hints for using `engine` on a cluster that the other engine manages.
pub(crate) const fn switch_engine_hints(engine: AwsEngine) -> [&'static str; 2] {
    match engine {
        AwsEngine::Sdk => [
            "to keep using Terraform, add --engine terraform",
            "to hand the cluster over to kvctl's own engine: kvctl cluster adopt --engine sdk",
        ],
        AwsEngine::Terraform => [
            "to keep using kvctl's own engine, add --engine sdk",
            "to hand the cluster over to Terraform: kvctl cluster adopt --engine terraform",
        ],
    }
}

/// Returns the error for a plan that stops too many nodes without `--accept-outage`.
pub(crate) fn from_outage(outage: &Outage) -> CommandError {
    let mut error = CommandError::new(Exit::Refused, format!("the cluster would stop serving: {outage}"));
    if outage.other_ports {
        error = error.hint(
            "running nodes keep their current ports, so security groups and network ACLs for the new \
            ports would cut them off",
        );
    }
    error.hint("nothing was changed; to proceed anyway: kvctl cluster up --accept-outage")
}

/// Returns the error for instances that did not run a command or open a session.
pub(crate) fn from_unresponsive(exit: Exit, failures: &[(NodeName, InstanceError)]) -> CommandError {
    let lines: Vec<String> = failures.iter().map(|(node, failure)| format!("{node}: {}", failure.why)).collect();
    let error = CommandError::new(exit, lines.join("\n"));
    if !failures.iter().any(|(_, failure)| failure.agentless) {
        return error;
    }
    error
        .hint("an instance without amazon-ssm-agent cannot be reached: install the agent there, and choose an image")
        .hint("that includes it for future instances (`image` in cluster.yaml)")
}

/// Converts a failed AWS call into a command error.
pub(crate) fn from_call(failure: &CloudFailure, network: &Network, stage: CommandStage) -> CommandError {
    let error = match failure.class {
        FailureClass::Credentials => credentials_error(&failure.to_string(), network),
        FailureClass::Denied => CommandError::new(Exit::Credentials, format!("not allowed: {failure}"))
            .hint(format!("allow {} for this identity", failure.action)),
        FailureClass::Throttled | FailureClass::Transient | FailureClass::Unknown => {
            CommandError::new(stage.exit(), format!("AWS does not respond: {failure}"))
                .hint("check the network and AWS_ENDPOINT_URL, AWS_CA_BUNDLE, HTTPS_PROXY and NO_PROXY, then try again")
        }
        _ => CommandError::new(stage.exit(), failure.to_string()),
    };
    error.hint(stage.hint())
}

/// Credential error codes that a wrong local clock can also cause.
const CLOCK_SKEW_CODES: [&str; 5] =
    ["RequestExpired", "RequestTimeTooSkewed", "SignatureDoesNotMatch", "InvalidSignatureException", "AuthFailure"];

/// Returns the advice for a profile that asks for an MFA code, if that is the cause of the failure.
pub(crate) fn mfa_hint(why: &str) -> Option<&'static str> {
    why.contains("has mfa_serial").then_some(
        "use a second profile with `credential_process = aws configure export-credentials --profile NAME`, where \
         NAME is the first",
    )
}

fn credentials_error(why: &str, network: &Network) -> CommandError {
    let profile = network.draft().profile.as_deref();
    let tried = profile.map_or_else(
        || "tried: the environment (AWS_ACCESS_KEY_ID, AWS_PROFILE), the shared files, the machine's role".to_owned(),
        |profile| format!("tried: profile {profile} in the shared files, as set in cluster.yaml"),
    );
    let mut error = CommandError::new(Exit::Credentials, format!("AWS does not accept these credentials: {why}"))
        .hint(format!("{tried}; region {}", network.region()));
    if let Some(hint) = mfa_hint(why) {
        return error.hint(hint);
    }
    if CLOCK_SKEW_CODES.iter().any(|code| why.contains(code)) {
        error = error.hint("AWS also rejects requests if this machine's clock is off by minutes; check it: date -u");
    }
    let how_to_choose = if profile.is_some() { "`profile` in cluster.yaml" } else { "AWS_PROFILE=NAME kvctl …" };
    error.hint(format!("log in again (aws login, aws sso login), or choose other credentials: {how_to_choose}"))
}

/// Returns the error for a plan that was only partly applied, or `None` if it completed.
pub(crate) fn from_outcome(outcome: &ApplyOutcome, command: &str, network: &Network) -> Option<CommandError> {
    let not_started = outcome.not_started.len();
    let progress = format!("{} steps are complete and are kept; {not_started} were not started", outcome.done.len());
    let Some(first_failure) = outcome.failed.first() else {
        let is_past_deadline = outcome.late;
        let (exit, message) = if outcome.interrupted {
            (Exit::Interrupted, "interrupted; the steps in progress were finished")
        } else if is_past_deadline && !outcome.is_complete() {
            (Exit::TimedOut, "timed out; the steps in progress were finished, and the others were not started")
        } else {
            return None;
        };
        return Some(CommandError::new(exit, message).hint(progress).hint(format!("to continue: {command}")));
    };

    let message = list_failures(outcome);
    let error = match &first_failure.reason {
        StepFailureReason::Credentials { .. } => credentials_error(&message, network),
        _ => CommandError::new(outcome_exit_code(outcome), message),
    };
    let error = error.hint(first_failure.reason.next(command));
    Some(with_one_zone_advice(error, network).hint(progress))
}

/// Adds the settings for a cluster without a load balancer, if the error says that the account may not create one.
pub(crate) fn with_one_zone_advice(error: CommandError, network: &Network) -> CommandError {
    let Some(zone) = network.zones().first().filter(|_| error.message().contains(BALANCERS_FORBIDDEN)) else {
        return error;
    };
    // A change of zones would run old and new nodes together, for which a new account has too few vCPUs.
    error
        .hint("one zone needs no load balancer, but its clients must reach the VPC privately")
        .hint("if the cluster holds no data yet, you can delete it: kvctl cluster down --delete-data")
        .hint("and create it again with these settings in cluster.yaml:")
        .hint(format!("  zones: [{}]", zone.name))
        .hint(format!("  nodes_per_zone: {}", network.draft().replicas))
        .hint("  accept_zone_outage: true")
}

/// Describes the first failed steps, one on each line, and counts the rest.
fn list_failures(outcome: &ApplyOutcome) -> String {
    let mut lines: Vec<String> = outcome.failed.iter().take(MAX_LISTED_FAILURES).map(failure_line).collect();
    if outcome.failed.len() > MAX_LISTED_FAILURES {
        lines.push(format!("and {} more", outcome.failed.len() - MAX_LISTED_FAILURES));
    }
    lines.join("\n")
}

fn failure_line(failure: &StepFailure) -> String {
    format!("{}: {}", failure.key, failure.reason)
}

/// Derives the exit code from the first failure. Most give [`Exit::Partial`], because earlier steps were applied.
fn outcome_exit_code(outcome: &ApplyOutcome) -> Exit {
    match outcome.failed.first().map(|failure| &failure.reason) {
        Some(StepFailureReason::Denied { .. } | StepFailureReason::Credentials { .. }) => Exit::Credentials,
        Some(StepFailureReason::TimedOut { .. } | StepFailureReason::Blocked { .. }) => Exit::TimedOut,
        Some(StepFailureReason::Invalid { .. } | StepFailureReason::Foreign { .. }) => Exit::Error,
        _ => Exit::Partial,
    }
}

#[cfg(test)]
mod tests {
    use infra::network::NetworkSpec;
    use infra::provider::ResourceIds;

    use super::*;

    const AFTER_CHANGES: CommandStage = CommandStage::Changed("kvctl cluster up");

    fn network() -> Network {
        Network::parse(NetworkSpec::default()).expect("the default can be built")
    }

    fn failure(code: &str, class: FailureClass) -> CloudFailure {
        CloudFailure { action: "ec2:DescribeVpcs".to_owned(), code: code.to_owned(), message: "no".to_owned(), class }
    }

    #[test]
    fn error_states_whether_changes_were_made() {
        for (class, untouched, after) in [
            (FailureClass::Credentials, Exit::Credentials, Exit::Credentials),
            (FailureClass::Denied, Exit::Credentials, Exit::Credentials),
            (FailureClass::Throttled, Exit::Undetermined, Exit::Partial),
            (FailureClass::Invalid, Exit::Undetermined, Exit::Partial),
        ] {
            for (stage, exit, reported) in [
                (CommandStage::Untouched, untouched, "nothing was changed"),
                (AFTER_CHANGES, after, "to continue: kvctl cluster up"),
            ] {
                let error = from_call(&failure("Code", class), &network(), stage);
                assert_eq!(error.exit(), exit, "{class:?} {stage:?}");
                assert!(error.render().contains(reported), "{}", error.render());
                assert_eq!(error.render().contains("nothing was changed"), stage == CommandStage::Untouched);
            }
        }
    }

    #[test]
    fn signature_errors_hint_at_clock_skew() {
        for (code, clock) in [("RequestExpired", true), ("InvalidSignatureException", true), ("ExpiredToken", false)] {
            let text =
                from_call(&failure(code, FailureClass::Credentials), &network(), CommandStage::Untouched).render();
            assert_eq!(text.contains("date -u"), clock, "{text}");
            assert!(text.contains("tried: ") && text.contains("us-east-1"), "{text}");
        }
    }

    #[test]
    fn incomplete_outcome_reports_timeout_or_interruption() {
        let outcome = |interrupted, late, left: Vec<usize>| ApplyOutcome {
            done: vec![0],
            failed: Vec::new(),
            left,
            not_started: Vec::new(),
            ids: ResourceIds::new(),
            interrupted,
            late,
        };
        for (outcome, exit) in [
            (outcome(false, false, vec![]), None),
            (outcome(false, true, vec![]), None),
            (outcome(false, true, vec![1]), Some(Exit::TimedOut)),
            (outcome(true, false, vec![1]), Some(Exit::Interrupted)),
        ] {
            let error = from_outcome(&outcome, "kvctl cluster up", &network());
            assert_eq!(error.map(|error| error.exit()), exit, "{outcome:?}");
        }
    }
}
