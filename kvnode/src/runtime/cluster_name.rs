//! The name under which kvctl manages this process's cluster.
//!
//! No setting has it, but kvctl calls a cluster's CA `kvstore NAME DIGEST`.

use std::sync::OnceLock;

static CLUSTER_NAME: OnceLock<String> = OnceLock::new();

/// Takes the name from the common name of the CA, if that has one.
pub(crate) fn set_from_authority(common_name: &str, node: &str) {
    if let Some(name) = parse(common_name, node) {
        CLUSTER_NAME.get_or_init(|| name.to_owned());
    }
}

pub(crate) fn get() -> Option<&'static str> {
    CLUSTER_NAME.get().map(String::as_str)
}

fn parse<'a>(common_name: &'a str, node: &str) -> Option<&'a str> {
    let (name, _digest) = common_name.strip_prefix("kvstore ")?.split_once(' ')?;
    // A CA that a node generates is named after that node.
    (name != node).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ca_of_kvctl_names_the_cluster() {
        assert_eq!(parse("kvstore prod 0e79c5fe", "a1"), Some("prod"));
        for other in ["kvstore 0e79c5fe", "kvstore a1 0e79c5fe", "Example Root CA", ""] {
            assert_eq!(parse(other, "a1"), None, "{other}");
        }
    }
}
