//! The programs of the Helm chart in `infra/kubernetes`: a Job before and after each revision, and the `reconciler`.
//!
//! `release` is their input, and `api` calls Kubernetes. `preflight` checks a revision, and `collision` its names.
//! `credentials` creates the Secrets, and `token_file` derives one from the others. `record` remembers the ring outside the
//! volumes. `observe` reads pods and nodes, `steps` decides what comes next, and `jobs` does it. Each step follows from
//! what is observed, so each program may be killed and repeated at any point.

mod api;
mod collision;
mod credentials;
pub(crate) mod jobs;
mod observe;
mod preflight;
pub(crate) mod reconciler;
mod record;
pub(crate) mod release;
mod steps;
#[cfg(test)]
mod tests;
mod token_file;
