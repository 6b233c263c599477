//! The sources of kvnode, compiled a second time against the simulated world.
//!
//! The `extern crate` lines replace `std` and the dependencies that do I/O, so kvnode needs no feature or `cfg` for the
//! simulator. Only four of its files are replaced: `mod.rs`, `clock.rs` and `worker.rs` of `runtime`, and the file of the
//! write-ahead log. Its command line and the log writer are left out.

// The unit tests in these sources belong to kvnode, and `cargo test --lib` builds a library even with `test = false`.
#![cfg(not(test))]

extern crate kvsim_deps as nix;
extern crate kvsim_deps as rand;
extern crate kvsim_deps as sled;
extern crate kvsim_deps as socket2;
extern crate kvsim_deps as tokio;
extern crate kvsim_deps as tokio_rustls;
extern crate kvsim_std as std;

#[path = "../../../src/admission/mod.rs"]
mod admission;
#[path = "../../../src/api/mod.rs"]
mod api;
#[path = "../../../src/gossip/mod.rs"]
mod gossip;
#[path = "../../../src/node/mod.rs"]
mod node;
#[path = "../../../src/peer/mod.rs"]
mod peer;
pub mod rows;
mod runtime;
#[path = "../../../src/storage/mod.rs"]
mod storage;

/// These have no `mod.rs`, so only an enclosing module can make their submodules resolve.
#[path = "../../../src"]
mod sources {
    pub mod credentials;
    pub mod metrics;
    pub mod server;
}

pub use self::runtime::disable_safeguard;
pub use self::runtime::safeguard::Safeguard;
pub use self::sources::server::Error;
use self::sources::{credentials, metrics, server};

/// Runs a node on the current host until it stops. The future is boxed so that its code is compiled in this crate.
pub fn run(config: config::Config) -> std::pin::Pin<Box<dyn Future<Output = Result<(), Error>>>> {
    Box::pin(server::run(config, |_| {}))
}
