//! Decides the ssh user and port of each host.
//!
//! cluster.yaml comes first. Then comes what the cluster's saved specification sets, so that a new entry in
//! `~/.ssh/config` cannot lock the operator out of a cluster that used root. Then `~/.ssh/config`, then root and 22.

use infra::hosts::Hosts;

use super::control::ssh_config;
use crate::error::CommandError;
use crate::lifecycle::layout::invalid_spec_error;
use crate::session::Session;

/// Fills in the logins that `hosts` leaves open. `saved` is the specification of the cluster, if it exists.
pub(super) fn complete(session: &Session, hosts: &Hosts, saved: Option<&Hosts>) -> Result<Hosts, CommandError> {
    let mut draft = hosts.draft().clone();
    let mut options = hosts.setup().clone();

    // An omitted user or port is inherited from `saved`, and stays open only if `saved` omits it too.
    if let Some(saved) = saved {
        if options.omits_ssh_user {
            draft.ssh.user.clone_from(&saved.draft().ssh.user);
            options.omits_ssh_user = saved.setup().omits_ssh_user;
        }
        if options.omits_ssh_port {
            draft.ssh.port = saved.draft().ssh.port;
            options.omits_ssh_port = saved.setup().omits_ssh_port;
        }
        // The caller has completed `saved` already, so its hosts need no second lookup in `~/.ssh/config`.
        options.ssh_logins.clone_from(&saved.setup().ssh_logins);
    }

    if options.omits_ssh_user || options.omits_ssh_port {
        for host in hosts.hosts() {
            let entry = options.ssh_logins.entry(host.ssh_host.clone());
            entry.or_insert_with(|| ssh_config::read_login(&session.settings.search_path, &host.ssh_host));
        }
    }
    Hosts::parse_with(draft, options).map_err(|problems| invalid_spec_error(&problems))
}
