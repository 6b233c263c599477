//! Turns ssh and Ansible failures into command errors: the cause, the changes made, and the next step.
//!
//! Messages from the hosts are passed on unchanged.

use super::control::{ansible, ssh};
use crate::error::CommandError;
use crate::exit_code::Exit;

/// The hint for a missing or outdated Ansible.
const INSTALL_ANSIBLE_HINT: &str = "nothing was changed; get it: python3 -m pip install ansible-core (or your system's package \
                           ansible-core); or name it: --ansible PATH";

/// Converts an ssh failure into a command error. `resume_hint` is the hint for resuming.
pub(crate) fn from_ssh(error: ssh::Error, resume_hint: &str) -> CommandError {
    match error {
        ssh::Error::NoProgram | ssh::Error::State(_) => explain_ssh(error),
        _ => explain_ssh(error).hint(resume_hint),
    }
}

/// Converts an ssh failure into a command error whose hint is only about the cause.
pub(super) fn explain_ssh(error: ssh::Error) -> CommandError {
    let text = error.to_string();
    match error {
        ssh::Error::NoProgram => CommandError::failed(text).hint("nothing was changed; install an OpenSSH client"),
        ssh::Error::Unreachable { words: output, .. } => {
            let exit = if is_auth_failure(&output) { Exit::Credentials } else { Exit::Error };
            let hint = match ssh::key_removal_command(&output) {
                Some(command) => format!("if this is the right machine, remove its old key: {command}"),
                None => connection_hint(&output).to_owned(),
            };
            CommandError::new(exit, text).hint(hint)
        }
        ssh::Error::Failed { words: output, .. } if output.contains("sudo") => {
            CommandError::new(Exit::Credentials, text)
                .hint("the ssh user must be root or have passwordless sudo (see ssh.user in cluster.yaml)")
        }
        ssh::Error::Failed { .. } => CommandError::failed(text),
        ssh::Error::Late { .. } => CommandError::new(Exit::TimedOut, text),
        ssh::Error::State(error) => error.into(),
    }
}

fn is_auth_failure(output: &str) -> bool {
    output.contains("Permission denied") || output.contains("Host key verification failed")
}

fn connection_hint(output: &str) -> &'static str {
    if output.contains("REMOTE HOST IDENTIFICATION HAS CHANGED") || output.contains("Host key verification failed") {
        return "if this is the right machine, add its key to ~/.ssh/known_hosts; see ssh.host_keys in cluster.yaml";
    }
    if output.contains("Permission denied") {
        return "see ssh.user and ssh.key_file in cluster.yaml; a key with a passphrase needs an agent (ssh-add)";
    }
    // ssh prints this peer name when a proxy command exits early, and hides that command's own error.
    if output.contains("UNKNOWN port 65535") {
        return "the jump host failed; check ssh.jump in cluster.yaml, its host key and login, and that it reaches the host";
    }
    "see ssh_host and ssh_port in cluster.yaml, and whether the host is up"
}

/// Converts an Ansible failure into a command error. `resume_hint` is the hint for resuming.
pub(super) fn from_ansible(error: ansible::Error, resume_hint: &str) -> CommandError {
    let text = error.to_string();
    match error {
        ansible::Error::NoProgram { .. } | ansible::Error::TooOld { .. } => {
            CommandError::failed(text).hint(INSTALL_ANSIBLE_HINT)
        }
        ansible::Error::Unusable { .. } => {
            CommandError::failed(text).hint("nothing was changed; to use another one: --ansible PATH")
        }
        ansible::Error::Failed { .. } => CommandError::new(Exit::Partial, text).hint(resume_hint),
        ansible::Error::Ended { .. } => CommandError::failed(text).hint(resume_hint),
        ansible::Error::Late { .. } => CommandError::new(Exit::TimedOut, text).hint(resume_hint),
        ansible::Error::State(error) => error.into(),
    }
}
