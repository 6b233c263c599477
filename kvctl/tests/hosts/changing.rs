//! Adds, replaces and removes hosts of a running cluster.

use serde_json::Value;

use crate::cluster::HostsCluster;
use crate::operator::HostsOperator;

/// Enough clients to detect an outage without overloading the machines.
const CLIENTS: usize = 8;

/// Applies a saved plan with exactly these nodes, and asserts that they are the ones holding partitions.
#[track_caller]
fn resize_to(operator: &HostsOperator<'_>, names: &[&str]) -> Value {
    operator.write_spec("next.yaml", names);
    operator.run("cluster plan -f next.yaml --out next.plan").exits(10);
    let document = operator.json("cluster up --plan next.plan");
    assert_eq!(document["changed"], true, "{document}");
    let ring = operator.json("ring show")["ring"].take();
    let nodes = ring["nodes"].as_array().expect("nodes").iter();
    let holding = nodes.filter(|node| node["partitions"].as_u64().is_some_and(|count| count > 0));
    let mut holding: Vec<&str> = holding.filter_map(|node| node["name"].as_str()).collect();
    holding.sort_unstable();
    assert_eq!(holding, names, "{ring}");
    document
}

/// Asserts that nothing of kvstore remains on a machine.
fn assert_uninstalled(cluster: &HostsCluster, name: &str) {
    cluster.host(name).run(
        "! test -e /etc/kvstore && ! test -e /var/lib/kvnode && ! systemctl cat kvnode.service 2>/dev/null && \
         ! nft list table inet kvstore 2>/dev/null",
    );
}

pub(crate) fn hosts_are_added_replaced_and_removed(cluster: &HostsCluster) {
    let operator = HostsOperator::new(cluster);
    operator.write_spec("cluster.yaml", &["a1", "b1", "c1"]);
    operator.succeeds("cluster up -f cluster.yaml --kvnode kvnode");
    let load = operator.start_load(CLIENTS);

    resize_to(&operator, &["a1", "a2", "b1", "c1"]);
    operator.write_spec("next.yaml", &["a2", "b1", "c2"]);
    let plan = operator.run("cluster plan -f next.yaml").fails();
    assert!(plan.contains("out of the ring: ") && plan.contains("its data is deleted too"), "{plan}");
    // Removes a1 and replaces c1.
    resize_to(&operator, &["a2", "b1", "c2"]);

    assert_eq!(load.failures(), [""; 0], "clients noticed");
    let seen = load.finish();
    assert_eq!(seen.failures, [""; 0], "what was written cannot be read");
    seen.assert_linearizable();
    assert_uninstalled(cluster, "a1");
    assert_uninstalled(cluster, "c1");
    let plan = operator.succeeds("cluster plan");
    assert!(plan.contains("NOTHING TO DO"), "{plan}");
    operator.succeeds("kv put hello world");
    assert_eq!(operator.succeeds("kv get hello"), "world");
    assert_eq!(operator.json("cluster status")["verdict"], "healthy");
    operator.succeeds("cluster down --delete-data --yes");
}
