//! Locates a cluster's Terraform state: the S3 bucket, the key and the lock object.
//!
//! The names match terraform/bootstrap, so that it and kvctl can use each other's bucket. This module does not check
//! that the bucket exists.

use crate::network::Network;
use crate::resource::Tags;

/// Appended to the state's key to form the lock's key.
pub(crate) const LOCK_SUFFIX: &str = ".tflock";

/// The S3 location of a cluster's Terraform state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateBackend {
    /// The bucket; one for all environments of a project in a region.
    pub bucket: String,
    /// The S3 key of the Terraform state object.
    pub key: String,
    /// The bucket's region.
    pub region: String,
    /// The AWS profile, if the specification names one.
    pub profile: Option<String>,
    project: String,
    partition: &'static str,
}

impl StateBackend {
    /// Returns the backend for a network in an account.
    #[must_use]
    pub fn of(network: &Network, account: &str) -> Self {
        let draft = network.draft();
        let region = network.region();
        Self {
            bucket: network.state_bucket(account),
            key: format!("{}/terraform.tfstate", network.cluster()),
            region: region.to_owned(),
            profile: draft.profile.clone(),
            project: draft.project.clone(),
            partition: network.partition(),
        }
    }

    /// Returns the S3 key of the state's lock object.
    #[must_use]
    pub fn lock_key(&self) -> String {
        format!("{}{LOCK_SUFFIX}", self.key)
    }

    /// The bucket's tags. It belongs to no cluster: it holds the states of several and outlives each.
    #[must_use]
    pub fn tags(&self) -> Tags {
        let pairs = [
            ("Project", self.project.as_str()),
            ("ManagedBy", "terraform"),
            ("Region", &self.region),
            ("Name", &self.bucket),
        ];
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Returns the bucket policy, which denies requests without TLS.
    #[must_use]
    pub fn policy(&self) -> String {
        let arn = format!("arn:{}:s3:::{}", self.partition, self.bucket);
        let statement = serde_json::json!({
            "Sid": "OnlyTls",
            "Effect": "Deny",
            "Principal": "*",
            "Action": "s3:*",
            "Resource": [arn, format!("{arn}/*")],
            "Condition": { "Bool": { "aws:SecureTransport": "false" } },
        });
        serde_json::json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
    }

    /// Returns the text of `backend.hcl`. `path_style` selects path-style S3 URLs, for non-AWS endpoints.
    #[must_use]
    pub fn text(&self, path_style: bool) -> String {
        let mut text = String::new();
        for (name, value) in [("bucket", &self.bucket), ("key", &self.key), ("region", &self.region)] {
            text.push_str(&format!("{name} = {}\n", quote_hcl(value)));
        }
        // Terraform knows only the regions that existed when it was released. AWS itself has accepted this one.
        text.push_str("skip_region_validation = true\n");
        if let Some(profile) = &self.profile {
            text.push_str(&format!("profile = {}\n", quote_hcl(profile)));
        }
        if path_style {
            text.push_str("use_path_style = true\n");
        }
        text
    }
}

/// Quotes a string for HCL, which has JSON's escapes plus two template sequences.
pub(super) fn quote_hcl(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace("${", "$${").replace("%{", "%%{")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;

    #[test]
    fn backend_names_match_bootstrap_module() {
        let draft = NetworkSpec { profile: Some("a \"b\" ${c}".to_owned()), ..NetworkSpec::default() };
        let backend = StateBackend::of(&Network::parse(draft).expect("it can be built"), "123456789012");
        insta::assert_snapshot!(backend.text(true), @r#"
        bucket = "kvstore-terraform-state-123456789012-us-east-1"
        key = "kvstore-dev/terraform.tfstate"
        region = "us-east-1"
        skip_region_validation = true
        profile = "a \"b\" $${c}"
        use_path_style = true
        "#);
        assert_eq!(backend.lock_key(), "kvstore-dev/terraform.tfstate.tflock");
        let bootstrap = include_str!("../../../terraform/bootstrap/main.tf");
        for fragment in ["-terraform-state-${local.account}-${var.region}", "\"OnlyTls\"", "\"aws:SecureTransport\""] {
            assert!(bootstrap.contains(fragment), "{fragment}");
        }
        let written: serde_json::Value = serde_json::from_str(&backend.policy()).expect("JSON");
        assert_eq!(written["Statement"][0]["Resource"][1], format!("arn:aws:s3:::{}/*", backend.bucket));
    }
}
