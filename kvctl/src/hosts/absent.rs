//! The hosts that a command has to do without, so that a dead host does not keep the others down.
//!
//! The command works on the other hosts and then fails, with the exit code of the first missing host.

use infra::hosts::Host;

use super::failure;
use super::observation::HostObservation;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// A host that could not be observed.
pub(super) struct AbsentHost {
    pub(super) host: Host,
    /// The cause, and the hint that goes with it.
    pub(super) error: CommandError,
}

/// The hosts that could not be observed, in the order of the specification.
#[derive(Default)]
pub(super) struct AbsentHosts(Vec<AbsentHost>);

impl AbsentHosts {
    /// Moves the failed observations out of `observations`.
    pub(super) fn take_from(observations: &mut Vec<HostObservation<'_>>) -> Self {
        let mut absent = Vec::new();
        for observed in std::mem::take(observations) {
            match observed.facts {
                Ok(_) => observations.push(observed),
                Err(error) => {
                    absent.push(AbsentHost { host: observed.host.clone(), error: failure::explain_ssh(error) });
                }
            }
        }
        Self(absent)
    }

    /// Like [`Self::take_from`], for `plan` and `up`. It takes none if the command cannot do without them: the first ring
    /// needs every host, and without any host there is nothing to do.
    pub(super) fn take_if_dispensable(observations: &mut Vec<HostObservation<'_>>, is_formed: bool) -> Self {
        if is_formed && observations.iter().any(|observed| observed.facts.is_ok()) {
            Self::take_from(observations)
        } else {
            Self::default()
        }
    }

    pub(super) fn all(&self) -> &[AbsentHost] {
        &self.0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `hosts` without the absent ones.
    pub(super) fn exclude_from(&self, hosts: &[Host]) -> Vec<Host> {
        let is_absent = |host: &Host| self.0.iter().any(|absent| absent.host.node.name == host.node.name);
        hosts.iter().filter(|host| !is_absent(host)).cloned().collect()
    }

    /// Returns the names of their nodes, for a message.
    pub(super) fn names(&self) -> String {
        self.0.iter().map(|absent| absent.host.node.name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// Returns the exit code of a command that had to do without them, or `None` if all hosts are there.
    pub(super) fn exit(&self) -> Option<Exit> {
        self.0.first().map(|absent| absent.error.exit())
    }

    /// Builds the error that ends the command. `outcome` says what happened on the other hosts.
    pub(super) fn report(&self, outcome: &str) -> CommandError {
        let causes: Vec<&str> = self.0.iter().map(|absent| absent.error.message()).collect();
        let mut error = CommandError::new(self.exit().unwrap_or(Exit::Error), causes.join("\n"));
        let mut hints: Vec<&String> = self.0.iter().flat_map(|absent| absent.error.hints()).collect();
        hints.dedup();
        for hint in hints {
            error = error.hint(hint);
        }
        error.hint(outcome)
    }
}
