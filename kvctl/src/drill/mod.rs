//! Drills: measure on a real cluster how an outage affects clients, and evaluate the result.
//!
//! `fault` defines the faults that a provider injects. `phases` counts what clients saw before, during and after the
//! fault, and `verdict` evaluates it. These are pure, and `drill::runner` executes them. A drill takes nodes down, so
//! it must pass the same safety rules as a rolling restart. `pause` has the stricter verdict of the pause drill.

pub(crate) mod fault;
pub(crate) mod pause;
pub(crate) mod phases;
pub(crate) mod runner;
pub(crate) mod verdict;
