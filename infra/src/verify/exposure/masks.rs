//! Masks stand for sensitive sources in a baseline: the size of a block, and a short checksum.
//!
//! There are so few IPv4 addresses that a whole hash would reveal one. A checksum of 16 bits is shared by 65 536 of them,
//! and the size keeps a larger block from ever matching. It has no salt, since two differently salted versions of a
//! baseline would together identify the address.

use std::collections::BTreeSet;

use ipnet::IpNet;
use sha2::{Digest, Sha256};

use super::inventory::SENSITIVE;

pub(in crate::verify) fn mask_block(block: &IpNet) -> String {
    let version = if block.addr().is_ipv4() { 4 } else { 6 };
    format!("{SENSITIVE} ipv{version}/{} {}", block.prefix_len(), checksum(&block.trunc().to_string()))
}

/// Masks a text, such as the name of a peer without known addresses.
pub(in crate::verify) fn mask_name(name: &str) -> String {
    format!("{SENSITIVE} {}", checksum(name))
}

/// Returns the sources that lie within a masked block.
pub(in crate::verify) fn select_masked(sources: &BTreeSet<IpNet>, masks: &BTreeSet<&str>) -> Vec<IpNet> {
    let is_masked = |block: IpNet| masks.contains(mask_block(&block).as_str());
    let is_within = |source: &IpNet| std::iter::successors(Some(*source), IpNet::supernet).any(is_masked);
    sources.iter().copied().filter(is_within).collect()
}

fn checksum(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..2])
}
