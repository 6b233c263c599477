//! Log lines of several nodes, merged by timestamp. Each provider fetches them in its own way.
//!
//! A line that is not JSON, such as a panic message, takes the timestamp of the line before it.

use infra::topology::{ClusterName, NodeName};
use kvnode_api::audit;
use serde_json::Value;

use crate::error::CommandError;

/// Options of `kvctl logs`.
#[derive(Debug)]
pub(crate) struct LogOptions {
    /// The nodes whose logs are shown; empty means all nodes.
    pub(crate) nodes: Vec<String>,
    /// Number of lines to start with, over all nodes.
    pub(crate) tail: usize,
    pub(crate) follow: bool,
    /// Whether to show only audit log lines.
    pub(crate) audit: bool,
}

impl LogOptions {
    /// Whether a line passes the `--audit` filter.
    pub(crate) fn matches(&self, line: &LogLine) -> bool {
        if !self.audit {
            return true;
        }
        if let Ok(json) = serde_json::from_str::<Value>(&line.text) {
            return json["target"] == audit::TARGET;
        }

        // A line in the text format reads `TIME LEVEL TARGET: MESSAGE`.
        let target = line.text.split_whitespace().nth(2).and_then(|word| word.strip_suffix(':'));
        target == Some(audit::TARGET)
    }
}

/// Receives the lines in order. An error ends the command.
pub(crate) type LogSink<'a> = &'a dyn Fn(&LogLine) -> Result<(), CommandError>;

/// One log line with its node and timestamp.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogLine {
    /// RFC 3339 in UTC, which sorts as text. Empty for lines before the log's first timestamp.
    pub(crate) at: String,
    pub(crate) node: String,
    pub(crate) text: String,
}

/// Returns the nodes that `--node` selects, or all without that flag. Fails if it names an unknown node.
pub(crate) fn selected_nodes<'a>(
    logs: &LogOptions,
    nodes: impl Iterator<Item = &'a NodeName>,
    cluster: &ClusterName,
) -> Result<Vec<NodeName>, CommandError> {
    let known: Vec<NodeName> = nodes.cloned().collect();
    let is_known = |requested: &str| known.iter().any(|name| name.as_str() == requested);
    if let Some(unknown) = logs.nodes.iter().find(|requested| !is_known(requested)) {
        return Err(CommandError::usage(format!("there is no node {unknown} in cluster {cluster}")));
    }
    let is_selected =
        |name: &NodeName| logs.nodes.is_empty() || logs.nodes.iter().any(|requested| requested == name.as_str());
    Ok(known.into_iter().filter(is_selected).collect())
}

pub(crate) fn parse_journal(node: &str, text: &str) -> Vec<LogLine> {
    let mut last_timestamp = String::new();
    text.lines().map(|line| parse_line(node, &mut last_timestamp, line)).collect()
}

/// Parses a line. `last_timestamp` holds the previous line's timestamp, and is updated if this line has its own.
pub(crate) fn parse_line(node: &str, last_timestamp: &mut String, text: &str) -> LogLine {
    // Lines of an instance's boot log begin with their timestamp.
    if let Some((timestamp, rest)) = text.split_once(' ')
        && rest.starts_with("kvstore: ")
        && timestamp.ends_with('Z')
    {
        timestamp.clone_into(last_timestamp);
        return LogLine { at: last_timestamp.clone(), node: node.to_owned(), text: rest.to_owned() };
    }
    let parsed: Option<Value> = serde_json::from_str(text).ok();
    if let Some(reported) = parsed.as_ref().and_then(|value| value.get("timestamp")?.as_str()) {
        reported.clone_into(last_timestamp);
    }
    LogLine { at: last_timestamp.clone(), node: node.to_owned(), text: text.to_owned() }
}

/// Filters the lines, sorts them by timestamp, and sends the last `logs.tail` to `sink`.
pub(crate) fn send_tail(mut lines: Vec<LogLine>, logs: &LogOptions, sink: LogSink<'_>) -> Result<(), CommandError> {
    lines.retain(|line| logs.matches(line));
    lines.sort_by(|left, right| left.at.cmp(&right.at));
    lines[lines.len().saturating_sub(logs.tail)..].iter().try_for_each(sink)
}
