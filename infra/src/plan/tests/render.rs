//! Snapshots of rendered plans.

use super::cloud_model::CloudModel;
use super::mutate::add_owned;
use super::{build_desired_resources, mask_ids, two_zone_spec};
use crate::observed::{ResourceStatus, UnreadableKinds};
use crate::plan::Plan;
use crate::resource::{Kind, Spec, Volume};

fn render_plan(plan: &Plan) -> String {
    mask_ids(&format!("{}\n{}", plan.verdict(), plan.listing()))
}

#[test]
fn an_empty_plan_is_one_line() {
    let desired = build_desired_resources(two_zone_spec());
    let world = CloudModel::of(&desired);
    insta::assert_snapshot!(render_plan(&Plan::between(&desired, &world.observed)), @"NO CHANGES  kvstore-dev: 99 resources are up to date");
}

#[test]
fn initial_plan_lists_creations() {
    let mut desired = build_desired_resources(two_zone_spec());
    let shown =
        |kind| matches!(kind, Kind::Vpc | Kind::InternetGateway | Kind::Subnet | Kind::ElasticIp | Kind::NatGateway);
    desired.retain(|resource| shown(resource.key.kind));
    insta::assert_snapshot!(render_plan(&Plan::between(&desired, &CloudModel::empty().observed)), @r"
    CHANGES  kvstore-dev: 10 to create
      create  vpc               kvstore-dev-vpc                        10.0.0.0/16
      create  internet gateway  kvstore-dev-igw
      create  subnet            kvstore-dev-subnet-private-us-east-1a  10.0.0.0/18 in us-east-1a
      create  subnet            kvstore-dev-subnet-private-us-east-1b  10.0.64.0/18 in us-east-1b
      create  subnet            kvstore-dev-subnet-public-us-east-1a   10.0.128.0/18 in us-east-1a
      create  subnet            kvstore-dev-subnet-public-us-east-1b   10.0.192.0/18 in us-east-1b
      create  elastic ip        kvstore-dev-eip-us-east-1a
      create  elastic ip        kvstore-dev-eip-us-east-1b
      create  nat gateway       kvstore-dev-nat-us-east-1a             in subnet/public-us-east-1a, with elastic-ip/us-east-1a
      create  nat gateway       kvstore-dev-nat-us-east-1b             in subnet/public-us-east-1b, with elastic-ip/us-east-1b
    ");
}

#[test]
fn changes_risks_and_notes_are_reported() {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    let volume = Volume {
        zone: "us-east-1a".to_owned(),
        gib: 1,
        volume_type: "gp3".to_owned(),
        encrypted: true,
        kms_key: None,
        recorded_id: None,
        is_restored: false,
    };
    let _id = add_owned(&mut world, Spec::Volume(volume), "z9");
    for found in &mut world.observed.found {
        match &mut found.spec {
            Spec::Vpc(_) => drop(found.tags.insert("Environment".to_owned(), "prod".to_owned())),
            Spec::NatGateway(_) => {
                found.condition = ResourceStatus::Failed { reason: "Gateway.NotAttached".to_owned() }
            }
            Spec::Role(role) => role.trust = "x".repeat(100),
            Spec::LoadBalancer(_) => found.condition = ResourceStatus::Pending { state: "provisioning".to_owned() },
            Spec::NetworkAclEntry(entry) if entry.number == 400 => entry.number = 401,
            _ => {}
        }
    }
    insta::assert_snapshot!(render_plan(&Plan::between(&desired, &world.observed)), @r#"
    CHANGES  kvstore-dev: 4 to create, 5 to change, 4 to delete, 2 to replace, 1 to wait for
      change  vpc                kvstore-dev-vpc                                 vpc-N
                tag Environment: prod -> dev
      create  network acl entry  kvstore-dev-acle-private-in-400                 allow tcp 32768-N 0.0.0.0/0
      create  network acl entry  kvstore-dev-acle-private-out-400                allow tcp 1024-N 10.0.0.0/16
      create  network acl entry  kvstore-dev-acle-public-in-400                  allow tcp 1024-N 0.0.0.0/0
      create  network acl entry  kvstore-dev-acle-public-out-400                 allow tcp 1024-N 0.0.0.0/0
      change  role               kvstore-dev-role-flow-logs-us-east-1
                trust: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx… -> {"Statement":[{"Action":"sts:AssumeRole","Condition":{"ArnL…
      change  role               kvstore-dev-role-nodes-us-east-1
                trust: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx… -> {"Statement":[{"Action":"sts:AssumeRole","Effect":"Allow","…
      await   load balancer      kvstore-dev-alb                                 it is not ready yet (provisioning)
      delete  network acl entry  kvstore-dev-acle-private-in-400                 network-acl-entry-N; not part of the cluster  (DISRUPTIVE)
      delete  network acl entry  kvstore-dev-acle-private-out-400                network-acl-entry-N; not part of the cluster  (DISRUPTIVE)
      delete  network acl entry  kvstore-dev-acle-public-in-400                  network-acl-entry-N; not part of the cluster  (DISRUPTIVE)
      delete  network acl entry  kvstore-dev-acle-public-out-400                 network-acl-entry-N; not part of the cluster  (DISRUPTIVE)
      delete  nat gateway        kvstore-dev-nat-us-east-1a                      nat-gateway-N; it failed: Gateway.NotAttached
      create  nat gateway        kvstore-dev-nat-us-east-1a                      in subnet/public-us-east-1a, with elastic-ip/us-east-1a; must be replaced
      change  route              kvstore-dev-route-private-us-east-1a-0.0.0.0-0  route-N  (DISRUPTIVE)
                target: nat-gateway-N -> nat-gateway/us-east-1a
      delete  nat gateway        kvstore-dev-nat-us-east-1b                      nat-gateway-N; it failed: Gateway.NotAttached
      create  nat gateway        kvstore-dev-nat-us-east-1b                      in subnet/public-us-east-1b, with elastic-ip/us-east-1b; must be replaced
      change  route              kvstore-dev-route-private-us-east-1b-0.0.0.0-0  route-N  (DISRUPTIVE)
                target: nat-gateway-N -> nat-gateway/us-east-1b
    note     volume volume-N: not part of the cluster; it is kept, because it may hold data
    "#);
}

#[test]
fn blocked_plan_lists_blockers_first() {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    world.observed.unseen.push(UnreadableKinds {
        kinds: vec![Kind::FlowLog, Kind::Vpc],
        action: "ec2:DescribeFlowLogs".to_owned(),
        reason: "you are not authorised".to_owned(),
        permission: true,
    });
    insta::assert_snapshot!(render_plan(&Plan::between(&desired, &world.observed)), @r"
    BLOCKED  kvstore-dev: the plan cannot be applied, for 1 reason
    blocked  cannot read flow logs, vpcs (ec2:DescribeFlowLogs): you are not authorised
    ");
}

#[test]
fn removal_plan_reports_retained_data() {
    let mut world = CloudModel::of(&build_desired_resources(two_zone_spec()));
    let few = |kind| matches!(kind, Kind::Vpc | Kind::Subnet | Kind::ElasticIp | Kind::NatGateway | Kind::Volume);
    world.observed.found.retain(|one| few(one.kind()));
    insta::assert_snapshot!(render_plan(&Plan::removal(&world.observed, true)), @r"
    CHANGES  kvstore-dev: 9 to delete
      delete  nat gateway  kvstore-dev-nat-us-east-1a             nat-gateway-N; the cluster is being removed  (DESTRUCTIVE)
      delete  nat gateway  kvstore-dev-nat-us-east-1b             nat-gateway-N; the cluster is being removed  (DESTRUCTIVE)
      delete  elastic ip   kvstore-dev-eip-us-east-1a             elastic-ip-N; the cluster is being removed  (DESTRUCTIVE)
      delete  elastic ip   kvstore-dev-eip-us-east-1b             elastic-ip-N; the cluster is being removed  (DESTRUCTIVE)
      delete  subnet       kvstore-dev-subnet-private-us-east-1a  subnet-N; the cluster is being removed  (DESTRUCTIVE)
      delete  subnet       kvstore-dev-subnet-private-us-east-1b  subnet-N; the cluster is being removed  (DESTRUCTIVE)
      delete  subnet       kvstore-dev-subnet-public-us-east-1a   subnet-N; the cluster is being removed  (DESTRUCTIVE)
      delete  subnet       kvstore-dev-subnet-public-us-east-1b   subnet-N; the cluster is being removed  (DESTRUCTIVE)
      delete  vpc          kvstore-dev-vpc                        vpc-N; the cluster is being removed  (DESTRUCTIVE)
    note     volume kvstore-dev-vol-a1: it is kept, because it holds data
    note     volume kvstore-dev-vol-b1: it is kept, because it holds data
    ");
}
