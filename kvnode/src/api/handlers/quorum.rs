//! The quorum check of `/readyz`: whether quorum operations would find enough replicas.
//!
//! A node that sees most partitions without a quorum answers most requests with 503, and another node may do better.
//! Load balancers that serve `consistency=one` reads can skip the check with `?exclude=quorum`.

use super::cluster::partition_counts;
use crate::api::types::PartitionCounts;
use crate::node::service::{ClusterView, ProbeCheck};

pub(super) fn check(view: &ClusterView) -> ProbeCheck {
    ProbeCheck { name: "quorum", failure: quorum_failure(&partition_counts(view)) }
}

/// Returns a failure reason if more than half of the partitions lack a quorum.
fn quorum_failure(counts: &PartitionCounts) -> Option<String> {
    let total = counts.ok + counts.degraded + counts.quorum + counts.unavailable;
    let is_majority = counts.unavailable * 2 > total;
    is_majority.then(|| format!("{} of {total} partitions have too few live replicas", counts.unavailable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_not_ready_while_most_partitions_lack_a_quorum() {
        fn check(quorum: usize, unavailable: usize, expected: Option<&str>) {
            let counts = PartitionCounts { quorum, unavailable, ..PartitionCounts::default() };
            assert_eq!(quorum_failure(&counts).as_deref(), expected);
        }
        check(0, 0, None);
        check(2, 2, None);
        check(1, 2, Some("2 of 3 partitions have too few live replicas"));
        check(0, 4, Some("4 of 4 partitions have too few live replicas"));
    }
}
