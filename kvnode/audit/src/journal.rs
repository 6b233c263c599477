//! Histories as JSON lines: a header line with format and version, then one operation a line.
//!
//! `{"client":1,"key":"k","op":"put","value":7,"invoked":100,"outcome":"ok","completed":250}`
//! The version is raised when an old reader would misread a new file. Parsing is strict and reports the line, because a
//! partly understood history proves nothing. Callers supply the reader or writer.

use std::io::{self, BufRead, Read, Write};

use serde::{Deserialize, Serialize};

use super::history::{ClientId, Completion, MAX_OPERATIONS, Operation, RecordedKind, ValueId};

const FORMAT: &str = "kvstore-history";
const VERSION: u32 = 1;

/// Fits a key of 1024 bytes, each escaped as six characters, plus the other fields.
const MAX_LINE_BYTES: u64 = 8 * 1024;

/// An error while reading a history. No part of such a history should be checked.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the history cannot be read at line {line}")]
    Io {
        /// The one-based number of the line that could not be read.
        line: usize,
        #[source]
        source: io::Error,
    },
    /// The header is missing, or has another format or version.
    #[error("line 1: not a {FORMAT} of version {VERSION}")]
    Header,
    /// A line is not a valid operation.
    #[error("line {line}: {reason}")]
    Line {
        /// The one-based number of the invalid line.
        line: usize,
        reason: String,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    format: String,
    version: u32,
}

#[derive(Serialize, Deserialize, Clone, Copy)]
#[serde(rename_all = "snake_case")]
enum Op {
    Get,
    Put,
    Delete,
    Swap,
}

#[derive(Serialize, Deserialize, Clone, Copy)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Ok,
    NotApplied,
    NotMet,
    Unknown,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    client: u32,
    key: String,
    op: Op,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<u64>,
    /// The value that a swap expected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expected: Option<u64>,
    /// The earliest and latest expiry time of a put with a TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ends: Option<(u64, u64)>,
    invoked: u64,
    outcome: Outcome,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    completed: Option<u64>,
    /// The value that a failed swap found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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

/// Reads a whole history, at most [`MAX_OPERATIONS`].
pub fn read(mut source: impl BufRead) -> Result<Vec<Operation>, ReadError> {
    let header = next_line(&mut source, 1)?.ok_or(ReadError::Header)?;
    match serde_json::from_str::<Header>(&header) {
        Ok(header) if header.format == FORMAT && header.version == VERSION => {}
        _ => return Err(ReadError::Header),
    }

    let mut operations = Vec::new();
    let mut line = 2;
    while let Some(text) = next_line(&mut source, line)? {
        let refuse = |reason: String| ReadError::Line { line, reason };
        if operations.len() >= MAX_OPERATIONS {
            return Err(refuse(format!("more than {MAX_OPERATIONS} operations")));
        }
        let parsed: Line = serde_json::from_str(&text).map_err(|error| refuse(error.to_string()))?;
        operations.push(line_to_operation(parsed).map_err(|reason| refuse(reason.to_owned()))?);
        line += 1;
    }
    Ok(operations)
}

fn next_line(source: &mut impl BufRead, line: usize) -> Result<Option<String>, ReadError> {
    let mut text = String::new();
    let read = source.by_ref().take(MAX_LINE_BYTES).read_line(&mut text);
    match read.map_err(|source| ReadError::Io { line, source })? {
        0 => Ok(None),
        _ if text.ends_with('\n') => Ok(Some(text)),
        // The writer terminates every line, so a missing newline means that the history is incomplete.
        _ => Err(ReadError::Line { line, reason: "too long or truncated".to_owned() }),
    }
}

fn line_to_operation(line: Line) -> Result<Operation, &'static str> {
    let expected = line.expected.map(ValueId);
    let found = line.found.map(ValueId);
    let is_swap = matches!(line.op, Op::Swap);
    let has_stray_expected = expected.is_some() && !is_swap;
    let has_stray_expiry = line.ends.is_some() && !matches!(line.op, Op::Put);
    if has_stray_expected || has_stray_expiry {
        return Err("only a swap can have an expected value, and only a put can expire");
    }

    let is_not_met = matches!(line.outcome, Outcome::NotMet);
    let has_stray_not_met = is_not_met && !is_swap;
    let has_stray_found = found.is_some() && !is_not_met;
    if has_stray_not_met || has_stray_found {
        return Err("only a failed swap can have a found value");
    }

    let kind = match (line.op, line.value.map(ValueId)) {
        (Op::Get, observed) => RecordedKind::Get { observed },
        (Op::Swap, new) => RecordedKind::Swap { expected, new },
        (Op::Put, Some(value)) => match line.ends {
            Some((earliest_expiry, latest_expiry)) => {
                RecordedKind::PutUntil { value, fades: earliest_expiry, ends: latest_expiry }
            }
            None => RecordedKind::Put { value },
        },
        (Op::Put, None) => return Err("a put needs a value"),
        (Op::Delete, None) => RecordedKind::Delete,
        (Op::Delete, Some(_)) => return Err("a delete has no value"),
    };

    let completion = match (line.outcome, line.completed) {
        (_, Some(at)) if at < line.invoked => return Err("completed before it was invoked"),
        (Outcome::Ok, Some(at)) => Completion::Ok { at },
        (Outcome::NotApplied, Some(at)) => Completion::NotApplied { at },
        (Outcome::NotMet, Some(at)) => Completion::NotMet { at, found },
        (Outcome::Unknown, None) => Completion::Unknown,
        (Outcome::Unknown, Some(_)) => return Err("an unknown outcome has no completion"),
        (_, None) => return Err("completed is missing"),
    };

    Ok(Operation { client: ClientId(line.client), key: line.key.into(), kind, invoked_at: line.invoked, completion })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn operation() -> impl Strategy<Value = Operation> {
        let kind = prop_oneof![
            any::<Option<u64>>().prop_map(|id| RecordedKind::Get { observed: id.map(ValueId) }),
            any::<u64>().prop_map(|id| RecordedKind::Put { value: ValueId(id) }),
            Just(RecordedKind::Delete),
            (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(id, fades, ends)| RecordedKind::PutUntil {
                value: ValueId(id),
                fades,
                ends
            }),
            (any::<Option<u64>>(), any::<Option<u64>>()).prop_map(|(expected, new)| RecordedKind::Swap {
                expected: expected.map(ValueId),
                new: new.map(ValueId)
            }),
        ];
        (any::<u32>(), ".{0,20}", kind, 0..1000u64, 0..1000u64, 0..4).prop_map(
            |(client, key, kind, start, length, outcome)| Operation {
                client: ClientId(client),
                key: key.into(),
                kind,
                invoked_at: start,
                completion: match outcome {
                    0 => Completion::Ok { at: start + length },
                    1 => Completion::NotApplied { at: start + length },
                    2 if matches!(kind, RecordedKind::Swap { .. }) => {
                        Completion::NotMet { at: start + length, found: (length % 2 == 0).then_some(ValueId(length)) }
                    }
                    _ => Completion::Unknown,
                },
            },
        )
    }

    proptest! {
        #[test]
        fn histories_round_trip(operations in proptest::collection::vec(operation(), 0..20)) {
            let mut bytes = Vec::new();
            write(&operations, &mut bytes).expect("memory");
            prop_assert_eq!(read(&*bytes).expect("just written"), operations);
        }

        #[test]
        fn random_bytes_are_refused_not_fatal(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(read(&*bytes).is_err());
        }
    }

    fn check(line: &str, expected: &str) {
        let text = format!("{{\"format\":\"kvstore-history\",\"version\":1}}\n{line}\n");
        let error = read(text.as_bytes()).expect_err(line);
        assert!(error.to_string().starts_with(expected), "{line}: {error}");
    }

    #[test]
    fn errors_name_the_line() {
        let good = r#"{"client":1,"key":"k","op":"delete","invoked":1,"outcome":"unknown"}"#;
        check(&format!("{good}\n{{}}"), "line 3: missing field");
        check(r#"{"client":1,"key":"k","op":"put","invoked":1,"outcome":"unknown"}"#, "line 2: a put needs a value");
        check(
            r#"{"client":1,"key":"k","op":"get","invoked":5,"outcome":"ok","completed":4}"#,
            "line 2: completed before",
        );
        check(r#"{"client":1,"key":"k","op":"get","invoked":5,"outcome":"ok"}"#, "line 2: completed is missing");
        let swap = r#"{"client":1,"key":"k","op":"swap","invoked":1,"outcome":"unknown","found":3}"#;
        check(swap, "line 2: only a failed swap");
        check(&swap.replace("swap", "get").replace("found", "expected"), "line 2: only a swap can have an expected");
        check(&"x".repeat(9000), "line 2: too long");
        for header in ["", "{}\n", "{\"format\":\"kvstore-history\",\"version\":2}\n", "x\n"] {
            assert!(matches!(read(header.as_bytes()), Err(ReadError::Header)), "{header}");
        }
    }
}
