//! The rows at the bottom of the terminal that show running tasks.
//!
//! A redraw erases as many rows as it drew, so all other output must go through [`print_above`], or it is erased too.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle, TermLike};
use parking_lot::Mutex;

use super::screen::Stream;

const TICK: Duration = Duration::from_millis(100);
const MAX_REDRAWS_PER_SECOND: u8 = 20;
const FRAMES: [char; 10] = ['⠋', '⠙', '⠹', '⠸', '⠼', '⠴', '⠦', '⠧', '⠇', '⠏'];

// A process has one terminal, however many displays its commands create.
static SPINNERS: OnceLock<MultiProgress> = OnceLock::new();

/// Adds a spinner, which disappears when it is dropped. Each redraw calls `describe`, on another thread.
pub(super) fn add(describe: impl Fn() -> String + Clone + Send + Sync + 'static) -> ProgressBar {
    let style = row_style(describe);
    let spinners = SPINNERS.get_or_init(|| {
        let terminal = Box::new(StderrTerminal::default());
        MultiProgress::with_draw_target(ProgressDrawTarget::term_like_with_hz(terminal, MAX_REDRAWS_PER_SECOND))
    });
    let spinner = spinners.add(ProgressBar::hidden().with_style(style));
    spinner.enable_steady_tick(TICK);
    spinner
}

/// Returns a style that draws the spinner's current frame and the text of `describe`, fitted to the terminal.
fn row_style(describe: impl Fn() -> String + Clone + Send + Sync + 'static) -> ProgressStyle {
    let draw_row = move |state: &ProgressState, row: &mut dyn std::fmt::Write| {
        let ticks = usize::try_from(state.elapsed().as_millis() / TICK.as_millis()).unwrap_or_default();
        let text = format!(" {} {}", FRAMES[ticks % FRAMES.len()], describe());
        let _infallible = row.write_str(&Stream::Stderr.fit(&text));
    };
    let style = ProgressStyle::with_template("{row}").unwrap_or_else(|_| ProgressStyle::default_spinner());
    style.with_key("row", draw_row)
}

/// Erases the spinners, calls `print`, and draws them again below its output.
pub(super) fn print_above<T>(print: impl FnOnce() -> T) -> T {
    match SPINNERS.get() {
        Some(spinners) => spinners.suspend(print),
        None => print(),
    }
}

/// Erases the spinners for good, even those of a command that is blocked and cannot drop them.
pub(super) fn remove_all() {
    if let Some(spinners) = SPINNERS.get() {
        let _infallible = spinners.clear();
        spinners.set_draw_target(ProgressDrawTarget::hidden());
    }
}

/// Standard error as indicatif's terminal. It reports no errors, because `suspend` would panic on them, and a roll must
/// finish its node even if the terminal is gone.
#[derive(Debug, Default)]
struct StderrTerminal {
    frame: Mutex<String>,
}

impl StderrTerminal {
    fn move_cursor(&self, cells: usize, direction: char) -> io::Result<()> {
        if cells == 0 { Ok(()) } else { self.write_str(&format!("\x1b[{cells}{direction}")) }
    }
}

impl TermLike for StderrTerminal {
    fn width(&self) -> u16 {
        Stream::Stderr.screen().map_or(80, |screen| screen.columns)
    }

    fn height(&self) -> u16 {
        Stream::Stderr.screen().map_or(24, |screen| screen.rows)
    }

    fn move_cursor_up(&self, rows: usize) -> io::Result<()> {
        self.move_cursor(rows, 'A')
    }

    fn move_cursor_down(&self, rows: usize) -> io::Result<()> {
        self.move_cursor(rows, 'B')
    }

    fn move_cursor_right(&self, columns: usize) -> io::Result<()> {
        self.move_cursor(columns, 'C')
    }

    fn move_cursor_left(&self, columns: usize) -> io::Result<()> {
        self.move_cursor(columns, 'D')
    }

    fn write_line(&self, text: &str) -> io::Result<()> {
        self.write_str(&format!("{text}\n"))
    }

    fn write_str(&self, text: &str) -> io::Result<()> {
        self.frame.lock().push_str(text);
        Ok(())
    }

    fn clear_line(&self) -> io::Result<()> {
        self.write_str("\r\x1b[2K")
    }

    fn flush(&self) -> io::Result<()> {
        let frame = std::mem::take(&mut *self.frame.lock());
        if !frame.is_empty() {
            // The `\r` moves the cursor off the end of the row. There, the terminal's echo of Ctrl-C would wrap to a
            // new row, and the next redraw would leave the old spinner on the screen.
            let _terminal_gone = io::stderr().write_all(format!("{frame}\r").as_bytes());
        }
        Ok(())
    }
}
