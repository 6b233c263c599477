//! Acquires the operator lease by counting the nodes' votes. The provider supplies the transport.
//!
//! A majority must grant the lease, so two operators cannot both hold it.

use std::collections::BTreeSet;
use std::time::Duration;

use infra::topology::NodeName;
use kvnode_api::types::{LeaseDocument, LeaseRequest};
use kvnode_runtime::clock;
use protocol::lease::MAX_LEASE_SECONDS;

use super::action::{LeaseRefused, OperatorLease};

/// Requests that may each end in a split vote, before the lease counts as held by another operator.
const MAX_REQUESTS: u32 = 8;
/// The longest pause after a split vote. Its length is random, so that one of the operators asks first.
const MAX_SPLIT_PAUSE: Duration = Duration::from_millis(500);

/// One node's response to a lease request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeaseVote {
    /// The lease was granted or renewed.
    Granted,
    /// Another operator holds the lease.
    Held {
        /// The id of that operator's lease.
        id: String,
        holder: String,
        /// The lease's expiry, in RFC 3339.
        until: String,
    },
    /// The node did not respond, or returned an error.
    Silent { why: String },
}

impl LeaseVote {
    pub(crate) fn of_response(response: LeaseDocument) -> Self {
        let LeaseDocument { granted, id, holder, until } = response;
        if granted { Self::Granted } else { Self::Held { id, holder, until } }
    }
}

/// Acquires or renews `lease` as [`acquire_or_renew`] does, and replaces leftover leases. `send` sends one request to
/// every node.
pub(crate) async fn acquire(
    lease: &OperatorLease,
    duration: Duration,
    send: impl AsyncFn(LeaseRequest) -> Vec<(NodeName, LeaseVote)>,
) -> Result<(), LeaseRefused> {
    acquire_or_renew(duration, async |seconds| request_and_replace_leftovers(lease, seconds, &send).await).await
}

/// Finds out whether the lease would be granted. A node answers a release under an unused id with the holder, and
/// grants nothing that could make another operator's request fail.
pub(crate) async fn check(send: impl AsyncFn(LeaseRequest) -> Vec<(NodeName, LeaseVote)>) -> Result<(), LeaseRefused> {
    let unused = OperatorLease { id: "check".to_owned(), holder: "a waiting command".to_owned() };
    count_votes(&send(unused.request(0)).await)
}

/// Acquires or renews the lease. `request` requests it from every node for the given seconds; 0 releases it.
///
/// If another operator holds it, partial grants are released at once. If too few nodes respond they are kept, because
/// the call may be a renewal that the holder relies on. Operators who ask at the same time may split the vote, and then
/// ask again.
///
/// # Errors
/// Another operator holds the lease, or too few nodes responded.
pub(crate) async fn acquire_or_renew(
    duration: Duration,
    request: impl AsyncFn(u32) -> Vec<(NodeName, LeaseVote)>,
) -> Result<(), LeaseRefused> {
    let seconds = u32::try_from(duration.as_secs()).unwrap_or(u32::MAX).clamp(1, MAX_LEASE_SECONDS);
    // The pause is random, so that operators who split the vote do not collide again.
    let pause = async || clock::sleep(MAX_SPLIT_PAUSE.mul_f64(rand::random())).await;
    request_until_decided(seconds, request, pause).await
}

/// Sends a request for `lease` to every node, and returns their votes. Once a majority has granted it, the other nodes'
/// leases are void and are replaced.
///
/// A node that was down when a command ended still has that command's lease. It would otherwise cost this operation its
/// majority as soon as another node restarts.
///
/// A replaced lease may also be the partial grant of an operator whose request is still under way. That operator cannot
/// get a majority while this one has it, so the replacement assumes that a lease is held for longer than a request takes.
async fn request_and_replace_leftovers(
    lease: &OperatorLease,
    seconds: u32,
    send: impl AsyncFn(LeaseRequest) -> Vec<(NodeName, LeaseVote)>,
) -> Vec<(NodeName, LeaseVote)> {
    let votes = send(lease.request(seconds)).await;
    let other_ids: BTreeSet<&String> = votes
        .iter()
        .filter_map(|(_, vote)| if let LeaseVote::Held { id, .. } = vote { Some(id) } else { None })
        .collect();
    if seconds == 0 || other_ids.is_empty() || count_votes(&votes).is_err() {
        return votes;
    }

    for id in other_ids {
        send(LeaseRequest { id: id.clone(), ..lease.request(0) }).await;
    }
    send(lease.request(seconds)).await
}

/// Requests the lease, and retries after a `pause` while the vote is split between operators, none of whom has a
/// majority.
async fn request_until_decided(
    seconds: u32,
    request: impl AsyncFn(u32) -> Vec<(NodeName, LeaseVote)>,
    pause: impl AsyncFn(),
) -> Result<(), LeaseRefused> {
    let mut attempts = 1;
    loop {
        let votes = request(seconds).await;
        let outcome = count_votes(&votes);
        if !outcome.as_ref().is_err_and(LeaseRefused::has_other_holder) {
            return outcome;
        }

        // A request for zero seconds releases the partial grants.
        request(0).await;
        if attempts == MAX_REQUESTS || has_majority_holder(&votes) {
            return outcome;
        }
        attempts += 1;
        pause().await;
    }
}

/// Whether a majority of the voters name the same other operator as the holder.
fn has_majority_holder(votes: &[(NodeName, LeaseVote)]) -> bool {
    let voters = votes.len();
    let holders: Vec<&String> = votes
        .iter()
        .filter_map(|(_, vote)| if let LeaseVote::Held { holder, .. } = vote { Some(holder) } else { None })
        .collect();
    let votes_for = |holder: &str| holders.iter().filter(|other| other.as_str() == holder).count();
    holders.iter().any(|holder| votes_for(holder) > voters / 2)
}

/// Succeeds if a majority granted the lease. A refusal names another holder if there is
/// one, and otherwise the nodes that did not respond.
pub(super) fn count_votes(votes: &[(NodeName, LeaseVote)]) -> Result<(), LeaseRefused> {
    let voters = votes.len();
    let granted = votes.iter().filter(|(_, vote)| *vote == LeaseVote::Granted).count();
    let needed = voters / 2 + 1;
    if granted >= needed {
        return Ok(());
    }

    for (_, vote) in votes {
        let LeaseVote::Held { holder, until, .. } = vote.clone() else { continue };
        // An operator at work renews the lease on every node that responds, so a grant shows that there is none.
        if granted > 0 && !has_majority_holder(votes) {
            return Err(LeaseRefused::HeldByMinority { holder, until });
        }
        return Err(LeaseRefused::Held { holder, until });
    }
    let silent = votes.iter().filter_map(|(node, vote)| match vote {
        LeaseVote::Silent { why } => Some(format!("{node}: {why}")),
        _ => None,
    });
    Err(LeaseRefused::TooFew { granted, needed, why: silent.collect::<Vec<_>>().join("; ") })
}

#[cfg(test)]
#[path = "lease_race_tests.rs"]
mod race_tests;

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures_util::FutureExt;
    use protocol::lease::{Lease, LeaseClaim};

    use super::*;

    fn held_by(holder: &str) -> LeaseVote {
        LeaseVote::Held { id: holder.to_owned(), holder: holder.to_owned(), until: "noon".to_owned() }
    }

    fn votes(letters: &str) -> Vec<(NodeName, LeaseVote)> {
        let vote = |letter: char| match letter {
            'g' => LeaseVote::Granted,
            'h' => held_by("ann"),
            'b' => held_by("bob"),
            _ => LeaseVote::Silent { why: "refused".to_owned() },
        };
        let named = |(number, letter)| (format!("n{number}").parse().expect("a name"), vote(letter));
        letters.chars().enumerate().map(named).collect()
    }

    fn check(letters: &str, expected: &str) {
        let counted = match count_votes(&votes(letters)) {
            Ok(()) => "Majority".to_owned(),
            Err(refused) => refused.to_string(),
        };
        assert_eq!(counted, expected, "{letters}");
    }

    #[test]
    fn lease_needs_a_majority() {
        check("ggg", "Majority");
        check("gg-", "Majority");
        check("ggh", "Majority");
        check("gggh--", "ann holds this cluster's maintenance lease until noon");
        check("g--", "too few nodes granted the maintenance lease (1, but it needs 2): n1: refused; n2: refused");
        check(
            "ggg---",
            "too few nodes granted the maintenance lease (3, but it needs 4): n3: refused; n4: refused; n5: refused",
        );
    }

    /// Covers all votes of up to five nodes.
    #[test]
    fn holder_is_a_minority_only_if_the_vote_is_split() {
        for count in 1..=5 {
            for number in 0..3_usize.pow(count) {
                let letters: String =
                    (0..count).map(|place| ['g', 'h', '-'][number / 3_usize.pow(place) % 3]).collect();
                let [granted, held] = ["g", "h"].map(|letter| letters.matches(letter).count());
                let is_split = [granted, held].iter().all(|share| *share > 0 && share * 2 <= letters.len());

                let outcome = count_votes(&votes(&letters));

                assert_eq!(matches!(outcome, Err(LeaseRefused::HeldByMinority { .. })), is_split, "{letters}");
            }
        }
    }

    /// Covers all states of up to five nodes, which decide as real ones do: free, silent, or leased to one of two others.
    #[test]
    fn other_leases_are_replaced_exactly_if_a_majority_has_granted_ours() {
        let ours = OperatorLease { id: "ours".to_owned(), holder: "me".to_owned() };
        let lease_of = |id: &str| Some(Lease { id: id.to_owned(), holder: id.to_owned(), until_micros: 1 });
        for count in 1..=5 {
            for number in 0..4_usize.pow(count) {
                let before: Vec<&str> =
                    (0..count).map(|place| ["free", "silent", "ann", "bob"][number / 4_usize.pow(place) % 4]).collect();
                let kept = RefCell::new(Vec::from_iter(before.iter().map(|id| lease_of(id).filter(|_| *id != "free"))));
                let send = async |request: LeaseRequest| {
                    let claim = LeaseClaim::new(request.id, request.holder, request.seconds).expect("valid");
                    let mut all = votes(&"-".repeat(before.len()));
                    for (place, lease) in kept.borrow_mut().iter_mut().enumerate() {
                        if before[place] != "silent" {
                            let decision = claim.decide(lease.take(), 0);
                            all[place].1 =
                                if decision.granted { LeaseVote::Granted } else { held_by(&decision.lease.id) };
                            *lease = Some(decision.lease);
                        }
                    }
                    all
                };

                request_and_replace_leftovers(&ours, 60, send).now_or_never().expect("nothing waits");

                let has_majority = before.iter().filter(|id| **id == "free").count() * 2 > before.len();
                for (earlier, lease) in before.iter().zip(kept.take()) {
                    let is_ours = *earlier == "free" || (has_majority && *earlier != "silent");
                    assert_eq!(lease.expect("some lease").id, if is_ours { "ours" } else { earlier }, "{before:?}");
                }
            }
        }
    }

    /// Checks the durations that are requested. Each word of `letters` has the votes until the next pause.
    #[track_caller]
    fn check_requests(letters: &str, granted: bool, expected: &[u32]) {
        let requested = RefCell::new(Vec::new());
        let pauses = Cell::new(0);
        let request = async |seconds| {
            requested.borrow_mut().push(seconds);
            votes(letters.split(' ').cycle().nth(pauses.get()).expect("a word"))
        };
        let pause = async || pauses.set(pauses.get() + 1);
        let taken = request_until_decided(60, request, pause).now_or_never().expect("nothing waits");
        assert_eq!((taken.is_ok(), requested.into_inner().as_slice()), (granted, expected), "{letters}");
    }

    #[test]
    fn grants_are_released_only_if_another_operator_holds_the_lease() {
        check_requests("ggg", true, &[60]);
        check_requests("ghh", false, &[60, 0]);
        // The request may be a renewal in the middle of a roll.
        check_requests("g--", false, &[60]);
    }

    #[test]
    fn split_vote_is_repeated_until_one_operator_has_a_majority() {
        check_requests("ggghhh gggggg", true, &[60, 0, 60]);
        check_requests("ghb hhb", false, &[60, 0, 60, 0]);
        check_requests("gh-", false, &[60, 0].repeat(8));
    }
}
