//! Serializes snapshots as JSON that can be loaded again and shared.
//!
//! Account ids are redacted unless the caller opts out. The cluster's becomes [`REDACTED_ACCOUNT`] and every other gets
//! a distinct number, so verifying the file gives the same findings. Names and addresses are kept. The caller does the
//! file I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{FORMAT, Snapshot, SnapshotSource};
use crate::resource::{Kind, Spec};

/// The file size limit. A snapshot of 600 nodes has about 10 MiB.
pub const MAX_BYTES: usize = 64 * 1024 * 1024;
/// The placeholder for the cluster's own account id.
const REDACTED_ACCOUNT: &str = "000000000000";
/// The length of an AWS account id.
const ACCOUNT_ID_DIGITS: usize = 12;
/// The prefix and suffix around the digest in an artifact's path.
const ARTIFACT_PATH_AFFIXES: (&str, &str) = ("kvnode/", "/kvnode");

/// Whether a saved snapshot contains the real account ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountVisibility {
    Shown,
    /// AWS account ids are replaced by placeholders.
    Hidden,
}

/// The reason why a snapshot could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("the snapshot has {bytes} bytes; the limit is {MAX_BYTES}")]
    TooLarge { bytes: usize },
    #[error("it has format {found}, but this kvctl reads format {FORMAT}")]
    Format { found: u64 },
    #[error("it is not a snapshot")]
    Unreadable(#[from] serde_json::Error),
}

impl Snapshot {
    /// Serializes the snapshot as pretty-printed JSON.
    #[must_use]
    pub fn save(&self, accounts: AccountVisibility) -> String {
        let mut value = serde_json::to_value(self).expect("invariant: all map keys are strings");
        if accounts == AccountVisibility::Hidden {
            let names = self.account_placeholders(&value);
            redact_value(&mut value, &names);
        }
        let mut text = serde_json::to_string_pretty(&value).expect("invariant: a value is JSON");
        text.push('\n');
        text
    }

    /// Parses the output of [`Snapshot::save`].
    ///
    /// # Errors
    /// See [`LoadError`].
    pub fn load(text: &str) -> Result<Self, LoadError> {
        if text.len() > MAX_BYTES {
            return Err(LoadError::TooLarge { bytes: text.len() });
        }
        let value: Value = serde_json::from_str(text)?;
        match value.get("format").and_then(Value::as_u64) {
            Some(found) if found != u64::from(FORMAT) => Err(LoadError::Format { found }),
            _ => Ok(serde_json::from_value(value)?),
        }
    }

    /// Returns the cluster's account id, if the snapshot reveals it. Desired names and policies must use the same id to
    /// be comparable.
    #[must_use]
    pub fn account(&self) -> Option<String> {
        if let SnapshotSource::Live { account, .. } = &self.source {
            return Some(account.clone());
        }
        let named = |kind| self.observed.of(kind).find_map(|found| find_account_ids(&found.id).into_iter().next());
        // Observed resources belong to the cluster, and these kinds have the account id in their name or ARN.
        [Kind::Bucket, Kind::LoadBalancer, Kind::TargetGroup].into_iter().find_map(named).map(str::to_owned)
    }

    /// Returns the SHA-256 of the kvnode binary in the bucket, unless there is none or more than one.
    #[must_use]
    pub fn artifact_sha256(&self) -> Option<String> {
        let (prefix, suffix) = ARTIFACT_PATH_AFFIXES;
        let digest_of = |spec: &Spec| {
            let Spec::Object(object) = spec else { return None };
            let digest = object.path.strip_prefix(prefix)?.strip_suffix(suffix)?;
            (!digest.is_empty()).then(|| digest.to_owned())
        };

        let digests: BTreeSet<String> = self.observed.found.iter().filter_map(|found| digest_of(&found.spec)).collect();
        if digests.len() == 1 { digests.into_iter().next() } else { None }
    }

    /// Maps each account id to its placeholder: zeros for the cluster's, and consecutive numbers for the others.
    fn account_placeholders(&self, value: &Value) -> BTreeMap<String, String> {
        let mut accounts = BTreeSet::new();
        for_each_string(value, &mut |text| accounts.extend(find_account_ids(text).into_iter().map(str::to_owned)));
        let own = self.account();
        let others = accounts.into_iter().filter(|account| Some(account) != own.as_ref());
        let numbered = (1_u64..).zip(others).map(|(number, account)| (account, format!("{number:012}")));
        let mut placeholders: BTreeMap<String, String> = numbered.collect();
        placeholders.extend(own.map(|own| (own, REDACTED_ACCOUNT.to_owned())));
        placeholders
    }
}

/// Calls `call` for every string in the value, including object keys.
fn for_each_string(value: &Value, call: &mut impl FnMut(&str)) {
    match value {
        Value::String(text) => call(text),
        Value::Array(children) => children.iter().for_each(|child| for_each_string(child, call)),
        Value::Object(children) => {
            for (key, child) in children {
                call(key);
                for_each_string(child, call);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn redact_value(value: &mut Value, placeholders: &BTreeMap<String, String>) {
    match value {
        Value::String(text) => *text = redact_text(text, placeholders),
        Value::Array(children) => children.iter_mut().for_each(|child| redact_value(child, placeholders)),
        Value::Object(children) => {
            *children = std::mem::take(children)
                .into_iter()
                .map(|(key, mut child)| {
                    redact_value(&mut child, placeholders);
                    (redact_text(&key, placeholders), child)
                })
                .collect();
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Replaces each word that is an account id with its placeholder, and keeps the separators.
fn redact_text(text: &str, placeholders: &BTreeMap<String, String>) -> String {
    let mut redacted = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_word_separator) {
        let word = piece.trim_end_matches(is_word_separator);
        redacted.push_str(placeholders.get(word).map_or(word, String::as_str));
        redacted.push_str(&piece[word.len()..]);
    }
    redacted
}

const fn is_word_separator(letter: char) -> bool {
    !letter.is_ascii_alphanumeric()
}

/// Returns every standalone twelve-digit number in the text.
fn find_account_ids(text: &str) -> Vec<&str> {
    let words = text.split(is_word_separator);
    words.filter(|word| word.len() == ACCOUNT_ID_DIGITS && word.bytes().all(|byte| byte.is_ascii_digit())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::verify::finding::VerifyReport;
    use crate::verify::tests::fixture::VerifyFixture;

    fn report(fixture: &VerifyFixture, snapshot: Snapshot) -> VerifyReport {
        VerifyFixture { snapshot, ..fixture.clone() }.report()
    }

    #[test]
    fn snapshot_round_trips() {
        let snapshot = VerifyFixture::healthy().snapshot;
        assert_eq!(Snapshot::load(&snapshot.save(AccountVisibility::Shown)).expect("loads"), snapshot);
        let hidden = Snapshot::load(&snapshot.save(AccountVisibility::Hidden)).expect("loads");
        assert_eq!(hidden.account().as_deref(), Some(REDACTED_ACCOUNT));
        assert_eq!(
            Snapshot::load(&hidden.save(AccountVisibility::Hidden)).expect("loads"),
            hidden,
            "hiding twice is hiding once"
        );
    }

    #[test]
    fn redaction_hides_accounts_and_keeps_them_distinct() {
        let mut fixture = VerifyFixture::of(NetworkSpec::default());
        let trust = r#"{"own":"123456789012","foreign":"arn:aws:iam::999999999999:root"}"#;
        fixture.change(
            |one| one.kind() == Kind::Role,
            |one| {
                if let Spec::Role(role) = &mut one.spec {
                    trust.clone_into(&mut role.trust);
                }
            },
        );
        let text = fixture.snapshot.save(AccountVisibility::Hidden);
        assert!(!text.contains("123456789012") && !text.contains("999999999999"));
        let loaded = Snapshot::load(&text).expect("loads");
        let role = loaded.observed.of(Kind::Role).find_map(|one| match &one.spec {
            Spec::Role(role) => Some(role.trust.clone()),
            _ => None,
        });
        let expected = r#"{"own":"000000000000","foreign":"arn:aws:iam::000000000001:root"}"#;
        assert_eq!(role.as_deref(), Some(expected));
        assert_eq!(loaded.artifact_sha256(), Some("ab".repeat(32)));
    }

    #[test]
    fn loaded_snapshot_gives_same_report() {
        let mut fixture = VerifyFixture::healthy();
        fixture.remove(|one| one.kind() == Kind::FlowLog);
        let loaded = Snapshot::load(&fixture.snapshot.save(AccountVisibility::Shown)).expect("loads");
        assert_eq!(report(&fixture, loaded), fixture.report());
    }

    #[test]
    fn only_whole_words_of_twelve_digits_are_accounts() {
        for (text, accounts) in [
            ("arn:aws:iam::123456789012:role/x", &["123456789012"][..]),
            ("kvstore-dev-artifacts-123456789012-us-east-1", &["123456789012"]),
            ("1234567890123", &[]),
            ("eni-0123456789012", &[]),
            ("ab123456789012", &[]),
            ("123456789012/210987654321", &["123456789012", "210987654321"]),
            ("", &[]),
        ] {
            assert_eq!(find_account_ids(text), accounts, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_snapshot_files() {
        for (text, error) in [
            ("", "it is not a snapshot"),
            ("{}", "it is not a snapshot"),
            ("[1]", "it is not a snapshot"),
            (r#"{"format": 2}"#, "it has format 2, but this kvctl reads format 1"),
        ] {
            assert_eq!(Snapshot::load(text).expect_err("no snapshot").to_string(), error, "{text}");
        }
        let large = " ".repeat(MAX_BYTES + 1);
        assert!(matches!(Snapshot::load(&large), Err(LoadError::TooLarge { bytes }) if bytes == large.len()));
    }
}
