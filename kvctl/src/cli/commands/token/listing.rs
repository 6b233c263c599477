//! The output of `kvctl token list`.
//!
//! The table leaves out the columns that no token uses. The JSON has a field only if it is set.

use std::num::NonZeroU32;

use kvnode_api::times;
use kvnode_api::tokens::{Role, StoredToken, TokenListDocument, TokenOwner, format_rotation_command};
use kvnode_runtime::clock;
use serde::Serialize;

use crate::cluster::credentials::tokens::describe_grants;
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::table::{draw_table, format_age};

#[derive(Serialize)]
struct TokenRow {
    name: String,
    /// The highest role of its grants.
    role: String,
    /// Absent if the token is for all keys, or has several grants.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    grants: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rate: Option<NonZeroU32>,
    /// `off`, or absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pacing: Option<&'static str>,
    /// `file` or `cluster`.
    source: &'static str,
    owner: TokenOwner,
    #[serde(skip_serializing_if = "Option::is_none")]
    created_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_used_seconds_ago: Option<u64>,
    #[serde(skip)]
    keys_cell: String,
}

impl TokenRow {
    fn new(
        StoredToken { version, token, created_by, line, owner, .. }: &StoredToken,
        listing: &TokenListDocument,
    ) -> Self {
        let (prefix, keys_cell) = match token.grants.as_slice() {
            [grant] if grant.prefix.is_empty() => (None, "all".to_owned()),
            [grant] => {
                let prefix = String::from_utf8_lossy(&grant.prefix).into_owned();
                (Some(prefix.clone()), format!("{prefix:?}…"))
            }
            grants => (None, describe_grants(grants)),
        };
        Self {
            name: token.name.clone(),
            role: token.role().to_string(),
            prefix,
            grants: token.grants.iter().map(ToString::to_string).collect(),
            expires_at: token.terms().expiry_text(),
            rate: token.rate,
            pacing: token.unpaced.then_some("off"),
            source: if line.is_some() { "file" } else { "cluster" },
            owner: *owner,
            created_by: created_by.clone(),
            changed_at: times::moment(*version).filter(|_| *version > 0),
            last_used_seconds_ago: listing.uses.iter().find(|it| it.hash == token.hash).map(|it| it.seconds_ago),
            keys_cell,
        }
    }

    /// Returns the cells of all columns. `unused` stands for a token without a known use.
    fn into_cells(self, unused: &str) -> [String; 7] {
        let rate = self.rate.map_or_else(|| "unlimited".to_owned(), |rate| format!("{rate}/s"));
        let rate = if self.pacing.is_some() { format!("{rate}, pacing off") } else { rate };
        let expiry = self.expires_at.unwrap_or_else(|| "never".to_owned());
        let used =
            self.last_used_seconds_ago.map_or_else(|| unused.to_owned(), |age| format!("{} ago", format_age(age)));
        let origin = match (self.owner, self.created_by) {
            (TokenOwner::Declared, _) => "declared".to_owned(),
            (_, Some(creator)) => format!("created by {creator}"),
            (_, None) => self.source.to_owned(),
        };
        [self.name, self.role, self.keys_cell, expiry, rate, used, origin]
    }
}

pub(super) fn print(session: &Session, listing: &TokenListDocument) -> Result<(), CommandError> {
    listing.tokens.iter().for_each(|stored| note_expiry(session, stored));
    if !listing.nodes.missing.is_empty() {
        session.ui.note(format!("{} did not respond, so uses there are missing", listing.nodes.missing.join(", ")));
    }

    let mut tokens: Vec<&StoredToken> = listing.tokens.iter().collect();
    tokens.sort_by_key(|stored| stored.token.role() != Role::Admin);
    let rows: Vec<TokenRow> = tokens.into_iter().map(|stored| TokenRow::new(stored, listing)).collect();
    if session.is_machine_readable() {
        return session.ui.json(&rows);
    }

    let has_limits = rows.iter().any(|row| row.expires_at.is_some() || row.rate.is_some() || row.pacing.is_some());
    let has_prefixes = rows.iter().any(|row| row.prefix.is_some() || row.grants.len() > 1);
    let unused = if listing.nodes.current.is_empty() { "unknown" } else { "not since the restart" };
    let cells: Vec<[String; 7]> = rows.into_iter().map(|row| row.into_cells(unused)).collect();
    session.ui.line(match (has_limits, has_prefixes) {
        (true, _) => draw_columns([0, 1, 2, 3, 4, 5, 6], &cells),
        (false, true) => draw_columns([0, 1, 2, 5, 6], &cells),
        (false, false) => draw_columns([0, 1, 5, 6], &cells),
    })
}

fn draw_columns<const COLUMNS: usize>(columns: [usize; COLUMNS], cells: &[[String; 7]]) -> String {
    let headings = ["name", "role", "keys", "expires", "rate", "last used", "origin"];
    let rows: Vec<[String; COLUMNS]> = cells.iter().map(|row| columns.map(|column| row[column].clone())).collect();
    draw_table(columns.map(|column| headings[column]), &rows)
}

fn note_expiry(session: &Session, StoredToken { token, owner, .. }: &StoredToken) {
    let (name, terms, now) = (&token.name, token.terms(), clock::wall_seconds());
    // A token that was rotated has its replacement already.
    if !token.is_previous()
        && (terms.is_expired(now) || terms.expires_soon(now))
        && let Some(at) = terms.expiry_text()
    {
        let verb = if terms.is_expired(now) { "expired" } else { "expires" };
        let command = format_rotation_command(name, *owner == TokenOwner::Declared);
        session.ui.note(format!("the token of {name} {verb} at {at}: {command}"));
    }
}
