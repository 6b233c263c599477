//! Asks a question on the terminal, and gives up when a signal arrives.
//!
//! A read of standard input resumes after a signal, so it runs on a thread that is left behind until kvctl exits.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use super::{Ui, print_stderr};
use crate::error::CommandError;
use crate::exit_code::Exit;

/// Short enough to feel immediate.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Ui {
    /// Prints a question, and returns the line that the user types, trimmed.
    ///
    /// # Errors
    /// A signal arrived (exit 130), or the terminal cannot be read (exit 13).
    pub(crate) fn ask(&self, question: &str) -> Result<String, CommandError> {
        let unreadable = |error: &dyn std::error::Error| {
            CommandError::new(Exit::Refused, "cannot read the confirmation").because(error).hint("nothing was changed")
        };
        print_stderr(question);
        let (sender, receiver) = mpsc::sync_channel(1);
        let read = move || {
            let mut typed = String::new();
            drop(sender.send(io::stdin().read_line(&mut typed).map(|_| typed)));
        };
        std::thread::Builder::new().name("prompt".to_owned()).spawn(read).map_err(|error| unreadable(&error))?;
        loop {
            let received = receiver.recv_timeout(SIGNAL_POLL_INTERVAL);
            if self.interruption.is_requested() {
                return Err(CommandError::new(Exit::Interrupted, "interrupted").hint("nothing was changed"));
            }
            match received {
                Ok(typed) => return typed.map(|line| line.trim().to_owned()).map_err(|error| unreadable(&error)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(error) => return Err(unreadable(&error)),
            }
        }
    }
}
