//! Validates the user's tags, such as cost centre or owner, which are set on all the cluster's resources.
//!
//! The rules are those of the strictest AWS service, so that no tag is refused partway through a run. Keys must be
//! unique regardless of case, as IAM requires.

use std::collections::BTreeSet;

use super::spec::NetworkSpec;
use crate::resource::{MANAGED_BY, Tags};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// AWS allows 50 tags per resource. The rest are left for kvctl and other tools.
pub(crate) const MAX_TAGS: usize = 20;
/// Tags that only kvctl may set.
const BUILT_IN_TAGS: [&str; 3] = [MANAGED_BY, "Region", "Name"];
/// Key prefixes reserved by AWS and kvctl.
const RESERVED_PREFIXES: [&str; 2] = ["aws:", "kvstore:"];
const MAX_KEY_LENGTH: usize = 128;
const MAX_VALUE_LENGTH: usize = 256;

impl NetworkSpec {
    /// Returns the user's tags, with `Environment` and `Project` unless the user has set them in any spelling.
    #[must_use]
    pub fn descriptive_tags(&self) -> Tags {
        let is_unset = |(name, _): &(&str, &String)| !self.tags.keys().any(|key| key.eq_ignore_ascii_case(name));
        let defaults = [("Environment", &self.environment), ("Project", &self.project)].into_iter().filter(is_unset);
        defaults.map(|(name, value)| (name.to_owned(), value.clone())).chain(self.tags.clone()).collect()
    }
}

/// Records an error for each invalid tag.
pub(super) fn check(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    if draft.tags.len() > MAX_TAGS {
        let reason = format!("found {} tags; the limit is {MAX_TAGS}", draft.tags.len());
        errors.push(validation_error("tags", reason, "remove some tags"));
    }
    let mut seen: BTreeSet<String> = BUILT_IN_TAGS.iter().map(|key| key.to_lowercase()).collect();
    for (key, value) in &draft.tags {
        let lower = key.to_lowercase();
        let is_reserved = RESERVED_PREFIXES.iter().any(|prefix| lower.starts_with(prefix));
        let is_duplicate = !seen.insert(lower);

        let path = format!("tags.{key}");
        if is_reserved || is_duplicate {
            let reason = "this tag name is reserved by kvctl or AWS, or is used twice";
            errors.push(validation_error(path, reason, "choose another name"));
        } else if !is_valid_tag_text(key, MAX_KEY_LENGTH) || !is_valid_tag_text(value, MAX_VALUE_LENGTH) {
            let reason =
                format!("a tag name must have 1 to {MAX_KEY_LENGTH} characters, and a value 1 to {MAX_VALUE_LENGTH}");
            errors.push(validation_error(path, reason, "letters, digits, spaces and _.:/=+-@"));
        }
    }
}

fn is_valid_tag_text(text: &str, max_length: usize) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || " _.:/=+-@".contains(letter);
    (1..=max_length).contains(&text.chars().count()) && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Network;

    fn validation_message(tags: &[(&str, &str)]) -> String {
        let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        match Network::parse(NetworkSpec { tags, ..NetworkSpec::default() }) {
            Ok(network) => format!("{} tags", network.draft().tags.len()),
            Err(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
        }
    }

    #[test]
    fn users_tag_replaces_environment_or_project_in_any_spelling() {
        for (key, expected) in [
            ("Owner", "Environment=dev Owner=X Project=kvstore"),
            ("Environment", "Environment=X Project=kvstore"),
            ("project", "Environment=dev project=X"),
        ] {
            assert_eq!(validation_message(&[(key, "X")]), "1 tags");
            let tags = NetworkSpec { tags: [(key.to_owned(), "X".to_owned())].into(), ..NetworkSpec::default() }
                .descriptive_tags();
            assert_eq!(Vec::from_iter(tags.iter().map(|(key, value)| format!("{key}={value}"))).join(" "), expected);
        }
    }

    #[test]
    fn rejects_reserved_duplicate_and_malformed_tags() {
        assert_eq!(validation_message(&[("cost-center", "4711"), ("Owner", "Zoë, no: Zoë")]).lines().count(), 1);
        assert_eq!(validation_message(&[("cost-center", "4711"), ("team/owner", "Zoë @ data")]), "2 tags");
        for (tags, path, word) in [
            (&[("name", "x")][..], "tags.name", "reserved by kvctl or AWS, or is used twice"),
            (&[("kvstore:role", "x")], "tags.kvstore:role", "reserved by kvctl or AWS, or is used twice"),
            (&[("AWS:x", "x")], "tags.AWS:x", "reserved by kvctl or AWS, or is used twice"),
            (&[("Owner", "x"), ("owner", "y")], "tags.owner", "reserved by kvctl or AWS, or is used twice"),
            (&[("owner", "")], "tags.owner", "a value 1 to 256"),
            (&[("owner", "a;b")], "tags.owner", "a value 1 to 256"),
        ] {
            let reported = validation_message(tags);
            assert!(reported.starts_with(path) && reported.contains(word), "{reported}");
        }
        let many: Vec<(String, String)> = (0..=MAX_TAGS).map(|one| (format!("t{one}"), "x".to_owned())).collect();
        let many: Vec<(&str, &str)> = many.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert!(validation_message(&many).starts_with("tags: found 21 tags"));
    }
}
