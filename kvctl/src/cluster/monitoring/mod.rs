//! Writes the files with which Prometheus and Grafana monitor a cluster.
//!
//! They are built from local state and contain no secret. Their names start with `kvstore`, so they can share a
//! directory with other files. The alert rules are those of the playbooks.

mod dashboard;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use certificates::write_public;
use infra::network::NODE_EXPORTER_PORT;
use serde::Serialize;

use super::dispatch::{ClusterHandle, ClusterNode, Target};
use crate::error::CommandError;
use crate::session::Session;
use crate::state::{Error, secrets};

const ALERT_RULES: &str = include_str!("../../../../playbooks/roles/prometheus/files/kvstore.rules.yml");
pub(crate) const CONFIGURATION_FILE: &str = "kvstore.yml";
const RULES_FILE: &str = "kvstore.rules.yml";
const CA_FILE: &str = "kvstore-ca.pem";
const MAX_CA_BYTES: u64 = 256 * 1024;
pub(crate) const TOKEN_FILE: &str = "kvstore-token";
pub(crate) const DASHBOARD_FILE: &str = "kvstore-dashboard.json";

#[derive(Serialize)]
pub(crate) struct MonitoringFiles {
    pub(crate) files: Vec<PathBuf>,
    /// The path at which the configuration expects a token. This command does not create one.
    pub(crate) token_file: PathBuf,
}

/// Writes the files, or brings them up to date.
///
/// # Errors
/// This machine does not manage the cluster, or the directory cannot be written.
pub(crate) fn write(session: &Session, target: &Target, directory: &Path) -> Result<MonitoringFiles, CommandError> {
    let cluster = ClusterHandle::find(session, target)?;
    let io_error = |action, path: PathBuf| move |source| Error::Io { action, path, source };
    let ca_file = secrets::ca_file(cluster.dir());
    let ca = text_file::read(&ca_file, MAX_CA_BYTES).map_err(io_error("read", ca_file.clone()))?;
    // The nodes of a local cluster share one machine, and nothing there installs an exporter.
    let has_exporters = cluster.has_machines();
    let configuration = render_prometheus_config(&cluster.nodes(), has_exporters);
    let dashboard = format!("{:#}\n", dashboard::grafana_json());

    std::fs::create_dir_all(directory).map_err(io_error("make", directory.to_owned()))?;
    let mut written = MonitoringFiles { files: Vec::new(), token_file: directory.join(TOKEN_FILE) };
    // Write the configuration last, so that Prometheus finds every file that it refers to.
    for (name, text) in
        [(RULES_FILE, ALERT_RULES), (CA_FILE, &ca), (DASHBOARD_FILE, &dashboard), (CONFIGURATION_FILE, &configuration)]
    {
        let path = directory.join(name);
        write_public(&path, text.as_bytes()).map_err(Error::from)?;
        written.files.push(path);
    }
    Ok(written)
}

/// Renders the Prometheus configuration. Jobs and labels match the alert rules, and paths are relative to the file.
fn render_prometheus_config(targets: &[ClusterNode], has_exporters: bool) -> String {
    let render_targets = |address: fn(&ClusterNode) -> SocketAddr| -> String {
        // Use `node_zone`, because the node's own metrics use `zone` for the zone of the members that they count.
        let render_target = |target: &ClusterNode| {
            let address = address(target);
            let node = target.name.as_str();
            let zone = target.zone.as_str();
            format!("      - targets: [\"{address}\"]\n        labels: {{node: {node:?}, node_zone: {zone:?}}}\n")
        };
        targets.iter().map(render_target).collect()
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
        render_targets(|target| target.api)
    );
    if has_exporters {
        text.push_str("\n  - job_name: host\n    static_configs:\n");
        text.push_str(&render_targets(|target| SocketAddr::new(target.api.ip(), NODE_EXPORTER_PORT)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_and_its_machine_is_a_target() {
        let target = ClusterNode {
            name: "a1".parse().unwrap(),
            zone: "no".parse().unwrap(),
            api: "10.0.0.11:8443".parse().unwrap(),
        };
        let text = render_prometheus_config(&[target], true);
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
        assert!(!render_prometheus_config(&[], false).contains("job_name: host"));
    }
}
