//! The load balancer with its certificate, listeners and targets.
//!
//! Listeners, rules and targets are recognised by what they say. The health of a target is not part of it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::field::{Field, Value, configure, replace};
use super::model::{Links, Model};
use super::{Kind, Reference};

/// The load balancer's certificate, imported from the cluster's own authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The host name it is for.
    pub domain: String,
    /// Whether it is to be imported again because it ends soon. Desired: never; observed: when less than 30 days are
    /// left.
    pub ends_soon: bool,
}

impl Model for Certificate {
    fn fields(&self) -> Vec<Field> {
        let Self { domain, ends_soon } = self;
        vec![replace("domain", domain), configure("ends soon", *ends_soon)]
    }
}

/// Who gets requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetGroup {
    /// Its network.
    pub vpc: Reference,
    /// `HTTPS`.
    pub protocol: String,
    /// The targets' port.
    pub port: u16,
    /// How a target is asked and what it shall answer: protocol, port and status, for example `HTTPS traffic-port 200`;
    /// none where that is not known.
    #[serde(default)]
    pub health_probe: Option<String>,
    /// Path whose 200 means healthy.
    pub health_path: String,
    /// Seconds between checks.
    pub health_interval_seconds: u32,
    /// Seconds after which a check failed; less than the interval.
    pub health_timeout_seconds: u32,
    /// Successes in a row that make a target healthy.
    pub healthy_after: u32,
    /// Failures in a row that make it unhealthy.
    pub unhealthy_after: u32,
    /// Seconds that a leaving target may finish its requests.
    pub deregistration_delay_seconds: u32,
}

impl Model for TargetGroup {
    fn fields(&self) -> Vec<Field> {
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
            replace("vpc", vpc),
            replace("protocol", protocol),
            replace("port", *port),
            configure("health probe", Value::if_known(health_probe.as_deref())),
            configure("health path", health_path),
            configure("health interval", *health_interval_seconds),
            configure("health timeout", *health_timeout_seconds),
            configure("healthy after", *healthy_after),
            configure("unhealthy after", *unhealthy_after),
            configure("deregistration delay", *deregistration_delay_seconds),
        ]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::Vpc, &mut self.vpc);
    }
}

/// The clients' way in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadBalancer {
    /// Whether the internet reaches it.
    pub internet_facing: bool,
    /// One subnet for each zone.
    pub subnets: BTreeSet<Reference>,
    /// Its security groups.
    pub groups: BTreeSet<Reference>,
    /// Whether requests with malformed headers are dropped.
    pub drop_invalid_headers: bool,
    /// Seconds after which a silent connection is closed.
    pub idle_timeout_seconds: u32,
    /// Its name in Route 53; observed only if the record leads here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<super::Alias>,
}

impl Model for LoadBalancer {
    fn fields(&self) -> Vec<Field> {
        let Self { internet_facing, subnets, groups, drop_invalid_headers, idle_timeout_seconds, alias } = self;
        vec![
            replace("internet facing", *internet_facing),
            configure("subnets", subnets),
            configure("groups", groups),
            configure("drop invalid headers", *drop_invalid_headers),
            configure("idle timeout", *idle_timeout_seconds),
            configure("alias", alias.as_ref().map(ToString::to_string)),
        ]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.each(Kind::Subnet, &mut self.subnets);
        links.each(Kind::SecurityGroup, &mut self.groups);
    }
}

/// A port of the load balancer. What no rule takes answers 404.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// Whose.
    pub load_balancer: Reference,
    /// The port.
    pub port: u16,
    /// `HTTPS`.
    pub protocol: String,
    /// The cloud's name of the TLS versions and ciphers.
    pub tls_policy: String,
    /// The certificate (ours or by ARN).
    pub certificate: Reference,
    /// Status answered to what no rule takes; `none` when the default action is anything else.
    pub default_status: Option<u16>,
}

impl Model for Listener {
    fn fields(&self) -> Vec<Field> {
        let Self { load_balancer, port, protocol, tls_policy, certificate, default_status } = self;
        vec![
            replace("load balancer", load_balancer),
            replace("port", *port),
            configure("protocol", protocol),
            configure("tls policy", tls_policy),
            configure("certificate", certificate),
            configure("default status", *default_status),
        ]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::LoadBalancer, &mut self.load_balancer);
        links.one(Kind::Certificate, &mut self.certificate);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::LoadBalancer, &self.load_balancer))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}", self.load_balancer.role()?, self.port))
    }
}

/// Requests that a listener hands on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerRule {
    /// Its listener.
    pub listener: Reference,
    /// Place in the order, from 1.
    pub priority: u32,
    /// Path patterns.
    pub paths: BTreeSet<String>,
    /// Who gets them; none if the action is not a plain forward.
    pub target_group: Option<Reference>,
}

impl Model for ListenerRule {
    fn fields(&self) -> Vec<Field> {
        let Self { listener, priority, paths, target_group } = self;
        vec![
            replace("listener", listener),
            replace("priority", *priority),
            configure("paths", paths),
            configure("target group", target_group.as_ref()),
        ]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::Listener, &mut self.listener);
        links.maybe(Kind::TargetGroup, &mut self.target_group);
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
    /// The group.
    pub target_group: Reference,
    /// The instance.
    pub instance: Reference,
    /// Its port.
    pub port: u16,
}

impl Model for TargetRegistration {
    fn fields(&self) -> Vec<Field> {
        let Self { target_group, instance, port } = self;
        vec![replace("target group", target_group), replace("instance", instance), replace("port", *port)]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::TargetGroup, &mut self.target_group);
        links.one(Kind::Instance, &mut self.instance);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::TargetGroup, &self.target_group))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}/{}", self.target_group.role()?, self.instance.role_or_id(), self.port))
    }
}
