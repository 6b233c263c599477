//! Instances that Terraform has to be told to make anew: their scripts changed in what only a first start takes up.
//!
//! terraform/ leaves the script of a running instance alone, so that a new program or node restarts nobody. An instance
//! that listens on other ports than its groups let pass would be cut off by that.

use super::addresses::places;
use crate::plan::Comparison;
use crate::resource::Kind;
use crate::topology::NodeName;

/// The field of an instance that tells it.
const PORTS: &str = "ports";

/// Addresses of what is to be made anew, with the instances of `outdated`; only what the state holds can be.
#[must_use]
pub fn replacements(compared: &Comparison<'_>, state: &[String], outdated: &[NodeName]) -> Vec<String> {
    let instances = compared.kept.values().filter(|kept| kept.resource.key.kind == Kind::Instance);
    let outdated = instances.filter(|kept| {
        outdated.iter().any(|node| node.as_str() == kept.resource.key.role)
            || kept.differences.iter().any(|difference| difference.field == PORTS)
    });
    let addresses = outdated.filter_map(|kept| places(kept.resource).into_iter().next()).map(|place| place.address);
    addresses.filter(|address| state.contains(address)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Draft;
    use crate::plan::tests::desired;
    use crate::plan::tests::world::World;

    #[test]
    fn instances_on_other_ports_are_made_anew() {
        let world = World::of(&desired(Draft::default()));
        let state = ["a1", "b1"].map(|node| format!("module.nodes.aws_instance.node[\"{node}\"]"));
        let reported = |change: fn(&mut Draft)| {
            let mut draft = Draft::default();
            change(&mut draft);
            replacements(&Comparison::of(&desired(draft), &world.observed), &state, &[])
        };
        assert_eq!(reported(|draft| draft.ports.peer = 7956), state);
        assert_eq!(reported(|draft| draft.image = "ami-0123456789abcdef0".to_owned()), [""; 0]);
    }
}
