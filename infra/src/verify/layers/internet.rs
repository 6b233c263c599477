//! Decides whether a set of source addresses is "the internet", however it is cut into blocks.
//!
//! Public addresses are counted. More than any one organisation has are the internet: more than a /8 of IPv4, or a /16
//! of IPv6.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::network::PRIVATE_CIDRS;

/// The size of a block in each address family.
#[derive(Clone, Copy)]
pub(crate) struct PrefixLengths {
    pub(crate) v4: u8,
    pub(crate) v6: u8,
}

/// The size of the largest IP blocks allocated to one organisation.
pub(crate) const LARGEST_ALLOCATION: PrefixLengths = PrefixLengths { v4: 8, v6: 16 };

/// Whether the blocks, without private addresses and those of `except`, are the internet in one address family.
pub(crate) fn is_internet(blocks: &[IpNet], except: &[IpNet]) -> bool {
    exceeds_block(blocks, except, LARGEST_ALLOCATION)
}

/// Whether the blocks, without private addresses and those of `except`, hold more than one block of this size.
pub(crate) fn exceeds_block(blocks: &[IpNet], except: &[IpNet], size: PrefixLengths) -> bool {
    let limit_v4 = 1_u128 << (Ipv4Addr::BITS - u32::from(size.v4));
    let limit_v6 = 1_u128 << (Ipv6Addr::BITS - u32::from(size.v6));
    // Exact counting is slow, and most rules name a few small blocks whose sum is within even the lower, IPv4 limit.
    if blocks.iter().map(cidr_size).fold(0, u128::saturating_add) <= limit_v4 {
        return false;
    }
    let except = [except, &PRIVATE_CIDRS].concat();
    let count_remaining = |is_in_family: fn(&IpAddr) -> bool| {
        let union_size = count_addresses(blocks.iter().chain(&except), is_in_family);
        union_size - count_addresses(&except, is_in_family)
    };
    count_remaining(IpAddr::is_ipv4) > limit_v4 || count_remaining(IpAddr::is_ipv6) > limit_v6
}

/// How many addresses of one family the blocks hold together; at most `u128::MAX`.
fn count_addresses<'a>(blocks: impl IntoIterator<Item = &'a IpNet>, is_in_family: fn(&IpAddr) -> bool) -> u128 {
    let family: Vec<IpNet> = blocks.into_iter().filter(|block| is_in_family(&block.addr())).copied().collect();
    IpNet::aggregate(&family).iter().map(cidr_size).fold(0, u128::saturating_add)
}

fn cidr_size(block: &IpNet) -> u128 {
    1_u128.checked_shl((block.max_prefix_len() - block.prefix_len()).into()).unwrap_or(u128::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::non_public_cidrs;

    #[test]
    fn public_addresses_are_counted_once() {
        for (blocks, expected) in [
            ("0.0.0.0/0", true),
            ("0.0.0.0/1 128.0.0.0/1", true),
            ("8.0.0.0/8", false),
            ("8.0.0.0/8 8.0.0.0/9 8.1.2.3/32", false),
            ("8.0.0.0/8 9.0.0.1/32", true),
            ("10.0.0.0/7", false),
            ("224.0.0.0/4 127.0.0.0/8 10.0.0.0/8", false),
            ("::/0", true),
            ("::/1 8000::/1", true),
            ("2000::/3", true),
            ("2600::/16", false),
            ("fc00::/7 ff00::/8", false),
            ("", false),
        ] {
            let parsed: Vec<IpNet> = blocks.split_whitespace().map(|one| one.parse().expect("a block")).collect();
            assert_eq!(is_internet(&parsed, &non_public_cidrs()), expected, "{blocks}");
        }
    }
}
