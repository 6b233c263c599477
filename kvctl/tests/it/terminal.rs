//! Runs kvctl on a pseudo-terminal of 24 rows, and reconstructs what a user sees, for the test programs `it` and `aws`.
//!
//! The screen includes the rows that have scrolled away. It knows only the escape sequences that kvctl writes.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use kvnode_runtime::clock;
use nix::pty::{Winsize, openpty};
use rustix::fs::{OFlags, fcntl_setfl};

pub(crate) const ROWS: u16 = 24;
/// The widths that snapshots pin.
pub(crate) const WIDTHS: [u16; 2] = [80, 100];
const TIMEOUT: Duration = Duration::from_secs(300);

/// A running command with its controlling terminal.
pub(crate) struct TerminalRun {
    child: Child,
    master: File,
    output: Vec<u8>,
    columns: usize,
    deadline: Instant,
}

impl TerminalRun {
    pub(crate) fn start(kvctl: &Command, columns: u16) -> Self {
        let size = Winsize { ws_row: ROWS, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        let terminal = openpty(&size, None).expect("a pseudo-terminal");
        let stream = || terminal.slave.try_clone().expect("cloned");

        let mut session = Command::new("setsid");
        session.args(["--ctty", "--wait"]).arg(kvctl.get_program()).args(kvctl.get_args());
        session.env_clear().envs(kvctl.get_envs().filter_map(|(name, value)| Some((name, value?))));
        session.current_dir(kvctl.get_current_dir().expect("a working directory"));
        let child = session.stdin(stream()).stdout(stream()).stderr(stream()).spawn().expect("setsid runs");

        fcntl_setfl(&terminal.master, OFlags::NONBLOCK).expect("set");
        let deadline = clock::monotonic_now() + TIMEOUT;
        Self { child, master: File::from(terminal.master), output: Vec::new(), columns: columns.into(), deadline }
    }

    pub(crate) fn type_keys(&mut self, keys: &str) {
        self.master.write_all(keys.as_bytes()).expect("typed");
    }

    /// Waits until the screen shows `text`.
    #[track_caller]
    pub(crate) fn wait_for(&mut self, text: &str) {
        loop {
            let has_ended = self.child.try_wait().expect("ours").is_some();
            let screen = self.read_screen();
            if screen.contains(text) {
                return;
            }
            assert!(!has_ended, "it ended without showing {text:?}:\n{screen}");
        }
    }

    /// Waits for the end, asserts the exit code, and returns the screen.
    #[track_caller]
    pub(crate) fn exits(mut self, code: i32) -> String {
        loop {
            let status = self.child.try_wait().expect("ours");
            let screen = self.read_screen();
            if let Some(status) = status {
                assert_eq!(status.code(), Some(code), "{screen}");
                crate::printed_commands::assert_valid(&self.written());
                return screen;
            }
        }
    }

    /// Returns what kvctl has written, without the line breaks that the terminal adds.
    pub(crate) fn written(&self) -> String {
        String::from_utf8_lossy(&self.output).into_owned()
    }

    fn read_screen(&mut self) -> String {
        clock::pause_thread(Duration::from_millis(50));
        // The read ends with an error whenever nothing more is there.
        drop(self.master.read_to_end(&mut self.output));
        let screen = interpret(&self.written(), self.columns);
        assert!(clock::monotonic_now() < self.deadline, "it takes too long:\n{screen}");
        screen
    }
}

impl Drop for TerminalRun {
    fn drop(&mut self) {
        let _ended_already = self.child.kill();
        let _status = self.child.wait();
    }
}

fn interpret(output: &str, columns: usize) -> String {
    let mut rows: Vec<Vec<char>> = Vec::new();
    let mut row = 0_usize;
    let mut column = 0;
    let mut letters = output.chars().peekable();
    while let Some(letter) = letters.next() {
        rows.resize(rows.len().max(row + 2), Vec::new());
        match letter {
            '\r' => column = 0,
            '\n' => row += 1,
            '\x1b' => {
                let parameters: String = std::iter::from_fn(|| letters.next_if(|next| !next.is_alphabetic())).collect();
                let count: usize = parameters.trim_start_matches('[').parse().unwrap_or(0);
                match letters.next() {
                    Some('A') => row = row.saturating_sub(count),
                    Some('B') => row += count,
                    Some('K') => rows[row].truncate(if count == 2 { 0 } else { column }),
                    Some('m') | None => {}
                    Some(other) => panic!("unknown escape sequence {parameters}{other}"),
                }
            }
            _ => {
                if column == columns {
                    row += 1;
                    column = 0;
                }
                let cells = &mut rows[row];
                cells.resize(cells.len().max(column + 1), ' ');
                cells[column] = letter;
                column += 1;
            }
        }
    }

    let rows: Vec<String> = rows.iter().map(|cells| String::from_iter(cells).trim_end().to_owned()).collect();
    rows.join("\n").trim_end().to_owned()
}

/// Replaces what differs between runs: random ids, times of day, and the numbers before a unit of time or `calls`.
pub(crate) fn mask(screen: &str) -> String {
    let pieces: Vec<&str> =
        screen.split_inclusive(|letter: char| !letter.is_alphanumeric() && !".:".contains(letter)).collect();
    let mut masked = String::new();
    for (at, piece) in pieces.iter().enumerate() {
        let word = piece.trim_end_matches(|letter: char| !letter.is_alphanumeric());
        let unit = pieces.get(at + 1).map(|next| next.trim_end_matches(|letter: char| !letter.is_alphanumeric()));
        let is_number = !word.is_empty() && word.chars().all(|letter| letter.is_ascii_digit() || ".:".contains(letter));
        let is_time = word.len() == 8 && word.matches(':').count() == 2;

        if word.len() >= 16 && word.chars().all(|letter| letter.is_ascii_hexdigit()) {
            masked.push_str(&"x".repeat(word.len()));
        } else if is_number && (is_time || matches!(unit, Some("s" | "ms" | "calls"))) {
            masked.push('N');
        } else {
            masked.push_str(word);
        }
        masked.push_str(&piece[word.len()..]);
    }
    masked
}
