# shellcheck shell=sh disable=SC2034
# Sourced: which tests `make test` runs. `make test-rest` runs all that these lists leave out. A test belongs to an entry
# if its name contains the entry.

# Unit tests that `make test` leaves out: the large models, and tests that switch a safeguard off.
slow_unit_tests='
refute
watchers_receive_every
storage::tests::bit_flips::
storage::tests::power_cut::
verify::tests::heal::
verify::tests::denied_reads::
apply::simulation::
plan::tests::properties::
terraform::adoption::
user_data::volume_tests::
'

# Process tests for the guarantees of docs/guarantees.md in their order, and a rolling upgrade under load. None of them may
# need root, or a program besides a shell and the core utilities.
guarantee_tests='
durability::acknowledged_writes_survive_kills_of_all_nodes
linearizability::histories_under_kills_and_pauses_are_linearizable
conditional::concurrent_increments_are_all_counted_once
tombstone_gc::collected_deletes_do_not_resurrect_from_stale_replica
bootstrap::overlapping_halves_cannot_both_form_a_ring
failover::lost_quorum_fails_quorum_operations_but_not_single_reads
conditional::retried_operation_applies_once_through_any_node
lost_store::corrupt_store_is_quarantined_and_does_not_vote_until_rebuilt
watch::watch_survives_replica_and_serving_node_failures
updates::a_lock_keeps_its_results_and_its_versions_increase
failover::stalls::every_kind_of_write_succeeds_while_the_first_replica_is_paused
cluster::rolling::upgrade_by_zone_fails_no_request
'

# Under the same rule: README's commands, `verify` on plans, and the checks that only read sources and documents.
command_tests='
readme::
security_groups::comment_lists_new_openings_and_all_changes
security_groups::no_format_shows_a_sensitive_address
keys::backup::
architecture::
documents::
examples::every_command_has_an_example_that_parses
'
