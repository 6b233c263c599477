//! Two small exact algorithms behind the assignment: dividing slots by weight, and giving rows to columns.
//!
//! [`divide_by_weight`] is the largest-remainder method with a lower and an upper bound per column (clamped the way
//! flexible lengths are resolved in CSS Flexible Box Layout §9.7, which is exact). [`distribute`] is bipartite
//! b-matching by shortest augmenting paths (Ford and Fulkerson 1956; breadth first as Edmonds and Karp 1972), starting
//! from the existing matches. Both are independent of nodes and partitions.

use std::cmp::Reverse;
use std::collections::VecDeque;

/// One column's claim on the slots.
#[derive(Debug, Clone, Copy)]
pub(super) struct SlotClaim {
    /// The column's weight when slots are divided; at least 1.
    pub(super) weight: u64,
    /// Minimum number of slots.
    pub(super) min: usize,
    /// Maximum number of slots.
    pub(super) max: usize,
    /// Current number of slots. A tie for a remaining slot goes to the column that would otherwise lose one.
    pub(super) held: usize,
}

/// Divides `total` slots by weight within the bounds. Sums to `total` whenever the bounds allow that.
pub(super) fn divide_by_weight(total: usize, claims: &[SlotClaim]) -> Vec<usize> {
    let mut shares = vec![0; claims.len()];
    let mut flexible: Vec<usize> = (0..claims.len()).collect();
    let mut unassigned = total;
    loop {
        let total_weight: u128 = flexible.iter().map(|&column| u128::from(claims[column].weight)).sum();
        // A violation is positive if a column's ideal share is below its minimum, and negative if above its maximum.
        // It is scaled by `total_weight`, which avoids a division and keeps all comparisons exact.
        let violation = |&column: &usize| -> i128 {
            let claim = claims[column];
            let ideal = to_i128(unassigned).saturating_mul(i128::from(claim.weight));
            let scale = i128::try_from(total_weight).unwrap_or(i128::MAX);
            ideal.clamp(to_i128(claim.min) * scale, to_i128(claim.max) * scale) - ideal
        };

        // Only the bounds on the side with the larger violation are final. Fixing those columns moves the other
        // shares in the opposite direction, which may bring them back within their bounds.
        let total_violation: i128 = flexible.iter().map(violation).sum();
        let (fixed, rest): (Vec<usize>, Vec<usize>) =
            flexible.iter().partition(|column| match total_violation.signum() {
                1 => violation(column) > 0,
                -1 => violation(column) < 0,
                _ => violation(column) != 0,
            });
        if fixed.is_empty() {
            break;
        }

        for &column in &fixed {
            let claim = claims[column];
            shares[column] = if violation(&column) > 0 { claim.min } else { claim.max };
        }
        unassigned = unassigned.saturating_sub(fixed.iter().map(|&column| shares[column]).sum());
        flexible = rest;
    }

    round_by_largest_remainder(unassigned, claims, &flexible, &mut shares);
    shares
}

fn to_i128(count: usize) -> i128 {
    i128::try_from(count).unwrap_or(i128::MAX)
}

/// Gives each flexible column its share rounded down, and the spare slots to the largest remainders. `flexible`
/// lists the columns that are not fixed at a bound, and `unassigned` is the number of slots left for them.
fn round_by_largest_remainder(unassigned: usize, claims: &[SlotClaim], flexible: &[usize], shares: &mut [usize]) {
    let total_weight: u128 = flexible.iter().map(|&column| u128::from(claims[column].weight)).sum();
    let mut remainders = Vec::with_capacity(flexible.len());
    let mut given = 0;
    for &column in flexible {
        let scaled_share = unassigned as u128 * u128::from(claims[column].weight);
        shares[column] = usize::try_from(scaled_share / total_weight).unwrap_or(unassigned);
        given += shares[column];
        let would_lose_one = claims[column].held > shares[column];
        remainders.push((Reverse(scaled_share % total_weight), Reverse(would_lose_one), column));
    }

    // The largest remainder sorts first. A tie goes to a column that would otherwise lose a slot, then to the first.
    remainders.sort_unstable();
    for (_, _, column) in remainders.into_iter().take(unassigned.saturating_sub(given)) {
        shares[column] += 1;
    }
}

/// The input of [`distribute`].
pub(super) struct MatchingProblem<'a, Allowed> {
    /// Number of distinct columns that each row needs.
    pub(super) demand: &'a [usize],
    /// Maximum number of rows for each column.
    pub(super) room: Vec<usize>,
    /// Columns that each row should keep if possible, most preferred first.
    pub(super) keep: &'a [Vec<usize>],
    /// The order in which rows are served. It selects among equally good solutions.
    pub(super) order: &'a [usize],
    /// Returns whether a row may be matched with a column.
    pub(super) allowed: Allowed,
}

/// A row's demand cannot be met, because the bounds contradict each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UnmatchedRow {
    pub(super) row: usize,
}

/// Matches each row with the columns it needs: first those in `keep`, then those with the most spare capacity.
/// Finds a full solution whenever there is one.
pub(super) fn distribute<Allowed>(problem: MatchingProblem<'_, Allowed>) -> Result<Vec<Vec<usize>>, UnmatchedRow>
where
    Allowed: Fn(usize, usize) -> bool,
{
    let mut matching =
        Matching { chosen: vec![Vec::new(); problem.demand.len()], room: problem.room, allowed: problem.allowed };
    for &row in problem.order {
        for &column in &problem.keep[row] {
            if matching.chosen[row].len() < problem.demand[row] && matching.fits(row, column) {
                matching.take(row, column);
            }
        }
    }

    for &row in problem.order {
        while matching.chosen[row].len() < problem.demand[row] {
            matching.add_one(row)?;
        }
    }
    Ok(matching.chosen)
}

struct Matching<Allowed> {
    chosen: Vec<Vec<usize>>,
    room: Vec<usize>,
    allowed: Allowed,
}

impl<Allowed: Fn(usize, usize) -> bool> Matching<Allowed> {
    fn could_have(&self, row: usize, column: usize) -> bool {
        (self.allowed)(row, column) && !self.chosen[row].contains(&column)
    }

    fn fits(&self, row: usize, column: usize) -> bool {
        self.room[column] > 0 && self.could_have(row, column)
    }

    fn take(&mut self, row: usize, column: usize) {
        self.chosen[row].push(column);
        self.room[column] -= 1;
    }

    /// Gives `row` one more column: the one with the most room, and among equals the first. If none fits, other rows
    /// are moved to free one.
    fn add_one(&mut self, row: usize) -> Result<(), UnmatchedRow> {
        let fitting = (0..self.room.len()).filter(|&column| self.fits(row, column));
        match fitting.max_by_key(|&column| (self.room[column], Reverse(column))) {
            Some(column) => self.take(row, column),
            None => self.augment(row)?,
        }
        Ok(())
    }

    /// Frees a column for `row` when all are full, by moving other rows along the shortest augmenting path.
    fn augment(&mut self, row: usize) -> Result<(), UnmatchedRow> {
        let mut reached = vec![PathStep::Unvisited; self.room.len()];
        let mut queue: VecDeque<usize> = (0..self.room.len()).filter(|&column| self.could_have(row, column)).collect();
        for &column in &queue {
            reached[column] = PathStep::Start;
        }

        while let Some(column) = queue.pop_front() {
            if self.room[column] > 0 {
                self.shift(row, column, &reached);
                return Ok(());
            }
            // This column is full. Any row that holds it could make room by moving to another column.
            for mover in (0..self.chosen.len()).filter(|&mover| self.chosen[mover].contains(&column)) {
                let is_newly_reachable =
                    |&next: &usize| reached[next] == PathStep::Unvisited && self.could_have(mover, next);
                let frontier: Vec<usize> = (0..self.room.len()).filter(is_newly_reachable).collect();
                for &next in &frontier {
                    reached[next] = PathStep::Via { mover, leaving: column };
                }
                queue.extend(frontier);
            }
        }
        Err(UnmatchedRow { row })
    }

    /// Follows an augmenting path back from column `end`, moving each row on it, and gives `row` the freed column.
    fn shift(&mut self, row: usize, end: usize, reached: &[PathStep]) {
        self.room[end] -= 1;
        let mut column = end;
        while let PathStep::Via { mover, leaving } = reached[column] {
            self.chosen[mover].retain(|&held| held != leaving);
            self.chosen[mover].push(column);
            column = leaving;
        }
        self.chosen[row].push(column);
    }
}

/// How the search for an augmenting path reached a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PathStep {
    Unvisited,
    /// The search reached this column directly from the row that needs one.
    Start,
    /// Row `mover` would move to this column from column `leaving`.
    Via {
        mover: usize,
        leaving: usize,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check_shares(total: usize, claims: &[(u64, usize, usize, usize)], expected: &[usize]) {
        let claims: Vec<SlotClaim> =
            claims.iter().map(|&(weight, min, max, held)| SlotClaim { weight, min, max, held }).collect();
        assert_eq!(divide_by_weight(total, &claims), expected, "{claims:?}");
    }

    #[test]
    fn slots_follow_weights_bounds_and_holders() {
        check_shares(10, &[(1, 0, 10, 0), (1, 0, 10, 0), (1, 0, 10, 0)], &[4, 3, 3]);
        check_shares(10, &[(1, 0, 10, 0), (1, 0, 10, 3), (1, 0, 10, 5)], &[3, 3, 4]);
        check_shares(9, &[(1, 0, 9, 0), (1, 0, 9, 5)], &[4, 5]);
        check_shares(4, &[(3, 0, 9, 3), (5, 0, 9, 1)], &[2, 2]);
        check_shares(10, &[(3, 0, 10, 0), (1, 0, 10, 0)], &[8, 2]);
        check_shares(20, &[(9, 0, 10, 0), (1, 0, 10, 0)], &[10, 10]);
        check_shares(30, &[(9, 0, 20, 0), (1, 0, 20, 0), (3, 0, 20, 0)], &[20, 3, 7]);
        check_shares(12, &[(1, 5, 10, 0), (9, 0, 10, 0)], &[5, 7]);
        check_shares(5, &[], &[]);
    }

    proptest! {
        #[test]
        fn shares_sum_up_and_stay_in_bounds(
            bounds in proptest::collection::vec((1u64..50, 0usize..5, 0usize..40), 1..8), position in 0.0f64..=1.0,
        ) {
            let claims: Vec<SlotClaim> = bounds.iter()
                .map(|&(weight, min, extra)| SlotClaim { weight, min, max: min + extra, held: 0 }).collect();
            let (low, high) = claims.iter().fold((0, 0), |(low, high), claim| (low + claim.min, high + claim.max));
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "small test numbers")]
            let total = low + ((high - low) as f64 * position) as usize;
            let shares = divide_by_weight(total, &claims);
            prop_assert_eq!(shares.iter().sum::<usize>(), total);
            for (share, claim) in shares.iter().zip(&claims) {
                prop_assert!((claim.min..=claim.max).contains(share));
            }
        }

        #[test]
        fn feasible_demand_is_always_matched(
            rows in 1usize..12, columns in 1usize..5, keep_seed in proptest::collection::vec(any::<u8>(), 64), demand in 1usize..5,
        ) {
            let demand = demand.min(columns);
            let claims = vec![SlotClaim { weight: 1, min: 0, max: rows, held: 0 }; columns];
            let keep: Vec<Vec<usize>> =
                (0..rows).map(|row| (0..columns).filter(|column| keep_seed[row * 5 + column] % 2 == 0).collect()).collect();
            let order: Vec<usize> = (0..rows).rev().collect();
            let given = distribute(MatchingProblem {
                demand: &vec![demand; rows],
                room: divide_by_weight(demand * rows, &claims),
                keep: &keep,
                order: &order,
                allowed: |_, _| true,
            });
            for mut row in given.expect("uniform demand within bounds has a solution") {
                prop_assert_eq!(row.len(), demand);
                row.sort_unstable();
                row.dedup();
                prop_assert_eq!(row.len(), demand);
            }
        }
    }

    #[test]
    fn contradictory_bounds_are_reported() {
        let problem = |room: Vec<usize>| {
            distribute(MatchingProblem {
                demand: &[1, 1],
                room,
                keep: &[vec![], vec![]],
                order: &[0, 1],
                allowed: |row, column| row == 0 || column == 0,
            })
        };
        assert_eq!(problem(vec![1, 0]), Err(UnmatchedRow { row: 1 }));
        // Row 0 takes column 0 (lowest of equals) and must move on to 1 for row 1, which may have no other.
        assert_eq!(problem(vec![1, 1]), Ok(vec![vec![1], vec![0]]));
    }
}
