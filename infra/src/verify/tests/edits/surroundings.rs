//! Edits of what no plan contains: other target groups, bucket policies, state buckets and propagated routes.

use serde_json::json;

use crate::resource::{Kind, RouteTarget};
use crate::verify::snapshot::{BucketAccess, ForeignTargetGroup, Interface};
use crate::verify::tests::Edit;
use crate::verify::tests::fixture::VerifyFixture;

pub(in crate::verify::tests) const EDITS: &[(&str, Edit)] = &[
    ("foreign-target", register_foreign_target),
    ("bucket-policy", set_bucket_policy),
    ("state-bucket", |fixture, args| bucket(fixture, "state").blocks_public_access = Some(args[0] == "blocked")),
    ("route-propagate", propagate_route),
];

/// `BALANCER NODE|ADDRESS PORT`: adds a target to a target group of another load balancer.
fn register_foreign_target(fixture: &mut VerifyFixture, args: &[&str]) {
    let target = if args[1].contains('.') { args[1].to_owned() } else { fixture.id(Kind::Instance, args[1]) };
    let interface = Interface {
        id: format!("eni-{}", args[0]),
        subnet: fixture.id(Kind::Subnet, "public-us-east-1a"),
        addresses: vec!["10.0.96.99".parse().expect("an address")],
        public: None,
        groups: Vec::new(),
        instance: None,
        description: format!("ELB net/{}/1", args[0]),
        kind: "network_load_balancer".to_owned(),
    };
    let surroundings = &mut fixture.snapshot.surroundings;
    surroundings.interfaces.as_mut().expect("taken").push(interface);

    let groups = surroundings.target_groups.as_mut().expect("taken");
    if groups.is_empty() {
        let (arn, name) = ("arn:metrics".to_owned(), "metrics".to_owned());
        groups.push(ForeignTargetGroup { arn, name, balancers: Vec::new(), targets: Vec::new() });
    }
    groups[0].balancers = vec![args[0].to_owned()];
    groups[0].targets.push((target, args[2].parse().expect("a port")));
}

fn bucket<'a>(fixture: &'a mut VerifyFixture, role: &str) -> &'a mut BucketAccess {
    let buckets = fixture.snapshot.surroundings.buckets.as_mut().expect("taken");
    if buckets.iter().all(|bucket| bucket.role != role) {
        let (role, name) = (role.to_owned(), format!("kvstore-dev-{role}"));
        buckets.push(BucketAccess { role, name, policy: None, blocks_public_access: None });
    }
    buckets.iter_mut().find(|bucket| bucket.role == role).expect("added")
}

/// `ROLE ACCOUNT ACTION`: replaces a bucket's policy.
fn set_bucket_policy(fixture: &mut VerifyFixture, args: &[&str]) {
    let principal = json!({"AWS": format!("arn:aws:iam::{}:root", args[1])});
    let statement =
        json!({"Effect": "Allow", "Principal": principal, "Action": args[2], "Resource": "arn:aws:s3:::b/*"});
    bucket(fixture, args[0]).policy = Some(json!({"Statement": [statement]}).to_string());
}

/// `TABLE CIDR`: a VPN gateway propagates a route into a table.
fn propagate_route(fixture: &mut VerifyFixture, args: &[&str]) {
    let table = fixture.id(Kind::RouteTable, args[0]);
    let neighbours = fixture.snapshot.surroundings.neighbours.as_mut().expect("taken");
    neighbours.propagated.entry(table).or_default().insert(args[1].to_owned(), RouteTarget::propagated("vgw-1"));
}
