//! Snapshots of the reference network's resources, and invariants of every network's resources.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::network::{NetworkSpec, RouteSpec, RuleSpec};
use crate::resource::{
    ADDRESS_TAG, BootSettings, CLUSTER_TAG, Direction, IdentifiedBy, Kind, NetworkAclEntry, ROLE_TAG, Reference,
    ResourceKey, RouteTarget, Spec, group_names,
};

fn inputs() -> DesiredInputs {
    DesiredInputs { account: "123456789012".to_owned(), artifact_sha256: "ab".repeat(32) }
}

fn network(change: impl FnOnce(&mut NetworkSpec)) -> Network {
    let mut draft = NetworkSpec::default();
    change(&mut draft);
    Network::parse(draft).expect("can be built")
}

fn build_resources(change: impl FnOnce(&mut NetworkSpec)) -> Vec<DesiredResource> {
    resources(&network(change), &inputs())
}

/// Formats the key, name and fields of each resource of `kinds`, abbreviating the cluster name and long values.
fn format_resources(kinds: &[Kind]) -> String {
    let cut =
        |text: String| if text.len() > 70 { format!("{}…", &text[..text.floor_char_boundary(67)]) } else { text };
    let line = |resource: &DesiredResource| {
        let fields = resource.spec.fields();
        let fields: Vec<String> =
            fields.iter().map(|field| cut(mask_script_digest(&format!("{}={}", field.name, field.value)))).collect();
        format!("{} | {} | {}", resource.key, resource.name.replace("kvstore-dev", "~"), fields.join("; "))
    };
    let desired = build_resources(|_| {});
    let lines: Vec<String> = desired.iter().filter(|resource| kinds.contains(&resource.key.kind)).map(line).collect();
    mask_script_digest(&lines.join("\n"))
}

/// Keeps the snapshots independent of the boot script's text.
fn mask_script_digest(text: &str) -> String {
    text.replace(&crate::user_data::scripts::BOOT.sha256(), "SCRIPT")
}

#[test]
fn reference_subnets_and_routes_match_snapshot() {
    use Kind::*;
    let kinds = [
        Vpc,
        InternetGateway,
        Subnet,
        ElasticIp,
        NatGateway,
        RouteTable,
        Route,
        RouteTableAssociation,
        GatewayEndpoint,
    ];
    insta::assert_snapshot!(format_resources(&kinds), @r"
    vpc/main | ~-vpc | cidr=10.0.0.0/16; dns support=yes; dns hostnames=yes; other blocks=none
    internet-gateway/main | ~-igw | attached to=vpc/main
    subnet/private-us-east-1a | ~-subnet-private-us-east-1a | vpc=vpc/main; cidr=10.0.0.0/19; zone=us-east-1a; public addresses=no
    subnet/private-us-east-1b | ~-subnet-private-us-east-1b | vpc=vpc/main; cidr=10.0.32.0/19; zone=us-east-1b; public addresses=no
    subnet/private-us-east-1c | ~-subnet-private-us-east-1c | vpc=vpc/main; cidr=10.0.64.0/19; zone=us-east-1c; public addresses=no
    subnet/public-us-east-1a | ~-subnet-public-us-east-1a | vpc=vpc/main; cidr=10.0.96.0/19; zone=us-east-1a; public addresses=no
    subnet/public-us-east-1b | ~-subnet-public-us-east-1b | vpc=vpc/main; cidr=10.0.128.0/19; zone=us-east-1b; public addresses=no
    subnet/public-us-east-1c | ~-subnet-public-us-east-1c | vpc=vpc/main; cidr=10.0.160.0/19; zone=us-east-1c; public addresses=no
    route-table/public | ~-rtb-public | vpc=vpc/main
    route/public/0.0.0.0/0 | ~-route-public-0.0.0.0-0 | table=route-table/public; destination=0.0.0.0/0; target=internet-gateway/main
    route-table-association/public-us-east-1a | ~-rtbassoc-public-us-east-1a | subnet=subnet/public-us-east-1a; table=route-table/public
    route-table-association/public-us-east-1b | ~-rtbassoc-public-us-east-1b | subnet=subnet/public-us-east-1b; table=route-table/public
    route-table-association/public-us-east-1c | ~-rtbassoc-public-us-east-1c | subnet=subnet/public-us-east-1c; table=route-table/public
    elastic-ip/us-east-1a | ~-eip-us-east-1a | 
    nat-gateway/us-east-1a | ~-nat-us-east-1a | subnet=subnet/public-us-east-1a; address=elastic-ip/us-east-1a
    route-table/private-us-east-1a | ~-rtb-private-us-east-1a | vpc=vpc/main
    route/private-us-east-1a/0.0.0.0/0 | ~-route-private-us-east-1a-0.0.0.0-0 | table=route-table/private-us-east-1a; destination=0.0.0.0/0; target=nat-gateway/us-east-1a
    route-table-association/private-us-east-1a | ~-rtbassoc-private-us-east-1a | subnet=subnet/private-us-east-1a; table=route-table/private-us-east-1a
    elastic-ip/us-east-1b | ~-eip-us-east-1b | 
    nat-gateway/us-east-1b | ~-nat-us-east-1b | subnet=subnet/public-us-east-1b; address=elastic-ip/us-east-1b
    route-table/private-us-east-1b | ~-rtb-private-us-east-1b | vpc=vpc/main
    route/private-us-east-1b/0.0.0.0/0 | ~-route-private-us-east-1b-0.0.0.0-0 | table=route-table/private-us-east-1b; destination=0.0.0.0/0; target=nat-gateway/us-east-1b
    route-table-association/private-us-east-1b | ~-rtbassoc-private-us-east-1b | subnet=subnet/private-us-east-1b; table=route-table/private-us-east-1b
    elastic-ip/us-east-1c | ~-eip-us-east-1c | 
    nat-gateway/us-east-1c | ~-nat-us-east-1c | subnet=subnet/public-us-east-1c; address=elastic-ip/us-east-1c
    route-table/private-us-east-1c | ~-rtb-private-us-east-1c | vpc=vpc/main
    route/private-us-east-1c/0.0.0.0/0 | ~-route-private-us-east-1c-0.0.0.0-0 | table=route-table/private-us-east-1c; destination=0.0.0.0/0; target=nat-gateway/us-east-1c
    route-table-association/private-us-east-1c | ~-rtbassoc-private-us-east-1c | subnet=subnet/private-us-east-1c; table=route-table/private-us-east-1c
    gateway-endpoint/s3 | ~-vpce-s3 | vpc=vpc/main; service=com.amazonaws.us-east-1.s3; tables=route-table/private-us-east-1a, route-table/private-us-east-…
    ");
}

#[test]
fn optional_names_cover_multi_zone_resources() {
    let named = |network: &Network| -> BTreeSet<(Kind, String)> {
        let all = resources(network, &inputs()).into_iter().map(|one| (one.key.kind, one.name));
        all.filter(|(kind, _)| kind.identity() == IdentifiedBy::Name && *kind != Kind::Parameter).collect()
    };
    let one_zone = network(|draft| {
        draft.zones.truncate(1);
        (draft.zones[0].nodes, draft.accept_zone_outage) = (3, true);
    });
    let only: BTreeSet<_> = named(&network(|_| {})).difference(&named(&one_zone)).cloned().collect();
    assert_eq!(only, BTreeSet::from(crate::resource::multi_zone_names("kvstore-dev")));
}

#[test]
fn external_routes_are_in_every_table() {
    let route = RouteSpec { destination: "172.16.0.0/12".to_owned(), target: "pcx-01234567".to_owned() };
    let network = network(|draft| draft.routes = vec![route]);
    let all = resources(&network, &inputs());
    let joined = all.iter().filter_map(|one| match &one.spec {
        Spec::Route(route) if route.target == RouteTarget::Other("pcx-01234567".to_owned()) => Some(&one.key.role),
        _ => None,
    });
    let tables = ["public", "private-us-east-1a", "private-us-east-1b", "private-us-east-1c"];
    assert_eq!(joined.cloned().collect::<Vec<_>>(), tables.map(|table| format!("{table}/172.16.0.0/12")));
}

#[test]
fn reference_groups_and_acls_match_snapshot() {
    use Kind::*;
    insta::assert_snapshot!(format_resources(&[SecurityGroup, SecurityGroupRule]), @r"
    security-group/nodes | ~-sg-nodes | vpc=vpc/main; description=kvstore-dev: the machines that hold the data; default=no
    security-group/lb | ~-sg-lb | vpc=vpc/main; description=kvstore-dev: the load balancer; default=no
    security-group/monitoring | ~-sg-monitoring | vpc=vpc/main; description=kvstore-dev: Prometheus and node exporters; default=no
    security-group/default | ~-sg-default | vpc=vpc/main; description=default VPC security group; default=yes
    security-group-rule/nodes/in/tcp/8080/10.0.0.0/16 | ~-sgr-nodes-in-tcp-8080-10.0.0.0-16 | group=security-group/nodes; packets=in/tcp/8080; peer=10.0.0.0/16; description=REST from the network
    security-group-rule/nodes/in/tcp/7946/nodes | ~-sgr-nodes-in-tcp-7946-nodes | group=security-group/nodes; packets=in/tcp/7946; peer=security-group/nodes; description=replication between nodes
    security-group-rule/nodes/in/udp/7947/nodes | ~-sgr-nodes-in-udp-7947-nodes | group=security-group/nodes; packets=in/udp/7947; peer=security-group/nodes; description=membership between nodes
    security-group-rule/monitoring/in/tcp/9090/10.0.0.0/16 | ~-sgr-monitoring-in-tcp-9090-10.0.0.0-16 | group=security-group/monitoring; packets=in/tcp/9090; peer=10.0.0.0/16; description=Prometheus from the network
    security-group-rule/monitoring/in/tcp/9100/10.0.0.0/16 | ~-sgr-monitoring-in-tcp-9100-10.0.0.0-16 | group=security-group/monitoring; packets=in/tcp/9100; peer=10.0.0.0/16; description=node exporter from the network
    security-group-rule/lb/in/tcp/8080/0.0.0.0/0 | ~-sgr-lb-in-tcp-8080-0.0.0.0-0 | group=security-group/lb; packets=in/tcp/8080; peer=0.0.0.0/0; description=REST from clients
    security-group-rule/lb/in/icmp/3-4/0.0.0.0/0 | ~-sgr-lb-in-icmp-3-4-0.0.0.0-0 | group=security-group/lb; packets=in/icmp/3-4; peer=0.0.0.0/0; description=packets too large for their way
    security-group-rule/nodes/out/all/0.0.0.0/0 | ~-sgr-nodes-out-all-0.0.0.0-0 | group=security-group/nodes; packets=out/all; peer=0.0.0.0/0; description=everything out
    security-group-rule/lb/out/all/0.0.0.0/0 | ~-sgr-lb-out-all-0.0.0.0-0 | group=security-group/lb; packets=out/all; peer=0.0.0.0/0; description=everything out
    security-group-rule/monitoring/out/all/0.0.0.0/0 | ~-sgr-monitoring-out-all-0.0.0.0-0 | group=security-group/monitoring; packets=out/all; peer=0.0.0.0/0; description=everything out
    ");
    insta::assert_snapshot!(format_resources(&[NetworkAcl, NetworkAclEntry, NetworkAclAssociation]), @r"
    network-acl/private | ~-acl-private | vpc=vpc/main
    network-acl-entry/private/in/200 | ~-acle-private-in-200 | acl=network-acl/private; number=200; direction=in; action=allow; protocol=6; ports=8080; cidr=10.0.0.0/16
    network-acl-entry/private/in/210 | ~-acle-private-in-210 | acl=network-acl/private; number=210; direction=in; action=allow; protocol=6; ports=7946; cidr=10.0.0.0/16
    network-acl-entry/private/in/220 | ~-acle-private-in-220 | acl=network-acl/private; number=220; direction=in; action=allow; protocol=17; ports=7947; cidr=10.0.0.0/16
    network-acl-entry/private/in/230 | ~-acle-private-in-230 | acl=network-acl/private; number=230; direction=in; action=allow; protocol=6; ports=9090; cidr=10.0.0.0/16
    network-acl-entry/private/in/240 | ~-acle-private-in-240 | acl=network-acl/private; number=240; direction=in; action=allow; protocol=6; ports=9100; cidr=10.0.0.0/16
    network-acl-entry/private/in/400 | ~-acle-private-in-400 | acl=network-acl/private; number=400; direction=in; action=allow; protocol=6; ports=32768-60999; cidr=0.0.0.0/0
    network-acl-entry/private/in/410 | ~-acle-private-in-410 | acl=network-acl/private; number=410; direction=in; action=allow; protocol=17; ports=32768-60999; cidr=0.0.0.0/0
    network-acl-entry/private/out/220 | ~-acle-private-out-220 | acl=network-acl/private; number=220; direction=out; action=allow; protocol=17; ports=7947; cidr=10.0.0.0/16
    network-acl-entry/private/out/400 | ~-acle-private-out-400 | acl=network-acl/private; number=400; direction=out; action=allow; protocol=6; ports=1024-65535; cidr=10.0.0.0/16
    network-acl-entry/private/out/300 | ~-acle-private-out-300 | acl=network-acl/private; number=300; direction=out; action=allow; protocol=6; ports=443; cidr=0.0.0.0/0
    network-acl-entry/private/out/310 | ~-acle-private-out-310 | acl=network-acl/private; number=310; direction=out; action=allow; protocol=17; ports=123; cidr=0.0.0.0/0
    network-acl-entry/private/out/320 | ~-acle-private-out-320 | acl=network-acl/private; number=320; direction=out; action=allow; protocol=17; ports=53; cidr=0.0.0.0/0
    network-acl-entry/private/out/330 | ~-acle-private-out-330 | acl=network-acl/private; number=330; direction=out; action=allow; protocol=6; ports=53; cidr=0.0.0.0/0
    network-acl-entry/private/in/420 | ~-acle-private-in-420 | acl=network-acl/private; number=420; direction=in; action=allow; protocol=1; ports=3-4; cidr=0.0.0.0/0
    network-acl-entry/private/out/420 | ~-acle-private-out-420 | acl=network-acl/private; number=420; direction=out; action=allow; protocol=1; ports=3-4; cidr=0.0.0.0/0
    network-acl-association/private-us-east-1a | ~-aclassoc-private-us-east-1a | subnet=subnet/private-us-east-1a; acl=network-acl/private
    network-acl-association/private-us-east-1b | ~-aclassoc-private-us-east-1b | subnet=subnet/private-us-east-1b; acl=network-acl/private
    network-acl-association/private-us-east-1c | ~-aclassoc-private-us-east-1c | subnet=subnet/private-us-east-1c; acl=network-acl/private
    network-acl/public | ~-acl-public | vpc=vpc/main
    network-acl-entry/public/in/100 | ~-acle-public-in-100 | acl=network-acl/public; number=100; direction=in; action=allow; protocol=6; ports=8080; cidr=0.0.0.0/0
    network-acl-entry/public/in/400 | ~-acle-public-in-400 | acl=network-acl/public; number=400; direction=in; action=allow; protocol=6; ports=1024-65535; cidr=0.0.0.0/0
    network-acl-entry/public/in/410 | ~-acle-public-in-410 | acl=network-acl/public; number=410; direction=in; action=allow; protocol=17; ports=1024-65535; cidr=0.0.0.0/0
    network-acl-entry/public/out/400 | ~-acle-public-out-400 | acl=network-acl/public; number=400; direction=out; action=allow; protocol=6; ports=1024-65535; cidr=0.0.0.0/0
    network-acl-entry/public/out/410 | ~-acle-public-out-410 | acl=network-acl/public; number=410; direction=out; action=allow; protocol=17; ports=1024-65535; cidr=10.0.0.0/16
    network-acl-entry/public/in/300 | ~-acle-public-in-300 | acl=network-acl/public; number=300; direction=in; action=allow; protocol=6; ports=443; cidr=10.0.0.0/16
    network-acl-entry/public/in/310 | ~-acle-public-in-310 | acl=network-acl/public; number=310; direction=in; action=allow; protocol=17; ports=123; cidr=10.0.0.0/16
    network-acl-entry/public/in/320 | ~-acle-public-in-320 | acl=network-acl/public; number=320; direction=in; action=allow; protocol=17; ports=53; cidr=10.0.0.0/16
    network-acl-entry/public/in/330 | ~-acle-public-in-330 | acl=network-acl/public; number=330; direction=in; action=allow; protocol=6; ports=53; cidr=10.0.0.0/16
    network-acl-entry/public/out/300 | ~-acle-public-out-300 | acl=network-acl/public; number=300; direction=out; action=allow; protocol=6; ports=443; cidr=0.0.0.0/0
    network-acl-entry/public/out/310 | ~-acle-public-out-310 | acl=network-acl/public; number=310; direction=out; action=allow; protocol=17; ports=123; cidr=0.0.0.0/0
    network-acl-entry/public/out/320 | ~-acle-public-out-320 | acl=network-acl/public; number=320; direction=out; action=allow; protocol=17; ports=53; cidr=0.0.0.0/0
    network-acl-entry/public/out/330 | ~-acle-public-out-330 | acl=network-acl/public; number=330; direction=out; action=allow; protocol=6; ports=53; cidr=0.0.0.0/0
    network-acl-entry/public/in/420 | ~-acle-public-in-420 | acl=network-acl/public; number=420; direction=in; action=allow; protocol=1; ports=3-4; cidr=0.0.0.0/0
    network-acl-entry/public/out/420 | ~-acle-public-out-420 | acl=network-acl/public; number=420; direction=out; action=allow; protocol=1; ports=3-4; cidr=0.0.0.0/0
    network-acl-association/public-us-east-1a | ~-aclassoc-public-us-east-1a | subnet=subnet/public-us-east-1a; acl=network-acl/public
    network-acl-association/public-us-east-1b | ~-aclassoc-public-us-east-1b | subnet=subnet/public-us-east-1b; acl=network-acl/public
    network-acl-association/public-us-east-1c | ~-aclassoc-public-us-east-1c | subnet=subnet/public-us-east-1c; acl=network-acl/public
    ");
}

#[test]
fn group_names_match_desired_groups() {
    let desired = build_resources(|_| {});
    let own = |resource: &&DesiredResource| matches!(&resource.spec, Spec::SecurityGroup(group) if !group.default);
    let names: BTreeSet<&str> = desired.iter().filter(own).map(|resource| resource.name.as_str()).collect();
    assert_eq!(names, group_names("kvstore-dev").iter().map(String::as_str).collect());
}

#[test]
fn reference_services_and_instances_match_snapshot() {
    use Kind::*;
    insta::assert_snapshot!(format_resources(&[LogGroup, FlowLog, InstanceProfile, Bucket, Object, Parameter]), @r"
    log-group/flow-logs | ~-lg-flow-logs | retention days=30
    flow-log/flow-logs | ~-fl-vpc | vpc=vpc/main; log group=log-group/flow-logs; role=role/flow-logs; traffic=ALL; aggregation seconds=60
    instance-profile/nodes | ~-profile-nodes-us-east-1 | role=role/nodes
    bucket/artifacts | ~-artifacts-123456789012-us-east-1 | versioned=yes; encrypted=yes; private=yes; backup days=unknown
    object/artifacts/kvnode/abababababababababababababababababababababababababababababababab/kvnode | kvnode/abababababababababababababababababababababababababababababababab/kvnode | bucket=bucket/artifacts; path=kvnode/abababababababababababababababababababababababababababa…; sha256=abababababababababababababababababababababababababababababab…
    object/artifacts/kvnode/SCRIPT/machine.sh | kvnode/SCRIPT/machine.sh | bucket=bucket/artifacts; path=kvnode/SCRIPT/machine.sh; sha256=SCRIPT
    parameter/ca.pem | /~/ca.pem | secure=no
    parameter/gossip-keyring | /~/gossip-keyring | secure=yes
    parameter/tokens | /~/tokens | secure=yes
    parameter/nodes/a1/certificate.pem | /~/nodes/a1/certificate.pem | secure=no
    parameter/nodes/a1/key.pem | /~/nodes/a1/key.pem | secure=yes
    parameter/nodes/b1/certificate.pem | /~/nodes/b1/certificate.pem | secure=no
    parameter/nodes/b1/key.pem | /~/nodes/b1/key.pem | secure=yes
    parameter/nodes/c1/certificate.pem | /~/nodes/c1/certificate.pem | secure=no
    parameter/nodes/c1/key.pem | /~/nodes/c1/key.pem | secure=yes
    ");
    insta::assert_snapshot!(format_resources(&[Certificate, TargetGroup, LoadBalancer, Listener, ListenerRule]), @r"
    target-group/nodes | ~-tg-nodes | vpc=vpc/main; protocol=HTTPS; port=8080; health probe=HTTPS traffic-port 200; health path=/readyz; health interval=10; health timeout=5; healthy after=2; unhealthy after=2; deregistration delay=35
    certificate/lb | ~-cert-lb | domain=*.us-east-1.elb.amazonaws.com; ends soon=no; validation record=none
    load-balancer/main | ~-alb | internet facing=yes; subnets=subnet/public-us-east-1a, subnet/public-us-east-1b, subnet/…; groups=security-group/lb; drop invalid headers=yes; idle timeout=60; alias=none
    listener/main/8080 | ~-listener-main-8080 | load balancer=load-balancer/main; port=8080; protocol=HTTPS; tls policy=ELBSecurityPolicy-TLS13-1-2-2021-06; certificate=certificate/lb; default status=404
    listener-rule/main/8080/1 | ~-rule-main-8080-1 | listener=listener/main/8080; priority=1; paths=/v1/batch, /v1/kv*, /v1/terraform/*; target group=target-group/nodes
    ");
    insta::assert_snapshot!(format_resources(&[Volume, VolumeAttachment, TargetRegistration]), @r"
    volume/a1 | ~-vol-a1 | zone=us-east-1a; size in GiB=100; type=gp3; encrypted=yes; key=unknown
    volume-attachment/a1 | ~-attachment-a1 | volume=volume/a1; instance=instance/a1; device=/dev/sdf
    target-registration/nodes/a1/8080 | ~-target-nodes-a1-8080 | target group=target-group/nodes; instance=instance/a1; port=8080
    volume/b1 | ~-vol-b1 | zone=us-east-1b; size in GiB=100; type=gp3; encrypted=yes; key=unknown
    volume-attachment/b1 | ~-attachment-b1 | volume=volume/b1; instance=instance/b1; device=/dev/sdf
    target-registration/nodes/b1/8080 | ~-target-nodes-b1-8080 | target group=target-group/nodes; instance=instance/b1; port=8080
    volume/c1 | ~-vol-c1 | zone=us-east-1c; size in GiB=100; type=gp3; encrypted=yes; key=unknown
    volume-attachment/c1 | ~-attachment-c1 | volume=volume/c1; instance=instance/c1; device=/dev/sdf
    target-registration/nodes/c1/8080 | ~-target-nodes-c1-8080 | target group=target-group/nodes; instance=instance/c1; port=8080
    ");
}

#[test]
fn instance_is_private_and_has_user_data() {
    let desired = build_resources(|_| {});
    let instance = desired.iter().find(|one| one.key == ResourceKey::new(Kind::Instance, "a1")).expect("there");
    let Spec::Instance(spec) = &instance.spec else { panic!("an instance") };
    assert_eq!((spec.address.to_string().as_str(), spec.public_address), ("10.0.0.11", false));
    assert!(spec.metadata_tokens_required && spec.running);
    let node = network(|_| {}).nodes()[0].clone();
    assert_eq!(spec.user_data, crate::user_data::render(&network(|_| {}), &node, &inputs()));
    assert_eq!(spec.user_data_digest.len(), 16);
    let reported = BootSettings { api: 8080, peer: 7946, gossip: 7947, replicas: 3, partitions: 256 };
    assert_eq!(spec.started_with, Some(reported));
    let needs: Vec<String> = instance.dependencies().map(|key| key.to_string()).collect();
    insta::assert_snapshot!(mask_script_digest(&needs.join("\n")), @r"
    subnet/private-us-east-1a
    security-group/monitoring
    security-group/nodes
    instance-profile/nodes
    object/artifacts/kvnode/abababababababababababababababababababababababababababababababab/kvnode
    object/artifacts/kvnode/SCRIPT/machine.sh
    gateway-endpoint/s3
    security-group-rule/nodes/in/tcp/8080/10.0.0.0/16
    security-group-rule/nodes/in/tcp/7946/nodes
    security-group-rule/nodes/in/udp/7947/nodes
    security-group-rule/nodes/out/all/0.0.0.0/0
    security-group-rule/monitoring/in/tcp/9090/10.0.0.0/16
    security-group-rule/monitoring/in/tcp/9100/10.0.0.0/16
    security-group-rule/monitoring/out/all/0.0.0.0/0
    route/private-us-east-1a/0.0.0.0/0
    route-table-association/private-us-east-1a
    route/public/0.0.0.0/0
    route-table-association/public-us-east-1a
    network-acl-association/private-us-east-1a
    network-acl-association/public-us-east-1a
    parameter/ca.pem
    parameter/gossip-keyring
    parameter/tokens
    parameter/nodes/a1/certificate.pem
    parameter/nodes/a1/key.pem
    role/nodes
    ");
}

#[test]
fn policies_grant_least_privilege() {
    let desired = build_resources(|_| {});
    let mut lines = Vec::new();
    for resource in &desired {
        let Spec::Role(role) = &resource.spec else { continue };
        assert!(role.managed_policies.is_empty(), "the cloud's own policies allow more than is needed");
        lines.push(format!("{} trust {}", resource.name, role.trust));
        lines.extend(role.policies.iter().map(|(name, policy)| format!("{} {name} {policy}", resource.name)));
    }
    insta::assert_snapshot!(lines.join("\n"), @r#"
    kvstore-dev-role-flow-logs-us-east-1 trust {"Statement":[{"Action":"sts:AssumeRole","Condition":{"ArnLike":{"aws:SourceArn":"arn:aws:ec2:us-east-1:123456789012:vpc-flow-log/*"},"StringEquals":{"aws:SourceAccount":"123456789012"}},"Effect":"Allow","Principal":{"Service":"vpc-flow-logs.amazonaws.com"}}],"Version":"2012-10-17"}
    kvstore-dev-role-flow-logs-us-east-1 write-flow-logs {"Statement":[{"Action":["logs:CreateLogStream","logs:DescribeLogStreams","logs:PutLogEvents"],"Effect":"Allow","Resource":["arn:aws:logs:us-east-1:123456789012:log-group:kvstore-dev-lg-flow-logs","arn:aws:logs:us-east-1:123456789012:log-group:kvstore-dev-lg-flow-logs:*"]},{"Action":["logs:DescribeLogGroups"],"Effect":"Allow","Resource":["arn:aws:logs:us-east-1:123456789012:log-group:*"]}],"Version":"2012-10-17"}
    kvstore-dev-role-nodes-us-east-1 trust {"Statement":[{"Action":"sts:AssumeRole","Effect":"Allow","Principal":{"Service":"ec2.amazonaws.com"}}],"Version":"2012-10-17"}
    kvstore-dev-role-nodes-us-east-1 format-volume {"Statement":[{"Action":["ec2:DescribeVolumes"],"Effect":"Allow","Resource":["*"]},{"Action":["ec2:DeleteTags"],"Condition":{"ForAllValues:StringEquals":{"aws:TagKeys":"kvstore:format"},"Null":{"aws:TagKeys":"false"},"StringEquals":{"aws:ResourceTag/kvstore:cluster":"kvstore-dev"}},"Effect":"Allow","Resource":["arn:aws:ec2:us-east-1:123456789012:volume/*"]}],"Version":"2012-10-17"}
    kvstore-dev-role-nodes-us-east-1 read-artifacts {"Statement":[{"Action":["s3:GetObject"],"Effect":"Allow","Resource":["arn:aws:s3:::kvstore-dev-artifacts-123456789012-us-east-1/kvnode/*"]}],"Version":"2012-10-17"}
    kvstore-dev-role-nodes-us-east-1 read-secrets {"Statement":[{"Action":["ssm:GetParameter","ssm:GetParameters"],"Effect":"Allow","Resource":["arn:aws:ssm:us-east-1:123456789012:parameter/kvstore-dev/ca.pem","arn:aws:ssm:us-east-1:123456789012:parameter/kvstore-dev/gossip-keyring","arn:aws:ssm:us-east-1:123456789012:parameter/kvstore-dev/nodes/*/certificate.pem","arn:aws:ssm:us-east-1:123456789012:parameter/kvstore-dev/tokens*"]},{"Action":["ssm:GetParameter","ssm:GetParameters"],"Condition":{"StringEquals":{"aws:ResourceTag/kvstore:address":"${aws:Ec2InstanceSourcePrivateIPv4}"}},"Effect":"Allow","Resource":["arn:aws:ssm:us-east-1:123456789012:parameter/kvstore-dev/nodes/*/key.pem"]}],"Version":"2012-10-17"}
    kvstore-dev-role-nodes-us-east-1 take-commands {"Statement":[{"Action":["ec2messages:AcknowledgeMessage","ec2messages:DeleteMessage","ec2messages:FailMessage","ec2messages:GetEndpoint","ec2messages:GetMessages","ec2messages:SendReply","ssm:DescribeAssociation","ssm:DescribeDocument","ssm:GetDocument","ssm:ListAssociations","ssm:ListInstanceAssociations","ssm:UpdateAssociationStatus","ssm:UpdateInstanceAssociationStatus","ssm:UpdateInstanceInformation","ssmmessages:CreateControlChannel","ssmmessages:CreateDataChannel","ssmmessages:OpenControlChannel","ssmmessages:OpenDataChannel"],"Effect":"Allow","Resource":["*"]}],"Version":"2012-10-17"}
    "#);
}

#[test]
fn existing_certificate_is_used_instead_of_created() {
    let arn = "arn:aws:acm:us-east-1:123456789012:certificate/x";
    let desired = build_resources(|draft| draft.certificate = Some(arn.to_owned()));
    assert!(desired.iter().all(|resource| resource.key.kind != Kind::Certificate));
    let used = desired.iter().find_map(|resource| match &resource.spec {
        Spec::Listener(listener) => Some(&listener.certificate),
        _ => None,
    });
    assert_eq!(used, Some(&Reference::Id(arn.to_owned())));
}

#[test]
fn a_cluster_of_one_zone_has_no_load_balancer() {
    let desired = build_resources(|draft| {
        draft.zones.truncate(1);
        draft.zones[0].nodes = 3;
        draft.accept_zone_outage = true;
    });
    let kinds: BTreeSet<Kind> = desired.iter().map(|resource| resource.key.kind).collect();
    let missing: Vec<String> = Kind::ALL
        .into_iter()
        .filter(|kind| !kinds.contains(kind) && !matches!(kind, Kind::InterfaceEndpoint | Kind::Topic | Kind::Alarm))
        .map(|kind| kind.to_string())
        .collect();
    let balancer = ["certificate", "target-group", "load-balancer", "listener", "listener-rule", "target-registration"];
    assert_eq!(missing, balancer);
}

#[test]
fn names_follow_aws_partition() {
    let desired = build_resources(|draft| *draft = NetworkSpec::for_region("cn-north-1"));
    let text = format!("{desired:?}");
    for expected in ["\"com.amazonaws.cn-north-1.s3", "arn:aws-cn:s3:::", "*.cn-north-1.elb.amazonaws.com.cn"] {
        assert!(text.contains(expected), "{expected}");
    }
    assert!(!text.contains("arn:aws:"));
    let sovereign = format!("{:?}", build_resources(|draft| *draft = NetworkSpec::for_region("eusc-de-east-1")));
    assert!(sovereign.contains("arn:aws-eusc:s3:::") && !sovereign.contains("arn:aws:"));
}

/// Returns whether an ACL allows a packet. The matching entry with the lowest number decides, as in AWS.
fn acl_allows(
    desired: &[DesiredResource],
    acl: &str,
    direction: Direction,
    protocol: &str,
    port: i32,
    other: &str,
) -> bool {
    let other: std::net::Ipv4Addr = other.parse().expect("an address");
    let mut entries: Vec<&NetworkAclEntry> = desired
        .iter()
        .filter_map(|resource| match &resource.spec {
            Spec::NetworkAclEntry(entry) => Some(entry),
            _ => None,
        })
        .filter(|entry| entry.acl == ResourceKey::new(Kind::NetworkAcl, acl).into() && entry.direction == direction)
        .collect();
    entries.sort_by_key(|entry| entry.number);
    let matches = |entry: &&&NetworkAclEntry| {
        let cidr: ipnet::Ipv4Net = entry.cidr.parse().expect("a block");
        let ports = entry.ports.expect("TCP and UDP entries have ports");
        entry.protocol == protocol && ports.from <= port && port <= ports.to && cidr.contains(&other)
    };
    entries.iter().find(matches).is_some_and(|entry| entry.allow)
}

#[test]
fn acls_allow_intended_traffic_and_replies() {
    use Direction::{In, Out};
    let desired = build_resources(|draft| {
        draft.client_cidrs = vec!["203.0.113.0/24".to_owned()];
        draft.rules = vec![RuleSpec {
            group: "nodes".to_owned(),
            direction: "in".to_owned(),
            protocol: "tcp".to_owned(),
            ports: "22".to_owned(),
            peer: "192.168.0.0/24".to_owned(),
            description: "from the office".to_owned(),
        }];
    });
    let (world, client, node, lb, office) = ("198.51.100.7", "203.0.113.7", "10.0.32.11", "10.0.96.20", "192.168.0.7");
    for (acl, direction, protocol, port, other, expected) in [
        // A client's request, to the load balancer, on to a node, and all the way back.
        ("public", In, "6", 8080, client, true),
        ("public", Out, "6", 8080, node, true),
        ("private", In, "6", 8080, lb, true),
        ("private", Out, "6", 1025, lb, true),
        ("public", In, "6", 1025, node, true),
        ("public", Out, "6", 50000, client, true),
        // Traffic between nodes in different zones.
        ("private", In, "6", 7946, node, true),
        ("private", Out, "6", 7946, node, true),
        ("private", In, "17", 7947, node, true),
        ("private", Out, "17", 7947, node, true),
        ("private", In, "6", 50000, node, true),
        // AWS API calls through the NAT gateway, and their responses.
        ("private", Out, "6", 443, world, true),
        ("public", In, "6", 443, node, true),
        ("public", Out, "6", 443, world, true),
        ("public", In, "6", 1025, world, true),
        ("public", Out, "6", 40000, node, true),
        ("private", In, "6", 40000, world, true),
        // NTP and DNS on the same path.
        ("private", Out, "17", 123, world, true),
        ("public", In, "17", 53, node, true),
        ("public", Out, "17", 123, world, true),
        ("public", In, "17", 1025, world, true),
        ("public", Out, "17", 40000, node, true),
        ("private", In, "17", 40000, world, true),
        // An extra rule and its replies.
        ("private", In, "6", 22, office, true),
        ("private", Out, "6", 50000, office, true),
        // No node port is open to the internet, regardless of the security groups.
        ("private", In, "6", 8080, world, false),
        ("private", In, "6", 7946, world, false),
        ("private", In, "17", 7947, world, false),
        ("private", In, "6", 9100, world, false),
        ("private", In, "6", 22, world, false),
        ("private", Out, "6", 25, world, false),
        ("public", In, "6", 22, world, false),
        ("public", In, "6", 443, world, false),
        ("public", Out, "17", 40000, world, false),
    ] {
        let passed = acl_allows(&desired, acl, direction, protocol, port, other);
        assert_eq!(passed, expected, "{acl} {direction:?} {protocol}/{port} {other}");
    }
}

#[test]
fn acls_stay_within_entry_quota() {
    let desired = build_resources(|draft| {
        draft.client_cidrs = (0..6).map(|index| format!("203.0.{index}.0/24")).collect();
        let rule = |index: u16| RuleSpec {
            group: "lb".to_owned(),
            direction: "in".to_owned(),
            protocol: "udp".to_owned(),
            ports: (500 + index).to_string(),
            peer: "198.51.100.0/24".to_owned(),
            description: "more".to_owned(),
        };
        draft.rules = (0..7).map(rule).collect();
    });
    let mut counts: BTreeMap<(Reference, Direction), usize> = BTreeMap::new();
    for resource in &desired {
        if let Spec::NetworkAclEntry(entry) = &resource.spec {
            *counts.entry((entry.acl.clone(), entry.direction)).or_default() += 1;
        }
    }
    // The default quota is 20 entries, including the implicit final deny.
    assert_eq!(counts.values().max(), Some(&19));
}

fn check_invariants(desired: &[DesiredResource]) -> Result<(), TestCaseError> {
    let keys: BTreeSet<&ResourceKey> = desired.iter().map(|resource| &resource.key).collect();
    prop_assert_eq!(keys.len(), desired.len(), "keys are unique");
    let names: BTreeSet<(Kind, &str)> = desired.iter().map(|one| (one.key.kind, one.name.as_str())).collect();
    prop_assert_eq!(names.len(), desired.len(), "names are unique");
    for resource in desired {
        check_resource(resource)?;
        for needed in resource.dependencies() {
            prop_assert!(keys.contains(&needed), "{} needs {}", resource.key, needed);
        }
    }
    // The dependencies are acyclic if a topological order exists.
    let mut done: BTreeSet<&ResourceKey> = BTreeSet::new();
    while done.len() < desired.len() {
        let ready =
            |one: &&DesiredResource| !done.contains(&one.key) && one.dependencies().all(|key| done.contains(&key));
        let ready: Vec<&ResourceKey> = desired.iter().filter(ready).map(|one| &one.key).collect();
        prop_assert!(!ready.is_empty(), "a cycle among what is left");
        done.extend(ready);
    }
    Ok(())
}

fn check_resource(resource: &DesiredResource) -> Result<(), TestCaseError> {
    let DesiredResource { key, name, tags, spec, .. } = resource;
    prop_assert_eq!(key.kind, spec.kind());
    match key.kind.identity() {
        IdentifiedBy::Content => prop_assert_eq!(spec.derived_role(), Some(key.role.clone())),
        IdentifiedBy::Tag | IdentifiedBy::Name => prop_assert_eq!(spec.derived_role(), None),
    }
    if key.kind.takes_tags() {
        let expected = ["Environment", "ManagedBy", "Name", "Project", "Region", CLUSTER_TAG, ROLE_TAG];
        // Only private keys carry the address of the instance that may read them.
        prop_assert_eq!(tags.contains_key(ADDRESS_TAG), key.role.ends_with("/key.pem"));
        let common = tags.keys().map(String::as_str).filter(|tag| *tag != ADDRESS_TAG);
        prop_assert_eq!(common.collect::<Vec<_>>(), expected);
        prop_assert_eq!((&tags["Name"], &tags[ROLE_TAG], tags["ManagedBy"].as_str()), (name, &key.role, "kvctl"));
        let legal = |one: char| one.is_ascii_alphanumeric() || " +-=._:/@".contains(one);
        prop_assert!(tags.values().all(|value| value.len() <= 256 && value.chars().all(legal)), "{:?}", tags);
    } else {
        prop_assert!(tags.is_empty());
    }
    let (longest, start) = match key.kind {
        Kind::LoadBalancer | Kind::TargetGroup => (32, "kvstore-dev-"),
        Kind::Bucket => (63, "kvstore-dev-"),
        Kind::Role => (64, "kvstore-dev-"),
        Kind::Parameter => (1011, "/kvstore-dev/"),
        Kind::Object => (1024, "kvnode/"),
        _ => (255, "kvstore-dev-"),
    };
    prop_assert!(name.len() <= longest && name.starts_with(start), "{}", name);
    Ok(())
}

#[test]
fn reference_resources_meet_invariants() {
    check_invariants(&build_resources(|_| {})).expect("holds");
}

#[test]
fn large_cluster_resources_meet_invariants() {
    let desired = build_resources(|draft| draft.zones.iter_mut().for_each(|zone| zone.nodes = 100));
    assert_eq!(desired.iter().filter(|one| one.key.kind == Kind::Instance).count(), 300);
    check_invariants(&desired).expect("holds");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn random_network_resources_meet_invariants(draft in crate::network::tests::arbitrary_specs()) {
        check_invariants(&resources(&Network::parse(draft).expect("valid by construction"), &inputs()))?;
    }
}
