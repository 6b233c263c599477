//! The values of `--output` and `--color`.
//!
//! `ui` prints according to them, and exports them.

use clap::ValueEnum;

/// The values of `--output`. Only `verify` supports the last three, and `plan` the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text.
    #[default]
    Table,
    /// One JSON document.
    Json,
    /// One JSON document per line.
    Jsonl,
    /// SARIF, for code scanning tools.
    Sarif,
    /// JUnit XML, for CI systems.
    Junit,
    /// Markdown, for a pull request comment.
    Markdown,
}

/// How a command structures its output, whatever the format of its documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputMode {
    /// Human-readable text.
    Table,
    /// One document.
    Json,
    /// One document per line.
    Jsonl,
}

impl OutputFormat {
    /// Returns the output mode of this format.
    #[must_use]
    pub(crate) const fn output(self) -> OutputMode {
        match self {
            Self::Table => OutputMode::Table,
            Self::Jsonl => OutputMode::Jsonl,
            Self::Json | Self::Sarif | Self::Junit | Self::Markdown => OutputMode::Json,
        }
    }

    /// Whether most commands lack this format.
    #[must_use]
    pub(crate) const fn is_of_reports(self) -> bool {
        matches!(self, Self::Sarif | Self::Junit | Self::Markdown)
    }
}

/// When to colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Color {
    /// On a terminal.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}
