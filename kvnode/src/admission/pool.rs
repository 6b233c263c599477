//! A countable resource that tokens share without being assigned fixed parts.
//!
//! The rule is the dynamic threshold of packet switches (Choudhury and Hahne, IEEE/ACM ToN 1998): a token may take more
//! while it holds at most `alpha` times what stays free. Alone it reaches `alpha / (alpha + 1)` of the pool. Several
//! greedy tokens converge to equal shares as they give back, and some room is always left for one that has nothing.
//!
//! This room may be too small for a large request, and greedy tokens would refill it for ever. So such a request claims
//! what it waits for, and tokens that hold much treat the claim as used.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The node-wide counters of a resource. Each token's usage is a separate counter, passed in as `own`.
#[derive(Debug)]
pub(super) struct FairSharePool {
    limit: usize,
    used: AtomicUsize,
    /// The sum of the claims of waiting requests.
    pub(super) claimed: AtomicUsize,
}

impl FairSharePool {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, used: AtomicUsize::new(0), claimed: AtomicUsize::new(0) }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Takes `amount` for the token that holds `own`, if the rule allows it.
    pub(super) fn try_take(&self, own: &AtomicUsize, amount: usize, alpha: usize) -> bool {
        let holds_much = own.load(Ordering::SeqCst) > self.limit / 16;
        let claimed = if holds_much { self.claimed.load(Ordering::SeqCst) } else { 0 };
        self.try_take_beside_claims(own, amount, alpha, claimed)
    }

    /// Takes `amount` if the threshold allows it, and adds it to `own`, the token's counter. `claimed` counts as used;
    /// a claimant passes 0, so that claims never block each other.
    pub(super) fn try_take_beside_claims(
        &self,
        own: &AtomicUsize,
        amount: usize,
        alpha: usize,
        claimed: usize,
    ) -> bool {
        let held = own.load(Ordering::SeqCst);
        let add_if_allowed = |used: usize| {
            let free = self.limit.checked_sub(used)?.checked_sub(amount)?;
            let threshold = free.saturating_sub(claimed).saturating_mul(alpha);
            (held <= threshold).then_some(used + amount)
        };
        let is_taken = self.used.fetch_update(Ordering::SeqCst, Ordering::SeqCst, add_if_allowed).is_ok();
        if is_taken {
            own.fetch_add(amount, Ordering::SeqCst);
        }
        is_taken
    }

    /// Takes `amount` regardless of the limit, for data that is already in memory.
    pub(super) fn force_take(&self, own: &AtomicUsize, amount: usize) {
        self.used.fetch_add(amount, Ordering::SeqCst);
        own.fetch_add(amount, Ordering::SeqCst);
    }

    pub(super) fn release(&self, own: &AtomicUsize, amount: usize) {
        own.fetch_sub(amount, Ordering::SeqCst);
        self.used.fetch_sub(amount, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_token_gets_most_and_two_converge_to_equal_shares() {
        let (pool, tokens) = (FairSharePool::new(1024), [AtomicUsize::new(0), AtomicUsize::new(0)]);
        let held = || tokens.each_ref().map(|own| own.load(Ordering::Relaxed));
        let fill = || tokens.iter().for_each(|own| while pool.try_take(own, 1, 16) {});
        fill();
        assert_eq!(held(), [963, 57]);
        for turn in 0..2000 {
            pool.release(&tokens[turn % 2], 1);
            fill();
        }
        assert!(held().iter().all(|held| (480..=512).contains(held)), "{:?}", held());
        assert!(pool.try_take(&AtomicUsize::new(0), 16, 16), "a third one still finds room");
    }
}
