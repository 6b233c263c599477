//! `kvctl monitoring`: the files with which a Prometheus and a Grafana of one's own watch a cluster.
//!
//! They follow from what this machine remembers: nobody is asked, and no secret is written. All their names begin with
//! `kvstore`, so that they can stand beside a Prometheus's own files. The alert rules are those of the playbooks.

mod dashboard;

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;

use infra::network::NODE_EXPORTER_PORT;
use kvnode::certificates::write_public;
use serde::Serialize;

use super::kept::{Kept, KeptNode};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::hosts::ssh::shell_word;
use crate::session::Session;
use crate::state::{Error, secrets};

const RULES: &str = include_str!("../../../playbooks/roles/prometheus/files/kvstore.rules.yml");
const CONFIGURATION_FILE: &str = "kvstore.yml";
const RULES_FILE: &str = "kvstore.rules.yml";
const CA_FILE: &str = "kvstore-ca.pem";
const TOKEN_FILE: &str = "kvstore-token";
const DASHBOARD_FILE: &str = "kvstore-dashboard.json";

/// Write what a Prometheus and a Grafana need to watch the cluster.
#[derive(Debug, clap::Args)]
pub struct Monitoring {
    /// Where to write: scrape configuration, alert rules, the authority's certificate, a dashboard
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
}

#[derive(Serialize)]
struct Written {
    files: Vec<PathBuf>,
    /// Where the configuration expects a token; this command makes none.
    token_file: PathBuf,
}

/// Writes the files, or brings them up to date.
///
/// # Errors
/// This machine does not keep the cluster, or the folder cannot be written.
pub fn run(session: &Session, command: &Monitoring) -> Result<Exit, CommandError> {
    let kept = Kept::find(session)?;
    let failed = |action, path: PathBuf| move |source| Error::Io { action, path, source };
    let ca_file = secrets::ca_file(kept.folder());
    let ca = std::fs::read_to_string(&ca_file).map_err(failed("read", ca_file.clone()))?;
    // The nodes of a local cluster share one machine, and nothing there installs an exporter.
    let configuration = configuration(&kept.nodes(), !matches!(kept, Kept::Local(..)));
    let dashboard = format!("{:#}\n", dashboard::document());
    std::fs::create_dir_all(&command.folder).map_err(failed("make", command.folder.clone()))?;
    let mut written = Written { files: Vec::new(), token_file: command.folder.join(TOKEN_FILE) };
    // The configuration last: a Prometheus that reads it finds all that it names.
    for (name, text) in
        [(RULES_FILE, RULES), (CA_FILE, &ca), (DASHBOARD_FILE, &dashboard), (CONFIGURATION_FILE, &configuration)]
    {
        let path = command.folder.join(name);
        write_public(&path, text.as_bytes()).map_err(Error::from)?;
        written.files.push(path);
    }
    if session.machine() {
        session.ui.json(&written)?;
        return Ok(Exit::Ok);
    }
    let word = |name: &str| shell_word(&command.folder.join(name).to_string_lossy());
    let mut text = format!("Wrote {} files into {}.", written.files.len(), command.folder.display());
    if !written.token_file.exists() {
        let _all = write!(text, "\n  token       kvctl token create prometheus --role metrics > {}", word(TOKEN_FILE));
    }
    let _all = write!(text, "\n  Prometheus  prometheus --config.file {}", word(CONFIGURATION_FILE));
    let _all = write!(text, "\n  Grafana     import {}", word(DASHBOARD_FILE));
    session.ui.outcome(text)?;
    Ok(Exit::Ok)
}

/// Jobs and labels are those that the alert rules name. Paths count from the file's own folder.
fn configuration(targets: &[KeptNode], exporters: bool) -> String {
    let listed = |address: fn(&KeptNode) -> SocketAddr| -> String {
        // `zone` is a label of the node's own figures: the zone of the members that it counts.
        let one = |target: &KeptNode| {
            let (address, node, zone) = (address(target), target.name.as_str(), target.zone.as_str());
            format!("      - targets: [\"{address}\"]\n        labels: {{node: {node:?}, node_zone: {zone:?}}}\n")
        };
        targets.iter().map(one).collect()
    };
    let mut text = format!(
        "# Written by kvctl. When nodes come or go, write it again: kvctl monitoring DIR
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - {RULES_FILE}

scrape_configs:
  - job_name: kvnode
    scheme: https
    authorization:
      credentials_file: {TOKEN_FILE}
    tls_config:
      ca_file: {CA_FILE}
    static_configs:
{}",
        listed(|target| target.api)
    );
    if exporters {
        text.push_str("\n  - job_name: host\n    static_configs:\n");
        text.push_str(&listed(|target| SocketAddr::new(target.api.ip(), NODE_EXPORTER_PORT)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_and_its_machine_is_a_target() {
        let target = KeptNode {
            name: "a1".parse().unwrap(),
            zone: "no".parse().unwrap(),
            api: "10.0.0.11:8443".parse().unwrap(),
        };
        let text = configuration(&[target], true);
        insta::assert_snapshot!(text.split_once("      ca_file").unwrap().1, @r#"
        : kvstore-ca.pem
            static_configs:
              - targets: ["10.0.0.11:8443"]
                labels: {node: "a1", node_zone: "no"}

          - job_name: host
            static_configs:
              - targets: ["10.0.0.11:9100"]
                labels: {node: "a1", node_zone: "no"}
        "#);
        assert!(!configuration(&[], false).contains("job_name: host"));
    }
}
