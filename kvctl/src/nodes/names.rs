//! Formats the names of nodes for messages.
//!
//! A long list is cut short, so that a message about a large cluster stays on one line.

use infra::topology::NodeName;

/// Formats a list of nodes: `a1`, `a1 and b1`, `a1, b1 and 3 more`.
pub(crate) fn format_nodes(nodes: &[NodeName]) -> String {
    match nodes {
        [] => "nobody".to_owned(),
        [one] => one.to_string(),
        [one, two] => format!("{one} and {two}"),
        [one, two, three] => format!("{one}, {two} and {three}"),
        [one, two, rest @ ..] => format!("{one}, {two} and {} more", rest.len()),
    }
}
