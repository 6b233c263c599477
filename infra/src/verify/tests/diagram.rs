//! Tests where a diagram puts the findings, and that nothing in it overlaps, for many layouts and seeded defects.

use super::fixture::VerifyFixture;
use super::{defects, fixture_with_edits};
use crate::network::{AwsZoneSpec, NetworkSpec};
use crate::verify::diagram::{describe_marks, render_diagram};
use crate::verify::finding::FindingAcceptance;
use crate::verify::render::{ReportSource, VerifyDocument};

fn document(fixture: &VerifyFixture) -> VerifyDocument {
    VerifyDocument::new(fixture.report(), "kvstore-dev".to_owned(), ReportSource::Live, String::new(), 0)
}

fn is_deep() -> bool {
    std::env::var_os("KVSTORE_DEEP").is_some()
}

fn marks(edits: &str) -> String {
    let fixture = fixture_with_edits(edits);
    describe_marks(fixture.observed_network(), &document(&fixture)).join("\n  ")
}

#[test]
fn findings_lie_on_the_path_of_their_packet_or_on_their_resource() {
    let cases = [
        "sg-add nodes in tcp 22 0.0.0.0/0",
        "sg-add lb in tcp 8443 0.0.0.0/0",
        "sg-add monitoring in tcp 9090 192.168.0.0/16",
        "sg-add nodes in tcp 7946 group:lb",
        "sg-add nodes in tcp 22 ::/0",
        "sg-remove nodes in udp 7947 group:nodes",
        "sg-remove lb in tcp 8080 0.0.0.0/0",
        "acl-add private in 90 allow 6 22 0.0.0.0/0",
        "acl-remove private in 410",
        "route-remove private-us-east-1b 0.0.0.0/0",
        "route-target private-us-east-1b 0.0.0.0/0 igw",
        "nat-delete us-east-1c",
        "sg-drop c1 nodes",
    ];
    insta::assert_snapshot!(cases.map(|edits| format!("{edits}\n  {}", marks(edits))).join("\n"), @r"
    sg-add nodes in tcp 22 0.0.0.0/0
      ToNodes(Internet) tcp/22 dropped Bad #1
      ToNodes(Vpc) tcp/22 Bad #1
    sg-add lb in tcp 8443 0.0.0.0/0
      ToBalancer(Internet) tcp/8443 dropped Bad #1
    sg-add monitoring in tcp 9090 192.168.0.0/16
      ToNodes(Networks) tcp/9090 dropped Bad #1
    sg-add nodes in tcp 7946 group:lb
      Forward(0) tcp/7946 Bad #1
      Forward(1) tcp/7946 Bad #1
      Forward(2) tcp/7946 Bad #1
    sg-add nodes in tcp 22 ::/0
      ToNodes(Internet) tcp/22 dropped Bad #1
    sg-remove nodes in udp 7947 group:nodes
      Peers udp/7947 dropped Bad #1
    sg-remove lb in tcp 8080 0.0.0.0/0
      ToBalancer(Internet) tcp/8080 dropped Bad #1
    acl-add private in 90 allow 6 22 0.0.0.0/0
      ToNodes(Internet) tcp/22 dropped Bad #1
    acl-remove private in 410
      Egress(0) udp/53 dropped Bad
      Egress(0) udp/123 dropped Bad #1
      Egress(1) udp/53 dropped Bad
      Egress(1) udp/123 dropped Bad #1
      Egress(2) udp/53 dropped Bad
      Egress(2) udp/123 dropped Bad #1
    route-remove private-us-east-1b 0.0.0.0/0
      Egress(1) tcp/53 dropped Bad
      Egress(1) tcp/443 dropped Bad #1
      Egress(1) udp/53 dropped Bad
      Egress(1) udp/123 dropped Bad
    route-target private-us-east-1b 0.0.0.0/0 igw
      Egress(1) tcp/53 dropped Bad
      Egress(1) tcp/443 dropped Bad #1
      Egress(1) udp/53 dropped Bad
      Egress(1) udp/123 dropped Bad
    nat-delete us-east-1c
      Egress(2) tcp/53 dropped Bad
      Egress(2) tcp/443 dropped Bad
      Egress(2) udp/53 dropped Bad
      Egress(2) udp/123 dropped Bad
      NAT gateway in us-east-1c Bad #1
    sg-drop c1 nodes
      ToNodes(Vpc) tcp/8080 dropped Bad
      Forward(2) tcp/8080 dropped Bad
      Peers tcp/7946 dropped Bad
      Peers udp/7947 dropped Bad
      c1 in us-east-1c Bad #1
    ");
}

#[test]
fn healthy_network_has_no_marks_and_an_accepted_finding_is_not_red() {
    let healthy = VerifyFixture::healthy();
    assert_eq!(describe_marks(healthy.observed_network(), &document(&healthy)), [""; 0]);

    let fixture = fixture_with_edits("sg-add lb in tcp 8443 0.0.0.0/0");
    let mut report = document(&fixture);
    report.findings[0].accepted =
        Some(FindingAcceptance { by: "waiver".to_owned(), reason: "a trial".to_owned(), until: None });
    assert_eq!(
        describe_marks(fixture.observed_network(), &report),
        ["ToBalancer(Internet) tcp/8443 dropped Warning #1"]
    );
}

/// Returns a numeric attribute of an element.
fn attribute(element: &str, name: &str) -> i32 {
    let (_, rest) = element.split_once(&format!(" {name}=\"")).expect("the attribute");
    rest.split('"').next().and_then(|number| number.parse().ok()).expect("a number")
}

/// Returns the cards and labels that leave the picture or overlap another.
fn collisions(svg: &str) -> Vec<String> {
    let is_box = |line: &&str| line.starts_with("<rect class=\"card") || line.starts_with("<rect class=\"label");
    let boxes: Vec<&str> = svg.lines().filter(is_box).collect();
    let span = |element, start, size| attribute(element, start)..attribute(element, start) + attribute(element, size);
    let axes = [("x", "width"), ("y", "height")];
    assert!(boxes.len() > 2, "{svg}");

    let mut found = Vec::new();
    for (index, one) in boxes.iter().enumerate() {
        if axes
            .iter()
            .any(|(start, size)| span(one, start, size).start <= 0 || span(one, start, size).end > attribute(svg, size))
        {
            found.push(format!("{one} leaves the picture"));
        }
        for other in &boxes[..index] {
            let meets = |(start, size): &(&'static str, &'static str)| {
                let [first, second] = [one, other].map(|element| span(element, start, size));
                first.start < second.end && second.start < first.end
            };
            if axes.iter().all(meets) {
                found.push(format!("{one} overlaps {other}"));
            }
        }
    }
    found
}

fn spec_with(zones: usize, nodes: u8, nat: &str, load_balancer: &str) -> NetworkSpec {
    let zone = |letter| AwsZoneSpec { nodes, ..AwsZoneSpec::new(format!("us-east-1{letter}")) };
    NetworkSpec {
        zones: ('a'..).take(zones).map(zone).collect(),
        replicas: 1,
        accept_zone_outage: true,
        nat: Some(nat.to_owned()),
        load_balancer: Some(load_balancer.to_owned()),
        ..NetworkSpec::default()
    }
}

/// Traffic from every kind of source to both roles, and blocked traffic within the cluster.
const CROWDING: [&str; 9] = [
    "sg-add nodes in tcp 22 0.0.0.0/0",
    "sg-add nodes in udp 10000-20000 0.0.0.0/0",
    "sg-add nodes in tcp 10000-20000 192.168.0.0/16",
    "sg-add lb in tcp 10000-20000 192.168.0.0/16",
    "sg-add lb in tcp 21000-22000 198.51.100.0/24",
    "sg-add lb in tcp 8443 10.0.0.0/16",
    "sg-add nodes in tcp 7946 group:lb",
    "acl-remove private in 220",
    "acl-remove private out 300",
];

#[test]
fn nothing_overlaps_in_any_layout() {
    let mut wrong = Vec::new();
    for zones in 1..=6 {
        let variants = [(1, "per-zone", "public"), (5, "single", "internal"), (2, "none", "internal")];
        let sample = if is_deep() { &variants[..] } else { std::slice::from_ref(&variants[(zones + 1) % 3]) };
        for &(nodes, nat, load_balancer) in sample {
            let name = format!("{zones}x{nodes}-{nat}-{load_balancer}");
            let mut fixture = VerifyFixture::of(spec_with(zones, nodes, nat, load_balancer));
            let plain = render_diagram(fixture.observed_network(), None);
            CROWDING.iter().for_each(|edit| super::apply(&mut fixture, edit));
            let crowded = render_diagram(fixture.observed_network(), Some(&document(&fixture)));

            assert!(!plain.contains('…'), "a text of {name} is cut off: {plain}");
            keep(&format!("crowded-{name}"), &crowded);
            wrong.extend([plain, crowded].iter().flat_map(|svg| collisions(svg)).map(|one| format!("{name}: {one}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_finding_of_a_seeded_defect_is_listed_and_nothing_overlaps() {
    let stride = if is_deep() { 1 } else { 24 };
    for defect in defects().step_by(stride) {
        let fixture = fixture_with_edits(defect.edits);
        let report = document(&fixture);
        let svg = render_diagram(fixture.observed_network(), Some(&report));

        keep(&defect.edits.trim().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_"), &svg);
        assert_eq!(collisions(&svg), [""; 0], "{}", defect.line);
        assert!(report.findings.iter().take(20).all(|finding| svg.contains(&finding.id)), "{}", defect.line);
    }
}

/// Saves a picture in the directory `KVSTORE_DIAGRAMS`, if that is set, for viewing after a change of the layout.
fn keep(name: &str, svg: &str) {
    if let Some(directory) = std::env::var_os("KVSTORE_DIAGRAMS") {
        std::fs::write(std::path::Path::new(&directory).join(format!("{name}.svg")), svg).expect("a directory");
    }
}
