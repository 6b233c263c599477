//! A token that expires soon is warned of in the nodes' logs and by `doctor`, until it is replaced.

use testkit::wait::eventually;

use crate::cluster::local::LocalTestCluster;

#[test]
fn the_logs_and_doctor_warn_of_an_expiring_token() {
    let local = LocalTestCluster::started();
    local.succeeds("-q token create lasting --expires 90d");
    local.succeeds("-q token create shop --expires 3d");
    let warnings = |node: &str| {
        let log = local.succeeds(&format!("logs --node {node} -n 1000"));
        log.lines().filter(|line| line.contains("a token expires soon")).map(str::to_owned).collect::<Vec<_>>()
    };
    eventually("every node warns", || ["a1", "b1", "c1"].iter().all(|node| !warnings(node).is_empty()));
    let warned = warnings("a1");
    assert!(warned.iter().all(|line| line.contains("WARN") && line.contains("shop")), "{warned:?}");

    let advice = "token rotate shop --expires 90d";
    let reported = local.run("doctor").stdout;
    assert!(reported.contains("token shop") && reported.contains(advice), "{reported}");
    assert!(!reported.contains("lasting"), "{reported}");
    local.succeeds(advice);
    let reported = local.run("doctor").stdout;
    assert!(reported.contains("token revoke shop.previous") && !reported.contains(advice), "{reported}");
    local.succeeds("token revoke shop.previous");
    assert!(!local.run("doctor").stdout.contains("token shop"));
}
