//! A node whose disk hangs still exits on a signal to stop, and says why it could not stop cleanly.
//!
//! The library of the benchmarks makes its syncs wait while a file with the name of its address exists.

use crate::shell_host;

const LIBRARY_SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/compare/faults.c");
const STOP_WITH_HUNG_DISK: &str = r#"
    start() { LD_PRELOAD=./faults.so HUNG_DISKS=. kvnode --data-dir data --listen-peer 127.0.0.1:7946 --authentication off >node.log 2>&1 & }
    request() { curl -fs --cacert data/credentials/ca.pem https://127.0.0.1:8080/v1/kv/key "$@"; }
    start
    eventually request -X PUT -d kept

    touch 127.0.0.1
    eventually test -s 127.0.0.1
    kill $!
    eventually test ! -e /proc/$!
    wait $! && exit 1
    grep -q 'error: .*disk hangs' node.log
    grep -q 'stopped$' node.log && exit 1

    rm 127.0.0.1
    start
    test "$(eventually request)" = kept
    kill $!
    wait $!
    grep -q 'stopped$' node.log
"#;

#[tokio::test]
#[ignore = "deep: daemon"]
async fn node_with_a_hung_disk_exits_with_the_cause() {
    if testkit::requires("cc") {
        shell_host::run(&format!("cc -shared -fPIC -o faults.so '{LIBRARY_SOURCE}'{STOP_WITH_HUNG_DISK}")).await;
    }
}
