//! What the cluster's instances have for a program: their kind of processor, and the C library of their system.
//!
//! Both follow from names. Of an image that is named by its id nothing is known here.

use super::Network;

/// Known systems by what the parameter that names their image contains, each with its release of glibc.
const GLIBC: [(&str, (u32, u32)); 3] =
    [("/al2023-ami-", (2, 34)), ("/debian/release/12/", (2, 36)), ("/debian/release/13/", (2, 41))];

impl Network {
    /// Whether its instances have Arm processors instead of x86_64.
    #[must_use]
    pub fn has_arm_processors(&self) -> bool {
        self.draft.instance_type.split_once('.').is_some_and(|(family, _)| is_arm(family))
    }

    /// The release of glibc that its instances' image has, if that is known.
    #[must_use]
    pub fn glibc(&self) -> Option<(u32, u32)> {
        GLIBC.iter().find(|(part, _)| self.draft.image.contains(part)).map(|(_, release)| *release)
    }
}

/// Whether instances of a family (`m7g`, `c6gn`, `a1`) have Arm processors: a `g` after the generation says so.
pub(super) fn is_arm(family: &str) -> bool {
    let after_generation = family.trim_start_matches(|one: char| one.is_ascii_lowercase());
    let attributes = after_generation.trim_start_matches(|one: char| one.is_ascii_digit());
    family == "a1" || (attributes.len() < after_generation.len() && attributes.starts_with('g'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Draft;

    #[test]
    fn names_tell_what_runs_there() {
        let check = |kind: &str, image: &str, expected| {
            let draft = Draft { instance_type: kind.to_owned(), image: image.to_owned(), ..Draft::default() };
            let network = Network::parse(draft).expect("possible");
            assert_eq!((network.has_arm_processors(), network.glibc()), expected, "{kind} {image}");
        };
        let Draft { instance_type, image, .. } = Draft::default();
        check(&instance_type, &image, (false, Some((2, 34))));
        check("m7g.large", "/aws/service/debian/release/12/latest/arm64", (true, Some((2, 36))));
        check("m7i.large", "/aws/service/debian/release/13/latest/amd64", (false, Some((2, 41))));
        check("a1.large", "ami-0123456789abcdef0", (true, None));
    }
}
