//! Unit tests. `fake` is the cluster of those that run the engine.

mod access;
mod fake;
mod formats;
mod indexes;
mod random_faults;
mod requests;
mod rules;
mod safeguards;
