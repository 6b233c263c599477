//! Nodes that detect their address find the right one again, on hosts with a second interface.
//!
//! Each host has an uplink with the default route, on which its peers cannot reach it.

use crate::shell_host;

/// Starts three nodes, which have no address in the cluster's network until `addresses add`. n1 has no seed, so no
/// route shows which address is right.
const HOSTS: &str = r#"
    mount -t tmpfs tmpfs /run
    ip link add lan up type bridge
    ip address add 198.18.0.254/24 dev lan
    for n in 1 2 3; do
        ip netns add n$n
        ip link add port$n master lan up type veth peer eth0 netns n$n
        ip -n n$n link add uplink type veth peer router
        for link in lo eth0 uplink router; do ip -n n$n link set $link up; done
        ip -n n$n address add 198.19.$n.2/24 dev uplink
        ip -n n$n route add default via 198.19.$n.1

        flags=$(kvnode make-credentials --authority authority --name n$n --host 198.18.0.$n --out n$n)
        [ $n = 1 ] || flags="$flags --join 198.18.0.1"
        ip netns exec n$n kvnode --name n$n --zone z$n --data-dir n$n/data --bootstrap n1,n2,n3 $flags \
            --listen-api :8080 --listen-peer :7946 --listen-gossip :7947 >n$n.log 2>&1 &
    done

    addresses() { for n in 1 2 3; do ip -n n$n address $1 198.18.0.$n/24 dev eth0; done; }
    all_log() { for n in 1 2 3; do eventually grep -q "$1" n$n.log; done; }
    all_write() {
        for n in 1 2 3; do
            eventually curl -fs -m 5 --cacert n1/ca.pem -H "Authorization: Bearer $(cat authority/admin.token)" \
                -X PUT -d x "https://198.18.0.$n:8080/v1/kv/key?consistency=all"
        done
    }
"#;

#[tokio::test]
#[ignore = "deep: health"]
async fn cluster_works_after_a_late_interface_and_after_an_outage() {
    let late_interface = "all_log address=198.19; addresses add; all_write";
    let outage = "addresses del; all_log new=198.19; addresses add; all_write";
    shell_host::run(&format!("{HOSTS}\n{late_interface}\n{outage}")).await;
}
