//! Identifies the holder of a state lock, from the lock object in S3 or from Terraform's error message.
//!
//! Only the user can know whether the holder is still running, so this module decides nothing.

use serde::{Deserialize, Serialize};

use super::events::Diagnostic;

/// The size limit of a lock object. Terraform writes about 300 bytes.
pub const MAX_LOCK_BYTES: u64 = 16 * 1024;
/// The summary of Terraform's diagnostic when it cannot acquire the lock.
const LOCK_ERROR_SUMMARY: &str = "Error acquiring the state lock";
/// Terraform has the same summary if it cannot even ask for the lock. These fragments of the detail show that.
const EXPIRED_CREDENTIALS: [&str; 2] = ["ExpiredToken", "failed to refresh cached credentials"];

/// The details of a held lock. Fields that Terraform did not report are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "snake_case"), default)]
pub struct LockInfo {
    /// The lock id, which `unlock` requires.
    #[serde(rename(deserialize = "ID", serialize = "id"))]
    pub id: String,
    /// The Terraform operation that holds the lock, for example `OperationTypeApply`.
    pub operation: String,
    /// Additional information from Terraform.
    pub info: String,
    /// The user and host that hold the lock, for example `me@laptop`.
    pub who: String,
    /// The version of Terraform that took the lock.
    pub version: String,
    /// The time at which the lock was acquired, for example `2026-01-01T00:00:00Z`.
    pub created: String,
    /// The path of the locked state, for example `bucket/key`.
    pub path: String,
}

impl LockInfo {
    /// Parses a lock object. Returns `None` if it is not a Terraform lock.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let info: Self = serde_json::from_slice(bytes).ok()?;
        (!info.id.is_empty()).then_some(info)
    }

    /// Parses Terraform's failure to acquire a lock. Returns `None` for any other diagnostic.
    #[must_use]
    pub fn of_diagnostic(diagnostic: &Diagnostic) -> Option<Self> {
        let has_expired_credentials = EXPIRED_CREDENTIALS.iter().any(|text| diagnostic.detail.contains(text));
        if !diagnostic.summary.starts_with(LOCK_ERROR_SUMMARY) || has_expired_credentials {
            return None;
        }
        let mut info = Self::default();
        let listed = diagnostic.detail.split_once("Lock Info:").map_or("", |(_, rest)| rest);
        for line in listed.lines() {
            let Some((name, value)) = line.split_once(':') else { continue };
            let field = match name.trim() {
                "ID" => &mut info.id,
                "Path" => &mut info.path,
                "Operation" => &mut info.operation,
                "Who" => &mut info.who,
                "Version" => &mut info.version,
                "Created" => &mut info.created,
                "Info" => &mut info.info,
                _ => continue,
            };
            value.trim().clone_into(field);
        }
        info.created = to_rfc3339(&info.created);
        Some(info)
    }

    /// Returns the operation's short name, for example `apply`.
    #[must_use]
    pub(crate) fn operation_word(&self) -> String {
        let word = self.operation.strip_prefix("OperationType").unwrap_or(&self.operation).to_lowercase();
        if word.is_empty() { "something".to_owned() } else { word }
    }

    /// Describes the holder, for example `me@laptop (apply, since 2026-01-01T00:00:00Z, Terraform 1.11.4)`.
    #[must_use]
    pub fn holder(&self) -> String {
        let or = |text: &str, otherwise: &str| if text.is_empty() { otherwise.to_owned() } else { text.to_owned() };
        let version = or(&self.version, "of unknown version");
        let created = or(&self.created, "an unknown time");
        format!("{} ({}, since {created}, Terraform {version})", or(&self.who, "somebody"), self.operation_word())
    }
}

/// Converts a diagnostic's `2026-01-01 00:00:00.5 +0000 UTC` to the lock object's `2026-01-01T00:00:00.5Z`.
fn to_rfc3339(created: &str) -> String {
    match created.strip_suffix(" +0000 UTC").and_then(|rest| rest.split_once(' ')) {
        Some((day, time)) => format!("{day}T{time}Z"),
        None => created.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terraform::DiagnosticSeverity;

    const OBJECT: &str = r#"{"ID":"11111111-2222-3333-4444-555555555555","Operation":"OperationTypeApply","Info":"",
        "Who":"me@laptop","Version":"1.11.4","Created":"2026-01-01T00:00:00.5Z","Path":"bucket/key"}"#;

    fn diagnostic(summary: &str, detail: &str) -> Diagnostic {
        Diagnostic {
            severity: DiagnosticSeverity::Error,
            summary: summary.to_owned(),
            detail: detail.to_owned(),
            ..Diagnostic::default()
        }
    }

    #[test]
    fn lock_object_and_diagnostic_parse_equally() {
        let object = LockInfo::parse(OBJECT.as_bytes()).expect("a lock");
        assert_eq!(object.holder(), "me@laptop (apply, since 2026-01-01T00:00:00.5Z, Terraform 1.11.4)");
        let detail = "Error message: operation error S3: PutObject, https response error StatusCode: 412\n\
            Lock Info:\n  ID:        11111111-2222-3333-4444-555555555555\n  Path:      bucket/key\n  \
            Operation: OperationTypeApply\n  Who:       me@laptop\n  Version:   1.11.4\n  \
            Created:   2026-01-01 00:00:00.5 +0000 UTC\n  Info:      \n\n\nTerraform acquires a state lock";
        assert_eq!(LockInfo::of_diagnostic(&diagnostic(LOCK_ERROR_SUMMARY, detail)), Some(object));
    }

    #[test]
    fn rejects_non_locks_and_tolerates_missing_fields() {
        for bytes in [&b""[..], b"{}", b"[]", b"\xff", br#"{"Who":"me"}"#, br#"{"ID":7}"#] {
            assert_eq!(LockInfo::parse(bytes), None, "{}", String::from_utf8_lossy(bytes));
        }
        assert_eq!(LockInfo::of_diagnostic(&diagnostic("Error refreshing state", "ID: 1")), None);
        assert_eq!(LockInfo::of_diagnostic(&diagnostic(LOCK_ERROR_SUMMARY, "api error ExpiredToken")), None);
        let bare = LockInfo::of_diagnostic(&diagnostic(LOCK_ERROR_SUMMARY, "AccessDenied")).expect("about a lock");
        assert_eq!(bare, LockInfo::default());
        assert_eq!(bare.holder(), "somebody (something, since an unknown time, Terraform of unknown version)");
    }
}
