//! Runs a user's command so that all its processes can be stopped, even if kvctl is paused or killed.
//!
//! `handle` is kvctl's side, and `guard` is the process between kvctl and the command. They exchange `messages`.
//! `processes` finds descendants, `leftovers` decides what happens to those that outlive the command, and `signals`
//! receives kvctl's own signals. `watchdog` steps in if kvctl and the guard are both killed.

pub(crate) mod guard;
pub(super) mod handle;
mod leftovers;
pub(super) mod messages;
mod processes;
pub(crate) mod signals;
pub(crate) mod watchdog;
