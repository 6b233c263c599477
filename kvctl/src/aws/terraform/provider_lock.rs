//! Chooses the dependency lock file of a working directory.
//!
//! The embedded lock file has the checksums of one provider version in Terraform's registry. OpenTofu builds its own
//! providers, and the user may choose another version. In both cases kvctl pins only the version, and keeps the
//! checksums that the first `init` records.
//!
//! Terraform checks a download against the `zh:` sums, which cover all platforms, and the unpacked provider against an
//! `h1:` sum, which the embedded file has only for two. On another platform `init` adds that sum after the first check.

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

    /// Returns the text of the lock file, given the one in the working directory and the result of [`find_added_sums`].
    pub(super) fn lock_file(&self, existing: &str, added_sums: &str) -> String {
        if self.is_embedded() {
            let added = added_sums.lines().filter(|sum| is_new_sum(sum));
            let lines: Vec<String> = added.map(|sum| format!("    \"{sum}\",\n")).collect();
            EMBEDDED.replacen("  ]\n", &format!("{}  ]\n", lines.concat()), 1)
        } else if self.is_locked_by(existing) {
            existing.to_owned()
        } else {
            format!("provider {:?} {{\n  version = {:?}\n}}\n", self.address(), self.version())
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

/// Returns the `h1:` sums of the embedded provider that `lock_file` has beyond the embedded ones, one on each line.
pub(super) fn find_added_sums(lock_file: &str) -> String {
    // The operator's own files may need further providers.
    let mut blocks = lock_file.split_inclusive("\n}");
    let block = blocks.find(|block| ProviderChoice::default().is_locked_by(block)).unwrap_or_default();
    block.split('"').filter(|text| is_new_sum(text)).flat_map(|sum| [sum, "\n"]).collect()
}

fn is_new_sum(text: &str) -> bool {
    let is_base64 = |digest: &str| digest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
    text.strip_prefix("h1:").is_some_and(is_base64) && !EMBEDDED.contains(text)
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
        let first = opentofu.lock_file(EMBEDDED, "");
        assert_eq!(first, "provider \"registry.opentofu.org/hashicorp/aws\" {\n  version = \"5.100.0\"\n}\n");
        let recorded = first.replace('}', "  hashes = [\"h1:a\"]\n}");
        assert_eq!(opentofu.lock_file(&recorded, ""), recorded);
        let newer = ProviderChoice { version: Some("6.46.0".to_owned()), ..opentofu };
        assert_eq!(newer.lock_file(&recorded, ""), first.replace("5.100.0", "6.46.0"));
        for existing in [recorded, EMBEDDED.replace("h1:", "h1:edited")] {
            assert_eq!(ProviderChoice::default().lock_file(&existing, ""), EMBEDDED);
        }
    }

    #[test]
    fn only_the_embedded_providers_new_sums_are_appended() {
        let other =
            "provider \"registry.terraform.io/a/b\" {\n  version = \"5.100.0\"\n  hashes = [\"h1:other=\"]\n}\n";
        let extended = EMBEDDED.replace("[\n", "[\n    \"h1:arm+/=\",\n    \"zh:00\",\n");
        for lock_file in [extended.clone(), format!("{other}{extended}"), format!("{extended}{other}")] {
            assert_eq!(find_added_sums(&lock_file), "h1:arm+/=\n");
        }

        let restored = ProviderChoice::default().lock_file("edited", "h1:arm+/=\nzh:00\nh1:\" ] }\n");
        assert_eq!(find_added_sums(&restored), "h1:arm+/=\n");
        assert_eq!(restored.replace("    \"h1:arm+/=\",\n", ""), EMBEDDED);
    }
}
