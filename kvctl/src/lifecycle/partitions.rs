//! Warns when a cluster has too few partitions for its nodes.
//!
//! A node holds whole partitions, so nodes with only a few differ much in size. The number is fixed when the ring is
//! formed, so `up` warns as well as `plan`.

use infra::topology::{MAX_PARTITIONS, Topology};

use crate::session::Session;

/// With this many, the nodes of a zone differ by at most 10 %.
const MIN_PARTITIONS_PER_NODE: u32 = 10;

pub(crate) fn warn_for_topology(session: &Session, topology: &Topology) {
    let spec = topology.draft();
    warn_if_too_few(session, spec.partitions, spec.replicas, spec.zones.iter().map(|zone| zone.nodes));
}

pub(crate) fn warn_if_too_few(session: &Session, partitions: u32, replicas: u8, zone_sizes: impl Iterator<Item = u8>) {
    if let Some(warning) = shortage_warning(partitions, replicas.into(), &zone_sizes.map(u32::from).collect::<Vec<_>>())
    {
        session.ui.warn(warning);
    }
}

/// Returns a warning if some node would hold fewer than [`MIN_PARTITIONS_PER_NODE`] partitions. `zone_sizes` has the
/// number of nodes in each zone.
fn shortage_warning(partitions: u32, replicas: u32, zone_sizes: &[u32]) -> Option<String> {
    let nodes: u32 = zone_sizes.iter().sum();
    let every_node_holds_everything = nodes <= replicas;
    if every_node_holds_everything {
        return None;
    }

    let largest_zone = *zone_sizes.iter().max()?;
    let replicas_per_zone = most_replicas_in_one_zone(replicas, zone_sizes)?;
    let fewest_per_node = |partitions: u32| {
        let cluster_average = partitions * replicas / nodes;
        let limit_in_largest_zone = partitions * replicas_per_zone / largest_zone;
        cluster_average.min(limit_in_largest_zone)
    };
    let held = fewest_per_node(partitions);
    if held >= MIN_PARTITIONS_PER_NODE {
        return None;
    }

    let mut powers_of_two = (0..MAX_PARTITIONS.ilog2()).map(|exponent| 1_u32 << exponent);
    let suggested =
        powers_of_two.find(|count| fewest_per_node(*count) >= MIN_PARTITIONS_PER_NODE).unwrap_or(MAX_PARTITIONS);
    Some(format!(
        "warning: {partitions} partitions are too few for {nodes} nodes: some nodes hold {held}, and an even load \
         needs {MIN_PARTITIONS_PER_NODE} on each\n         \
         give a new cluster `partitions: {suggested}` or more; an existing one cannot change it, so prefer larger nodes"
    ))
}

/// Returns how many of a partition's `replicas` the fullest zone gets, or `None` if the zones have too few nodes.
fn most_replicas_in_one_zone(replicas: u32, zone_sizes: &[u32]) -> Option<u32> {
    // The ring spreads a partition's replicas over the zones as evenly as their sizes allow.
    let fits_all_replicas = |per_zone: &u32| zone_sizes.iter().map(|size| size.min(per_zone)).sum::<u32>() >= replicas;
    (1..=replicas).find(fits_all_replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_below_ten_partitions_per_node() {
        for (partitions, replicas, zone_sizes, expected) in [
            (1, 3, &[1, 1, 1][..], None),
            (256, 3, &[25, 25, 25], None),
            (256, 3, &[26, 2, 2], Some((9, 512))),
            (256, 3, &[33, 33, 33], Some((7, 512))),
            (256, 5, &[33, 33, 33], None),
            (256, 3, &[20; 5], Some((7, 512))),
            (64, 3, &[100, 100, 100], Some((0, 1024))),
            (32, 3, &[9], None),
            (32, 5, &[1, 12], None),
        ] {
            let warning = shortage_warning(partitions, replicas, zone_sizes);
            assert_eq!(warning.is_some(), expected.is_some(), "{zone_sizes:?}: {warning:?}");
            if let Some((text, (held, enough))) = warning.zip(expected) {
                assert!(text.contains(&format!("hold {held},")) && text.contains(&format!(": {enough}`")), "{text}");
            }
        }
    }
}
