//! Recognizes the dry runs of commands that change a cluster.
//!
//! They all end with the warnings of unfinished work. A dry run that only concerns keys does not.

use crate::cli::Command;
use crate::cli::commands::{certs, cluster, drill, node, terraform, token};

pub(crate) fn is_preview(command: &Command) -> bool {
    match command {
        Command::Cluster(cluster::Command::Plan(_)) | Command::Terraform(terraform::Command::Plan(_)) => true,
        Command::Cluster(cluster::Command::Up(args)) => args.dry_run,
        Command::Cluster(cluster::Command::Down(args)) => args.dry_run,
        Command::Cluster(cluster::Command::Adopt(args)) => args.dry_run,
        Command::Terraform(terraform::Command::Destroy(args)) => args.dry_run,
        Command::RollingRestart(args) => args.dry_run,
        Command::Node(node::Command::Stop(args)) => args.dry_run,
        Command::Node(node::Command::Replace(args)) => args.how.dry_run,
        Command::Node(
            node::Command::Add(args)
            | node::Command::Drain(args)
            | node::Command::Undrain(args)
            | node::Command::Decommission(args),
        ) => args.how.dry_run,
        Command::Drill(
            drill::Command::ZoneLoss(args)
            | drill::Command::NodeLoss(args)
            | drill::Command::Partition(args)
            | drill::Command::Pause(args),
        ) => args.dry_run,
        Command::Certs(certs::Command::Renew(args)) => args.dry_run,
        Command::Certs(
            certs::Command::RotateCa { dry_run, .. }
            | certs::Command::RotateKeyring { dry_run }
            | certs::Command::Sync { dry_run },
        ) => *dry_run,
        Command::Token(token::Command::Create(args)) => args.dry_run,
        Command::Token(token::Command::Update(args)) => args.dry_run,
        Command::Token(token::Command::Apply(args)) => args.dry_run,
        Command::Token(token::Command::Rotate(args)) => args.dry_run,
        Command::Token(token::Command::Revoke(args)) => args.dry_run,
        _ => false,
    }
}
