//! The values of `--consistency`.
//!
//! `kv` and `backup` both take it, and no command imports another.

use kvclient::Consistency;

/// Replicas to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum ConsistencyArg {
    /// Any one replica.
    One,
    /// A majority of the replicas (linearizable).
    #[default]
    Quorum,
    /// Every replica.
    All,
}

impl From<ConsistencyArg> for Consistency {
    fn from(level: ConsistencyArg) -> Self {
        match level {
            ConsistencyArg::One => Self::One,
            ConsistencyArg::Quorum => Self::Quorum,
            ConsistencyArg::All => Self::All,
        }
    }
}
