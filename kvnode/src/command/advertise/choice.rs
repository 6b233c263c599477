//! Decides whether a node keeps the address that it has detected. This is a pure state machine.
//!
//! An address that peers have used is kept for as long as the host has it, even if the routes change, because peers
//! refuse a new address while the old one responds. Any other address may belong to an interface that no peer can
//! reach, so the search continues.

use std::net::IpAddr;

use crate::server::ReachedAddresses;

/// An address gets this many checks to come back after a link went down, or to be reached by a peer.
const CHECKS_BEFORE_REPLACING: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressChoice {
    Keep,
    Use(IpAddr),
    /// The routes decide.
    Detect,
}

/// The checks of one advertised address.
#[derive(Default)]
pub(super) struct AddressReview {
    /// The number of checks in a row at which the address was lost or unused.
    failed_checks: u64,
    /// The number of checks in a row at which it was lost.
    lost_checks: u64,
}

impl AddressReview {
    /// `is_available` says whether the host has an address and may advertise it.
    pub(super) fn check(
        &mut self,
        current: IpAddr,
        reached: &ReachedAddresses,
        is_available: impl Fn(IpAddr) -> bool,
    ) -> AddressChoice {
        let is_used = reached.as_member.contains(&current);
        let is_lost = !is_available(current);
        self.failed_checks = if is_lost || !is_used { self.failed_checks + 1 } else { 0 };
        self.lost_checks = if is_lost { self.lost_checks + 1 } else { 0 };

        let first_available = |addresses: &[IpAddr]| addresses.iter().copied().find(|ip| is_available(*ip));
        let is_due = if is_lost {
            self.lost_checks >= CHECKS_BEFORE_REPLACING
        } else if is_used {
            false
        } else {
            // Detection resolves names, so a node that has no peers does not run it at every check.
            first_available(&reached.as_member).is_some() || self.failed_checks.is_multiple_of(CHECKS_BEFORE_REPLACING)
        };
        if !is_due {
            return AddressChoice::Keep;
        }

        let proven = first_available(&reached.as_member).or_else(|| first_available(&reached.as_seed));
        proven.map_or(AddressChoice::Detect, AddressChoice::Use)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns ten choices for the advertised address `a`. An address is a letter, `.` keeps it, and `?` detects.
    fn choices(available: &str, as_member: &str, as_seed: &str) -> String {
        let ip = |letter: u8| IpAddr::from([10, 0, 0, letter]);
        let ips = |letters: &str| letters.bytes().map(ip).collect::<Vec<_>>();
        let reached = ReachedAddresses { as_member: ips(as_member), as_seed: ips(as_seed) };

        let mut review = AddressReview::default();
        let next = |_| match review.check(ip(b'a'), &reached, |address| ips(available).contains(&address)) {
            AddressChoice::Keep => '.',
            AddressChoice::Detect => '?',
            AddressChoice::Use(address) => {
                (b'a'..=b'z').find(|letter| ip(*letter) == address).expect("a letter").into()
            }
        };
        (0..10).map(next).collect()
    }

    #[test]
    fn used_address_is_kept_while_the_host_has_it() {
        assert_eq!(choices("abc", "ba", "c"), "..........");
        assert_eq!(choices("b", "a", "a"), "....??????");
        assert_eq!(choices("bc", "ab", "c"), "....bbbbbb");
    }

    #[test]
    fn unused_address_is_only_a_guess() {
        assert_eq!(choices("ab", "", ""), "....?....?");
        assert_eq!(choices("a", "b", "b"), "....?....?", "the outage continues");
        assert_eq!(choices("ab", "b", ""), "bbbbbbbbbb", "the outage has ended");
        assert_eq!(choices("ab", "", "b"), "....b....b", "the node is the seed of others");
    }
}
