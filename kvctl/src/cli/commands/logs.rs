//! `kvctl logs`: its flags, and the rendering of a log line.
//!
//! The daemon logs JSON. A line is shown as text, or with `-o jsonl` as it is, with the name of its node added.

use serde_json::Value;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::logs::{LogLine, LogOptions};
use crate::session::Session;

/// Show what the nodes log.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  kvctl logs --audit -n 20")]
pub struct LogsArgs {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Show only this node's log; may be repeated
    #[arg(long, value_name = "NODE")]
    pub node: Vec<String>,
    /// Number of recent lines to show
    #[arg(short = 'n', long, value_name = "LINES", default_value_t = 100)]
    pub tail: usize,
    /// Keep printing new lines until interrupted
    #[arg(short, long)]
    pub follow: bool,
    /// Show only the audit log: admin actions, bulk deletes, credential changes and refused tokens
    #[arg(long)]
    pub audit: bool,
}

/// Shows the logs.
///
/// # Errors
/// There is no such cluster or node.
pub(crate) async fn run(session: &Session, target: &Target, logs: &LogsArgs) -> Result<Exit, CommandError> {
    let options = LogOptions { nodes: logs.node.clone(), tail: logs.tail, follow: logs.follow, audit: logs.audit };
    let print = |line: &LogLine| {
        session.ui.line(render(session, line))?;
        session.ui.stop_if_output_closed()
    };
    dispatch::logs(session, target, &options, &print).await?;
    Ok(Exit::Ok)
}

fn render(session: &Session, line: &LogLine) -> String {
    let parsed = serde_json::from_str::<Value>(&line.text).ok();
    match parsed {
        Some(Value::Object(mut object)) if session.is_machine_readable() => {
            object.insert("node".to_owned(), Value::String(line.node.clone()));
            Value::Object(object).to_string()
        }
        _ if session.is_machine_readable() => serde_json::json!({ "node": line.node, "text": line.text }).to_string(),
        Some(Value::Object(object)) => format!("{} {} {}", line.at, line.node, format_record(&object)),
        _ => format!("{} {} {}", line.at, line.node, line.text),
    }
}

/// Formats a JSON log record as text, for example `INFO  joined members=3`.
fn format_record(object: &serde_json::Map<String, Value>) -> String {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let level = object.get("level").map(text).unwrap_or_default();
    let fields = object.get("fields").and_then(Value::as_object);
    let message = fields.and_then(|fields| fields.get("message")).map(text).unwrap_or_default();
    let mut line = format!("{level:<5} {message}");
    for (name, value) in fields.into_iter().flatten().filter(|(name, _)| *name != "message") {
        line.push_str(&format!(" {name}={}", text(value)));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_json_record_as_text() {
        let value = serde_json::json!({"level": "INFO", "fields": {"message": "joined", "members": 3, "zone": "a"}});
        assert_eq!(format_record(value.as_object().expect("an object")), "INFO  joined members=3 zone=a");
    }
}
