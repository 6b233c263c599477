//! Tests the matrix of `verify reachability`: its table, and that it agrees with the checks on every seeded defect.

use super::fixture::VerifyFixture;
use super::{defects, fixture_with_edits};
use crate::network::{NetworkSpec, RouteSpec, RuleSpec};
use crate::verify::check::Topic;
use crate::verify::finding::VerifyVerdict;
use crate::verify::matrix::{ObservedNetwork, TrafficMatrix, TrafficState};
use crate::verify::verify;

impl VerifyFixture {
    pub(super) fn observed_network(&self) -> ObservedNetwork<'_> {
        ObservedNetwork { network: &self.network, desired: &self.desired, snapshot: &self.snapshot, sensitive: &[] }
    }
}

pub(super) fn table(fixture: &VerifyFixture) -> String {
    let matrix = TrafficMatrix::of(fixture.observed_network()).expect("the cluster exists");
    let text = matrix.render_table(&|_, word| word.to_owned());
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    text
}

#[test]
fn reference_network_has_no_marks() {
    insta::assert_snapshot!(table(&VerifyFixture::healthy()), @r"
    FROM \ TO      LOAD BALANCER      NODES                   OUTBOUND
    the internet   tcp/8080 icmp/3/4  -
    the VPC        tcp/8080 icmp/3/4  tcp/8080 tcp/9090
                                      tcp/9100
    load balancer                     tcp/8080 tcp/9090
                                      tcp/9100
    nodes          tcp/8080 icmp/3/4  tcp/7946 tcp/8080       tcp/53 tcp/443 udp/53
                                      tcp/9090 tcp/9100       udp/123
                                      udp/7947
    ");
}

#[test]
fn each_kind_of_violation_has_its_mark() {
    let edits = "sg-add nodes in tcp 22 0.0.0.0/0; sg-add lb in tcp 8443 198.51.100.0/24; open-listener 8443; \
        sg-add nodes in tcp 8080 pl-unread; sg-neighbour sg-jenkins vpc 10.0.96.20; \
        sg-add nodes in tcp 7946 sg-jenkins; acl-remove private in 220; route-remove private-us-east-1b 0.0.0.0/0";
    insta::assert_snapshot!(table(&fixture_with_edits(edits)), @r"
    FROM \ TO        LOAD BALANCER         NODES                 OUTBOUND
    the internet     tcp/8080 icmp/3/4     !(tcp/22)
    198.51.100.0/24  tcp/8080 !tcp/8443    !(tcp/22)
                     icmp/3/4
    pl-unread        -                     ?tcp/8080
    the VPC          tcp/8080 icmp/3/4     !tcp/22 tcp/8080
                                           tcp/9090 tcp/9100
    sg-jenkins-name  tcp/8080 icmp/3/4     !(tcp/22) !tcp/7946
                                           tcp/8080 tcp/9090
                                           tcp/9100
    load balancer                          !(tcp/22) tcp/8080
                                           tcp/9090 tcp/9100
    nodes            tcp/8080 icmp/3/4     !(tcp/22) tcp/7946    ✗tcp/53 ✗tcp/443
                                           tcp/8080 tcp/9090     ✗udp/53 ✗udp/123
                                           tcp/9100 ✗udp/7947

    !port    not in the specification, and it arrives
    !(port)  not in the specification; a group admits it, but it does not arrive
    ✗port    in the specification, but blocked
    ?port    the rule could not be read, or the path cannot be followed
    ");
}

#[test]
fn internal_load_balancer_is_reached_only_through_routes() {
    let route = RouteSpec { destination: "172.16.0.0/12".to_owned(), target: "pcx-01234567".to_owned() };
    let [group, direction, protocol, ports, peer, description] =
        ["nodes", "in", "tcp", "9200", "192.168.0.0/16", "search"].map(str::to_owned);
    let spec = NetworkSpec {
        load_balancer: Some("internal".to_owned()),
        routes: vec![route],
        rules: vec![RuleSpec { group, direction, protocol, ports, peer, description }],
        ..NetworkSpec::default()
    };
    let fixture = VerifyFixture::of(spec);

    assert_eq!(fixture.report().findings, Vec::new());
    insta::assert_snapshot!(table(&fixture), @r"
    FROM \ TO       LOAD BALANCER         NODES                 OUTBOUND
    the internet    (tcp/8080)            -
                    (icmp/3/4)
    172.16.0.0/12   tcp/8080 icmp/3/4     -
    192.168.0.0/16  (tcp/8080)            (tcp/9200)
                    (icmp/3/4)
    the VPC         tcp/8080 icmp/3/4     tcp/8080 tcp/9090
                                          tcp/9100
    load balancer                         tcp/8080 tcp/9090
                                          tcp/9100
    nodes           tcp/8080 icmp/3/4     tcp/7946 tcp/8080     tcp/53 tcp/443
                                          tcp/9090 tcp/9100     udp/53 udp/123
                                          udp/7947

    (port)   in the specification, but no route leads there
    ");
}

#[test]
fn witness_from_the_internet_arrives_only_at_a_public_load_balancer() {
    for (is_public, mark) in [(true, "!tcp/8443"), (false, "!(tcp/8443)")] {
        let fixture = fixture_with_edits(&format!(
            "sg-add lb in tcp 8443 198.51.100.0/24; open-listener 8443; \
             set-field load-balancer/main internet_facing {is_public}"
        ));
        let report = fixture.report();
        let mut witnesses = report.findings.iter().filter_map(|finding| finding.witness.as_ref());

        assert!(table(&fixture).contains(mark), "{}", table(&fixture));
        assert_eq!(witnesses.next().expect("the rule is found").arrives, Some(is_public));
    }
}

#[test]
fn a_packet_from_a_node_to_itself_is_no_open_path() {
    let fixture = fixture_with_edits("sg-add nodes in udp 7946 group:nodes");
    let report = verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[Topic::Reachability].into());

    assert!(table(&fixture).contains("!(udp/7946)"));
    assert_eq!(report.findings, Vec::new());
}

#[test]
fn long_names_and_wide_cells_fit_and_control_no_terminal() {
    let mut fixture = fixture_with_edits(
        "sg-neighbour sg-other vpc 10.0.96.20; sg-add nodes in tcp 10000-20000 sg-other; \
         sg-add lb in udp 10000-20000 0.0.0.0/0; sg-add lb in tcp 100-1000 0.0.0.0/0; \
         sg-add nodes in udp 10000-20000 2001:db8:1234:5678:9abc:def0::/96",
    );
    let groups = fixture.snapshot.surroundings.groups.as_mut().expect("taken");
    groups.get_mut("sg-other").expect("added").name = "\u{1b}[2J名前".repeat(9);

    let text = table(&fixture);

    assert!(text.contains(r"\u{1b}[2J") && text.is_ascii(), "{text}");
}

#[test]
fn a_route_of_any_zone_opens_the_nodes() {
    for zone in ["a", "b", "c"] {
        let fixture = fixture_with_edits(&format!(
            "sg-add nodes in tcp 7946 198.51.100.0/24; acl-add private in 90 allow 6 7946 0.0.0.0/0; \
             route-target private-us-east-1{zone} 0.0.0.0/0 igw; set-field instance/{zone}1 public_address true"
        ));
        let report = verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[Topic::Reachability].into());

        assert!(table(&fixture).contains("!tcp/7946"), "{zone}");
        assert_eq!(report.findings.iter().map(|one| one.id.as_str()).collect::<Vec<_>>(), ["KV-REACH-002"], "{zone}");
    }
}

#[test]
fn reachability_alone_fails_if_the_matrix_shows_open_or_blocked_traffic() {
    let stride = if std::env::var_os("KVSTORE_DEEP").is_some() { 1 } else { 9 };
    let mut wrong = Vec::new();
    for defect in defects().step_by(stride) {
        let fixture = fixture_with_edits(defect.edits);
        let Some(matrix) = TrafficMatrix::of(fixture.observed_network()) else { continue };
        let report = verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[Topic::Reachability].into());

        // Path MTU discovery is no connection, and other checks report it if it is blocked.
        let is_marked = matrix.entries.iter().any(|entry| match entry.state {
            TrafficState::Blocked => entry.ports != "icmp/3/4",
            state => state == TrafficState::Open,
        });
        if is_marked != (report.verdict == VerifyVerdict::Fail) {
            wrong.push(format!("{}\n{}\n{:?}", defect.line, table(&fixture), report.findings));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn what_stops_many_flows_is_named_once() {
    for (edits, expected, reason) in [
        ("drop-resource load-balancer/main", &["lb/down"][..], "the load balancer does not exist"),
        ("drop-resource listener/", &["lb/listener"], "no listener"),
        (
            "set-field instance/a1 running false; drop-resource instance/c1",
            &["node/a1/down", "node/c1/down"],
            "a1 is stopped",
        ),
        ("block-public-access ingress", &["the internet/block-public-access"], "Block Public Access (block-ingress)"),
    ] {
        let fixture = fixture_with_edits(edits);
        let findings =
            verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[Topic::Reachability].into()).findings;

        assert_eq!(findings.iter().flat_map(|one| one.things.clone()).collect::<Vec<_>>(), expected);
        assert!(findings[0].summary.contains(reason), "{findings:?}");
    }
}

#[test]
fn unrelated_drift_does_not_hide_block_public_access() {
    let report = fixture_with_edits("block-public-access ingress; vpc-dns-off").report();
    assert_eq!(Vec::from_iter(super::finding_check_ids(&report)), ["KV-NET-001", "KV-REACH-001"]);
}

#[test]
fn public_load_balancer_has_no_private_client() {
    let with_clients = |blocks: &[&str], load_balancer: &str| {
        let client_cidrs = blocks.iter().map(|block| (*block).to_owned()).collect();
        VerifyFixture::of(NetworkSpec {
            client_cidrs,
            load_balancer: Some(load_balancer.to_owned()),
            ..Default::default()
        })
    };
    let checks = |fixture: &VerifyFixture| Vec::from_iter(super::finding_check_ids(&fixture.report()));

    let mixed = with_clients(&["192.168.0.0/16", "198.51.100.0/24"], "public");
    assert!(table(&mixed).contains("192.168.0.0/16   (tcp/8080)") && checks(&mixed).is_empty(), "{}", table(&mixed));

    for block in ["10.0.0.0/16", "10.0.0.0/8", "192.168.0.0/16", "100.64.0.0/10"] {
        let fixture = with_clients(&[block], "public");
        let matrix = serde_json::to_value(TrafficMatrix::of(fixture.observed_network())).expect("JSON");
        assert!(matrix.as_array().expect("entries").iter().all(|entry| entry["to"] != "load-balancer"), "{matrix}");
        assert_eq!(checks(&fixture), ["KV-LB-013"], "{block}");
        assert!(checks(&with_clients(&[block], "internal")).is_empty(), "{block}");
    }
}

#[test]
fn network_without_nat_needs_each_endpoint() {
    let healthy = VerifyFixture::of(NetworkSpec { nat: Some("none".to_owned()), ..Default::default() });
    assert!(!table(&healthy).contains(['✗', '?', '(']), "{}", table(&healthy));

    for edit in [
        "endpoint-without private-us-east-1b",
        "drop-resource interface-endpoint/ssm",
        "sg-remove endpoints in tcp 443 group:nodes",
    ] {
        let mut fixture = healthy.clone();
        super::apply(&mut fixture, edit);
        let report = verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[Topic::Reachability].into());

        assert!(table(&fixture).contains("✗tcp/443") && report.verdict == VerifyVerdict::Fail, "{edit}");
    }
}
