//! Finds the cluster names with which the IAM policy of one cluster reaches the resources of another.
//!
//! They still parse, because clusters of earlier releases may have them. `terraform/nodes/main.tf` has the same rule.

use super::Network;

/// The words for which a policy covers `CLUSTER-WORD-*`, and the resources that have such names.
const PREFIX_WORDS: [(&str, &str); 2] = [("alarm", "alarms"), ("tg", "target group")];

impl Network {
    /// Returns a warning if the cluster's name lets one cluster's IAM policy reach the resources of another.
    #[must_use]
    pub fn name_overlap(&self) -> Option<String> {
        let cluster = self.cluster();

        // Both names contain the account, so its value does not affect the comparison.
        let any_account = "";
        let cluster_state_bucket = self.record_bucket(any_account);
        let terraform_state_bucket = self.state_bucket(any_account);
        if cluster_state_bucket == terraform_state_bucket {
            return Some(format!(
                "the IAM policy of {cluster} reaches the Terraform states of all clusters of project {}, because their \
                 bucket has the name of its state bucket",
                self.draft.project
            ));
        }

        // The policy of a cluster OTHER covers `OTHER-WORD-*` for each of `PREFIX_WORDS`, which may match this
        // cluster's name. OTHER has at least two words: a project and an environment.
        let min_words_in_name = 2;
        let words: Vec<&str> = cluster.split('-').collect();
        words.iter().enumerate().skip(min_words_in_name).find_map(|(index, word)| {
            let (_, resources) = PREFIX_WORDS.iter().find(|(prefix, _)| prefix == word)?;
            let other = words[..index].join("-");
            Some(format!(
                "the IAM policy of a cluster {other} reaches the {resources} of {cluster}, because it covers {other}-{word}-*"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::network::{Network, NetworkSpec};

    #[test]
    fn only_names_within_the_reach_of_another_policy_overlap() {
        for (project, environment, overlaps) in [
            ("shop", "terraform", true),
            ("shop-dev", "alarm", true),
            ("shop-dev-tg", "eu", true),
            ("terraform", "dev", false),
            ("shop-terraform", "dev", false),
            ("fire-alarm", "dev", false),
            ("shop", "tg", false),
            ("shop-dev", "alarms", false),
        ] {
            let spec =
                NetworkSpec { project: project.into(), environment: environment.into(), ..NetworkSpec::default() };
            let network = Network::parse(spec).expect("valid");
            assert_eq!(network.name_overlap().is_some(), overlaps, "{}", network.cluster());
        }
    }
}
