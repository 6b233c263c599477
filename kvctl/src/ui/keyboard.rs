//! Reads single key presses from the terminal, for commands that run until the user quits.
//!
//! The terminal stops echoing and waiting for whole lines, and gets its settings back when the keyboard is dropped.
//! Ctrl-C keeps working. A job in the background leaves the terminal alone.

use std::io::{self, IsTerminal};
use std::time::Duration;

use kvnode_runtime::clock;
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};
use nix::unistd::{getpgrp, read, tcgetpgrp};

const POLL: Duration = Duration::from_millis(50);

/// The terminal on standard input.
pub(crate) struct Keyboard {
    original: Termios,
}

impl Keyboard {
    /// None unless standard input and output are a terminal and this process is in its foreground.
    pub(crate) fn open() -> Option<Self> {
        if !io::stdout().is_terminal() || !is_foreground() {
            return None;
        }
        tcgetattr(io::stdin()).ok().map(|original| Self { original })
    }

    /// Resolves when `q` is pressed.
    pub(crate) async fn quit(&self) {
        while !self.poll_quit_key() {
            clock::sleep(POLL).await;
        }
    }

    /// Consumes the pending key presses without waiting, and returns whether `q` was among them.
    fn poll_quit_key(&self) -> bool {
        // The settings are applied before every read, because Ctrl-Z and `fg` restore the shell's, which block.
        if !is_foreground() || tcsetattr(io::stdin(), SetArg::TCSANOW, &self.polling_settings()).is_err() {
            return false;
        }
        let mut keys = [0; 64];
        read(io::stdin(), &mut keys).is_ok_and(|count| keys[..count].iter().any(|key| key.eq_ignore_ascii_case(&b'q')))
    }

    /// Returns terminal settings that deliver each key at once, without an echo.
    fn polling_settings(&self) -> Termios {
        let mut settings = self.original.clone();
        settings.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO);
        // With both at zero, a read returns at once even if no key was pressed.
        settings.control_chars[SpecialCharacterIndices::VMIN as usize] = 0;
        settings.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        settings
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        if is_foreground() {
            let _terminal_gone = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.original);
        }
    }
}

fn is_foreground() -> bool {
    tcgetpgrp(io::stdin()).is_ok_and(|group| group == getpgrp())
}
