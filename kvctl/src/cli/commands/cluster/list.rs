//! `kvctl cluster list`: the clusters known on this machine, with the state of local ones and the location of others.
//!
//! It inspects only local processes and files, unless `--provider aws` makes it search the account.

use crate::cluster::{contexts, dispatch};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::listing::ListedCluster;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::draw_table;

/// List the clusters that this machine knows.
#[derive(Debug, clap::Args)]
pub struct ClusterListArgs {
    /// List only the clusters of this provider; with aws, also search the account for those that are not known here
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    provider: Option<Provider>,
    /// AWS regions to search, separated by commas [default: from the environment or the profile]
    #[arg(long, value_name = "REGION", value_delimiter = ',')]
    region: Vec<String>,
}

pub(super) async fn run(session: &Session, list: &ClusterListArgs) -> Result<Exit, CommandError> {
    let rows = if list.provider.is_none() && list.region.is_empty() {
        let rows = dispatch::list(session)?;
        if rows.is_empty() && !session.is_machine_readable() {
            session
                .ui
                .note("this machine knows no cluster; to search an AWS account: kvctl cluster list --region REGION");
        }
        rows
    } else {
        Box::pin(dispatch::list_with_provider(session, list.provider, &list.region)).await?
    };

    match session.settings.output {
        OutputMode::Json => session.ui.json(&rows)?,
        OutputMode::Jsonl => rows.iter().try_for_each(|row| session.ui.json_line(row))?,
        OutputMode::Table => {
            let cells = |row: ListedCluster| {
                let mark = if row.selected { "*" } else { "" };
                [mark.to_owned(), row.name, row.state, row.folder]
            };
            let rows: Vec<[String; 4]> = rows.into_iter().map(cells).collect();
            session.ui.line(draw_table(["", "cluster", "state", "folder"], &rows))?;
            contexts::note_override(session)?;
        }
    }
    Ok(Exit::Ok)
}
