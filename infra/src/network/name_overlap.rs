//! Finds the cluster names with which the IAM policy of one cluster reaches the resources of another.
//!
//! They still parse, because clusters of earlier releases may have them. `terraform/nodes/main.tf` has the same rule.

use super::Network;

/// The words for which a policy covers `CLUSTER-WORD-*`, and the resources that have such names.
const PREFIX_WORDS: [(&str, &str); 2] = [("alarm", "alarms"), ("tg", "target group")];

impl Network {
    /// Describes what the cluster's name exposes, if anything.
    #[doc(hidden)]
    #[must_use]
    pub fn name_overlap(&self) -> Option<String> {
        let cluster = self.cluster();
        if self.record_bucket("") == self.state_bucket("") {
            return Some(format!(
                "the IAM policy of {cluster} reaches the Terraform states of all clusters of project {}, because their \
                 bucket has the name of its state bucket",
                self.draft.project
            ));
        }

        // The other cluster's name has at least a project and an environment.
        let words: Vec<&str> = cluster.split('-').collect();
        words.iter().enumerate().skip(2).find_map(|(index, word)| {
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
