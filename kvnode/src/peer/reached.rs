//! Remembers at which of this host's addresses authenticated peers have connected.
//!
//! A route shows only how this node reaches others. These connections show how others reach it.

use std::net::IpAddr;

use super::wire::ConnectionPurpose;

/// More addresses than a host normally has at once.
const MAX_ADDRESSES: usize = 8;

/// The local addresses of accepted connections, latest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReachedAddresses {
    /// The peer knew the address as this node's.
    pub(crate) as_member: Vec<IpAddr>,
    /// The peer only tried the address, for example because it is a seed.
    pub(crate) as_seed: Vec<IpAddr>,
}

impl ReachedAddresses {
    pub(super) fn record(&mut self, ip: IpAddr, purpose: ConnectionPurpose) {
        let addresses = if purpose == ConnectionPurpose::Once { &mut self.as_seed } else { &mut self.as_member };
        // A listener on `[::]` reports an IPv4 address in its mapped form.
        let ip = ip.to_canonical();
        addresses.retain(|other| *other != ip);
        addresses.insert(0, ip);
        addresses.truncate(MAX_ADDRESSES);
    }
}
