//! Renders the cluster.yaml of a local cluster.
//!
//! Every layout key is written, including defaults, and nothing is validated. The zones' address slots (`places`) are
//! not written, because the state directory stores them.

use std::fmt::Write;

use super::text::YamlWriter;
use crate::topology::LocalSpec;

#[must_use]
pub(super) fn render(draft: &LocalSpec) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    let _infallible = write_layout(&mut text, draft);

    let mut text = YamlWriter::new(text.trim_end());
    text.certificates(draft.certificate_days, draft.api_certificate.as_ref());
    text.finish()
}

fn write_layout(text: &mut String, draft: &LocalSpec) -> std::fmt::Result {
    let LocalSpec { cluster, zones, replicas, partitions, engine, ports, accept_zone_outage, .. } = draft;

    writeln!(text, "# A kvstore cluster. Check it: kvctl cluster plan -f cluster.yaml")?;
    writeln!(text, "cluster: \"{cluster}\"        # name of its context and its state directory")?;
    writeln!(text, "provider: local        # nodes run on this machine, at 127.0.<zone>.<node>")?;

    writeln!(text, "zones:                 # failure domains; the replicas of a key go to different zones")?;
    writeln!(text, "{}", super::NODES_COMMENT)?;
    for zone in zones {
        writeln!(text, "  - name: \"{}\"", zone.name)?;
        writeln!(text, "    nodes: {}", zone.nodes)?;
    }

    writeln!(text, "replicas: {replicas}            # replicas of each key; a quorum is a majority of them")?;
    writeln!(text, "partitions: {partitions}        # a power of two; cannot be changed later")?;
    let engine = match engine.setting() {
        Some(name) => format!("engine: {name}"),
        None => "# engine: fjall".to_owned(),
    };
    writeln!(text, "{engine:23}# storage engine for new nodes; default: sled")?;

    writeln!(text, "ports:")?;
    writeln!(text, "  api: {}            # REST API over TLS (TCP)", ports.api)?;
    writeln!(text, "  peer: {}           # node to node, mutual TLS (TCP)", ports.peer)?;
    writeln!(text, "  gossip: {}         # gossip (UDP)", ports.gossip)?;
    writeln!(text, "accept_zone_outage: {accept_zone_outage}  # true allows a layout that cannot survive a zone loss")
}
