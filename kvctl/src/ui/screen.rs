//! Fits text for people to the terminal that shows it. A pipe or a file gets the text unchanged.
//!
//! Each stream is checked by itself, because `kvctl cluster up >log` still shows its plan on the terminal.

use std::io;

use super::wrap::{visible_width, wrap};

/// A destination of text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// The size of a terminal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Screen {
    pub(crate) columns: u16,
    pub(crate) rows: u16,
}

impl Stream {
    /// Returns `None` unless the stream is a terminal that reports its size.
    pub(crate) fn screen(self) -> Option<Screen> {
        let (columns, rows) = match self {
            Self::Stdout => terminal_size::terminal_size_of(io::stdout()),
            Self::Stderr => terminal_size::terminal_size_of(io::stderr()),
        }?;
        Some(Screen { columns: columns.0, rows: rows.0 })
    }

    /// Wraps text between words, if the stream is a terminal.
    pub(crate) fn fit(self, text: &str) -> String {
        self.screen().map_or_else(|| text.to_owned(), |screen| wrap(text, usize::from(screen.columns)))
    }
}

impl Screen {
    /// Counts the rows that a text takes once it is wrapped.
    pub(crate) fn count_rows(self, text: &str) -> usize {
        let columns = usize::from(self.columns);
        wrap(text, columns).lines().map(|row| visible_width(row).div_ceil(columns).max(1)).sum()
    }
}
