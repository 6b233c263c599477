//! EC2: the network, instances and volumes, with one file per resource kind.
//!
//! The kinds share `tags`, `tagged`, `consistency` and `dry_run`. `instance_launch` builds the launch request, and
//! `console` reads an instance's console output. `existing_vpc` and `address_probe` inspect a VPC that already exists.
//! `image` looks up AMIs, and `instance_health` reads status checks and scheduled events. `discovery` finds
//! all clusters.

pub(super) mod address_probe;
pub(super) mod consistency;
pub(super) mod console;
pub(super) mod discovery;
pub(super) mod dry_run;
pub(super) mod elastic_ip;
pub(super) mod existing_vpc;
pub(super) mod flow_log;
pub(super) mod gateway_endpoint;
pub(super) mod image;
pub(super) mod instance;
pub(super) mod instance_health;
pub(super) mod instance_launch;
pub(super) mod interface_endpoint;
pub(super) mod internet_gateway;
pub(super) mod nat_gateway;
pub(super) mod network_acl;
pub(super) mod network_acl_association;
pub(super) mod network_acl_entry;
pub(super) mod network_interface;
pub(super) mod route;
pub(super) mod route_table;
pub(super) mod route_table_association;
pub(super) mod security_group;
pub(super) mod security_group_rule;
pub(super) mod snapshot;
pub(super) mod subnet;
pub(super) mod tagged;
pub(super) mod tags;
pub(super) mod volume;
pub(super) mod volume_attachment;
pub(super) mod vpc;
