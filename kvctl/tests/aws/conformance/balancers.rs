//! Guards of `strict/balancers.py`, and of certificates in use.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use certificates::{CertificateAuthority, NodeCertificateRequest};
use serde_json::{Value, json};
use testkit::wait::eventually;

use super::{
    assert_rejected, create_attached_gateway, create_group, create_subnet, create_vpc, image_id, run_instance,
};
use crate::client::{EmulatorClient, EmulatorResponse};
use crate::emulator;

struct BalancerNetwork {
    vpc: String,
    subnets: [String; 3],
    gateway: String,
    group: String,
}

/// Creates a VPC with two zones, the first of which has two subnets.
fn create_network(client: EmulatorClient) -> BalancerNetwork {
    let vpc = create_vpc(client);
    let subnets = [("us-east-1a", "10.0.0.0/24"), ("us-east-1b", "10.0.1.0/24"), ("us-east-1a", "10.0.2.0/24")]
        .map(|(zone, cidr)| create_subnet(client, &vpc, zone, cidr));
    let gateway = create_attached_gateway(client, &vpc);
    let group = create_group(client, &vpc, "lb");
    BalancerNetwork { vpc, subnets, gateway, group }
}

impl BalancerNetwork {
    fn create_balancer(&self, client: EmulatorClient, changed: &[(&str, &str)]) -> EmulatorResponse {
        let mut parameters = vec![
            ("Name", "lb"),
            ("Subnets.member.1", self.subnets[0].as_str()),
            ("Subnets.member.2", self.subnets[1].as_str()),
            ("SecurityGroups.member.1", self.group.as_str()),
        ];
        for change in changed {
            parameters.retain(|(name, _)| *name != change.0);
            parameters.push(*change);
        }
        parameters.retain(|(_, value)| !value.is_empty());
        client.elb("CreateLoadBalancer", &parameters)
    }
}

fn balancer_state(client: EmulatorClient) -> String {
    let root = client.elb("DescribeLoadBalancers", &[]).xml();
    root.find("State").map(|state| state.text_at("Code").to_owned()).unwrap_or_default()
}

#[test]
fn load_balancer_provisions_slowly_and_interfaces_outlive_it() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.02, "balancer_provisioning": 0.4, "balancer_interfaces": 0.4 }));
    let network = create_network(client);
    let arn = network.create_balancer(client, &[]).value("LoadBalancerArn");
    assert_eq!(balancer_state(client), "provisioning");
    eventually("it is active", || balancer_state(client) == "active");
    let filter = [("Filter.1.Name", "group-id"), ("Filter.1.Value.1", network.group.as_str())];
    let interfaces = client.ec2("DescribeNetworkInterfaces", &filter);
    assert_eq!(interfaces.xml().list("networkInterfaceSet").len(), 2);
    assert!(interfaces.value("description").starts_with("ELB app/lb/"), "{}", interfaces.body);
    assert_eq!(interfaces.value("requesterId"), "amazon-elb");
    let detach = [("InternetGatewayId", network.gateway.as_str()), ("VpcId", network.vpc.as_str())];
    assert_rejected(&client.ec2("DetachInternetGateway", &detach), "DependencyViolation");
    client.elb("DeleteLoadBalancer", &[("LoadBalancerArn", &arn)]).xml();
    assert_rejected(&client.ec2("DeleteSecurityGroup", &[("GroupId", &network.group)]), "DependencyViolation");
    assert_rejected(&client.ec2("DeleteSubnet", &[("SubnetId", &network.subnets[0])]), "DependencyViolation");
    eventually("its group is free", || client.ec2("DeleteSecurityGroup", &[("GroupId", &network.group)]).status == 200);
    client.ec2("DetachInternetGateway", &detach).xml();
}

#[test]
fn invalid_load_balancer_parameters_are_rejected() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let network = create_network(client);
    let long = "l".repeat(33);
    let third = network.subnets[2].as_str();
    for (changed, code) in [
        ([("Name", long.as_str())], "ValidationError"),
        ([("Name", "internal-lb")], "ValidationError"),
        ([("Subnets.member.2", "")], "ValidationError"),
        ([("Subnets.member.2", third)], "InvalidConfigurationRequest"),
        ([("Subnets.member.2", "subnet-0")], "SubnetNotFound"),
        ([("SecurityGroups.member.1", "sg-0")], "InvalidSecurityGroup"),
    ] {
        assert_rejected(&network.create_balancer(client, &changed), code);
    }
    let detach = [("InternetGatewayId", network.gateway.as_str()), ("VpcId", network.vpc.as_str())];
    client.ec2("DetachInternetGateway", &detach).xml();
    assert_rejected(&network.create_balancer(client, &[]), "InvalidSubnet");
}

#[test]
fn create_load_balancer_is_idempotent() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let network = create_network(client);
    let arn = network.create_balancer(client, &[]).value("LoadBalancerArn");
    assert_eq!(network.create_balancer(client, &[]).value("LoadBalancerArn"), arn);
    assert_rejected(&network.create_balancer(client, &[("Scheme", "internal")]), "DuplicateLoadBalancerName");
}

#[test]
fn deletion_protection_blocks_load_balancer_deletion() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let arn = create_network(client).create_balancer(client, &[]).value("LoadBalancerArn");
    let protection = |value: &str| {
        let parameters = [
            ("LoadBalancerArn", arn.as_str()),
            ("Attributes.member.1.Key", "deletion_protection.enabled"),
            ("Attributes.member.1.Value", value),
        ];
        client.elb("ModifyLoadBalancerAttributes", &parameters).xml();
    };
    protection("true");
    assert_rejected(&client.elb("DeleteLoadBalancer", &[("LoadBalancerArn", &arn)]), "OperationNotPermitted");
    protection("false");
    client.elb("DeleteLoadBalancer", &[("LoadBalancerArn", &arn)]).xml();
}

fn create_target_group(client: EmulatorClient, vpc: &str, changed: &[(&str, &str)]) -> EmulatorResponse {
    let mut parameters = vec![("Name", "tg"), ("Protocol", "HTTPS"), ("Port", "8080"), ("VpcId", vpc)];
    for change in changed {
        parameters.retain(|(name, _)| *name != change.0);
        parameters.push(*change);
    }
    parameters.push(("TargetType", "instance"));
    client.elb("CreateTargetGroup", &parameters)
}

#[test]
fn create_target_group_is_idempotent() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let vpc = create_vpc(client);
    let arn = create_target_group(client, &vpc, &[]).value("TargetGroupArn");
    assert_eq!(create_target_group(client, &vpc, &[]).value("TargetGroupArn"), arn);
    assert_rejected(&create_target_group(client, &vpc, &[("Port", "8081")]), "DuplicateTargetGroupName");
}

#[test]
fn target_health_goes_from_initial_to_healthy_to_draining() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    client.configure(&json!({ "clock_step": 0.02, "target_initial": 0.4, "target_draining": 0.4 }));
    let network = create_network(client);
    let group = create_target_group(client, &network.vpc, &[]).value("TargetGroupArn");
    let of_target = |action: &str, instance: &str| {
        client.elb(action, &[("TargetGroupArn", &group), ("Targets.member.1.Id", instance)])
    };
    let health = || {
        let root = client.elb("DescribeTargetHealth", &[("TargetGroupArn", &group)]).xml();
        root.find("TargetHealth").map(|health| health.text_at("State").to_owned()).unwrap_or_default()
    };
    assert_rejected(&of_target("RegisterTargets", "i-0123456789abcdef0"), "InvalidTarget");
    let instance = run_instance(client, &network.subnets[0], &image_id(client));
    of_target("RegisterTargets", &instance).xml();
    assert_eq!(health(), "initial");
    eventually("it is healthy", || health() == "healthy");
    client.configure(&json!({ "target_health": "unhealthy" }));
    assert_eq!(health(), "unhealthy");
    of_target("DeregisterTargets", &instance).xml();
    assert_eq!(health(), "draining");
    eventually("it is gone", || health().is_empty());
}

#[test]
fn a_certificate_that_is_imported_again_keeps_its_arn_and_tags() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let acm = |action: &str, document: &Value| client.json("acm", &format!("CertificateManager.{action}"), document);
    let material = certificate();
    let again = |more: Value| {
        let mut document = material.clone();
        document.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        acm("ImportCertificate", &document)
    };
    let tags = json!([{ "Key": "Name", "Value": "lb" }]);
    let arn = again(json!({ "Tags": tags })).json()["CertificateArn"].as_str().expect("an ARN").to_owned();
    assert_rejected(&again(json!({ "CertificateArn": arn, "Tags": tags })), "ValidationException");
    assert_eq!(again(json!({ "CertificateArn": arn })).json()["CertificateArn"], arn.as_str());
    assert_eq!(acm("ListTagsForCertificate", &json!({ "CertificateArn": arn })).json()["Tags"], tags);
}

fn certificate() -> Value {
    let ca = CertificateAuthority::create("test", Duration::from_secs(24 * 3600)).expect("an authority");
    let made = ca.issue(&NodeCertificateRequest::new("a1".parse().expect("a name"), Vec::new())).expect("issued");
    json!({ "Certificate": STANDARD.encode(made.certificate_pem), "PrivateKey": STANDARD.encode(made.key_pem) })
}

/// Returns the ARNs of an imported certificate and of one that is pending validation.
fn create_certificates(client: EmulatorClient) -> (String, String) {
    let arn = |response: &Value| response["CertificateArn"].as_str().expect("an ARN").to_owned();
    let imported = arn(&client.json("acm", "CertificateManager.ImportCertificate", &certificate()).json());
    let request = json!({ "DomainName": "kv.example.com", "ValidationMethod": "DNS" });
    (imported, arn(&client.json("acm", "CertificateManager.RequestCertificate", &request).json()))
}

#[test]
fn listener_needs_unique_port_issued_certificate_and_known_policy() {
    let Some(lease) = emulator::lease() else { return };
    let client = lease.client();
    let balancer = create_network(client).create_balancer(client, &[]).value("LoadBalancerArn");
    let (imported, pending) = create_certificates(client);
    let listener = |changed: &[(&str, &str)]| {
        let mut parameters = vec![
            ("LoadBalancerArn", balancer.as_str()),
            ("Protocol", "HTTPS"),
            ("Port", "8080"),
            ("Certificates.member.1.CertificateArn", imported.as_str()),
            ("SslPolicy", "ELBSecurityPolicy-TLS13-1-2-2021-06"),
            ("DefaultActions.member.1.Type", "fixed-response"),
            ("DefaultActions.member.1.FixedResponseConfig.StatusCode", "404"),
        ];
        for change in changed {
            parameters.retain(|(name, _)| *name != change.0);
            parameters.push(*change);
        }
        parameters.retain(|(_, value)| !value.is_empty());
        client.elb("CreateListener", &parameters)
    };
    let certificate = "Certificates.member.1.CertificateArn";
    assert_rejected(&listener(&[(certificate, "")]), "ValidationError");
    assert_rejected(&listener(&[(certificate, &pending)]), "UnsupportedCertificate");
    assert_rejected(&listener(&[("SslPolicy", "nonsense")]), "SSLPolicyNotFound");
    let first = listener(&[]).value("ListenerArn");
    assert_eq!(listener(&[]).value("ListenerArn"), first);
    assert_rejected(&listener(&[("SslPolicy", "ELBSecurityPolicy-2016-08")]), "DuplicateListener");

    let delete = json!({ "CertificateArn": imported });
    let delete = || client.json("acm", "CertificateManager.DeleteCertificate", &delete);
    assert_rejected(&delete(), "ResourceInUseException");
    client.elb("DeleteListener", &[("ListenerArn", &first)]).xml();
    assert_eq!(delete().status, 200);
}
