//! Parses cluster.yaml into a [`Specification`], or reports all of its problems with their line numbers.
//!
//! Only this module imports serde_yaml, which is unmaintained. `nesting` rejects input that would take too long to
//! parse. `parse` reads each provider's keys, and `schema` describes them for editors. The library's tree lacks line
//! numbers and the text of numbers, which `lines` and `scalar_texts` find. `syntax_errors` explains the library's
//! errors. `render` writes text that `parse` reads back. The caller does all file I/O.

mod lines;
mod nesting;
mod parse;
mod render;
mod scalar_texts;
mod schema;
mod suggest;
mod syntax_errors;
#[cfg(test)]
mod tests;
mod tree;

use std::fmt;

pub use parse::{DeclaredToken, parse, parse_policy, parse_tokens, parse_version};
pub use parse::{overrides_nodes_per_zone, parse_with_node_settings, policy_warnings};
pub use render::render;
pub use schema::schema;
pub use tree::read_yaml;

use crate::hosts::Hosts;
use crate::network::Network;
use crate::topology::Topology;

/// The size limit of cluster.yaml: a hundred times what six zones need.
pub const MAX_BYTES: usize = 256 * 1024;
/// A file of that size can have tens of thousands of problems.
const MAX_SHOWN_PROBLEMS: usize = 50;
/// A longer path does not widen the other lines of an error.
const MAX_ALIGNED_PATH_CHARS: usize = 80;

/// A validated cluster specification for one provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Specification {
    /// Processes on this machine (`provider: local`, the default).
    Local(Topology),
    /// Existing machines (`provider: hosts`).
    Hosts(Box<Hosts>),
    /// A cluster on AWS (`provider: aws`).
    Aws(Box<Network>),
}

/// One error in a specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpecProblem {
    /// Line in the file, from 1; 0 if it concerns the whole file.
    pub line: usize,
    /// The value's path, for example `zones[1].name`; empty for the whole file.
    pub path: String,
    pub reason: String,
    /// The suggested fix; may be empty.
    pub fix: String,
}

/// All errors in a specification, sorted by line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct SpecError {
    /// The errors in the specification; never empty.
    pub problems: Vec<SpecProblem>,
}

impl SpecError {
    /// Combines the errors from reading several parts of one file.
    #[must_use]
    pub fn merge(errors: impl IntoIterator<Item = Self>) -> Self {
        let mut problems: Vec<SpecProblem> = Vec::new();
        for error in errors {
            // Every part reports a problem of the whole file, such as a syntax error, but once is enough.
            let is_first = problems.is_empty();
            problems.extend(error.problems.into_iter().filter(|problem| is_first || !problem.path.is_empty()));
        }

        debug_assert!(!problems.is_empty(), "at least one part has failed");
        problems.sort_by_key(|problem| problem.line);
        Self { problems }
    }
}

impl fmt::Display for SpecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.problems.len();
        write!(f, "{count} problem{}", if count == 1 { "" } else { "s" })?;

        let shown = &self.problems[..count.min(MAX_SHOWN_PROBLEMS)];
        let widths = shown.iter().map(|problem| problem.path.chars().count());
        let path_width = widths.filter(|width| *width <= MAX_ALIGNED_PATH_CHARS).max().unwrap_or(0);
        for problem in shown {
            match problem.line {
                tree::NO_LINE => f.write_str("\n(not set)")?,
                line => write!(f, "\nline {line:<4}")?,
            }
            write!(f, "  {:<path_width$}  {}", problem.path, problem.reason)?;
            if !problem.fix.is_empty() {
                write!(f, "; {}", problem.fix)?;
            }
        }

        if count > shown.len() {
            write!(f, "\nand {} more, which are shown once these are corrected", count - shown.len())?;
        }
        Ok(())
    }
}
