//! Chooses the dependency lock file of a working directory.
//!
//! The embedded lock file has the checksums of one provider version in Terraform's registry. OpenTofu builds its own
//! providers, and the user may choose another version. In both cases kvctl pins only the version, and keeps the
//! checksums that the first `init` records.

pub(super) const FILE: &str = ".terraform.lock.hcl";
const EMBEDDED: &str = include_str!("../../../../terraform/.terraform.lock.hcl");

/// The registry and version of the AWS provider. The default is that of the embedded lock file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ProviderChoice {
    pub(super) is_opentofu: bool,
    pub(super) version: Option<String>,
}

impl ProviderChoice {
    /// Whether the embedded lock file has this provider's checksums.
    pub(super) fn is_embedded(&self) -> bool {
        self.is_locked_by(EMBEDDED)
    }

    /// Returns the text of the lock file, given the one in the working directory.
    pub(super) fn lock_file(&self, existing: &str) -> String {
        match [EMBEDDED, existing].into_iter().find(|text| self.is_locked_by(text)) {
            Some(text) => text.to_owned(),
            None => format!("provider {:?} {{\n  version = {:?}\n}}\n", self.address(), self.version()),
        }
    }

    /// Returns a name that differs between registries and versions.
    pub(super) fn directory_name(&self) -> String {
        format!("{}/{}", self.address(), self.version()).replace('/', "-")
    }

    fn is_locked_by(&self, text: &str) -> bool {
        quoted_value(text, "provider") == Some(self.address()) && quoted_value(text, "version") == Some(self.version())
    }

    const fn address(&self) -> &'static str {
        if self.is_opentofu { "registry.opentofu.org/hashicorp/aws" } else { "registry.terraform.io/hashicorp/aws" }
    }

    fn version(&self) -> &str {
        self.version.as_deref().or_else(|| quoted_value(EMBEDDED, "version")).unwrap_or_default()
    }
}

fn quoted_value<'a>(text: &'a str, keyword: &str) -> Option<&'a str> {
    text.lines().find(|line| line.trim_start().starts_with(keyword))?.split('"').nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_checksums_are_kept_until_the_provider_changes() {
        let opentofu = ProviderChoice { is_opentofu: true, version: None };
        let first = opentofu.lock_file(EMBEDDED);
        assert_eq!(first, "provider \"registry.opentofu.org/hashicorp/aws\" {\n  version = \"5.100.0\"\n}\n");
        let recorded = first.replace('}', "  hashes = [\"h1:a\"]\n}");
        assert_eq!(opentofu.lock_file(&recorded), recorded);
        let newer = ProviderChoice { version: Some("6.46.0".to_owned()), ..opentofu };
        assert_eq!(newer.lock_file(&recorded), first.replace("5.100.0", "6.46.0"));
        for existing in [recorded, EMBEDDED.replace("h1:", "h1:edited")] {
            assert_eq!(ProviderChoice::default().lock_file(&existing), EMBEDDED);
        }
    }
}
