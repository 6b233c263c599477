//! Generates `terraform/cluster/main.tf` from the root module's, from which it differs only in the modules' paths.
//!
//! The root cannot call that module instead, because every address in existing states would change.

use super::{read, repository_root};

const GENERATED: &str = "terraform/cluster/main.tf";

#[test]
fn callable_module_matches_the_root() {
    let body = read("terraform/main.tf").replace("= \"./", "= \"../");
    let text = format!("# Generated from ../main.tf by `make fix`. Do not edit.\n\n{body}");
    if std::env::var_os("KVSTORE_REGENERATE").is_some() {
        std::fs::write(repository_root().join(GENERATED), &text).expect("terraform is writable");
    }
    assert!(read(GENERATED) == text, "{GENERATED} is stale: run make fix");
}
