//! Models each network layer as the set of packets that it allows, and combines the layers into paths.
//!
//! A layer describes what passes; the checks compare that with what should. Each layer has its own file.
//! `delivery` combines them, `flows` and `required` state the intent, and `paths` holds both for the checks.

pub(crate) mod acls;
pub(crate) mod delivery;
pub(crate) mod flows;
pub(crate) mod groups;
pub(crate) mod hosts;
pub(crate) mod internet;
pub(crate) mod lookup;
pub(crate) mod paths;
pub(crate) mod required;
pub(crate) mod routes;
pub(crate) mod subnet_acls;
pub(crate) mod subnet_routes;
