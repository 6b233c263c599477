//! Tests that the fake cloud enforces AWS's constraints and injects its faults.

use std::time::Duration;

use super::*;
use crate::provider::FailureClass;
use crate::resource::Spec;
use crate::resource::{CLUSTER_TAG, ElasticIp, InternetGateway, NatGateway, ROLE_TAG, ResourceKey, Subnet, Tags, Vpc};

fn resource(role: &str, spec: Spec) -> DesiredResource {
    let kind = spec.kind();
    let tags: Tags =
        [(CLUSTER_TAG, "c"), (ROLE_TAG, role)].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    DesiredResource {
        key: ResourceKey::new(kind, role),
        name: format!("c-{kind}-{role}"),
        tags,
        spec,
        needs: Vec::new(),
    }
}

fn vpc() -> DesiredResource {
    let cidr = "10.0.0.0/16".parse().expect("a network");
    resource("main", Spec::Vpc(Vpc { cidr, dns_support: true, dns_hostnames: true, other_blocks: [].into() }))
}

fn subnet() -> DesiredResource {
    let spec = Subnet {
        vpc: vpc().key.into(),
        cidr: "10.0.0.0/24".parse().expect("a network"),
        zone: "a".to_owned(),
        public_addresses: false,
        public_access_block: None,
    };
    resource("public-a", Spec::Subnet(spec))
}

fn address() -> DesiredResource {
    resource("a", Spec::ElasticIp(ElasticIp {}))
}

fn internet_gateway() -> DesiredResource {
    resource("main", Spec::InternetGateway(InternetGateway { vpc: Some(vpc().key.into()) }))
}

fn nat_gateway() -> DesiredResource {
    resource("a", Spec::NatGateway(NatGateway { subnet: subnet().key.into(), address: address().key.into() }))
}

/// Creates and configures `resources` in order in a new cloud.
fn create_cloud(resources: &[DesiredResource], faults: CloudFaults) -> (FakeCloudState, ResourceIds) {
    let mut world = FakeCloudState::new(1, faults);
    let mut ids = ResourceIds::new();
    for resource in resources {
        let id = world.create(resource, &ids, &resource.key.to_string()).expect("it can be made");
        ids.insert(resource.key.clone(), id.clone());
        world.configure(&id, resource, &ids).expect("it can be configured");
    }
    (world, ids)
}

fn failure_class<T>(response: Result<T, CloudFailure>) -> Option<FailureClass> {
    response.err().map(|failure| failure.class)
}

#[test]
fn refuses_to_delete_resources_in_use() {
    let (mut world, ids) =
        create_cloud(&[vpc(), internet_gateway(), subnet(), address(), nat_gateway()], CloudFaults::none());
    for held in [vpc(), internet_gateway(), subnet(), address()] {
        assert_eq!(
            failure_class(world.delete(held.key.kind, &ids[&held.key])),
            Some(FailureClass::InUse),
            "{}",
            held.key
        );
        assert!(!world.holders(held.key.kind, &ids[&held.key]).expect("no faults").is_empty(), "{}", held.key);
    }
    for free in [nat_gateway(), address(), subnet(), internet_gateway(), vpc()] {
        assert_eq!(failure_class(world.delete(free.key.kind, &ids[&free.key])), None, "{}", free.key);
    }
    assert_eq!(world.resources().count(), 0, "default groups go with their network");
}

#[test]
fn an_address_is_held_until_after_its_gateway_is_gone() {
    let (mut world, ids) =
        create_cloud(&[vpc(), internet_gateway(), subnet(), address(), nat_gateway()], CloudFaults::reliable());
    world.advance_to(Duration::from_secs(200));
    let (gateway, address) = (ids[&nat_gateway().key].clone(), ids[&address().key].clone());
    assert_eq!(failure_class(world.delete(Kind::NatGateway, &gateway)), None);
    assert!(matches!(world.condition(Kind::NatGateway, &gateway), Ok(ResourceStatus::Deleting { .. })));
    assert_eq!(failure_class(world.delete(Kind::ElasticIp, &address)), Some(FailureClass::InUse));
    world.advance_to(Duration::from_secs(400));
    assert_eq!(world.condition(Kind::NatGateway, &gateway), Ok(ResourceStatus::Gone));
    assert_eq!(failure_class(world.delete(Kind::ElasticIp, &address)), None);
}

#[test]
fn nat_without_internet_gateway_fails_after_delay() {
    let (mut world, ids) = create_cloud(&[vpc(), subnet(), address(), nat_gateway()], CloudFaults::reliable());
    let id = ids[&nat_gateway().key].clone();
    assert!(matches!(world.condition(Kind::NatGateway, &id), Ok(ResourceStatus::Pending { .. })));
    world.advance_to(Duration::from_secs(200));
    assert!(matches!(world.condition(Kind::NatGateway, &id), Ok(ResourceStatus::Failed { .. })));
}

#[test]
fn client_token_requires_same_parameters() {
    let (mut world, ids) =
        create_cloud(&[vpc(), internet_gateway(), subnet(), address(), nat_gateway()], CloudFaults::none());
    let token = nat_gateway().key.to_string();
    assert_eq!(world.create(&nat_gateway(), &ids, &token).as_ref(), Ok(&ids[&nat_gateway().key]));
    let mut other = nat_gateway();
    other.tags.insert("more".to_owned(), "tags".to_owned());
    assert_eq!(failure_class(world.create(&other, &ids, &token)), Some(FailureClass::Invalid));
    assert_eq!(
        failure_class(world.create(&nat_gateway(), &ids, "another")),
        Some(FailureClass::InUse),
        "the address is taken"
    );
}

#[test]
fn lost_response_creates_resource_but_lost_request_does_not() {
    for (faults, resource_count) in [
        (CloudFaults { lost_replies: 1000, ..CloudFaults::none() }, 1),
        (CloudFaults { lost_requests: 1000, ..CloudFaults::none() }, 0),
    ] {
        let mut world = FakeCloudState::new(1, faults);
        assert_eq!(failure_class(world.create(&address(), &ResourceIds::new(), "token")), Some(FailureClass::Unknown));
        assert_eq!(world.resources().count(), resource_count);
    }
}

#[test]
fn new_resources_are_eventually_visible() {
    let mut world = FakeCloudState::new(1, CloudFaults { invisible: Duration::from_secs(60), ..CloudFaults::none() });
    let id = world.create(&address(), &ResourceIds::new(), "token").expect("no faults");
    let seen = |world: &mut FakeCloudState| {
        (0..100).filter(|_| world.condition(Kind::ElasticIp, &id) == Ok(ResourceStatus::Ready)).count()
    };
    assert!((1..100).contains(&seen(&mut world)));
    world.advance_to(Duration::from_secs(61));
    assert_eq!(seen(&mut world), 100);
}

#[test]
fn same_seed_gives_same_cloud_state() {
    let faults = CloudFaults { lost_replies: 300, throttled: 300, ..CloudFaults::none() };
    let results = |seed| -> Vec<Option<FailureClass>> {
        let mut world = FakeCloudState::new(seed, faults.clone());
        (0..50).map(|_| failure_class(world.create(&address(), &ResourceIds::new(), "token"))).collect()
    };
    assert_eq!(results(1), results(1));
    assert_ne!(results(1), results(2));
}

#[test]
fn denied_kind_is_reported_as_unreadable() {
    let mut world =
        FakeCloudState::new(1, CloudFaults { denied: ["ec2:DescribeVpc".to_owned()].into(), ..CloudFaults::none() });
    let observed = world.observe("c", &[]).expect("it goes on without");
    assert_eq!(observed.unseen.iter().flat_map(|unseen| unseen.kinds.clone()).collect::<Vec<_>>(), [Kind::Vpc]);
}
