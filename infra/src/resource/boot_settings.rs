//! The kvnode settings that an instance received at its first boot, the only one that runs user data.
//!
//! Desired and observed settings are both parsed from the configuration lines in the script. This shows which ports a
//! running instance really uses, even after the desired ones have changed.

use serde::{Deserialize, Serialize};

/// The kvnode settings that are fixed at an instance's first boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootSettings {
    /// The port of the client API.
    pub api: u16,
    /// The port for node-to-node traffic.
    pub peer: u16,
    /// The port for membership gossip.
    pub gossip: u16,
    /// The replication factor.
    pub replicas: u8,
    /// The number of partitions of the key space.
    pub partitions: u32,
}

impl BootSettings {
    /// Parses a user data script. Returns `None` if any setting is missing or invalid.
    #[must_use]
    pub(crate) fn of_script(script: &str) -> Option<Self> {
        let value = |name: &str| find_setting(script, name);
        let port = |name: &str| {
            let socket_address = value(name)?.trim_matches('"');
            socket_address.rsplit(':').next()?.parse().ok()
        };
        Some(Self {
            api: port("listen-api")?,
            peer: port("listen-peer")?,
            gossip: port("listen-gossip")?,
            replicas: value("replicas")?.parse().ok()?,
            partitions: value("partitions")?.parse().ok()?,
        })
    }

    /// Formats the API, peer and gossip ports as one comma-separated value.
    #[must_use]
    pub(crate) fn ports(&self) -> String {
        format!("{}, {}, {}", self.api, self.peer, self.gossip)
    }
}

/// Returns the value in the first line that starts with `NAME = `.
fn find_setting<'a>(script: &'a str, name: &str) -> Option<&'a str> {
    script.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_requires_every_setting() {
        let script = "#!/bin/bash\nCONFIG='# Written\nlisten-api = \"10.0.0.11:8080\"\nlisten-peer = \"10.0.0.11:7946\"\n\
                      listen-gossip = \"10.0.0.11:7947\"\nreplicas = 3\npartitions = 256\nlog-format = \"json\"'\n";
        let expected = BootSettings { api: 8080, peer: 7946, gossip: 7947, replicas: 3, partitions: 256 };
        assert_eq!(BootSettings::of_script(script), Some(expected));
        for lost in ["listen-peer", "partitions"] {
            assert_eq!(BootSettings::of_script(&script.replace(lost, "other")), None, "without {lost}");
        }
        assert_eq!(BootSettings::of_script(&script.replace("= 3", "= many")), None);
    }
}
