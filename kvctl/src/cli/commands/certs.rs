//! `kvctl certs`: its flags, and the table of certificates with their expiry.
//!
//! The work is done by `lifecycle::health::certificates` and `cluster::credentials`.

use crate::cluster::credentials::{renewal, token_copies, trust};
use crate::cluster::dispatch::{ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
pub(crate) use crate::lifecycle::health::certificates::{CertificateExpiry, WARN_DAYS};
use crate::session::Session;
use crate::ui::table::draw_table;

/// Commands on certificates.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show when each certificate expires (exit 10: one expires within 30 days)
    #[command(after_help = "Example:\n  kvctl certs show")]
    Show,
    /// Issue new certificates for the nodes and the load balancer, signed by the same CA
    #[command(after_help = "Example:\n  kvctl certs renew --node a1")]
    Renew(CertsRenewArgs),
    /// Replace the CA and all certificates; stops once, so that clients can get the new CA bundle
    #[command(after_help = "Example:\n  kvctl certs rotate-ca\n  kvctl certs rotate-ca --finish")]
    RotateCa {
        /// Switch to the new CA and remove the old one; every client must have the new bundle
        #[arg(long)]
        finish: bool,
        /// Show the next steps without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Replace the gossip key without a restart
    #[command(after_help = "Example:\n  kvctl certs rotate-keyring")]
    RotateKeyring {
        /// Show the steps without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Give every node the current CA bundle, certificate, keyring and tokens again
    #[command(after_help = "Example:\n  kvctl certs sync")]
    Sync {
        /// Show what would be delivered without delivering it
        #[arg(long)]
        dry_run: bool,
    },
}

/// Give nodes new certificates.
#[derive(Debug, clap::Args)]
pub struct CertsRenewArgs {
    /// Renew only this node's certificate; may be repeated [default: all certificates]
    #[arg(long, value_name = "NODE")]
    pub node: Vec<String>,
    /// Show what would be renewed without changing anything
    #[arg(long)]
    pub dry_run: bool,
}

/// Runs `kvctl certs`.
///
/// # Errors
/// There is no such cluster or node, or a file cannot be written.
pub(crate) async fn run(session: &Session, target: &Target, command: &Command) -> Result<Exit, CommandError> {
    match command {
        Command::Show => {
            let cluster = ClusterHandle::find(session, target)?;
            let exit = show(session, &cluster.certificates())?;
            cluster.warn_of_conditions(session);
            Ok(exit)
        }
        Command::Renew(renew) => renewal::run(session, target, &renew.node, renew.dry_run).await.map(|()| Exit::Ok),
        Command::RotateCa { finish, dry_run } => {
            trust::rotate_ca(session, target, *finish, *dry_run).await.map(|()| Exit::Ok)
        }
        Command::RotateKeyring { dry_run } => trust::rotate_keyring(session, target, *dry_run).await.map(|()| Exit::Ok),
        Command::Sync { dry_run } => {
            if !dry_run {
                token_copies::refresh_state(session, target).await;
            }
            renewal::sync(session, target, *dry_run).await.map(|()| Exit::Ok)
        }
    }
}

/// Prints the certificates. One that expires soon, or whose expiry is unknown, is a finding.
fn show(session: &Session, certificates: &[CertificateExpiry]) -> Result<Exit, CommandError> {
    if session.is_machine_readable() {
        session.ui.json(&certificates)?;
    } else {
        let rows: Vec<[String; 3]> = certificates.iter().map(table_row).collect();
        session.ui.line(draw_table(["certificate of", "holds", "file"], &rows))?;
    }
    let needs_attention =
        certificates.iter().any(|certificate| certificate.days_left.is_none_or(|days| days < WARN_DAYS));
    Ok(if needs_attention { Exit::Findings } else { Exit::Ok })
}

fn table_row(certificate: &CertificateExpiry) -> [String; 3] {
    let state = match (certificate.days_left, &certificate.problem) {
        (_, Some(problem)) => problem.clone(),
        (Some(days), None) if days < 0 => format!("expired {} days ago", -days),
        (Some(days), None) => format!("{days} days left"),
        (None, None) => "unknown".to_owned(),
    };
    [certificate.of.clone(), state, certificate.file.clone()]
}
