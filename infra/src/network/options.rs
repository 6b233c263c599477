//! Optional settings: the NAT mode, the load balancer's scheme and port, a Route 53 name and its certificate, KMS keys,
//! and policies for the roles.
//!
//! Only their syntax is checked. AWS reports a missing key or policy when it is used.

use ipnet::{IpNet, Ipv4Net};

use super::check::aws_partition;
use super::non_public_cidrs;
use super::{AwsZone, Network, NetworkSpec};
use crate::resource::Alias;
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

const NAT_SINGLE: &str = "single";
const NAT_NONE: &str = "none";
const INTERNAL: &str = "internal";
/// The value of `certificate` that requests one from ACM.
const ACM: &str = "acm";

impl NetworkSpec {
    /// Returns the ARN of the user's own certificate.
    pub(crate) fn certificate_arn(&self) -> Option<&str> {
        self.certificate.as_deref().filter(|certificate| *certificate != ACM)
    }

    pub(super) fn is_offline(&self) -> bool {
        self.nat.as_deref() == Some(NAT_NONE)
    }

    /// The port that the load balancer listens on.
    #[must_use]
    pub fn listener_port(&self) -> u16 {
        self.client_port.unwrap_or(self.ports.api)
    }
}

impl Network {
    /// Returns whether the nodes have no route to the internet (`nat: none`).
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.draft.is_offline()
    }

    /// Whether NAT gateways or a public load balancer need an internet gateway.
    #[must_use]
    pub(crate) fn needs_internet_gateway(&self) -> bool {
        !self.is_offline() || (self.has_load_balancer() && !self.is_internal())
    }

    /// The zone whose NAT gateway the nodes of a zone use.
    #[must_use]
    pub fn gateway_zone<'a>(&'a self, zone: &'a AwsZone) -> &'a AwsZone {
        self.single_gateway().and_then(|at| self.zones.get(at)).unwrap_or(zone)
    }

    /// Returns the index of the zone that has the shared NAT gateway, with `nat: single`.
    pub(crate) fn single_gateway(&self) -> Option<usize> {
        (self.draft.nat.as_deref() == Some(NAT_SINGLE)).then_some(0)
    }

    /// Returns an availability warning if any zone uses another zone's NAT gateway.
    #[must_use]
    pub fn gateway_risk(&self) -> Option<String> {
        let sharing = self.zones.iter().find(|zone| self.gateway_zone(zone) != *zone)?;
        Some(format!(
            "nat: single: if {} fails, the other nodes keep serving, but kvctl cannot reach them and no new instance \
             can start",
            self.gateway_zone(sharing).name
        ))
    }

    /// Returns the load balancer's Route 53 name, if one is configured.
    #[must_use]
    pub(crate) fn alias(&self) -> Option<Alias> {
        Some(Alias { zone: self.draft.hosted_zone.clone()?, name: self.draft.domain.clone()? })
    }

    /// Whether the load balancer has a certificate from the cluster's own CA.
    pub(crate) fn imports_certificate(&self) -> bool {
        self.draft.certificate.is_none() && self.has_load_balancer()
    }

    /// Whether ACM issues and renews the load balancer's certificate.
    pub(crate) fn requests_certificate(&self) -> bool {
        self.draft.certificate.as_deref() == Some(ACM)
    }

    /// Returns the name that clients must use instead of the load balancer's own. Only a certificate that kvctl issues
    /// covers both.
    #[must_use]
    pub fn client_host(&self) -> Option<&str> {
        let is_used = self.draft.hosted_zone.is_some() || self.draft.certificate.is_some();
        self.draft.domain.as_deref().filter(|domain| is_used && !domain.starts_with('*'))
    }

    /// Whether the load balancer has private addresses only.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.draft.load_balancer.as_deref() == Some(INTERNAL)
    }

    /// Whether the load balancer is public and admits only private addresses. Its name resolves to its public
    /// addresses, so even a client in the VPC arrives from a public one.
    #[must_use]
    pub fn balancer_admits_nobody(&self) -> bool {
        let private = non_public_cidrs();
        let is_private = |block: &Ipv4Net| private.iter().any(|range| range.contains(&IpNet::V4(*block)));
        self.has_load_balancer() && !self.is_internal() && self.clients().iter().all(is_private)
    }
}

pub(super) fn check(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let choices = [
        ("nat", &draft.nat, &["per-zone", NAT_SINGLE, NAT_NONE][..]),
        ("load_balancer", &draft.load_balancer, &["public", INTERNAL]),
    ];
    for (key, value, allowed_values) in choices {
        if let Some(value) = value.as_deref().filter(|value| !allowed_values.contains(value)) {
            errors.push(validation_error(
                key,
                format!("unknown value {value:?}"),
                format!("write {}", allowed_values.join(" or ")),
            ));
        }
    }

    if let Some(port) = draft.client_port.filter(|port| *port != 443 && *port < 1024) {
        errors.push(validation_error(
            "client_port",
            format!("port {port} cannot be used for HTTPS"),
            "choose 443, or a port from 1024 up",
        ));
    }

    check_hosted_zone(draft, errors);
    if draft.certificate.as_deref() == Some(ACM) && draft.hosted_zone.is_none() {
        errors.push(validation_error(
            "certificate",
            "ACM validates the certificate through a record in Route 53".to_owned(),
            "add domain and hosted_zone, or give the ARN of an existing certificate",
        ));
    }

    check_arns(draft, errors);
}

fn check_arns(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let mut check_arn = |key: &str, arn: &str, prefix: &str, kind: &str| {
        let parts = arn.strip_prefix(prefix).and_then(|rest| rest.split_once(&format!(":{kind}/")));
        let is_complete = parts.is_some_and(|(account, name)| !account.is_empty() && !name.is_empty());
        let has_wildcard_or_variable = arn.contains(['*', '?', '$']);
        if !is_complete || has_wildcard_or_variable {
            let reason = format!("{arn:?} is not the ARN of a {kind} that can be used here");
            errors.push(validation_error(key, reason, format!("use {prefix}ACCOUNT:{kind}/…, or omit it")));
        }
    };
    let partition = aws_partition(&draft.region);

    // KMS aliases are rejected: AWS reports the key's own ARN, which could not be compared with an alias.
    let kms_prefix = format!("arn:{partition}:kms:{}:", draft.region);
    if let Some(arn) = &draft.kms_key {
        check_arn("kms_key", arn, &kms_prefix, "key");
    }
    if let Some(arn) = &draft.session_kms_key {
        check_arn("session_kms_key", arn, &kms_prefix, "key");
    }

    let iam_prefix = format!("arn:{partition}:iam::");
    if let Some(arn) = &draft.permissions_boundary {
        check_arn("permissions_boundary", arn, &iam_prefix, "policy");
    }
    for arn in &draft.node_policies {
        check_arn("node_policies", arn, &iam_prefix, "policy");
    }
}

fn check_hosted_zone(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let Some(zone) = &draft.hosted_zone else { return };
    let mut refuse = |reason: &str, fix: &str| errors.push(validation_error("hosted_zone", reason.to_owned(), fix));

    let max_id_length = 32;
    let has_id_characters = zone.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
    if !has_id_characters || !(1..=max_id_length).contains(&zone.len()) {
        refuse(&format!("{zone:?} is not the id of a hosted zone"), "for example Z0123456789ABCDEFGHIJ");
    }
    if draft.domain.as_deref().is_none_or(|domain| domain.starts_with('*')) {
        refuse("hosted_zone needs the domain name that clients use", "add it, for example domain: kv.example.com");
    }
    if draft.zones.len() == 1 {
        refuse("a single-zone cluster has no load balancer for the name to point to", "remove it");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_each_malformed_option() {
        let draft = NetworkSpec {
            nat: Some("one".to_owned()),
            load_balancer: Some("private".to_owned()),
            client_port: Some(80),
            kms_key: Some("arn:aws:kms:eu-west-1:123456789012:key/1".to_owned()),
            permissions_boundary: Some("boundary".to_owned()),
            ..NetworkSpec::default()
        };
        let paths: Vec<String> = Network::parse(draft).expect_err("wrong").into_iter().map(|one| one.path).collect();
        assert_eq!(paths, ["nat", "load_balancer", "client_port", "kms_key", "permissions_boundary"]);
    }

    #[test]
    fn rejects_acm_without_zone_and_inexact_arns() {
        let draft = NetworkSpec {
            certificate: Some(ACM.to_owned()),
            session_kms_key: Some("arn:aws:kms:us-east-1:123456789012:key/*".to_owned()),
            node_policies: vec!["arn:aws:iam::aws:policy/Fine".to_owned(), "Agent".to_owned()],
            ..NetworkSpec::default()
        };
        let paths: Vec<String> = Network::parse(draft).expect_err("wrong").into_iter().map(|one| one.path).collect();
        assert_eq!(paths, ["certificate", "session_kms_key", "node_policies"]);
    }

    #[test]
    fn clients_use_the_domain_of_an_own_certificate() {
        let arn = Some("arn:aws:acm:us-east-1:123456789012:certificate/1");
        for (certificate, domain, is_used) in
            [(arn, "kv.example.com", true), (arn, "*.example.com", false), (None, "kv.example.com", false)]
        {
            let draft = NetworkSpec {
                certificate: certificate.map(str::to_owned),
                domain: Some(domain.to_owned()),
                ..NetworkSpec::default()
            };
            assert_eq!(Network::parse(draft).expect("valid").client_host(), is_used.then_some(domain));
        }
    }

    #[test]
    fn a_hosted_zone_needs_its_id_and_one_name() {
        for (zone, domain, expected) in [
            ("Z0123", Some("kv.example.com"), "Z0123/kv.example.com"),
            ("example.com", Some("kv.example.com"), "is not the id of a hosted zone"),
            ("/hostedzone/Z0123", Some("kv.example.com"), "is not the id of a hosted zone"),
            ("Z0123", Some("*.example.com"), "needs the domain name"),
            ("Z0123", None, "needs the domain name"),
        ] {
            let (hosted_zone, domain) = (Some(zone.to_owned()), domain.map(str::to_owned));
            let message = match Network::parse(NetworkSpec { hosted_zone, domain, ..NetworkSpec::default() }) {
                Ok(network) => network.alias().expect("a name").to_string(),
                Err(all) => all[0].to_string(),
            };
            assert!(message.contains(expected), "{zone}: {message}");
        }
    }
}
