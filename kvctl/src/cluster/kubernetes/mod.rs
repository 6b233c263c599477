//! The two Jobs of the Helm chart in `infra/kubernetes`. They run before and after Helm applies a revision.
//!
//! `release` is their input, and `api` calls Kubernetes. `credentials` creates the Secrets. `record` remembers the ring
//! outside the volumes. `observe` reads pods and nodes, `steps` decides what comes next, and `jobs` does it. Each step
//! follows from what is observed, so a Job may be killed and repeated at any point.

mod api;
mod credentials;
pub(crate) mod jobs;
mod observe;
mod record;
pub(crate) mod release;
mod steps;
#[cfg(test)]
mod tests;
