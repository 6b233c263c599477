//! What kvctl and Terraform tell each other, without running anything: variables go in, events, plans and locks come
//! out.
//!
//! `variables` writes a network as `terraform.tfvars.json`, `backend` says where its state is kept, `events` reads the
//! lines that Terraform writes with `-json`, `changes` reads a saved plan as `terraform show -json` shows it, `lock`
//! reads who holds a state. Whether a plan is as intended is judged by `verify`, not here.
//!
//! How a cluster goes from one manager to the other: `addresses` says where in terraform/ each resource stands and by
//! what it is imported, `adoption` what is to be done, `takeover` whether a plan takes over and does nothing else, `orphans`
//! what the next plan has to take up, `replacements` what it has to make anew.

mod addresses;
mod adoption;
mod backend;
mod changes;
mod events;
mod lock;
mod orphans;
mod replacements;
mod takeover;
mod variables;

pub use addresses::{Imported, ListAssociations, NOT_IMPORTED, Place, imports, places};
pub use adoption::{KVCTL, Refusal, Seen, Step as AdoptionStep, TERRAFORM, to_kvctl, to_terraform};
pub use backend::{Backend, LOCK_SUFFIX};
pub use changes::{Change, Changes, ChangesError, Deed};
pub use events::{Counts, Diagnostic, Event, MAX_LINE_BYTES, Severity, Step, parse};
pub use lock::{LockInfo, MAX_LOCK_BYTES};
pub use orphans::orphans;
pub use replacements::replacements;
pub use takeover::{Offence, Takeover, TakeoverError};
pub use variables::{Artifact, CertificateFiles, Files, secret_paths, variables};
