//! The CPU architecture and glibc version of the cluster's instances.
//!
//! Both are derived from the names of the instance type and image. The caller looks up the name of a plain AMI id.

use super::{DEFAULT_IMAGE, Network, NetworkSpec};

/// [`DEFAULT_IMAGE`] for Graviton instances.
const DEFAULT_ARM_IMAGE: &str = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-arm64";

/// The glibc version of known images, by a substring of their SSM parameter name.
const GLIBC_VERSIONS: [(&str, (u32, u32)); 3] =
    [("/al2023-ami-", (2, 34)), ("/debian/release/12/", (2, 36)), ("/debian/release/13/", (2, 41))];

/// The glibc version of known images, by a substring of their AMI name.
const GLIBC_BY_IMAGE_NAME: [(&str, (u32, u32)); 3] =
    [("al2023", (2, 34)), ("debian-12-", (2, 36)), ("debian-13-", (2, 41))];

impl Network {
    /// Returns the glibc version of the AMI with this name, if known.
    #[must_use]
    pub fn glibc_of_image(name: &str) -> Option<(u32, u32)> {
        let name = name.to_ascii_lowercase();
        GLIBC_BY_IMAGE_NAME.iter().find(|(part, _)| name.contains(part)).map(|(_, release)| *release)
    }

    /// Returns whether the instances have Arm rather than x86_64 CPUs.
    #[must_use]
    pub fn has_arm_processors(&self) -> bool {
        self.draft.instance_type.split_once('.').is_some_and(|(family, _)| is_arm(family))
    }

    /// Returns the glibc version of the instances' image, if known.
    #[must_use]
    pub fn glibc(&self) -> Option<(u32, u32)> {
        GLIBC_VERSIONS.iter().find(|(part, _)| self.draft.image.contains(part)).map(|(_, release)| *release)
    }
}

/// Makes the default image follow the instance type. `cluster init` writes the default into the file, so either of its
/// two names counts as the default.
pub(super) fn choose_image(draft: &mut NetworkSpec) {
    if [DEFAULT_IMAGE, DEFAULT_ARM_IMAGE].contains(&draft.image.as_str()) {
        let arm = draft.instance_type.split_once('.').is_some_and(|(family, _)| is_arm(family));
        draft.image = if arm { DEFAULT_ARM_IMAGE } else { DEFAULT_IMAGE }.to_owned();
    }
}

/// Returns whether an instance family has Arm CPUs: `a1`, or a `g` after the generation, as in `m7g` and `c6gn`.
pub(super) fn is_arm(family: &str) -> bool {
    let from_generation = family.trim_start_matches(|letter: char| letter.is_ascii_lowercase());
    let attributes = from_generation.trim_start_matches(|letter: char| letter.is_ascii_digit());
    family == "a1" || (attributes.len() < from_generation.len() && attributes.starts_with('g'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_image_follows_the_instance_type() {
        for (kind, written, expected) in [
            ("m7g.large", DEFAULT_IMAGE, DEFAULT_ARM_IMAGE),
            ("m6i.large", DEFAULT_ARM_IMAGE, DEFAULT_IMAGE),
            ("m7g.large", "ami-01234567", "ami-01234567"),
        ] {
            let draft =
                NetworkSpec { instance_type: kind.to_owned(), image: written.to_owned(), ..NetworkSpec::default() };
            assert_eq!(Network::parse(draft).expect("valid").draft().image, expected, "{kind}");
        }
    }

    #[test]
    fn derives_architecture_and_glibc_from_names() {
        let check = |kind: &str, image: &str, expected| {
            let draft =
                NetworkSpec { instance_type: kind.to_owned(), image: image.to_owned(), ..NetworkSpec::default() };
            let network = Network::parse(draft).expect("possible");
            assert_eq!((network.has_arm_processors(), network.glibc()), expected, "{kind} {image}");
        };
        let NetworkSpec { instance_type, image, .. } = NetworkSpec::default();
        check(&instance_type, &image, (false, Some((2, 34))));
        check("m7g.large", "/aws/service/debian/release/12/latest/arm64", (true, Some((2, 36))));
        check("m7i.large", "/aws/service/debian/release/13/latest/amd64", (false, Some((2, 41))));
        check("a1.large", "ami-0123456789abcdef0", (true, None));
        assert_eq!(Network::glibc_of_image("al2023-ami-2023.9.20251117.1-kernel-6.1-x86_64"), Some((2, 34)));
        assert_eq!(Network::glibc_of_image("golden-AL2023-v7"), Some((2, 34)));
        assert_eq!(Network::glibc_of_image("golden-v7"), None);
    }
}
