//! The seed and the size of a randomized search.
//!
//! `make test-deep` draws and prints a new seed for each run. Other runs use seed 0, so that their result depends only
//! on the code.

/// Returns the seed in `KVSTORE_SEED`, or 0.
pub fn first_seed() -> u64 {
    std::env::var("KVSTORE_SEED").map_or(0, |text| text.parse().expect("KVSTORE_SEED is a number"))
}

/// Whether `KVSTORE_FULL=1` asks for all cases, instead of a tenth.
pub fn is_full_size() -> bool {
    std::env::var("KVSTORE_FULL").is_ok_and(|value| value == "1")
}
