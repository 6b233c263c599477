//! `kvctl token`: its flags and its output. A new token is printed once, on standard output.
//!
//! The work is done by `cluster::credentials`.

mod listing;

use std::num::NonZeroU32;
use std::path::PathBuf;

use kvnode_api::tokens::{
    Grant, KVCTL_TOKEN, Role, Terms, Token, TokenEdit, find_prefix_mistake, parse_expiry, parse_pacing, parse_rate,
};
use kvnode_runtime::clock;
use protocol::key::Key;
use serde::Serialize;

use crate::cluster::credentials::declared::{DeclaredTokens, TokenDifferences};
use crate::cluster::credentials::tokens::{self, NewToken, TokenRotation};
use crate::cluster::credentials::{rotation, token_copies};
use crate::cluster::dispatch::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::declared_tokens;
use crate::session::Session;

/// Commands on tokens.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a token and print it; it cannot be shown again
    #[command(
        after_help = "Examples:\n  kvctl token create shop --role write --prefix shop/ --expires 90d --rate 500\n  \
                            kvctl token create shop --allow read:config/ --allow write:shop/"
    )]
    Create(TokenCreateArgs),
    /// List the tokens with their last use; the secrets are not stored
    #[command(after_help = "Example:\n  kvctl token list")]
    List,
    /// Change a token's grants or limits, and keep its secrets
    #[command(after_help = "Example:\n  kvctl token update shop --allow read:config/ --allow write:shop/ --rate 500")]
    Update(TokenUpdateArgs),
    /// Give a token a new secret; the old one works until `token revoke NAME.previous`, unless --end-old is given
    #[command(after_help = "Example:\n  kvctl token rotate shop --expires 90d")]
    Rotate(TokenRotateArgs),
    /// Revoke a token for good, together with NAME.previous
    #[command(after_help = "Example:\n  kvctl token revoke shop.previous")]
    Revoke(TokenRevokeArgs),
    /// Save a new secret to a file, and print its entry for `tokens:` in cluster.yaml; no cluster is changed
    #[command(after_help = "Example:\n  kvctl token generate shop --allow write:shop/ --out shop.token")]
    Generate(TokenGenerateArgs),
    /// Create and update the tokens that a file lists under `tokens:`
    #[command(after_help = "Example:\n  kvctl token apply -f cluster.yaml --dry-run")]
    Apply(TokenApplyArgs),
}

/// The name, grants and limits of a new token.
#[derive(Debug, clap::Args)]
pub struct NewTokenArgs {
    /// Name of the token
    pub name: String,
    /// Role of the token; each role includes the ones listed before it
    #[arg(long, value_enum, default_value_t)]
    pub role: RoleName,
    /// Restrict the token to keys with this prefix
    #[arg(long, value_parser = parse_prefix)]
    pub prefix: Option<String>,
    /// Instead of --role and --prefix: read:PREFIX, write:PREFIX, or a role for all keys; may be repeated
    #[arg(long, value_name = "GRANT", value_parser = Grant::parse_checked, conflicts_with_all = ["role", "prefix"])]
    pub allow: Vec<Grant>,
    /// `off`: never slow this token down for other tokens, nor them for it [default: on]
    #[arg(long, value_name = "on|off", value_parser = parse_pacing)]
    pub pacing: Option<bool>,
    /// When it expires: a duration such as 90d, a date, or an RFC 3339 timestamp [default: never]
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// Requests per second on each node; more are refused with 429 [default: no limit]
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    pub rate: Option<NonZeroU32>,
}

impl NewTokenArgs {
    fn to_request(&self) -> Result<NewToken, CommandError> {
        let role = Role::from(self.role);
        if !role.takes_prefix() && self.prefix.is_some() {
            return Err(CommandError::usage(format!(
                "--prefix works only with the roles read and write, not with {role}"
            )));
        }
        let single = || vec![Grant { role, prefix: self.prefix.clone().unwrap_or_default().into() }];
        let grants = if self.allow.is_empty() { single() } else { self.allow.clone() };
        let expires_at = self.expires.as_deref().map(parse_expires_flag).transpose()?.flatten();
        let terms = Terms::new(expires_at, self.rate).with_pacing(self.pacing.unwrap_or(true));
        Ok(NewToken { name: self.name.clone(), grants, terms })
    }
}

/// Create a token.
#[derive(Debug, clap::Args)]
pub struct TokenCreateArgs {
    #[command(flatten)]
    pub token: NewTokenArgs,
    /// Show what would be created without creating it
    #[arg(long)]
    pub dry_run: bool,
}

/// Make the secret of a declared token.
#[derive(Debug, clap::Args)]
pub struct TokenGenerateArgs {
    #[command(flatten)]
    pub token: NewTokenArgs,
    /// The new file for the secret; keep it out of Git
    #[arg(long, value_name = "FILE")]
    pub out: PathBuf,
}

/// Change a token.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("edit").required(true).multiple(true))]
pub struct TokenUpdateArgs {
    /// Name of the token
    pub name: String,
    /// Replace all grants: read:PREFIX, write:PREFIX, or a role for all keys; may be repeated
    #[arg(long, group = "edit", value_name = "GRANT", value_parser = Grant::parse_checked)]
    pub allow: Vec<Grant>,
    /// When it expires: a duration such as 90d, a date, or never
    #[arg(long, group = "edit", value_name = "WHEN")]
    pub expires: Option<String>,
    /// Requests per second on each node, or unlimited
    #[arg(long, group = "edit", value_name = "N", value_parser = parse_rate_or_unlimited)]
    pub rate: Option<u32>,
    /// Whether the token takes part in pacing
    #[arg(long, group = "edit", value_name = "on|off", value_parser = parse_pacing)]
    pub pacing: Option<bool>,
    /// Show what would change without changing anything
    #[arg(long)]
    pub dry_run: bool,
}

/// Apply declared tokens.
#[derive(Debug, clap::Args)]
pub struct TokenApplyArgs {
    /// A cluster.yaml, which selects its cluster, or a file with only the key `tokens`
    #[arg(short, long, value_name = "FILE")]
    pub file: PathBuf,
    /// Revoke the tokens that the file lacks, for good
    #[arg(long)]
    pub prune_tokens: bool,
    /// Show the differences without changing anything (exit 10: changes pending)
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
    if !(1..=Key::MAX_BYTES).contains(&text.len()) {
        return Err(format!("a key must have 1 to {} bytes", Key::MAX_BYTES));
    }
    match find_prefix_mistake(text) {
        Some(mistake) => Err(format!("{mistake}; if the keys do begin with this text, use --allow ROLE=PREFIX")),
        None => Ok(text.to_owned()),
    }
}

/// Parses the value of `--expires`. Returns `None` for `never`.
fn parse_expires_flag(text: &str) -> Result<Option<u64>, CommandError> {
    parse_expiry(text, clock::wall_seconds()).map_err(|problem| CommandError::usage(format!("--expires: {problem}")))
}

/// Returns 0 for `unlimited`.
fn parse_rate_or_unlimited(text: &str) -> Result<u32, String> {
    if text == "unlimited" {
        Ok(0)
    } else {
        parse_rate(text).map(u32::from).map_err(|why| format!("{why}, or unlimited"))
    }
}

fn to_edit(expires: Option<&str>, rate: Option<u32>, pacing: Option<bool>) -> Result<TokenEdit, CommandError> {
    let expires_at = expires.map(parse_expires_flag).transpose()?.map(Option::unwrap_or_default);
    Ok(TokenEdit { grants: None, expires_at, rate, unpaced: pacing.map(|is_on| !is_on) })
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
/// There is no such cluster or token, or the change is refused.
pub(crate) async fn run(session: &Session, target: Option<&Target>, command: &Command) -> Result<Exit, CommandError> {
    let target = || Target::declared(target);
    match command {
        Command::Create(args) => {
            let reveal = &|name: &str, role: Role, token: &Token| show(session, name, role, token);
            tokens::create(session, target(), &args.token.to_request()?, args.dry_run, reveal).await?;
        }
        Command::List => listing::print(session, &tokens::open(session, target()).await?.listing)?,
        Command::Update(args) => {
            let grants = (!args.allow.is_empty()).then(|| args.allow.clone());
            let edit = TokenEdit { grants, ..to_edit(args.expires.as_deref(), args.rate, args.pacing)? };
            tokens::update(session, target(), &args.name, edit, args.dry_run).await?;
        }
        Command::Rotate(args) => rotate(session, target(), args).await?,
        Command::Revoke(args) => tokens::revoke(session, target(), &args.name, args.dry_run).await?,
        Command::Generate(args) => generate(session, args)?,
        Command::Apply(args) => return apply(session, target(), args).await,
    }
    Ok(Exit::Ok)
}

async fn rotate(session: &Session, target: &Target, args: &TokenRotateArgs) -> Result<(), CommandError> {
    let edit = to_edit(args.expires.as_deref(), args.rate.map(u32::from), args.pacing)?;
    if let Some(name) = args.name.clone().filter(|name| name != KVCTL_TOKEN || target.check_managed().is_err()) {
        let rotation = TokenRotation { name, revoke_old: args.end_old, edit, dry_run: args.dry_run };
        return tokens::rotate(session, target, &rotation, &|name, role, token| show(session, name, role, token)).await;
    }

    target.check_managed().map_err(|error| error.hint("to replace another token than kvctl's own, give its name"))?;
    if edit.expires_at.is_some_and(|at| at > 0) || edit.rate.is_some() || edit.unpaced == Some(true) {
        return Err(CommandError::usage("--expires, --rate and --pacing off cannot be used for kvctl's own token")
            .hint("nothing was changed; kvctl needs this token to reach the cluster"));
    }
    // Another machine may have revoked the previous token.
    if !args.dry_run {
        token_copies::refresh_state(session, target).await;
    }
    rotation::run(session, target, args.end_old, args.dry_run).await
}

fn generate(session: &Session, args: &TokenGenerateArgs) -> Result<(), CommandError> {
    let (secret, token) = args.token.to_request()?.generate()?;
    let file = args.out.display();
    if args.out.symlink_metadata().is_ok() {
        return Err(CommandError::usage(format!("{file} exists")).hint("nothing was changed; choose a new file"));
    }
    let written = certificates::write_private(&args.out, format!("{}\n", secret.secret_text()).as_bytes());
    written.map_err(crate::state::Error::from)?;

    session.ui.note(format!("the secret is in {file}; add this entry to `tokens:` in cluster.yaml"));
    session
        .ui
        .note("to rotate a token, keep its entry and its `allow`: copy only `hash`, as [NEW, OLD], and any `expires`");
    if session.is_machine_readable() {
        return session.ui.json(&token);
    }
    session.ui.line(declared_tokens::render(&token))
}

async fn apply(session: &Session, target: &Target, args: &TokenApplyArgs) -> Result<Exit, CommandError> {
    let file = target.file().expect("invariant: the command's properties name its file");
    let Some(tokens) = &file.tokens else {
        return Err(CommandError::usage(format!("{} lacks the key `tokens`", file.name()))
            .hint("to make an entry for it: kvctl token generate NAME --out FILE"));
    };

    let declared = DeclaredTokens::new(session, tokens, args.prune_tokens);
    let store = tokens::open(session, target).await?;
    let differences = declared.compare_with(&store.listing)?;
    let cluster = target.describe();
    session.ui.note(format!("cluster: {cluster}"));

    let show = |differences: &TokenDifferences| {
        if session.is_machine_readable() {
            return session.ui.json(differences);
        }
        session.ui.line(differences.render(!args.dry_run))
    };
    if args.dry_run {
        return show(&differences).map(|()| if differences.has_changes() { Exit::Findings } else { Exit::Ok });
    }

    // A pipeline has stated its intent with --prune-tokens.
    let revoked = differences.revoked_names();
    if !revoked.is_empty() && session.settings.interactive {
        session.ui.confirm(&format!("This revokes {} in {cluster} for good", revoked.join(", ")), "revoke")?;
    }
    show(&declared.apply(session, &store).await?).map(|()| Exit::Ok)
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
