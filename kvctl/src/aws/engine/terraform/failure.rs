//! Turns Terraform failures into command errors.
//!
//! Each has Terraform's own message, an exit code and the next command.

use infra::apply::{ACCOUNT_BLOCKED_ADVICE, BALANCERS_FORBIDDEN, PENDING_VERIFICATION_ADVICE};
use infra::network::Network;
use infra::provider::aws::StateBucketError;
use infra::provider::{ACCOUNT_BLOCKED, PENDING_VERIFICATION};
use infra::terraform::{Diagnostic, LockInfo};

use crate::aws::account::failure as aws_failure;
use crate::aws::account::failure::CommandStage;
use crate::aws::terraform::Error;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// Maximum number of diagnostics listed in an error.
const MAX_DIAGNOSTICS: usize = 5;
/// Maximum number of detail lines shown per diagnostic.
const MAX_DETAIL_LINES: usize = 20;
/// Maximum number of raw output lines shown if there is no diagnostic.
const MAX_OUTPUT_LINES: usize = 15;
/// Fragments of the AWS provider's credential and permission errors.
const CREDENTIAL_ERRORS: [&str; 10] = [
    "failed to refresh cached credentials",
    "RequestExpired",
    "No valid credential sources",
    "ExpiredToken",
    "InvalidClientTokenId",
    "UnrecognizedClientException",
    "AuthFailure",
    "AccessDenied",
    "UnauthorizedOperation",
    "SignatureDoesNotMatch",
];
/// Fragments of Terraform's errors about invalid variables.
const VARIABLE_ERRORS: [&str; 3] =
    ["Invalid value for variable", "Invalid value for input variable", "No value for required variable"];

/// Returns the kvctl command that resumes an unfinished Terraform operation.
const fn resume_command(command: &str) -> &'static str {
    match command.as_bytes() {
        b"take over" => "kvctl cluster adopt --engine terraform",
        b"forget" => "kvctl cluster adopt --engine sdk",
        b"destroy" | b"state rm" => "kvctl cluster down --engine terraform",
        _ => "kvctl cluster up --engine terraform",
    }
}

/// Converts the failure of a Terraform `command`, for example `apply`, into a command error.
pub(crate) fn from_terraform(error: &Error, command: &'static str) -> CommandError {
    match error {
        Error::NoProgram { named: explicit_path } => {
            let exit = if explicit_path.is_some() { Exit::Usage } else { Exit::Error };
            with_install_hints(CommandError::new(exit, error.to_string()))
        }
        Error::TooOld { .. } | Error::Unusable { .. } => with_install_hints(CommandError::failed(error.to_string())),
        Error::State(_) | Error::Io { .. } | Error::Unreadable { .. } => {
            CommandError::failed(error.to_string()).because_of_source(error)
        }
        Error::Locked(lock) => state_locked_error(lock),
        Error::Stopped { late: timed_out, changed: has_changes, .. } => {
            let exit = if *timed_out { Exit::TimedOut } else { Exit::Interrupted };
            CommandError::new(exit, error.to_string()).hint(resume_hint(*has_changes, command))
        }
        Error::Failed { diagnostics, words: output, changed: has_changes, log, .. } => {
            let exit = diagnostics_exit_code(diagnostics, *has_changes);
            let mut error = CommandError::new(exit, render_failure(error, diagnostics, output));
            if error.message().contains(BALANCERS_FORBIDDEN) {
                error = error.hint("ask AWS Support to allow load balancers in this account");
            }
            if error.message().contains(PENDING_VERIFICATION) {
                error = error.hint(PENDING_VERIFICATION_ADVICE);
            }
            if error.message().contains(&format!("api error {ACCOUNT_BLOCKED}:")) {
                error = error.hint(ACCOUNT_BLOCKED_ADVICE);
            }
            let error = error.hint(resume_hint(*has_changes, command));
            if log.as_os_str().is_empty() {
                return error;
            }
            error.hint(format!("Terraform's full output: {}", log.display()))
        }
    }
}

/// Returns the error for a state that another run has locked.
pub(super) fn state_locked_error(lock: &LockInfo) -> CommandError {
    CommandError::new(Exit::Refused, format!("the state is locked by {}", lock.holder()))
        .hint("nothing was changed; if that run is still active, wait for it")
        .hint(format!("if you are sure that it has ended: kvctl terraform unlock {}", lock.id))
}

/// Returns the error for an unusable state bucket.
pub(super) fn from_bucket(error: &StateBucketError, network: &Network, stage: CommandStage) -> CommandError {
    match error {
        StateBucketError::Foreign { .. } => CommandError::new(Exit::Refused, error.to_string())
            .hint("nothing was changed; to get a different name, change `project` in cluster.yaml"),
        StateBucketError::Failed(failure) => aws_failure::from_call(failure, network, stage),
    }
}

fn with_install_hints(error: CommandError) -> CommandError {
    error
        .hint("nothing was changed; install it from https://developer.hashicorp.com/terraform/install")
        .hint("or give its path with --terraform PATH or KVCTL_TERRAFORM")
}

fn resume_hint(changed: bool, command: &str) -> String {
    match changed {
        true => format!("completed steps are kept and recorded in the state; to continue: {}", resume_command(command)),
        false => "nothing was changed".to_owned(),
    }
}

fn diagnostics_exit_code(diagnostics: &[Diagnostic], has_changed_resources: bool) -> Exit {
    // EC2 reports a permission error for an address that a deleted NAT gateway still holds. The
    // credentials are not at fault, so that error is left out.
    let is_held_address =
        |text: &str| text.contains("ReleaseAddress") && text.contains("access the specified resource");
    let relevant = diagnostics.iter().filter(|diagnostic| !is_held_address(&diagnostic.summary));
    let texts: Vec<_> = relevant.flat_map(|diagnostic| [&diagnostic.summary, &diagnostic.detail]).collect();
    let mentions = |fragments: &[&str]| texts.iter().any(|text| fragments.iter().any(|part| text.contains(part)));

    if mentions(&CREDENTIAL_ERRORS) {
        Exit::Credentials
    } else if has_changed_resources {
        Exit::Partial
    } else if mentions(&VARIABLE_ERRORS) {
        Exit::Usage
    } else {
        Exit::Error
    }
}

fn render_failure(error: &Error, diagnostics: &[Diagnostic], output: &[String]) -> String {
    let mut lines = vec![error.to_string()];
    for diagnostic in diagnostics.iter().take(MAX_DIAGNOSTICS) {
        let places: Vec<&str> =
            [&diagnostic.address, &diagnostic.place].into_iter().flatten().map(String::as_str).collect();
        let place = if places.is_empty() { String::new() } else { format!(" ({})", places.join(", ")) };
        lines.push(format!("{}{place}", diagnostic.summary));
        let details = diagnostic.detail.lines().filter(|line| !line.trim().is_empty());
        lines.extend(details.take(MAX_DETAIL_LINES).map(|line| format!("  {line}")));
    }
    if diagnostics.len() > MAX_DIAGNOSTICS {
        lines.push(format!("and {} more", diagnostics.len() - MAX_DIAGNOSTICS));
    }
    if diagnostics.is_empty() {
        let tail_start = output.len().saturating_sub(MAX_OUTPUT_LINES);
        lines.extend_from_slice(&output[tail_start..]);
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use infra::terraform::DiagnosticSeverity;

    use super::*;

    fn failed(summary: &str, detail: &str, changed: bool) -> Error {
        let diagnostic = Diagnostic {
            severity: DiagnosticSeverity::Error,
            summary: summary.to_owned(),
            detail: detail.to_owned(),
            address: Some("module.vpc.aws_vpc.main".to_owned()),
            place: Some("vpc/main.tf:3".to_owned()),
        };
        let log = "/state/apply.log".into();
        Error::Failed { command: "apply", diagnostics: vec![diagnostic], words: Vec::new(), changed, log }
    }

    #[test]
    fn error_shows_diagnostic_location_and_resume_command() {
        let error = from_terraform(&failed("creating VPC", "VpcLimitExceeded\n\nRequest id 1", true), "apply");
        insta::assert_snapshot!(error.render(), @r"
        error: terraform apply failed
               creating VPC (module.vpc.aws_vpc.main, vpc/main.tf:3)
                 VpcLimitExceeded
                 Request id 1
               completed steps are kept and recorded in the state; to continue: kvctl cluster up --engine terraform
               Terraform's full output: /state/apply.log
        ");
    }

    #[test]
    fn error_names_no_log_if_the_command_kept_none() {
        let mut error = failed("reading the state", "", false);
        let Error::Failed { log, .. } = &mut error else { panic!("{error}") };
        log.clear();

        assert!(!from_terraform(&error, "apply").render().contains("full output"));
    }

    #[test]
    fn maps_failures_to_exit_codes() {
        let lock = LockInfo { id: "7".to_owned(), ..LockInfo::default() };
        for (error, exit) in [
            (failed("creating VPC", "x", true), Exit::Partial),
            (failed("creating VPC", "x", false), Exit::Error),
            (failed("creating VPC", "api error AccessDenied: no", true), Exit::Credentials),
            (failed("ReleaseAddress, AuthFailure: access the specified resource", "", true), Exit::Partial),
            (failed("No valid credential sources found", "", false), Exit::Credentials),
            (failed("reading VPC", "api error RequestExpired", true), Exit::Credentials),
            (failed("Invalid value for variable", "", false), Exit::Usage),
            (Error::Locked(Box::new(lock)), Exit::Refused),
            (Error::Stopped { command: "apply", late: true, changed: true }, Exit::TimedOut),
            (Error::Stopped { command: "apply", late: false, changed: false }, Exit::Interrupted),
            (Error::NoProgram { named: Some("/terraform".into()) }, Exit::Usage),
            (Error::NoProgram { named: None }, Exit::Error),
        ] {
            assert_eq!(from_terraform(&error, "apply").exit(), exit, "{error}");
        }
    }
}
