//! `kvctl man`: the manual page in roff, on standard output.
//!
//! Pages are generated from the grammar: one for kvctl, or one for each command with `--to`.

use std::path::PathBuf;

use clap::CommandFactory;

use crate::cli::Cli;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Print the manual page.
#[derive(Debug, clap::Args)]
pub struct ManArgs {
    /// Write one man page per command to this directory instead
    #[arg(long, value_name = "DIR")]
    pub to: Option<PathBuf>,
}

/// Prints or writes manual pages.
///
/// # Errors
/// A page cannot be written.
pub(crate) fn run(session: &Session, man: &ManArgs) -> Result<Exit, CommandError> {
    let failed = |error: std::io::Error| CommandError::failed("cannot write the man page").because(&error);
    if let Some(dir) = &man.to {
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)).map_err(failed)?;
        return Ok(Exit::Ok);
    }
    let mut text = Vec::new();
    clap_mangen::Man::new(Cli::command()).render(&mut text).map_err(failed)?;
    session.ui.bytes(&text)?;
    Ok(Exit::Ok)
}
