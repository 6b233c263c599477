//! The first commands that `cluster up` offers for a cluster whose nodes this machine reaches directly.
//!
//! Local clusters and hosts share them. In AWS, clients use the load balancer.

use crate::advice::quote_path;
use crate::context::ClusterContext;

/// Returns the lines `use it` of the report.
pub(crate) fn render(context: &ClusterContext) -> String {
    let endpoint = context.endpoints.first().cloned().unwrap_or_default();
    let ca_file = quote_path(&context.ca_file);
    let token_file = quote_path(&context.token_file);
    // A company's proxy reaches neither loopback nor the cluster's private addresses.
    let curl = format!("curl --noproxy '*' --cacert {ca_file} -H \"Authorization: Bearer $(cat {token_file})\"");
    format!(
        "  use it    kvctl kv put hello world    kvctl kv get hello\n            {curl} -X PUT -d world {endpoint}/v1/kv/hello"
    )
}
