//! The error of a command: an exit code, a message with its chain of causes, and hints that name the next step.
//!
//! The errors of other crates are converted here. `state` and each provider convert their own, in a `command_error.rs`.

mod type_names;

use std::error::Error as StdError;
use std::fmt::Write as _;
use std::path::Path;

use kvclient::WriteError;
use kvnode_api::types::{Outcome, UNKNOWN_OUTCOME_ADVICE};

use crate::exit_code::Exit;

/// A failed command.
#[derive(Debug, Clone)]
pub struct CommandError {
    exit: Exit,
    message: String,
    causes: Vec<String>,
    hints: Vec<String>,
    quiet: bool,
    is_contended: bool,
}

impl CommandError {
    /// An error with its exit code; `message` is a lower-case sentence without a full stop.
    #[must_use]
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), causes: Vec::new(), hints: Vec::new(), quiet: false, is_contended: false }
    }

    /// A plain failure: exit 1.
    #[must_use]
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Error, message)
    }

    /// A wrong command line or specification: exit 2.
    #[must_use]
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Ends plain data or an endless stream whose reader has left: exit 0 without a message.
    #[must_use]
    pub(crate) fn broken_pipe() -> Self {
        Self { quiet: true, ..Self::new(Exit::Ok, "") }
    }

    /// No client can be built from a CA certificate and a token: exit 15. The message names the one that is at fault.
    #[must_use]
    pub(crate) fn unusable(ca_file: &Path, source: &kvclient::BuildError) -> Self {
        let message = match source {
            kvclient::BuildError::BadAuthority { .. } => format!("cannot use {}", ca_file.display()),
            kvclient::BuildError::BadToken => "cannot use the token file".to_owned(),
            _ => "cannot set up the connection to the cluster".to_owned(),
        };
        Self::new(Exit::Credentials, message)
            .because(source)
            .hint("to check the files: kvctl context show, kvctl certs show")
    }

    /// Adds the chain of causes.
    #[must_use]
    pub(crate) fn because(mut self, source: &dyn StdError) -> Self {
        let mut next = Some(source);
        while let Some(error) = next {
            self.causes.push(error.to_string());
            next = error.source();
        }
        self
    }

    /// Adds the chain of causes below an error whose own text is the message.
    #[must_use]
    pub(crate) fn because_of_source(self, error: &dyn StdError) -> Self {
        match error.source() {
            Some(source) => self.because(source),
            None => self,
        }
    }

    /// Turns exit 1 into `Exit::Undetermined`, for commands whose exit 1 means "no such key".
    #[must_use]
    pub(crate) fn or_undetermined(self) -> Self {
        Self { exit: if self.exit == Exit::Error { Exit::Undetermined } else { self.exit }, ..self }
    }

    /// Marks a failure that only another command's hold on the cluster has caused, so that a later attempt can succeed.
    #[must_use]
    pub(crate) fn contended(self) -> Self {
        Self { is_contended: true, ..self }
    }

    pub(crate) const fn is_contended(&self) -> bool {
        self.is_contended
    }

    /// Adds a hint that names the next step.
    #[must_use]
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// Rewrites the texts of the error.
    pub(crate) fn map_text(self, rewrite: impl Fn(&str) -> String) -> Self {
        let rewrite_all = |texts: Vec<String>| texts.iter().map(|text| rewrite(text)).collect();
        Self {
            message: rewrite(&self.message),
            causes: rewrite_all(self.causes),
            hints: rewrite_all(self.hints),
            ..self
        }
    }

    /// Returns the message without causes and hints, for embedding in another error.
    #[must_use]
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    pub(crate) fn hints(&self) -> &[String] {
        &self.hints
    }

    #[must_use]
    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }

    /// Formats the error for the user. A quiet error yields an empty string.
    #[must_use]
    pub(crate) fn render(&self) -> String {
        if self.quiet {
            return String::new();
        }

        // Further lines are aligned with the text after `error: `.
        let indent = |text: &str| text.replace('\n', "\n       ");
        let mut text = format!("error: {}", indent(&self.message));
        let mut previous = self.message.as_str();
        for cause in self.causes.iter().filter(|cause| !cause.is_empty()) {
            // Some libraries repeat their source in their own text.
            if !previous.contains(cause.as_str()) {
                let _infallible = write!(text, ": {}", indent(cause));
            }
            previous = cause;
        }
        for hint in &self.hints {
            let _infallible = write!(text, "\n       {}", indent(hint));
        }
        // Parse errors name Rust types, which are replaced with JSON's terms.
        type_names::replace(&text)
    }
}

impl From<kvclient::Error> for CommandError {
    fn from(error: kvclient::Error) -> Self {
        // A problem is the error document in a node's response. Other errors have no HTTP status.
        let Some(problem) = error.problem() else {
            if error.outcome() == Outcome::Unknown {
                return Self::new(Exit::Undetermined, error.to_string()).hint(UNKNOWN_OUTCOME_ADVICE);
            }
            return Self::new(Exit::Error, error.to_string()).hint("nothing was changed; see: kvctl cluster status");
        };

        let exit = match problem.status {
            401 | 403 => Exit::Credentials,
            400 | 404 | 405 | 413 => Exit::Usage,
            504 => Exit::TimedOut,
            _ => Exit::Error,
        };
        let hints = hints_for(problem.outcome, problem.hint.as_deref());
        hints.into_iter().flatten().fold(Self::new(exit, error.to_string()), Self::hint)
    }
}

/// Returns what the outcome means, unless the node's hint says that already, and then the node's hint.
fn hints_for(outcome: Outcome, hint: Option<&str>) -> [Option<&str>; 2] {
    match outcome {
        Outcome::NotApplied => [Some("the operation was not applied"), hint],
        Outcome::Unknown if hint.is_some_and(|hint| hint.contains(UNKNOWN_OUTCOME_ADVICE)) => [None, hint],
        Outcome::Unknown => [Some(UNKNOWN_OUTCOME_ADVICE), hint],
    }
}

impl From<WriteError> for CommandError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotApplied(error) | WriteError::Unknown(error) => error.into(),
            other => Self::failed(other.to_string()),
        }
    }
}

impl From<load::connection::LoadTargetError> for CommandError {
    fn from(error: load::connection::LoadTargetError) -> Self {
        Self::usage(error.to_string()).because_of_source(&error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_message_causes_and_hints() {
        let source = std::io::Error::other("permission denied");
        let error = CommandError::failed("cannot write cluster.json").because(&source).hint("nothing was changed");
        insta::assert_snapshot!(error.render(), @r"
        error: cannot write cluster.json: permission denied
               nothing was changed
        ");
    }

    #[test]
    fn unusable_credentials_name_the_file_at_fault() {
        let message = |source| CommandError::unusable(Path::new("ca.pem"), &source).message().to_owned();
        assert_eq!(message(kvclient::BuildError::BadAuthority { reason: String::new() }), "cannot use ca.pem");
        assert_eq!(message(kvclient::BuildError::BadToken), "cannot use the token file");
    }

    #[test]
    fn broken_pipe_exits_zero_silently() {
        let error = CommandError::broken_pipe();
        assert_eq!((error.exit(), error.render().as_str()), (Exit::Ok, ""));
    }

    #[test]
    fn unknown_outcome_is_explained_once_whatever_the_node_says() {
        let extended = format!("{UNKNOWN_OUTCOME_ADVICE}; use a UUID");
        for hint in [None, Some(UNKNOWN_OUTCOME_ADVICE), Some(&extended), Some("use a UUID")] {
            let text: String = hints_for(Outcome::Unknown, hint).into_iter().flatten().collect();

            assert_eq!(text.matches("been applied").count(), 1, "{text}");
            assert!(text.contains(UNKNOWN_OUTCOME_ADVICE), "{text}");
            assert_eq!(text.contains("UUID"), hint.is_some_and(|hint| hint.contains("UUID")), "{text}");
        }
    }
}
