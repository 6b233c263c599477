//! Tests adoption in both directions, including refusals and resuming after an interruption.

use std::collections::BTreeMap;

use super::*;
use crate::network::NetworkSpec;
use crate::plan::tests::build_desired_resources;
use crate::plan::tests::cloud_model::CloudModel;
use crate::resource::MANAGED_BY;
use crate::terraform::terraform_addresses;

/// A simulated cluster and its Terraform state.
struct AdoptionFixture {
    desired: Vec<DesiredResource>,
    world: CloudModel,
    lists: AclAssociationIds,
    known: BTreeSet<String>,
    lock: Option<LockInfo>,
}

impl AdoptionFixture {
    /// Returns a complete cluster that kvctl manages.
    fn managed_by_kvctl() -> Self {
        let desired = build_desired_resources(NetworkSpec::default());
        let world = CloudModel::of(&desired);
        let subnets = world.observed.of(Kind::Subnet).map(|subnet| subnet.id.clone());
        let lists = subnets.map(|subnet| (subnet.clone(), format!("aclassoc-of-{subnet}"))).collect();
        Self { desired, world, lists, known: BTreeSet::new(), lock: None }
    }

    fn inputs(&self) -> AdoptionInputs<'_> {
        AdoptionInputs {
            desired: &self.desired,
            observed: &self.world.observed,
            lists: &self.lists,
            known: &self.known,
            lock: self.lock.as_ref(),
        }
    }

    /// Simulates Terraform importing and retagging `count` resources. A full run also adds the non-importable ones.
    fn simulate_imports(&mut self, count: usize) {
        let left = plan_move_to_terraform(&self.inputs()).expect("allowed");
        let wholly = count >= left.len();
        for one in left.into_iter().take(count) {
            let _new = self.known.insert(one.address);
            self.set_manager(&one.key, TERRAFORM);
        }
        if wholly {
            // kvctl retags the certificate, which stays outside the state.
            self.set_manager(&crate::terraform::certificate::key(), TERRAFORM);
            self.known.extend(self.desired.iter().flat_map(terraform_addresses).map(|place| place.address));
        }
    }

    fn set_manager(&mut self, key: &ResourceKey, manager: &str) {
        let ids: BTreeMap<ResourceKey, String> =
            Plan::between(&self.desired, &self.world.observed).ids.into_iter().collect();
        let found = self.world.get_mut(key.kind, &ids[key]);
        if let Some(tag) = found.tags.get_mut(MANAGED_BY) {
            manager.clone_into(tag);
        }
    }

    fn managers(&self) -> BTreeSet<&str> {
        self.world.observed.found.iter().filter_map(|one| one.tags.get(MANAGED_BY)).map(String::as_str).collect()
    }

    /// Returns the VPC's `ManagedBy` tag, from which kvctl decides whether Terraform may make changes.
    fn vpc_manager(&self) -> &str {
        let network = self.world.observed.of(Kind::Vpc).next().expect("a network");
        &network.tags[MANAGED_BY]
    }
}

#[test]
fn everything_is_imported_once_and_tagged() {
    let mut fixture = AdoptionFixture::managed_by_kvctl();
    fixture.simulate_imports(usize::MAX);
    assert_eq!(fixture.managers(), BTreeSet::from([TERRAFORM]));
    assert_eq!(plan_move_to_terraform(&fixture.inputs()), Ok(Vec::new()));
}

#[test]
fn interrupted_adoption_resumes_in_either_direction() {
    let whole = plan_move_to_terraform(&AdoptionFixture::managed_by_kvctl().inputs()).expect("allowed").len();
    for completed in [0, 1, 7, whole / 2, whole - 1, whole] {
        let mut fixture = AdoptionFixture::managed_by_kvctl();
        fixture.simulate_imports(completed);
        let left = plan_move_to_terraform(&fixture.inputs()).expect("allowed");
        assert_eq!(left.len(), whole - completed, "what is known is not imported again");
        fixture.simulate_imports(usize::MAX);
        assert_eq!(fixture.managers(), BTreeSet::from([TERRAFORM]), "after {completed}");

        let mut fixture = AdoptionFixture::managed_by_kvctl();
        fixture.simulate_imports(completed);
        finish_to_kvctl(&mut fixture);
    }
}

fn finish_to_kvctl(fixture: &mut AdoptionFixture) {
    for step in plan_move_to_kvctl(&fixture.inputs()).expect("allowed") {
        match step {
            Step::Tag { plan } => fixture.world.apply(&plan),
            Step::Forget { .. } => {
                assert_eq!(fixture.vpc_manager(), KVCTL, "Terraform forgets only what it does not write any more");
                fixture.known.clear();
            }
        }
    }
    assert_eq!((fixture.managers(), fixture.known.len()), (BTreeSet::from([KVCTL]), 0));
    assert!(
        Plan::between(&fixture.desired, &fixture.world.observed).is_empty(),
        "kvctl's own engine has nothing to do"
    );
    assert_eq!(plan_move_to_kvctl(&fixture.inputs()), Ok(Vec::new()));
}

#[test]
fn vpc_is_retagged_last() {
    let mut fixture = AdoptionFixture::managed_by_kvctl();
    fixture.simulate_imports(usize::MAX);
    let steps = plan_move_to_kvctl(&fixture.inputs()).expect("allowed");
    let [Step::Tag { plan }, Step::Forget { addresses }] = steps.as_slice() else { panic!("{steps:?}") };
    assert_eq!(addresses.len(), fixture.known.len());
    for completed in 0..plan.steps.len() {
        let mut world = fixture.world.clone();
        world.apply_first(plan, completed);
        let blocked = !Plan::between(&fixture.desired, &world.observed).blockers.is_empty();
        assert!(blocked, "kvctl's own engine does not write before step {completed}");
        let half = AdoptionFixture {
            world,
            desired: fixture.desired.clone(),
            lists: fixture.lists.clone(),
            known: fixture.known.clone(),
            lock: None,
        };
        assert_eq!(half.vpc_manager(), TERRAFORM);
    }
    // If the run stops before the state is emptied, the next run does the rest.
    fixture.world.apply(plan);
    let left = plan_move_to_kvctl(&fixture.inputs()).expect("allowed");
    assert!(matches!(left.as_slice(), [Step::Forget { .. }]), "{left:?}");
}

#[test]
fn refuses_drifted_locked_or_foreign_cluster() {
    type Spoil = fn(&mut AdoptionFixture);
    let cases: [(&str, Spoil); 7] = [
        ("the cluster has no resources", |fixture| fixture.world = CloudModel::empty()),
        ("Terraform's state is locked by me@laptop (apply, since ", |fixture| {
            fixture.lock = Some(LockInfo {
                who: "me@laptop".to_owned(),
                operation: "OperationTypeApply".to_owned(),
                ..LockInfo::default()
            });
        }),
        ("the cluster does not match its specification: nat-gateway/us-east-1a is missing", |fixture| {
            let (kind, id) = fixture.world.ids(|one| one.kind() == Kind::NatGateway).remove(0);
            fixture.world.remove(kind, &id);
        }),
        ("the cluster does not match its specification: vpc/main differs in dns hostnames", |fixture| {
            let (kind, id) = fixture.world.ids(|one| one.kind() == Kind::Vpc).remove(0);
            let crate::resource::Spec::Vpc(vpc) = &mut fixture.world.get_mut(kind, &id).spec else { panic!("{id}") };
            vpc.dns_hostnames = false;
        }),
        ("is managed by somebody", |fixture| fixture.set_manager(&ResourceKey::new(Kind::Vpc, "main"), "somebody")),
        ("cannot read ec2:DescribeVpcs: no", |fixture| {
            fixture.world.observed.unseen.push(UnreadableKinds {
                kinds: vec![Kind::Vpc],
                action: "ec2:DescribeVpcs".to_owned(),
                reason: "no".to_owned(),
                permission: true,
            });
        }),
        ("is not part of it", |fixture| {
            let group = fixture.world.ids(|one| one.kind() == Kind::SecurityGroup).remove(0).1;
            let peer = crate::resource::Peer::Cidr("203.0.113.0/24".to_owned());
            let _id = fixture.world.push_untagged(crate::plan::tests::cloud_model::allow_all_rule(
                crate::resource::Direction::In,
                &group,
                peer,
            ));
        }),
    ];
    for (reported, spoil) in cases {
        for (way, before) in [("to Terraform", KVCTL), ("to kvctl", TERRAFORM)] {
            let mut fixture = AdoptionFixture::managed_by_kvctl();
            if before == TERRAFORM {
                fixture.simulate_imports(usize::MAX);
            }
            spoil(&mut fixture);
            let refused = match before {
                KVCTL => plan_move_to_terraform(&fixture.inputs()).map(drop),
                _ => plan_move_to_kvctl(&fixture.inputs()).map(drop),
            };
            let refused = refused.map_or_else(|refusal| refusal.to_string(), |()| "nothing".to_owned());
            assert!(refused.contains(reported), "{way}: {refused}, expected {reported}");
        }
    }
}
