//! The daemon's configuration file for one machine, TOML with keys named like the daemon's flags.
//!
//! `machine.sh` creates the paths used here. Omitted settings keep the daemon's defaults.

use super::ScriptSettings;

/// The text of `kvnode.toml`.
pub(super) fn render(machine: &ScriptSettings) -> String {
    let listen_address = |port: u16| toml_string(&format!("{}:{port}", machine.address));
    let mut lines = vec![
        "# Written by the machine's user data.".to_owned(),
        format!("name = {}", toml_string(&machine.node)),
        format!("zone = {}", toml_string(&machine.zone)),
        "data-dir = \"/var/lib/kvnode/data\"".to_owned(),
        format!("listen-api = {}", listen_address(machine.api_port)),
        format!("listen-peer = {}", listen_address(machine.peer_port)),
        format!("listen-gossip = {}", listen_address(machine.gossip_port)),
        format!("join = {}", toml_array(&machine.join)),
    ];
    if !machine.bootstrap.is_empty() {
        lines.push(format!("bootstrap = {}", toml_array(&machine.bootstrap)));
    }

    lines.extend([
        format!("replicas = {}", machine.replicas),
        format!("partitions = {}", machine.partitions),
        "ca-file = \"/etc/kvstore/credentials/ca.pem\"".to_owned(),
        "cert-file = \"/etc/kvstore/credentials/certificate.pem\"".to_owned(),
        "key-file = \"/etc/kvstore/credentials/key.pem\"".to_owned(),
        "gossip-key-file = \"/etc/kvstore/credentials/gossip-keyring\"".to_owned(),
        "tokens-file = \"/etc/kvstore/credentials/tokens\"".to_owned(),
        "log-format = \"json\"".to_owned(),
    ]);

    lines.extend(machine.engine.map(|engine| format!("storage-engine = {}", toml_string(engine))));
    if !machine.node_settings.is_empty() {
        // The next `rolling-restart --config` replaces everything from this comment on.
        lines.extend(["# Added by kvctl rolling-restart.".to_owned(), machine.node_settings.clone()]);
    }

    lines.push(String::new());
    lines.join("\n")
}

/// Quotes any text as a TOML basic string.
pub(super) fn toml_string(text: &str) -> String {
    let escaped = text.chars().map(|letter| match letter {
        '"' | '\\' => format!("\\{letter}"),
        control if control.is_control() => format!("\\u{:04X}", u32::from(control)),
        plain => plain.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

pub(super) fn toml_array(texts: &[String]) -> String {
    let texts: Vec<String> = texts.iter().map(|entry| toml_string(entry)).collect();
    format!("[{}]", texts.join(", "))
}
