//! `kvctl tfstate`: the states in the cluster's Terraform backend, their locks and their versions.
//!
//! It changes nothing. The states are read by `data::tfstate`.

use std::time::Duration;

use serde::Serialize;

use crate::data::tfstate::{self, StateSummary, StateVersion};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::{draw_table, format_bytes};

/// Time limit of each request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Commands on stored Terraform states.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the states with their size and lock holder
    #[command(after_help = "Example:\n  kvctl tfstate list shop/")]
    List {
        /// List only the states whose name begins with this
        prefix: Option<String>,
    },
    /// List the versions of a state, also of a deleted one
    #[command(after_help = "Example:\n  kvctl tfstate versions shop/prod")]
    Versions {
        /// Name of the state: the part of its address after /v1/terraform/
        state: String,
    },
    /// Print a state as Terraform wrote it, including its secrets
    #[command(after_help = "Example:\n  kvctl tfstate show shop/prod --version 7 > old.tfstate")]
    Show {
        /// Name of the state: the part of its address after /v1/terraform/
        state: String,
        /// Print this version [default: the current one]
        #[arg(long, value_name = "N")]
        version: Option<u64>,
    },
}

pub(super) async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    let client = session.client(TIMEOUT)?;
    match command {
        Command::List { prefix } => {
            let states =
                tfstate::list(&client, &tfstate::key_from_name(prefix.as_deref().unwrap_or_default())?).await?;
            let headings = ["state", "serial", "size", "of limit", "history", "locked by", "since", "lock id"];
            print(session, &states, headings, state_row)?;
        }
        Command::Versions { state } => {
            let versions = tfstate::list_versions(&client, &tfstate::key_from_name(state)?).await?;
            print(session, &versions, ["version", "serial", "size", "written", "by"], version_row)?;
        }
        Command::Show { state, version } => {
            session.ui.value(&tfstate::read(&client, &tfstate::key_from_name(state)?, *version).await?)?;
        }
    }
    Ok(Exit::Ok)
}

fn print<T: Serialize, const COLUMNS: usize>(
    session: &Session,
    items: &[T],
    headings: [&str; COLUMNS],
    row: fn(&T) -> [Option<String>; COLUMNS],
) -> Result<(), CommandError> {
    // Lock holders describe themselves, so a cell could hold terminal escapes.
    let cell =
        |text: Option<String>| text.as_deref().unwrap_or("-").replace(text_file::terminal::is_unsafe_char, "\u{fffd}");
    match session.settings.output {
        OutputMode::Json => session.ui.json(&items),
        OutputMode::Jsonl => items.iter().try_for_each(|item| session.ui.json_line(item)),
        OutputMode::Table => {
            let rows: Vec<_> = items.iter().map(|item| row(item).map(cell)).collect();
            session.ui.line(draw_table(headings, &rows))
        }
    }
}

fn state_row(state: &StateSummary) -> [Option<String>; 8] {
    let current = state.current.as_ref();
    let lock = state.lock.as_ref();
    let deleted = if current.is_none() && state.saved_versions > 0 { " (deleted)" } else { "" };
    [
        Some(format!("{}{deleted}", state.name)),
        current.and_then(|current| current.serial).map(|serial| serial.to_string()),
        current.map(|current| format_bytes(current.bytes as u64)),
        current.map(|current| format!("{}%", current.percent_of_limit)),
        Some(state.saved_versions.to_string()),
        lock.map(|lock| lock.who.clone().unwrap_or_else(|| "unknown".to_owned())),
        lock.and_then(|lock| lock.created.as_deref()).map(whole_seconds),
        lock.map(|lock| lock.id.clone()),
    ]
}

fn version_row(StateVersion { version, current, details }: &StateVersion) -> [Option<String>; 5] {
    [
        Some(format!("{version}{}", if *current { " (current)" } else { "" })),
        details.serial.map(|serial| serial.to_string()),
        Some(format_bytes(details.bytes as u64)),
        details.written_at.as_deref().map(whole_seconds),
        details.written_by.clone(),
    ]
}

/// Drops the fraction of a second from an RFC 3339 time.
fn whole_seconds(time: &str) -> String {
    let (seconds, rest) = time.split_once('.').unwrap_or((time, ""));
    format!("{seconds}{}", rest.trim_start_matches(|digit: char| digit.is_ascii_digit()))
}
