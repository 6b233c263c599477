//! Histories as JSON lines: a header line with format and version, then one operation a line.
//!
//! `{"client":1,"key":"k","op":"put","value":7,"invoked":100,"outcome":"ok","completed":250}`
//! A failed test writes one, so that a person can search it. Callers supply the writer.

use std::io::{self, Write};

use serde::Serialize;

use super::history::{Completion, Operation, RecordedKind};

const FORMAT: &str = "kvstore-history";
const VERSION: u32 = 1;

#[derive(Serialize)]
struct Header {
    format: String,
    version: u32,
}

#[derive(Serialize, Clone, Copy)]
#[serde(rename_all = "snake_case")]
enum Op {
    Get,
    Put,
    Delete,
    Swap,
}

#[derive(Serialize, Clone, Copy)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Ok,
    NotApplied,
    NotMet,
    Unknown,
}

#[derive(Serialize)]
struct Line {
    client: u32,
    key: String,
    op: Op,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<u64>,
    /// The value that a swap expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    expected: Option<u64>,
    /// The earliest and latest expiry time of a put with a TTL.
    #[serde(skip_serializing_if = "Option::is_none")]
    ends: Option<(u64, u64)>,
    invoked: u64,
    outcome: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    completed: Option<u64>,
    /// The value that a failed swap found.
    #[serde(skip_serializing_if = "Option::is_none")]
    found: Option<u64>,
}

/// Writes a header and all operations. After an error the sink holds an unfinished history.
pub fn write(operations: &[Operation], mut sink: impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut sink, &Header { format: FORMAT.to_owned(), version: VERSION })?;
    sink.write_all(b"\n")?;
    for operation in operations {
        serde_json::to_writer(&mut sink, &operation_to_line(operation))?;
        sink.write_all(b"\n")?;
    }
    sink.flush()
}

fn operation_to_line(operation: &Operation) -> Line {
    let (op, value) = match operation.kind {
        RecordedKind::Get { observed } => (Op::Get, observed),
        RecordedKind::Put { value } | RecordedKind::PutUntil { value, .. } => (Op::Put, Some(value)),
        RecordedKind::Delete => (Op::Delete, None),
        RecordedKind::Swap { new, .. } => (Op::Swap, new),
    };
    let expected = if let RecordedKind::Swap { expected, .. } = operation.kind { expected } else { None };
    let expiry_window = match operation.kind {
        RecordedKind::PutUntil { fades, ends, .. } => Some((fades, ends)),
        _ => None,
    };

    let (outcome, found) = match operation.completion {
        Completion::Ok { .. } => (Outcome::Ok, None),
        Completion::NotApplied { .. } => (Outcome::NotApplied, None),
        Completion::NotMet { found, .. } => (Outcome::NotMet, found),
        Completion::Unknown => (Outcome::Unknown, None),
    };

    Line {
        client: operation.client.0,
        key: operation.key.to_string(),
        op,
        value: value.map(|id| id.0),
        expected: expected.map(|id| id.0),
        ends: expiry_window,
        invoked: operation.invoked_at,
        outcome,
        completed: operation.completed_at(),
        found: found.map(|id| id.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{ClientId, ValueId};

    #[test]
    fn each_operation_gets_a_line_after_the_header() {
        let kind = RecordedKind::Swap { expected: Some(ValueId(6)), new: Some(ValueId(7)) };
        let completion = Completion::NotMet { at: 250, found: Some(ValueId(5)) };
        let swap = Operation { client: ClientId(1), key: "k".into(), kind, invoked_at: 100, completion };
        let mut bytes = Vec::new();

        write(&[swap], &mut bytes).expect("memory");

        let expected = r#"{"format":"kvstore-history","version":1}
{"client":1,"key":"k","op":"swap","value":7,"expected":6,"invoked":100,"outcome":"not_met","completed":250,"found":5}
"#;
        assert_eq!(String::from_utf8_lossy(&bytes), expected);
    }
}
