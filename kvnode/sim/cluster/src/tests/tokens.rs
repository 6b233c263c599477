//! Plans in which operators change tokens.

use super::assert_passes;
use crate::plan::Plan;

#[test]
#[ignore = "deep: kvsim"]
fn changes_of_tokens_hold_under_random_faults() {
    let plans = (0..).map(Plan::random).filter(|plan| plan.has_tokens).take(8);
    let forbidden_reads = plans.map(|plan| assert_passes(plan).remove("reads that a change of tokens forbids"));
    assert!(forbidden_reads.flatten().sum::<u64>() > 100);
}
