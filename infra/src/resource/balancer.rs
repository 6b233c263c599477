//! The load balancer with its certificate, listeners and targets.
//!
//! Listeners, rules and targets are identified by their content. A target's health is not part of its specification.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::field::{FieldValue, SpecField, force_new_field, updatable_field};
use super::model::{ReferenceVisitor, SpecModel};
use super::{Kind, Reference};

/// The load balancer's certificate: signed by the cluster's CA and imported into ACM, or requested from ACM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The host name that the certificate is issued for.
    pub domain: String,
    /// Whether the certificate expires within 30 days. The desired value is always false, which triggers a reimport.
    pub ends_soon: bool,
    /// The hosted zone with the record by which ACM issues and renews a requested certificate. It is observed only if
    /// that record exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validation_zone: Option<String>,
}

impl Certificate {
    /// The role of the certificate from the cluster's own CA.
    pub const IMPORTED_ROLE: &str = "lb";
    /// The Terraform output that has this certificate's ARN, since the resource is in no plan or state.
    pub(crate) const IMPORTED_OUTPUT: &str = "certificate_imported_by_kvctl";
}

impl SpecModel for Certificate {
    fn fields(&self) -> Vec<SpecField> {
        let Self { domain, ends_soon, validation_zone } = self;
        vec![
            force_new_field("domain", domain),
            updatable_field("ends soon", *ends_soon),
            updatable_field("validation record", validation_zone.as_ref()),
        ]
    }
}

/// A target group and its health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetGroup {
    pub vpc: Reference,
    /// The protocol that the load balancer uses to reach the targets: `HTTPS`.
    pub protocol: String,
    /// The targets' port.
    pub port: u16,
    /// The health check's protocol, port and expected status, for example `HTTPS traffic-port 200`; `None` if unknown.
    #[serde(default)]
    pub health_probe: Option<String>,
    /// The health check's request path.
    pub health_path: String,
    /// Seconds between health checks.
    pub health_interval_seconds: u32,
    /// The health check's timeout, which must be less than its interval.
    pub health_timeout_seconds: u32,
    /// Successes in a row that make a target healthy.
    pub healthy_after: u32,
    /// Consecutive failures that make a target unhealthy.
    pub unhealthy_after: u32,
    /// Time for a deregistered target to finish its requests.
    pub deregistration_delay_seconds: u32,
}

impl SpecModel for TargetGroup {
    fn fields(&self) -> Vec<SpecField> {
        let Self {
            vpc,
            protocol,
            port,
            health_probe,
            health_path,
            health_interval_seconds,
            health_timeout_seconds,
            healthy_after,
            unhealthy_after,
            deregistration_delay_seconds,
        } = self;

        vec![
            force_new_field("vpc", vpc),
            force_new_field("protocol", protocol),
            force_new_field("port", *port),
            updatable_field("health probe", FieldValue::if_known(health_probe.as_deref())),
            updatable_field("health path", health_path),
            updatable_field("health interval", *health_interval_seconds),
            updatable_field("health timeout", *health_timeout_seconds),
            updatable_field("healthy after", *healthy_after),
            updatable_field("unhealthy after", *unhealthy_after),
            updatable_field("deregistration delay", *deregistration_delay_seconds),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
    }
}

/// An Application Load Balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadBalancer {
    pub internet_facing: bool,
    /// The load balancer's subnets, one for each zone.
    pub subnets: BTreeSet<Reference>,
    /// The load balancer's security groups.
    pub groups: BTreeSet<Reference>,
    /// Whether requests with malformed headers are dropped.
    pub drop_invalid_headers: bool,
    pub idle_timeout_seconds: u32,
    /// The Route 53 name. It is observed only if the record points to this load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<super::Alias>,
}

impl SpecModel for LoadBalancer {
    fn fields(&self) -> Vec<SpecField> {
        let Self { internet_facing, subnets, groups, drop_invalid_headers, idle_timeout_seconds, alias } = self;
        vec![
            force_new_field("internet facing", *internet_facing),
            updatable_field("subnets", subnets),
            updatable_field("groups", groups),
            updatable_field("drop invalid headers", *drop_invalid_headers),
            updatable_field("idle timeout", *idle_timeout_seconds),
            updatable_field("alias", alias.as_ref().map(ToString::to_string)),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit_all(Kind::Subnet, &mut self.subnets);
        visitor.visit_all(Kind::SecurityGroup, &mut self.groups);
    }
}

/// A listener of the load balancer. Requests that match no rule get a 404.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    pub load_balancer: Reference,
    pub port: u16,
    /// The protocol that the listener accepts: `HTTPS`.
    pub protocol: String,
    /// The ELB security policy, which selects TLS versions and ciphers.
    pub tls_policy: String,
    /// The cluster's imported certificate, or the ARN of the user's.
    pub certificate: Reference,
    /// The status for requests that match no rule; `None` if the default action is not a fixed response.
    pub default_status: Option<u16>,
    /// Whether the default action forwards. It distinguishes the listeners without a `default_status`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forwards_by_default: bool,
}

impl SpecModel for Listener {
    fn fields(&self) -> Vec<SpecField> {
        let Self { load_balancer, port, protocol, tls_policy, certificate, default_status, forwards_by_default: _ } =
            self;
        vec![
            force_new_field("load balancer", load_balancer),
            force_new_field("port", *port),
            updatable_field("protocol", protocol),
            updatable_field("tls policy", tls_policy),
            updatable_field("certificate", certificate),
            updatable_field("default status", *default_status),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::LoadBalancer, &mut self.load_balancer);
        visitor.visit(Kind::Certificate, &mut self.certificate);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::LoadBalancer, &self.load_balancer))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}", self.load_balancer.role()?, self.port))
    }
}

/// A rule that forwards matching requests to a target group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerRule {
    pub listener: Reference,
    /// The rule's position in the listener's evaluation order, from 1.
    pub priority: u32,
    /// The request path patterns that the rule matches.
    pub paths: BTreeSet<String>,
    /// `None` if the action is not a plain forward.
    pub target_group: Option<Reference>,
    /// Whether a rule without a `target_group` forwards all the same: to several groups, or after another action.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forwards_otherwise: bool,
}

impl SpecModel for ListenerRule {
    fn fields(&self) -> Vec<SpecField> {
        let Self { listener, priority, paths, target_group, forwards_otherwise: _ } = self;
        vec![
            force_new_field("listener", listener),
            force_new_field("priority", *priority),
            updatable_field("paths", paths),
            updatable_field("target group", target_group.as_ref()),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Listener, &mut self.listener);
        visitor.visit_optional(Kind::TargetGroup, &mut self.target_group);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Listener, &self.listener))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}", self.listener.role()?, self.priority))
    }
}

/// An instance in a target group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRegistration {
    pub target_group: Reference,
    pub instance: Reference,
    pub port: u16,
}

impl SpecModel for TargetRegistration {
    fn fields(&self) -> Vec<SpecField> {
        let Self { target_group, instance, port } = self;
        vec![
            force_new_field("target group", target_group),
            force_new_field("instance", instance),
            force_new_field("port", *port),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::TargetGroup, &mut self.target_group);
        visitor.visit(Kind::Instance, &mut self.instance);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::TargetGroup, &self.target_group))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}/{}", self.target_group.role()?, self.instance.role_or_id(), self.port))
    }
}
