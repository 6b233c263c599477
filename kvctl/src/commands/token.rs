//! `kvctl token`: its flags and its output. A new token is printed once, on standard output.
//!
//! The work is done by `cluster::credentials`.

use std::num::NonZeroU32;

use kvnode_api::tokens::{Entry, Role, Terms, Token, parse_expiry, parse_pacing, parse_rate};
use kvnode_runtime::clock;
use protocol::key::Key;
use serde::Serialize;

use crate::cluster::credentials::rotation::{self, NewExpiry, TokenRotation};
use crate::cluster::credentials::tokens::{self, NewToken};
use crate::cluster::dispatch::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::table::draw_table;

/// Commands on tokens.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a token and print it; it cannot be shown again
    #[command(after_help = "Example:\n  kvctl token create shop --role write --prefix shop/ --expires 90d --rate 500")]
    Create(TokenCreateArgs),
    /// List token names and roles; the secrets are not stored
    #[command(after_help = "Example:\n  kvctl token list")]
    List,
    /// Replace a token; the old one works until `token revoke NAME.previous`, unless --end-old is given
    #[command(after_help = "Example:\n  kvctl token rotate shop --expires 90d")]
    Rotate(TokenRotateArgs),
    /// Revoke a token immediately, together with NAME.previous
    #[command(after_help = "Example:\n  kvctl token revoke shop.previous")]
    Revoke(TokenRevokeArgs),
}

/// Create a token.
#[derive(Debug, clap::Args)]
pub struct TokenCreateArgs {
    /// Name of the token
    pub name: String,
    /// Role of the token; each role includes the ones listed before it
    #[arg(long, value_enum, default_value_t)]
    pub role: RoleName,
    /// Restrict the token to keys with this prefix
    #[arg(long, value_parser = parse_prefix)]
    pub prefix: Option<String>,
    /// `off`: never slow this token down for other tokens, nor them for it [default: on]
    #[arg(long, value_name = "on|off", value_parser = parse_pacing)]
    pub pacing: Option<bool>,
    /// When it expires: a duration such as 90d, a date, or an RFC 3339 timestamp [default: never]
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// Requests per second on each node; more are refused with 429 [default: no limit]
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    pub rate: Option<NonZeroU32>,
    /// Show what would be created without creating it
    #[arg(long)]
    pub dry_run: bool,
}

/// Replace a token.
#[derive(Debug, clap::Args)]
pub struct TokenRotateArgs {
    /// Name of the token [default: kvctl, the token that kvctl itself uses]
    pub name: Option<String>,
    /// Revoke the old token as soon as the nodes accept the new one
    #[arg(long)]
    pub end_old: bool,
    /// When the new token expires: a duration such as 90d, a date, or never [default: same as the old token]
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// Requests per second on each node for the new token [default: same as the old token]
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    pub rate: Option<NonZeroU32>,
    /// Show what would change without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Whether the new token takes part in pacing [default: same as the old token]
    #[arg(long, value_name = "on|off", value_parser = parse_pacing)]
    pub pacing: Option<bool>,
}

/// Revoke a token.
#[derive(Debug, clap::Args)]
pub struct TokenRevokeArgs {
    /// Name of the token
    pub name: String,
    /// Show what would be revoked without revoking it
    #[arg(long)]
    pub dry_run: bool,
}

/// The values of `--role`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum RoleName {
    /// Read /metrics only.
    Metrics,
    /// Read keys and cluster status.
    #[default]
    Read,
    /// Write and delete keys.
    Write,
    /// Full access, including admin operations.
    Admin,
}

impl From<RoleName> for Role {
    fn from(name: RoleName) -> Self {
        match name {
            RoleName::Metrics => Self::Metrics,
            RoleName::Read => Self::Read,
            RoleName::Write => Self::Write,
            RoleName::Admin => Self::Admin,
        }
    }
}

fn parse_prefix(text: &str) -> Result<String, String> {
    if (1..=Key::MAX_BYTES).contains(&text.len()) {
        return Ok(text.to_owned());
    }
    Err(format!("a key must have 1 to {} bytes", Key::MAX_BYTES))
}

/// Parses the value of `--expires`. Returns `None` for `never`.
fn parse_expires_flag(text: &str) -> Result<Option<u64>, CommandError> {
    parse_expiry(text, clock::wall_seconds()).map_err(|problem| CommandError::usage(format!("--expires: {problem}")))
}

#[derive(Serialize)]
struct TokenRow {
    name: String,
    role: String,
    /// Absent if the token is for all keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rate: Option<NonZeroU32>,
    /// `off`, or absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pacing: Option<&'static str>,
}

impl From<&Entry> for TokenRow {
    fn from(entry: &Entry) -> Self {
        let prefix = entry.prefix().map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let expires_at = entry.terms().expiry_text();
        let rate = entry.terms().rate;
        let pacing = entry.terms().is_unpaced.then_some("off");
        Self { name: entry.owner().to_owned(), role: entry.role.to_string(), prefix, expires_at, rate, pacing }
    }
}

#[derive(Serialize)]
struct CreatedTokenJson<'a> {
    name: &'a str,
    role: &'a str,
    token: &'a str,
}

/// Runs `kvctl token`.
///
/// # Errors
/// There is no such cluster or token, or the file cannot be written.
pub(crate) async fn run(session: &Session, target: &Target, command: &Command) -> Result<Exit, CommandError> {
    let reveal = &|name: &str, role: Role, token: &Token| show(session, name, role, token);
    match *command {
        Command::Create(TokenCreateArgs { ref name, role, ref prefix, ref expires, rate, pacing, dry_run }) => {
            let expires_at = match expires {
                Some(text) => parse_expires_flag(text)?,
                None => None,
            };
            let terms = Terms::new(expires_at, rate).with_pacing(pacing.unwrap_or(true));
            let new = NewToken { name: name.clone(), role: role.into(), prefix: prefix.clone(), terms, dry_run };
            tokens::create(session, target, &new, reveal).await?;
        }
        Command::List => list(session, &tokens::list(session, target)?)?,
        Command::Rotate(TokenRotateArgs { ref name, end_old, ref expires, rate, pacing, dry_run }) => {
            let expiry = match expires {
                Some(text) => NewExpiry::Given(parse_expires_flag(text)?),
                None => NewExpiry::Inherited,
            };
            let rotation = TokenRotation { name: name.clone(), revoke_old: end_old, expiry, rate, pacing, dry_run };
            rotation::run(session, target, &rotation, reveal).await?;
        }
        Command::Revoke(ref revoke) => tokens::revoke(session, target, &revoke.name, revoke.dry_run).await?,
    }
    Ok(Exit::Ok)
}

/// Prints a new token, which cannot be shown again.
fn show(session: &Session, name: &str, role: Role, token: &Token) -> Result<(), CommandError> {
    if session.is_machine_readable() {
        session.ui.json(&CreatedTokenJson { name, role: role.name(), token: token.secret_text() })?;
    } else {
        session.ui.line(token.secret_text())?;
    }

    if session.ui.is_output_closed() {
        session.ui.warn(format!("warning: the output pipe was closed, so nobody has the new token of {name}"));
    }
    Ok(())
}

fn note_expiring_tokens(session: &Session, entries: &[Entry]) {
    // A token that was rotated has its replacement already.
    for entry in entries.iter().filter(|entry| !entry.owner().ends_with(".previous")) {
        let name = entry.owner();
        let terms = entry.terms();
        let now = clock::wall_seconds();
        if (terms.is_expired(now) || terms.expires_soon(now))
            && let Some(at) = terms.expiry_text()
        {
            let verb = if terms.is_expired(now) { "expired" } else { "expires" };
            session.ui.note(format!("the token of {name} {verb} at {at}: kvctl token rotate {name} --expires 90d"));
        }
    }
}

fn list(session: &Session, entries: &[Entry]) -> Result<(), CommandError> {
    note_expiring_tokens(session, entries);

    let rows: Vec<TokenRow> = entries.iter().map(TokenRow::from).collect();
    if session.is_machine_readable() {
        return session.ui.json(&rows);
    }

    session.ui.line(token_table(rows))
}

/// Draws the tokens, without the last columns if no token uses them.
fn token_table(rows: Vec<TokenRow>) -> String {
    let has_limits = |row: &TokenRow| row.expires_at.is_some() || row.rate.is_some() || row.pacing.is_some();
    if rows.iter().any(has_limits) {
        let rows: Vec<[String; 5]> = rows.into_iter().map(cells_with_limits).collect();
        return draw_table(["name", "role", "keys", "expires", "rate"], &rows);
    }

    if rows.iter().all(|row| row.prefix.is_none()) {
        let rows: Vec<[String; 2]> = rows.into_iter().map(|row| [row.name, row.role]).collect();
        return draw_table(["name", "role"], &rows);
    }
    let rows: Vec<[String; 3]> = rows.into_iter().map(|row| [row.name, row.role, keys_cell(row.prefix)]).collect();
    draw_table(["name", "role", "keys"], &rows)
}

fn cells_with_limits(row: TokenRow) -> [String; 5] {
    let rate = row.rate.map_or_else(|| "unlimited".to_owned(), |rate| format!("{rate}/s"));
    let rate = if row.pacing == Some("off") { format!("{rate}, pacing off") } else { rate };
    [row.name, row.role, keys_cell(row.prefix), row.expires_at.unwrap_or_else(|| "never".to_owned()), rate]
}

/// Describes the keys that a token with this prefix covers.
fn keys_cell(prefix: Option<String>) -> String {
    prefix.map_or_else(|| "all".to_owned(), |prefix| format!("{prefix:?}…"))
}
