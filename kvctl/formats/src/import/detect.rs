//! Recognises the format of an import from the start of the file and from its name.
//!
//! JSON is recognised by content. CSV and `.env` are recognised by extension, or by content that fits only one of them.
//! Everything else needs `--format`.

use super::{ImportFormat, dotenv, table};

/// Detects the import format from a file's start and name. Returns `None` if it is not certain.
pub(super) fn format(sample: &str, file_name: &str) -> Option<ImportFormat> {
    let name = file_name.to_ascii_lowercase();
    let name = name.trim_end_matches(".gz").trim_end_matches(".zst");
    let has_extension = |extensions: &[&str]| extensions.iter().any(|extension| name.ends_with(extension));

    let start = sample.trim_start();
    let mut lines = start.lines().map(str::trim).filter(|line| !line.is_empty());
    // An empty file is valid as JSON lines, and imports no keys.
    let Some(first_line) = lines.clone().next() else { return Some(ImportFormat::Lines) };
    if let Some(format) = json_object_format(start, first_line) {
        return Some(format);
    }

    if has_extension(&[".csv", ".tsv"]) {
        return Some(ImportFormat::Csv);
    }
    if has_extension(&[".env"]) || name.starts_with(".env.") {
        return Some(ImportFormat::Env);
    }

    if start.starts_with('[') {
        return Some(ImportFormat::Json);
    }
    if table::has_header(sample) {
        return Some(ImportFormat::Csv);
    }

    let first_statement = lines.clone().find(|line| !line.starts_with('#'));
    if first_statement.and_then(dotenv::split_assignment).is_some() {
        return Some(ImportFormat::Env);
    }

    // JSON lines are recognised even if the first one is broken, so that the user gets an error for that line.
    let is_json_lines = has_extension(&[".jsonl", ".ndjson"]) || lines.any(|line| line.starts_with("{\""));
    is_json_lines.then_some(ImportFormat::Lines)
}

/// Distinguishes a JSON document from JSON lines. Returns `None` unless `text` starts with a JSON object.
fn json_object_format(text: &str, first_line: &str) -> Option<ImportFormat> {
    let fields = text.strip_prefix('{')?.trim_start();
    if !fields.starts_with(['"', '}']) {
        return None;
    }
    let is_etcd = ["\"header\"", "\"kvs\"", "\"count\""].iter().any(|field| fields.starts_with(field));
    let is_pretty_printed = first_line == "{";
    Some(if is_etcd || is_pretty_printed { ImportFormat::Json } else { ImportFormat::Lines })
}
