//! The flags of `kvctl mirror`, which makes the selected cluster's keys equal to those of a source.
//!
//! The work is done by `data::mirror`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

use crate::cli::leased_keys::LeasedKeysArg;
use crate::data::mirror::{self, MirrorMode, MirrorOptions};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::units;

const HELP: &str = "The target is the selected cluster. These variables give the credentials of a source:
  Consul  CONSUL_HTTP_TOKEN or CONSUL_HTTP_TOKEN_FILE; CONSUL_CACERT, CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY
  etcd    ETCDCTL_USER and ETCDCTL_PASSWORD; ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY

Examples:
  kvctl mirror consul:http://127.0.0.1:8500 --prefix app/ --follow
  kvctl mirror consul:http://127.0.0.1:8500 --prefix app/ --finish
  kvctl mirror context:prod --dry-run
  kvctl mirror --status";

/// Make the keys equal to those of a source.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP, group = clap::ArgGroup::new("mode"))]
pub struct MirrorArgs {
    /// context:NAME, consul:URL, etcd:URL[,URL...], or the path or S3 URL of a backup
    #[arg(required_unless_present_any = ["status", "forget", "without_source"], conflicts_with_all = ["status", "forget"])]
    pub source: Option<String>,
    /// Mirror only the keys with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true, conflicts_with = "status")]
    pub prefix: OsString,
    /// List the differences and change nothing (exit 10: there are some)
    #[arg(long, group = "mode")]
    pub dry_run: bool,
    /// Keep the keys equal until stopped
    #[arg(long, group = "mode")]
    pub follow: bool,
    /// Copy the last changes, and end the mirror for good; stop the source's writers first
    #[arg(long, group = "mode")]
    pub finish: bool,
    /// With --finish: end the mirror with the keys that it has, because the source is down
    #[arg(long, requires = "finish", conflicts_with_all = ["dry_run", "follow", "status", "forget"])]
    pub without_source: bool,
    /// Show each mirror and when it was last in sync (exit 10: one is behind or stopped, or there is none)
    #[arg(long, group = "mode")]
    pub status: bool,
    /// With --status: how long a mirror may go without being in sync
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = units::parse_duration_arg, conflicts_with = "source")]
    pub max_lag: Duration,
    /// Remove the record of the mirror of --prefix, so that another may begin; the keys stay
    #[arg(long, group = "mode")]
    pub forget: bool,
    /// Continue even if the source is empty, lacks most of the target's keys, or may hide some
    #[arg(long)]
    pub trust_source: bool,
    /// Treatment of keys that have a lease in etcd; required with --follow [default: refuse them]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub leased_keys: Option<LeasedKeysArg>,
    /// First save the values that are overwritten or deleted to this new backup file
    #[arg(long, value_name = "FILE", conflicts_with = "mode")]
    pub undo_file: Option<PathBuf>,
    /// From a directory of backups, choose one of this cluster, by name or ID
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// File with the age private key of an encrypted backup; may be repeated
    #[arg(long, short, value_name = "FILE")]
    pub identity: Vec<PathBuf>,
}

pub(crate) async fn run(session: &Session, args: &MirrorArgs) -> Result<Exit, CommandError> {
    let prefix = args.prefix.as_bytes();
    let source = match &args.source {
        _ if args.without_source => return Box::pin(mirror::promote(session, prefix)).await,
        None if args.forget => return Box::pin(mirror::forget(session, prefix)).await,
        None => return Box::pin(mirror::status(session, args.max_lag)).await,
        Some(source) => source.clone(),
    };

    let mode = match args {
        MirrorArgs { dry_run: true, .. } => MirrorMode::DryRun,
        MirrorArgs { follow: true, .. } => MirrorMode::Follow,
        MirrorArgs { finish: true, .. } => MirrorMode::Finish,
        _ => MirrorMode::Once,
    };
    let options = MirrorOptions {
        mode,
        source,
        prefix: prefix.to_vec(),
        trusts_source: args.trust_source,
        leased_keys: args.leased_keys.map(Into::into),
        undo_file: args.undo_file.clone(),
        backup_cluster: args.cluster.clone(),
        identities: args.identity.clone(),
    };
    Box::pin(mirror::run(session, &options)).await
}
