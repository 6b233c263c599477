//! Chooses the next key from a uniform or a Zipf distribution.
//!
//! The Zipf generator is that of Gray et al., "Quickly Generating Billion-Record Synthetic Databases" (SIGMOD 1994),
//! section 3.2, with theta 0.99 as in YCSB. It takes constant time per key after a linear setup. Ranks are scattered
//! over the keys, so that the hot keys do not all fall in one partition.

use rand::RngExt;

/// Skew of the Zipf distribution, as in YCSB.
const THETA: f64 = 0.99;

/// How keys are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Distribution {
    /// Every key is equally likely
    #[default]
    Uniform,
    /// A few keys get most of the requests
    Zipfian,
}

/// Chooses keys by number.
#[derive(Debug, Clone)]
pub struct KeyChooser {
    count: u64,
    zipf: Option<Zipf>,
}

#[derive(Debug, Clone, Copy)]
struct Zipf {
    alpha: f64,
    zeta: f64,
    eta: f64,
}

impl KeyChooser {
    /// Chooses among `count` keys, at least one.
    #[must_use]
    pub fn new(count: u64, distribution: Distribution) -> Self {
        let count = count.max(1);
        Self { count, zipf: (distribution == Distribution::Zipfian).then(|| Zipf::new(count)) }
    }

    /// Returns the index of the next key.
    pub(crate) fn next(&self, rng: &mut impl RngExt) -> u64 {
        match &self.zipf {
            None => rng.random_range(0..self.count),
            // A multiplication by an odd constant (Fibonacci hashing) scatters neighbouring ranks.
            Some(zipf) => zipf.rank(rng.random(), self.count).wrapping_mul(0x9E37_79B9_7F4A_7C15) % self.count,
        }
    }
}

impl Zipf {
    #[expect(clippy::cast_precision_loss, reason = "key counts are far below 2^52")]
    fn new(count: u64) -> Self {
        let zeta_of = |count: u64| (1..=count).map(|rank| (rank as f64).powf(-THETA)).sum::<f64>();
        let zeta = zeta_of(count);
        let eta = (1.0 - (2.0 / count as f64).powf(1.0 - THETA)) / (1.0 - zeta_of(count.min(2)) / zeta);
        Self { alpha: 1.0 / (1.0 - THETA), zeta, eta }
    }

    /// Maps a uniform sample between 0 and 1 to a zero-based rank.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the product lies between 0 and the count, and is cut to it"
    )]
    fn rank(&self, uniform: f64, count: u64) -> u64 {
        // Rank `r` has the weight `1 / (r + 1)^THETA`, and `zeta` is the sum of all weights.
        let first_weight = 1.0;
        let second_weight = 0.5_f64.powf(THETA);
        let cumulative_weight = uniform * self.zeta;
        if cumulative_weight < first_weight || count == 1 {
            return 0;
        }
        if cumulative_weight < first_weight + second_weight || count == 2 {
            return 1;
        }

        // The other ranks come from the paper's approximation of the inverse distribution, in the paper's symbols.
        let rank = count as f64 * (self.eta * uniform - self.eta + 1.0).powf(self.alpha);
        (rank as u64).min(count - 1)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn chosen_index_is_in_range() {
        let mut rng = StdRng::seed_from_u64(1);
        for distribution in [Distribution::Uniform, Distribution::Zipfian] {
            for count in [1, 2, 3, 1000] {
                let chooser = KeyChooser::new(count, distribution);
                assert!((0..1000).all(|_| chooser.next(&mut rng) < count), "{distribution:?} of {count}");
            }
        }
    }

    #[test]
    fn zipf_is_skewed_and_uniform_is_not() {
        let mut rng = StdRng::seed_from_u64(2);
        let mut most = |distribution| {
            let chooser = KeyChooser::new(1000, distribution);
            let mut counts = [0_u32; 1000];
            for _ in 0..20_000 {
                counts[usize::try_from(chooser.next(&mut rng)).expect("small")] += 1;
            }
            counts.into_iter().max().unwrap_or(0)
        };
        assert!(most(Distribution::Uniform) < 100);
        // The first rank has probability 1 / zeta(1000), about 13 percent.
        assert!((2000..3500).contains(&most(Distribution::Zipfian)));
    }
}
