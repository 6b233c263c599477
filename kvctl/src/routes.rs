//! The ports of this machine that stand in for APIs which cannot be reached directly.
//!
//! A tunnel lasts as long as the process, so the table is the process's too. Code that makes a client of a node passes the
//! endpoint through [`resolve`]. Every node's certificate is valid for 127.0.0.1, and ssh authenticates the host.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use parking_lot::Mutex;

static PORTS: Mutex<BTreeMap<SocketAddrV4, u16>> = Mutex::new(BTreeMap::new());

/// Reaches an API through a local port from now on, or directly again.
pub(crate) fn set(api: SocketAddrV4, port: Option<u16>) {
    match port {
        Some(port) => PORTS.lock().insert(api, port),
        None => PORTS.lock().remove(&api),
    };
}

/// The endpoint to connect to: that of its tunnel if it has one, or else the same.
pub(crate) fn resolve(endpoint: &str) -> String {
    let api = endpoint.strip_prefix("https://").and_then(|address| address.parse::<SocketAddrV4>().ok());
    let port = api.and_then(|api| PORTS.lock().get(&api).copied());
    port.map_or_else(|| endpoint.to_owned(), |port| format!("https://127.0.0.1:{port}"))
}
