//! The SDK engine, which applies the plans of `infra` itself.
//!
//! `plan`, `up` and `down` are its parts of those commands. `rounds` selects the steps of `up`.

pub(crate) mod down;
pub(crate) mod plan;
mod rounds;
pub(crate) mod up;

/// The default timeout. Load balancers and gateways take minutes, and network interfaces can linger for half an hour.
const DEFAULT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(45 * 60);
