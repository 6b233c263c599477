//! Runs clusters of the real daemon in the simulated world, under faults that a seed decides.
//!
//! `plan` draws a scenario, and `run` executes it: `nodes` starts the processes, `faults` carries out the steps, and
//! `clients`, `crowd` and `watchers` use the REST API through `http`. `history` and `linearizable` check what they saw,
//! `stores` what the disks hold, and `recovery`, `new_writes` and `full_disks` that the cluster works after the faults.
//! `retries` repeats requests as the shipped clients do, and `promptness` bounds their waits.
//! `failed_puts` bounds how late a put can take effect, and `late_messages` delivers requests after their timeout.
//! `health` checks the verdict against the faults, and `failing_nodes` against what the clients saw.
//! `tokens` changes tokens and tries their secrets.
//! `scale` measures large clusters. `docs/internals/simulator.md` says how to use it.

mod ambush;
mod churn;
mod cli;
mod clients;
mod crowd;
mod failed_puts;
mod failing_nodes;
mod faults;
mod full_disks;
mod health;
mod history;
mod http;
mod late_messages;
mod linearizable;
mod new_writes;
mod nodes;
mod operator;
mod plan;
mod promptness;
mod recovery;
mod retries;
mod run;
mod safeguards;
mod scale;
mod stores;
#[cfg(test)]
mod tests;
mod themes;
mod tokens;
mod update_history;
mod updates;
mod watchers;

pub use cli::Cli;
