//! Defines which addresses are public, so that a sender on the internet can have them.
//!
//! `from: internet` in a `denied` row and the checks for open ports share this definition.

use std::sync::LazyLock;

use ipnet::IpNet;

/// Addresses that the internet does not route.
pub(crate) static PRIVATE_CIDRS: LazyLock<Vec<IpNet>> =
    LazyLock::new(|| parse(&["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"]).collect());
/// Addresses that no sender on the internet has: reserved ones, and IPv6 outside global unicast.
const RESERVED: [&str; 7] =
    ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3", "::/3", "4000::/2", "8000::/1"];

fn parse(blocks: &'static [&str]) -> impl Iterator<Item = IpNet> {
    blocks.iter().map(|block| block.parse().expect("invariant: the constants are CIDR blocks"))
}

/// All addresses that are not public.
pub(crate) fn non_public_cidrs() -> Vec<IpNet> {
    PRIVATE_CIDRS.iter().copied().chain(parse(&RESERVED)).collect()
}
