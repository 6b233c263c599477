//! Writes to standard output, whose reader may leave early, as in `kvctl … | head`.
//!
//! That is no error: the rest of the output is discarded, so a command finishes and exits with its own code. A command
//! whose only purpose is its output calls [`Ui::stop_if_output_closed`] between writes.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use super::{Ui, idle_notice, spinners};
use crate::error::CommandError;

// A process has one standard output, however many sessions it creates.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);

impl Ui {
    /// Writes raw bytes, without a newline.
    ///
    /// # Errors
    /// See [`Ui::line`].
    pub(crate) fn bytes(&self, bytes: &[u8]) -> Result<(), CommandError> {
        if self.is_output_closed() {
            return Ok(());
        }

        idle_notice::clear();
        let write = || {
            let mut stdout = io::stdout().lock();
            stdout.write_all(bytes).and_then(|()| stdout.flush())
        };
        // `print_above` holds up the spinners and all messages while it writes. A pipe may block, so it bypasses that.
        let written = if io::stdout().is_terminal() { spinners::print_above(write) } else { write() };
        match written {
            // The reader has left. If standard output is a socket instead of a pipe, that can show as a reset.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                IS_CLOSED.store(true, Ordering::Relaxed);
                Ok(())
            }
            written => written.map_err(|error| CommandError::failed("cannot write to standard output").because(&error)),
        }
    }

    /// Whether a write has found that standard output has no reader.
    pub(crate) fn is_output_closed(&self) -> bool {
        IS_CLOSED.load(Ordering::Relaxed)
    }

    /// Ends the command with exit 0 once its reader has left. Not for a command with a verdict or an effect.
    pub(crate) fn stop_if_output_closed(&self) -> Result<(), CommandError> {
        if self.is_output_closed() { Err(CommandError::broken_pipe()) } else { Ok(()) }
    }
}
