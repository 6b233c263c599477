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
        let receiver = spawn_line_reader().map_err(|error| unreadable(&error))?;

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

/// Reads one line of standard input on a new thread, and returns the channel on which it arrives.
fn spawn_line_reader() -> io::Result<mpsc::Receiver<io::Result<String>>> {
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::Builder::new().name("prompt".to_owned()).spawn(move || {
        let mut typed = String::new();
        let line = io::stdin().read_line(&mut typed).map(|_| typed);
        // The receiver is gone if a signal has ended the prompt.
        drop(sender.send(line));
    })?;
    Ok(receiver)
}
