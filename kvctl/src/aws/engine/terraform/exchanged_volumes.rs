//! Finds the data volumes for which Terraform's state names another one than the node uses.
//!
//! That happens when an operator puts a restored snapshot in a volume's place. Terraform would attach the earlier volume
//! again, or create an empty one, so the address must leave the state and be imported.

use serde_json::Value;

/// Returns their addresses. `existing` has the address and id of each resource in AWS, and `plan` is Terraform's JSON.
pub(super) fn find(existing: &[(String, String)], plan: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(plan).unwrap_or_default();
    let changes = document["resource_changes"].as_array().into_iter().flatten();

    let mut addresses = Vec::new();
    for change in changes.filter(|change| change["type"] == "aws_ebs_volume") {
        let Some((address, id)) = existing.iter().find(|(address, _)| change["address"] == *address) else { continue };
        if change["change"]["before"]["id"] != *id {
            addresses.push(address.clone());
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volume_is_exchanged_if_the_state_has_another_or_a_deleted_one() {
        let change =
            |address, before| json!({ "type": "aws_ebs_volume", "address": address, "change": { "before": before } });
        let changes = [
            change("same", json!({ "id": "vol-same" })),
            change("other", json!({ "id": "vol-earlier" })),
            change("deleted", Value::Null),
            change("new", Value::Null),
        ];
        let existing = ["same", "other", "deleted"].map(|address| (address.to_owned(), format!("vol-{address}")));

        assert_eq!(find(&existing, &json!({ "resource_changes": changes }).to_string()), ["other", "deleted"]);
    }
}
