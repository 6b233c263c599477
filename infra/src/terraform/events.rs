//! Parses the output of `terraform plan|apply|destroy -json` (machine-readable UI 1.x) into events.
//!
//! Unknown event types, missing fields and non-JSON lines are never errors. Newer Terraform versions add output, which
//! must not fail a run.

use serde::Serialize;
use serde_json::Value;

/// Longer lines are truncated. Diagnostics about large policies reach about 100 kB.
pub const MAX_LINE_BYTES: usize = 1024 * 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DiagnosticSeverity {
    /// An error, which stops Terraform.
    Error,
    /// A warning, after which Terraform continues.
    #[default]
    Warning,
}

/// An error or warning from Terraform.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Diagnostic {
    pub severity: DiagnosticSeverity,
    /// Terraform's one-line message.
    pub summary: String,
    /// Terraform's detailed message; may be empty.
    pub detail: String,
    /// The address of the affected resource, if any.
    pub address: Option<String>,
    /// File and line of the configuration, for example `nodes/main.tf:36`.
    pub place: Option<String>,
}

/// The number of resources per action.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct ChangeCounts {
    pub add: u64,
    pub change: u64,
    pub remove: u64,
    pub import: u64,
}

/// The phase of an operation on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TerraformPhase {
    Start,
    Progress,
    Complete,
    /// The operation failed. A diagnostic gives the reason.
    Errored,
}

/// One line of Terraform's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum TerraformEvent {
    Version {
        /// Terraform's version.
        terraform: String,
        /// The version of the output format.
        ui: String,
    },
    PlannedChange {
        address: String,
        /// The planned action, for example `create`, `update`, `replace` or `delete`.
        action: String,
    },
    /// The totals of a plan or of a finished run.
    Summary {
        counts: ChangeCounts,
        /// The Terraform operation that is summarized: `plan`, `apply` or `destroy`.
        operation: String,
    },
    /// The progress of an operation on a resource.
    Apply {
        step: TerraformPhase,
        address: String,
        /// The action being applied to the resource, for example `create`.
        action: String,
        /// The resource's id, when it is known.
        id: Option<String>,
        elapsed_seconds: u64,
    },
    Diagnostic(Diagnostic),
    /// The names of the outputs. Their values are queried separately.
    Outputs {
        names: Vec<String>,
    },
    /// An irrelevant or unknown event type.
    Other {
        kind: String,
        message: String,
    },
    /// A line that is not JSON.
    Text {
        line: String,
    },
}

/// Parses one line of Terraform's JSON output.
#[must_use]
pub fn parse(line: &str) -> TerraformEvent {
    let Ok(value) = serde_json::from_str::<Value>(line) else { return TerraformEvent::Text { line: line.to_owned() } };
    let kind = string_at(&value, "/type");
    match kind.as_str() {
        "version" => {
            TerraformEvent::Version { terraform: string_at(&value, "/terraform"), ui: string_at(&value, "/ui") }
        }
        "planned_change" => TerraformEvent::PlannedChange {
            address: string_at(&value, "/change/resource/addr"),
            action: string_at(&value, "/change/action"),
        },
        "change_summary" => {
            TerraformEvent::Summary { counts: parse_counts(&value), operation: string_at(&value, "/changes/operation") }
        }
        "apply_start" => parse_apply_event(&value, TerraformPhase::Start),
        "apply_progress" => parse_apply_event(&value, TerraformPhase::Progress),
        "apply_complete" => parse_apply_event(&value, TerraformPhase::Complete),
        "apply_errored" => parse_apply_event(&value, TerraformPhase::Errored),
        "diagnostic" => TerraformEvent::Diagnostic(parse_diagnostic(&value)),
        "outputs" => {
            let outputs = value.get("outputs").and_then(Value::as_object);
            TerraformEvent::Outputs { names: outputs.into_iter().flat_map(|all| all.keys().cloned()).collect() }
        }
        _ => TerraformEvent::Other { kind, message: string_at(&value, "/@message") },
    }
}

fn string_at(value: &Value, pointer: &str) -> String {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn parse_counts(value: &Value) -> ChangeCounts {
    let count = |name: &str| value.pointer(&format!("/changes/{name}")).and_then(Value::as_u64).unwrap_or_default();
    ChangeCounts { add: count("add"), change: count("change"), remove: count("remove"), import: count("import") }
}

fn parse_apply_event(value: &Value, step: TerraformPhase) -> TerraformEvent {
    TerraformEvent::Apply {
        step,
        address: string_at(value, "/hook/resource/addr"),
        action: string_at(value, "/hook/action"),
        id: value.pointer("/hook/id_value").and_then(Value::as_str).map(str::to_owned),
        elapsed_seconds: value.pointer("/hook/elapsed_seconds").and_then(Value::as_u64).unwrap_or_default(),
    }
}

fn parse_diagnostic(value: &Value) -> Diagnostic {
    let severity = match string_at(value, "/diagnostic/severity").as_str() {
        "error" => DiagnosticSeverity::Error,
        _ => DiagnosticSeverity::Warning,
    };
    let non_empty = |text: String| (!text.is_empty()).then_some(text);
    let line = value.pointer("/diagnostic/range/start/line").and_then(Value::as_u64);
    let file = non_empty(string_at(value, "/diagnostic/range/filename"));
    Diagnostic {
        severity,
        summary: string_at(value, "/diagnostic/summary"),
        detail: string_at(value, "/diagnostic/detail"),
        address: non_empty(string_at(value, "/diagnostic/address")),
        place: file.map(|file| line.map_or_else(|| file.clone(), |line| format!("{file}:{line}"))),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Sample JSON output from Terraform 1.11.4.
    const LINES: &str = include_str!("fixtures/events.jsonl");

    #[test]
    fn parses_real_terraform_output() {
        let reported: Vec<String> =
            LINES.lines().map(|line| serde_json::to_string(&parse(line)).expect("plain")).collect();
        insta::assert_snapshot!(reported.join("\n"), @r#"
        {"event":"version","terraform":"1.11.4","ui":"1.2"}
        {"event":"other","kind":"init_output","message":"Initializing the backend..."}
        {"event":"planned_change","address":"terraform_data.a[0]","action":"create"}
        {"event":"summary","counts":{"add":2,"change":0,"remove":0,"import":0},"operation":"plan"}
        {"event":"apply","step":"start","address":"terraform_data.a[1]","action":"create","id":null,"elapsed_seconds":0}
        {"event":"apply","step":"complete","address":"terraform_data.a[1]","action":"create","id":"554f7901","elapsed_seconds":2}
        {"event":"outputs","names":["x"]}
        {"event":"diagnostic","severity":"error","summary":"Invalid value for variable","detail":"n must be positive\n\nThis was checked by the validation rule at main.tf:3,3-13.","address":null,"place":"main.tf:1"}
        "#);
    }

    #[test]
    fn tolerates_unknown_and_malformed_lines() {
        let check = |line: &str, expected: &str| {
            assert_eq!(serde_json::to_string(&parse(line)).expect("plain"), expected, "{line}");
        };
        check("Usage: terraform", r#"{"event":"text","line":"Usage: terraform"}"#);
        check("", r#"{"event":"text","line":""}"#);
        check("7", r#"{"event":"other","kind":"","message":""}"#);
        check(r#"{"type":"novelty","@message":"m"}"#, r#"{"event":"other","kind":"novelty","message":"m"}"#);
        check(r#"{"type":"outputs"}"#, r#"{"event":"outputs","names":[]}"#);
        check(
            r#"{"type":"change_summary","changes":{"add":-1,"change":"2"}}"#,
            r#"{"event":"summary","counts":{"add":0,"change":0,"remove":0,"import":0},"operation":""}"#,
        );
    }

    proptest! {
        #[test]
        fn parse_never_panics(line in ".{0,200}", kind in "[a-z_]{0,16}") {
            let _event = parse(&line);
            let _event = parse(&serde_json::json!({ "type": kind, "hook": line }).to_string());
        }
    }
}
