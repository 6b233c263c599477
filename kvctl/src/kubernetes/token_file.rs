//! Derives the nodes' token file from the release's tokens and their Secrets.
//!
//! A replaced token stays valid as `NAME.previous` for its grace period, because its clients switch later than the nodes.
//! A token whose Secret is unusable keeps its last hash, so it neither locks clients out nor delays a revocation.

use std::collections::BTreeMap;

use kvnode_api::tokens::{self, Entry, MAX_NAME, PREVIOUS_SUFFIX, Role, Terms, TokenHash, TokenRegistry, Tokens};
use kvnode_runtime::clock;
use serde_json::json;

use super::api::KubernetesApi;
use super::release::TokenSpec;
use crate::error::CommandError;

/// Nodes store a fast hash of each token, which does not protect a short one.
const MIN_TOKEN_LENGTH: usize = 32;

/// The contents of the tokens' Secrets.
#[derive(Default)]
pub(super) struct TokenSecrets {
    /// The usable tokens, by name.
    hashes: BTreeMap<String, TokenHash>,
    /// The reason that some token is not among them.
    pub(super) problem: Option<CommandError>,
}

impl TokenSecrets {
    /// Hashes the token in each Secret. An unusable Secret is skipped, and the first such error is kept in `problem`.
    pub(super) async fn read(api: &KubernetesApi<'_>) -> Self {
        let mut secrets = Self::default();
        for (name, spec) in &api.release.tokens {
            let secret = api.secret(&spec.source.secret).await;
            if let Err(problem) = secret.and_then(|secret| secrets.add(name, spec, secret.text("token")?)) {
                secrets.problem.get_or_insert(problem);
            }
        }
        secrets
    }

    /// Records the hash of the token `name`. Refuses a token that is malformed, or that another name also uses.
    pub(super) fn add(&mut self, name: &str, spec: &TokenSpec, token: &str) -> Result<(), CommandError> {
        let token = token.trim();
        if token.len() < MIN_TOKEN_LENGTH || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(CommandError::usage(format!(
                "the token in the Secret {} needs at least {MIN_TOKEN_LENGTH} ASCII characters and no spaces",
                spec.source.secret
            )));
        }

        let hash = TokenHash::of(token.as_bytes());
        let duplicate = self.hashes.iter().find(|(_, known)| **known == hash).map(|(other, _)| other.clone());
        if let Some(other) = duplicate {
            // Either Secret may be the wrong one, so the other name loses the hash too.
            self.hashes.remove(&other);
            let message = format!("tokens.{name} and tokens.{other} are the same token");
            return Err(CommandError::usage(message).hint("give each its own Secret"));
        }
        self.hashes.insert(name.to_owned(), hash);
        Ok(())
    }
}

/// Writes the token file at first, and then only when a Secret changes or a grace period ends. It does not undo other
/// changes of the file, which come from a later revision.
#[derive(Default)]
pub(super) struct TokenFileWriter {
    pub(super) written: Option<Vec<Entry>>,
}

impl TokenFileWriter {
    /// Reads the Secrets and updates the file. If it fails for one Secret, it has still applied the others.
    pub(super) async fn refresh(&mut self, api: &KubernetesApi<'_>) -> Result<(), CommandError> {
        let secrets = TokenSecrets::read(api).await;
        self.update(api, &secrets).await?;
        secrets.problem.map_or(Ok(()), Err)
    }

    /// Writes the token file for `secrets`, unless the entries that this writer last wrote are still current.
    pub(super) async fn update(&mut self, api: &KubernetesApi<'_>, secrets: &TokenSecrets) -> Result<(), CommandError> {
        let release = api.release;
        let now = clock::wall_seconds();
        if let Some(written) = &self.written
            && next_entries(&release.tokens, secrets, written, now)? == *written
        {
            return Ok(());
        }

        // A file that is missing or malformed is built from scratch.
        let file = api.find_secret(&release.token_file_secret).await?;
        let stored = file.and_then(|file| Tokens::parse(file.text("tokens").ok()?).ok()).unwrap_or_default();
        let entries = next_entries(&release.tokens, secrets, stored.entries(), now)?;
        let content = json!({"stringData": {"tokens": file_text(&entries)}});
        api.merge("secrets", &release.token_file_secret, content).await?;
        self.written = Some(entries);
        Ok(())
    }
}

fn file_text(entries: &[Entry]) -> String {
    Tokens::new(entries.to_vec(), TokenRegistry::default()).to_text() + tokens::CHART_MARK
}

/// Returns the entries that replace `stored` at `now`, in seconds since 1970. Each token's newest comes first.
pub(super) fn next_entries(
    specs: &BTreeMap<String, TokenSpec>,
    secrets: &TokenSecrets,
    stored: &[Entry],
    now: u64,
) -> Result<Vec<Entry>, CommandError> {
    let mut entries = Vec::new();
    for (name, spec) in specs {
        entries.extend(entries_of_token(name, spec, secrets, stored, now)?);
    }

    Tokens::parse(&file_text(&entries))
        .map_err(|error| CommandError::usage("the nodes would refuse these tokens").because(&error))?;
    Ok(entries)
}

/// Returns the current entry of the token `name`, followed by those of its replaced hashes that are still valid.
fn entries_of_token(
    name: &str,
    spec: &TokenSpec,
    secrets: &TokenSecrets,
    stored: &[Entry],
    now: u64,
) -> Result<Vec<Entry>, CommandError> {
    let role = parse_role(name, spec)?;
    let expiry = parse_expiry(name, spec)?;
    let new_entry = |owner: &str, hash, expiry| {
        let terms = Terms::new(expiry, spec.rate).with_pacing(spec.pacing.unwrap_or(true));
        Entry::limited(role, owner, spec.prefix.as_bytes(), hash).with_terms(terms)
    };

    let is_in_a_secret = |entry: &Entry| secrets.hashes.values().any(|hash| *hash == entry.hash);
    // These are the token's stored hashes that no Secret holds any more, newest first.
    let stored_versions = stored.iter().filter(|old| old.owner().trim_end_matches(PREVIOUS_SUFFIX) == name);
    let mut replaced = stored_versions.filter(|old| !is_in_a_secret(old)).peekable();

    let mut entries = Vec::new();
    if let Some(hash) = secrets.hashes.get(name) {
        entries.push(new_entry(name, *hash, expiry));
    } else if let Some(last_known) = replaced.next_if(|old| old.owner() == name) {
        // The Secret is unusable, so the token keeps its last hash.
        entries.push(new_entry(name, last_known.hash, expiry));
    }

    // Replaced hashes become `NAME.previous`, `NAME.previous.previous` and so on. Each expires at the earliest of
    // its limits, so a rewrite never extends its grace period.
    let grace_end = now.saturating_add(spec.grace_seconds);
    let mut owner = name.to_owned();
    for old in replaced {
        let other_limits = [expiry, old.terms().expires_at].into_iter().flatten();
        let end = other_limits.fold(grace_end, u64::min);
        let name_fits = owner.len() + PREVIOUS_SUFFIX.len() <= MAX_NAME;
        if end > now && name_fits {
            owner.push_str(PREVIOUS_SUFFIX);
            entries.push(new_entry(&owner, old.hash, Some(end)));
        }
    }
    Ok(entries)
}

pub(super) fn parse_role(name: &str, spec: &TokenSpec) -> Result<Role, CommandError> {
    let unknown = || CommandError::usage(format!("tokens.{name}.role: {}", tokens::LineError::Role));
    Role::from_name(&spec.role).ok_or_else(unknown)
}

fn parse_expiry(name: &str, spec: &TokenSpec) -> Result<Option<u64>, CommandError> {
    // A date that has passed must not block later upgrades, so it is not compared with today's.
    tokens::parse_expiry(spec.expires.as_deref().unwrap_or("never"), 0)
        .map_err(|_| CommandError::usage(format!("tokens.{name}.expires: expected a date such as 2030-01-31")))
}
