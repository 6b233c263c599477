//! Terminal output, and the only module that prints. Data goes to standard output, everything else to standard error.
//!
//! `table` draws rows, `progress` shows running tasks with `spinners`, and `json` writes documents. `idle_notice` covers
//! waits without a progress task, `prompt` asks questions, and `keyboard` reads keys. `stdout` handles a closed pipe.
//! Messages get their commands completed, and `screen` fits them to a terminal with `wrap`, except for
//! `command_lines`. `escape` disarms foreign text in messages and on terminals. Data for a pipe is printed unchanged.

mod command_lines;
mod escape;
pub(crate) mod idle_notice;
pub(crate) mod json;
pub(crate) mod keyboard;
pub(crate) mod progress;
mod prompt;
mod screen;
mod spinners;
mod stdout;
pub(crate) mod table;
mod wrap;

use std::io::{self, IsTerminal};
use std::sync::LazyLock;

use self::escape::{BOLD_GREEN, BOLD_RED, BOLD_YELLOW, RESET};
pub(crate) use self::screen::Stream;
use crate::advice::{Grammar, HintCompleter};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::interruption::Interruption;
use crate::settings::Settings;
pub(crate) use crate::settings::output::{OutputFormat, OutputMode};

/// A status colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Warning,
    Bad,
}

/// Writes to standard output and standard error.
#[derive(Debug, Clone)]
pub struct Ui {
    /// Adds this invocation's options to suggested commands.
    pub caller: HintCompleter,
    /// Ends a prompt when a signal arrives.
    pub(crate) interruption: Interruption,
    color: bool,
    quiet: bool,
    verbose: bool,
    terminal: bool,
    interactive: bool,
    yes: bool,
}

impl Ui {
    pub(crate) fn new(grammar: Grammar, settings: &Settings) -> Self {
        let Settings { color, quiet, verbose, terminal, interactive, yes, .. } = *settings;
        if let Some(width) = settings.width {
            table::set_terminal_width(width);
        }
        command_lines::set_grammar(grammar);

        Self {
            caller: HintCompleter::new(grammar, &settings.state_dir, settings.hint_environment()),
            interruption: Interruption::default(),
            color,
            quiet,
            verbose,
            terminal,
            interactive,
            yes,
        }
    }

    /// Whether text for this stream may be summarized. Scripts read pipes and files, so those always get everything.
    pub(crate) fn is_short(&self, stream: Stream) -> bool {
        !self.verbose && stream.screen().is_some()
    }

    /// Writes a line of data.
    ///
    /// # Errors
    /// Standard output cannot be written. A closed pipe is no error.
    pub(crate) fn line(&self, text: impl AsRef<str>) -> Result<(), CommandError> {
        static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
        let text = if *IS_TERMINAL { escape::message(text.as_ref()) } else { text.as_ref().into() };
        self.bytes(format!("{text}\n").as_bytes())
    }

    /// Writes several lines of data with one system call.
    pub(crate) fn lines(&self, lines: &[String]) -> Result<(), CommandError> {
        if lines.is_empty() { Ok(()) } else { self.line(lines.join("\n")) }
    }

    /// Writes text for people to standard output, wrapped on a terminal.
    pub(crate) fn text(&self, text: impl AsRef<str>) -> Result<(), CommandError> {
        self.line(Stream::Stdout.fit(&escape::message(text.as_ref())))
    }

    /// Writes text for people to standard output, completing the kvctl commands in it.
    ///
    /// # Errors
    /// See [`Ui::line`].
    pub(crate) fn advise(&self, text: impl AsRef<str>) -> Result<(), CommandError> {
        self.text(self.caller.complete(text.as_ref()))
    }

    /// Writes the result of a completed action. `--quiet` omits it, since the exit code suffices.
    ///
    /// # Errors
    /// See [`Ui::line`].
    pub(crate) fn outcome(&self, text: impl AsRef<str>) -> Result<(), CommandError> {
        if self.quiet { Ok(()) } else { self.advise(text) }
    }

    /// Draws a frame. On a terminal it replaces the previous frame and is clipped to fit; otherwise it is appended.
    ///
    /// # Errors
    /// See [`Ui::line`].
    pub(crate) fn picture(&self, text: &str) -> Result<(), CommandError> {
        match Stream::Stdout.screen() {
            Some(screen) => self.bytes(redraw_sequence(&escape::message(text), usize::from(screen.rows)).as_bytes()),
            None => self.line(format!("{text}\n")),
        }
    }

    /// Wraps text to the terminal's width, because [`Ui::picture`] clips long lines.
    #[must_use]
    pub(crate) fn fitted(&self, sentence: &str) -> String {
        let width = self.terminal_width();
        sentence.split('\n').map(|line| wrap::wrap_line(line, width)).collect::<Vec<_>>().join("\n")
    }

    /// The terminal's columns, or 80 without one.
    pub(crate) fn terminal_width(&self) -> usize {
        Stream::Stdout.screen().map_or(80, |screen| usize::from(screen.columns))
    }

    /// Writes a stored value: escaped on a terminal, and otherwise unchanged.
    ///
    /// # Errors
    /// See [`Ui::line`].
    pub(crate) fn value(&self, bytes: &[u8]) -> Result<(), CommandError> {
        if io::stdout().is_terminal() { self.bytes(escape::value(bytes).as_bytes()) } else { self.bytes(bytes) }
    }

    /// Writes a note to standard error, except with `--quiet`. Write errors are ignored.
    pub(crate) fn note(&self, text: impl AsRef<str>) {
        if !self.quiet {
            print_stderr(&self.caller.complete(text.as_ref()));
        }
    }

    /// Writes a warning to standard error, even with `--quiet`.
    pub(crate) fn warn(&self, text: impl AsRef<str>) {
        print_stderr(&self.caller.complete(text.as_ref()));
    }

    /// Colours a text, if colour is enabled.
    #[must_use]
    pub(crate) fn paint(&self, tone: Tone, text: &str) -> String {
        if !self.color {
            return text.to_owned();
        }
        let style = match tone {
            Tone::Good => BOLD_GREEN,
            Tone::Warning => BOLD_YELLOW,
            Tone::Bad => BOLD_RED,
        };
        format!("{style}{text}{RESET}")
    }

    /// Returns a display for concurrent progress tasks.
    #[must_use]
    pub(crate) fn progress(&self) -> progress::ProgressDisplay {
        progress::ProgressDisplay::new(self.terminal, self.quiet)
    }

    /// Prompts the user to type `word` before an irreversible action. `what` describes the action as a sentence, such
    /// as "Deletes all data of stage".
    ///
    /// # Errors
    /// The user typed something else, or there is no terminal (exit 13).
    pub(crate) fn confirm(&self, what: &str, word: &str) -> Result<(), CommandError> {
        if self.yes {
            return Ok(());
        }

        // Clusters in different accounts or regions can have the same name.
        let what = match self.caller.aws_location() {
            Some(location) => format!("{what} (account {}, region {})", location.account, location.region),
            None => what.to_owned(),
        };
        let refused = |message: String| CommandError::new(Exit::Refused, message).hint("nothing was changed");
        if !self.interactive {
            return Err(refused(format!("{what}. There is no terminal to confirm on; add --yes to proceed")));
        }
        if self.ask(&format!("{what}. To continue, type {word}:"))? != word {
            return Err(refused(format!("not confirmed: you did not type {word}")));
        }
        Ok(())
    }
}

/// Returns the output that redraws a terminal of `height` lines. Line wrapping is disabled, since it would push later
/// lines down. Lines that do not fit are replaced by a row that gives their number.
fn redraw_sequence(text: &str, height: usize) -> String {
    const WRAP_OFF: &str = "\x1b[?7l";
    const WRAP_ON: &str = "\x1b[?7h";
    const CURSOR_HOME: &str = "\x1b[H";
    const ERASE_REST_OF_LINE: &str = "\x1b[K";
    const ERASE_REST_OF_SCREEN: &str = "\x1b[J";

    // The cursor takes the last row, and the count of omitted lines another.
    let lines: Vec<&str> = text.lines().collect();
    let room = height.saturating_sub(1).max(1);
    let kept = if lines.len() > room { room - 1 } else { lines.len() };

    let mut drawn = format!("{WRAP_OFF}{CURSOR_HOME}");
    for line in &lines[..kept] {
        drawn.push_str(&format!("{line}{ERASE_REST_OF_LINE}\r\n"));
    }
    if kept < lines.len() {
        drawn.push_str(&format!("… {} more lines{ERASE_REST_OF_LINE}\r\n", lines.len() - kept));
    }
    drawn + ERASE_REST_OF_SCREEN + WRAP_ON
}

fn print_stderr(text: &str) {
    idle_notice::clear();
    let text = Stream::Stderr.fit(&escape::message(text));
    spinners::print_above(|| write_stderr_line(&text));
}

#[cfg(not(test))]
fn write_stderr_line(text: &str) {
    use std::io::Write;
    let _ignored = writeln!(io::stderr().lock(), "{text}");
}

/// The test runner captures only this macro, which would panic on a closed pipe.
#[cfg(test)]
fn write_stderr_line(text: &str) {
    eprintln!("{text}");
}

/// Prints an error at the very end of a run.
pub(crate) fn print_error(error: &CommandError) {
    spinners::remove_all();
    let text = error.render();
    if !text.is_empty() {
        print_stderr(&text);
    }
}

/// A number with a regular noun: `1 key`, `2 keys`.
pub(crate) fn pluralize(number: impl std::fmt::Display, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pluralizes_all_counts_except_one() {
        assert_eq!([0, 1, 11].map(|number| pluralize(number, "key")), ["0 keys", "1 key", "11 keys"]);
    }
    use crate::settings::Environment;
    use crate::settings::GlobalArgs;

    #[test]
    fn frame_redraws_in_place_and_fits_the_height() {
        let shown = |text: &str, height| redraw_sequence(text, height).replace("\x1b[K\r\n", "|");
        assert_eq!(shown("a\nb", 5), "\x1b[?7l\x1b[Ha|b|\x1b[J\x1b[?7h");
        assert_eq!(shown("a\nb\nc\nd", 4), "\x1b[?7l\x1b[Ha|b|… 2 more lines|\x1b[J\x1b[?7h");
        assert_eq!(shown("a\nb", 0), "\x1b[?7l\x1b[H… 2 more lines|\x1b[J\x1b[?7h");
    }

    #[test]
    fn confirmation_without_terminal_requires_yes() {
        let global = GlobalArgs { state_dir: Some("/s".into()), ..GlobalArgs::default() };
        let settings = Settings::resolve(&global, &Environment::default()).expect("resolved");
        let refused = Ui::new(crate::cli::grammar, &settings)
            .confirm("This deletes all data of stage", "stage")
            .expect_err("nobody can be asked");
        assert_eq!(refused.exit(), Exit::Refused);
        insta::assert_snapshot!(refused.render(), @r"
        error: This deletes all data of stage. There is no terminal to confirm on; add --yes to proceed
               nothing was changed
        ");
        let consenting = Ui::new(crate::cli::grammar, &Settings { yes: true, ..settings });
        assert!(consenting.confirm("This deletes all data of stage", "stage").is_ok());
    }
}
