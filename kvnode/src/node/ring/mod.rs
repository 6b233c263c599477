//! Forms and changes the ring, and moves the data that a change requires.
//!
//! Reading order: `state`, `adoption` and `history`, `bootstrap` (the first epoch), `change` (every later one),
//! `replacement`, `rebalance`, `rebuild`, `cleanup`, `recovery`.

pub(crate) mod adoption;
pub(super) mod bootstrap;
pub(super) mod change;
pub(super) mod cleanup;
pub(super) mod history;
pub(super) mod rebalance;
pub(super) mod rebuild;
pub(crate) mod recovery;
pub(super) mod replacement;
pub(super) mod state;
