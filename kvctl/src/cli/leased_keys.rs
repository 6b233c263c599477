//! The values of `--leased-keys`.
//!
//! `kv import` and `mirror` both take it, and no command imports another.

use formats::import::LeasedKeys;

/// The actions of `--leased-keys`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LeasedKeysArg {
    /// Leave them out
    Skip,
    /// Store them without an expiry time
    Keep,
}

impl From<LeasedKeysArg> for LeasedKeys {
    fn from(action: LeasedKeysArg) -> Self {
        match action {
            LeasedKeysArg::Skip => Self::Skip,
            LeasedKeysArg::Keep => Self::Keep,
        }
    }
}
