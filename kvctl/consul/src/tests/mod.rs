//! Unit tests. `fake` is the cluster of those that run the engine.

mod access;
mod claims;
mod deletes;
mod diagnosis;
mod fake;
mod formats;
mod indexes;
mod listings;
mod random_faults;
mod requests;
mod rules;
mod safeguards;
mod sweeper;
mod transactions;
