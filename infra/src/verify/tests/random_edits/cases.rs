//! Draws a network and one to three edits from a seed.
//!
//! The edits use only the addresses and ports that `probes` covers. `{a|b}` is a random choice.

use std::collections::BTreeSet;
use std::net::IpAddr;

use proptest::prelude::Strategy;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::network::NetworkSpec;
use crate::verify::tests::apply;
use crate::verify::tests::fixture::VerifyFixture;

const SOURCES: &str = "{0.0.0.0/0|0.0.0.0/0|198.51.100.0/24|192.168.0.0/16|10.0.0.0/16|10.0.32.0/19}";

/// The edits of what belongs to the owner in an existing VPC. Edits are applied in the order of the lists.
const NETWORK_EDITS: &[&str] = &[
    "acl-add {private|public} {in|out} 80 deny {6 443|6 8080|17 7947|6 32768-60999|-1 any} SOURCE",
    "acl-add {private|public} {in|out} 85 deny {6 443|6 8080|17 123|17 32768-60999} SOURCE",
    "acl-add {private|public} {in|out} 90 allow {6 22|-1 any} SOURCE",
    "acl-remove private {in 200|in 210|in 230|out 220|out 300|out 310}",
    "acl-use {private|public}-us-east-1{a|b} default",
    "route-add {public|private-us-east-1a} {198.51.100.0/24|192.168.0.0/16} {blackhole|tgw-1|igw}",
    "route-add {public|private-us-east-1a} 10.0.32.0/19 {blackhole|eni-firewall}",
    "sg-prefix-list pl-1 {198.51.100.0/24|192.168.0.0/16 198.51.100.0/24|0.0.0.0/0|}; \
        route-add {public|private-us-east-1a} pl-1 {blackhole|tgw-1|igw|nat:us-east-1b}",
    "sg-prefix-list pl-2 198.51.100.0/24; sg-prefix-list pl-3 {198.51.100.0/24|192.168.0.0/16|198.51.0.0/16}; \
        route-add public pl-2 {blackhole|tgw-1|igw}; route-add public pl-3 {tgw-1|igw}",
    "route-add {public|private-us-east-1a} pl-unread {blackhole|tgw-1|igw|nat:us-east-1a|vpce-dynamodb}",
    "route-propagate {public|private-us-east-1a} {198.51.100.0/24|192.168.0.0/16|0.0.0.0/0|10.0.32.0/19}",
    "route-target private-us-east-1a 0.0.0.0/0 {igw|blackhole|tgw-1|nat:us-east-1b}",
    "table-use {private-us-east-1b public|public-us-east-1b private-us-east-1b}",
    "{igw-delete|route-target public 0.0.0.0/0 tgw-1|route-remove public 0.0.0.0/0}",
    "{set-condition nat-gateway/us-east-1b failed broken|route-remove private-us-east-1b 0.0.0.0/0}",
    "{endpoint-delete|endpoint-without private-us-east-1a}",
    "block-public-access {ingress|bidirectional} {|public-us-east-1a}",
];

const CLUSTER_EDITS: &[&str] = &[
    "sg-add nodes in {tcp 22|tcp 7946|tcp 8080|udp 7947} SOURCE",
    "sg-add lb in tcp {22|8080|8080|8443} SOURCE",
    "sg-add {nodes in tcp 22 group:nodes|nodes in tcp 7946 group:lb|lb in tcp 8443 group:nodes}",
    "sg-remove {nodes in tcp 7946 group:nodes|nodes in udp 7947 group:nodes|lb in tcp 8080 CLIENTS}",
    "{sg-remove lb|sg-remove nodes out -1 - 0.0.0.0/0; sg-remove monitoring} out -1 - 0.0.0.0/0",
    "sg-neighbour sg-web vpc; sg-foreign-rule sg-web in tcp {8080|8080|8443} SOURCE; balancer-groups {lb|lb|} sg-web",
    "sg-neighbour sg-ops vpc; sg-foreign-rule sg-ops in tcp {22|7946|8080} SOURCE; sg-carry {a1|b1} sg-ops",
    "sg-drop {a1|b1} {nodes|monitoring}",
    "set-field instance/{a1|b1} public_address true",
    "set-field instance/{a1|b1} running false",
    "{open-listener 8443|drop-resource listener/|set-field listener/ port 8443}",
    "drop-resource {instance/a1|instance/b1|load-balancer/main}",
];

pub(super) struct Case {
    pub(super) description: String,
    pub(super) fixture: VerifyFixture,
    /// The addresses of the load balancer before the edits.
    pub(super) balancer: Vec<IpAddr>,
}

pub(super) struct Dice(TestRunner);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        Self(TestRunner::new_with_rng(Config::default(), random))
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        (0..limit).new_tree(&mut self.0).expect("a number").current()
    }

    pub(super) fn expand(&mut self, template: &str) -> String {
        let Some((before, rest)) = template.split_once('{') else { return template.to_owned() };
        let (choices, after) = rest.split_once('}').expect("closed");
        let choices: Vec<&str> = choices.split('|').collect();
        format!("{before}{}{}", choices[self.below(choices.len())], self.expand(after))
    }
}

pub(super) fn two_zones(scheme: &str, clients: &str) -> VerifyFixture {
    let mut spec = NetworkSpec {
        replicas: 1,
        accept_zone_outage: true,
        load_balancer: Some(scheme.to_owned()),
        client_cidrs: vec![clients.to_owned()],
        ..NetworkSpec::default()
    };
    spec.zones.truncate(2);
    for (index, zone) in spec.zones.iter_mut().enumerate() {
        zone.private_cidr = Some(format!("10.0.{}.0/19", 32 * index));
        zone.public_cidr = Some(format!("10.0.{}.0/19", 96 + 32 * index));
    }
    VerifyFixture::of(spec)
}

impl Case {
    pub(super) fn draw(seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let is_existing_vpc = dice.below(2) == 0;
        let (scheme, clients) =
            if dice.below(4) == 0 { ("internal", "10.0.200.0/24") } else { ("public", "198.51.100.0/24") };
        let templates = [NETWORK_EDITS, CLUSTER_EDITS].concat();
        let chosen: BTreeSet<usize> = (0..=dice.below(3)).map(|_| dice.below(templates.len())).collect();

        let mut description = format!("KVCTL_SEED={seed}: {scheme}, existing VPC: {is_existing_vpc}");
        let mut edit = |fixture: &mut VerifyFixture, index: &usize| {
            let edits = dice.expand(&templates[*index].replace("SOURCE", SOURCES).replace("CLIENTS", clients));
            edits.split(';').for_each(|edit| apply(fixture, edit));
            description.push_str(&format!("; {edits}"));
        };

        let mut fixture = two_zones(scheme, clients);
        let interfaces = fixture.interfaces().into_iter().filter(|one| one.description.starts_with("ELB "));
        let balancer = interfaces.map(|one| one.addresses[0]).collect();
        chosen.range(..NETWORK_EDITS.len()).for_each(|index| edit(&mut fixture, index));
        if is_existing_vpc {
            fixture = fixture.into_existing_vpc();
        }
        chosen.range(NETWORK_EDITS.len()..).for_each(|index| edit(&mut fixture, index));
        Self { description, fixture, balancer }
    }
}
