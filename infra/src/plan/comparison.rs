//! How what was found stands to what is desired, one by one: the differences before anything is decided.
//!
//! A plan tells what to do, and one cause moves many of its steps; whoever judges needs the causes. So nothing is
//! spread here: a load balancer that must be made anew does not make its listener differ. What was going away counts
//! as absent, what is not ours is not here at all.

use std::collections::BTreeMap;

use super::Difference;
use super::compare::differences;
use super::matching::{Matching, Standing, is_default};
use super::survey::{FoundAt, Survey};
use crate::observed::{Found, Observed};
use crate::resource::{Identity, Key, Resource, Spec};

/// A desired resource that was found.
#[derive(Debug, Clone)]
pub struct Kept<'a> {
    /// What is desired.
    pub resource: &'a Resource,
    /// What was found.
    pub found: &'a Found,
    /// Every difference, those too that no plan acts on.
    pub differences: Vec<Difference>,
}

/// Something of ours that nobody wants.
#[derive(Debug, Clone)]
pub struct Extra<'a> {
    /// What was found.
    pub found: &'a Found,
    /// What it says, with references to kept resources as keys.
    pub spec: Spec,
    /// Whether it is only part of another one that nobody wants, and would go with it.
    pub follows: bool,
}

/// Something that was found twice.
#[derive(Debug, Clone)]
pub struct Second<'a> {
    /// The one that is not kept.
    pub found: &'a Found,
    /// The one that is.
    pub kept: &'a Found,
}

/// Everything desired and everything of ours that was found.
#[derive(Debug, Clone)]
pub struct Comparison<'a> {
    /// Desired and found.
    pub kept: BTreeMap<&'a Key, Kept<'a>>,
    /// Desired and not found.
    pub missing: Vec<&'a Resource>,
    /// Found again.
    pub seconds: Vec<Second<'a>>,
    /// Found and not desired.
    pub extras: Vec<Extra<'a>>,
}

impl<'a> Comparison<'a> {
    /// Compares.
    #[must_use]
    pub fn of(desired: &'a [Resource], observed: &'a Observed) -> Self {
        let survey = Survey::of(observed);
        let matching = Matching::of(desired, &survey);
        let mut comparison =
            Self { kept: BTreeMap::new(), missing: Vec::new(), seconds: Vec::new(), extras: Vec::new() };
        for (resource, kept) in desired.iter().zip(&matching.kept) {
            let Some(at) = *kept else {
                comparison.missing.push(resource);
                continue;
            };
            let found = survey.found[at];
            let differences = differences(resource, found, &matching.translated(&survey, desired, at));
            let _none = comparison.kept.insert(&resource.key, Kept { resource, found, differences });
        }
        for (at, standing) in matching.standing.iter().enumerate() {
            let found = survey.found[at];
            match standing {
                Standing::Kept(_) | Standing::Going => {}
                Standing::Second(kept) => comparison.seconds.push(Second { found, kept: survey.found[*kept] }),
                Standing::Extra => {
                    let (spec, follows) = (matching.translated(&survey, desired, at), follows(&survey, &matching, at));
                    comparison.extras.push(Extra { found, spec, follows });
                }
            }
        }
        comparison
    }
}

/// Whether something that it is part of is not kept either.
fn follows(survey: &Survey<'_>, matching: &Matching, at: FoundAt) -> bool {
    let spec = &survey.found[at].spec;
    let part = spec.kind().identity() == Identity::Content || is_default(spec);
    part && survey.uses[at].iter().any(|used| !matches!(matching.standing[*used], Standing::Kept(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Draft;
    use crate::plan::tests::desired;
    use crate::plan::tests::world::World;
    use crate::resource::Kind;

    #[test]
    fn one_cause_is_one_difference() {
        let desired = desired(Draft::default());
        let mut world = World::of(&desired);
        let all = Comparison::of(&desired, &world.observed);
        assert_eq!((all.kept.len(), all.missing.len(), all.extras.len(), all.seconds.len()), (desired.len(), 0, 0, 0));
        assert!(all.kept.values().all(|kept| kept.differences.is_empty()));

        // A plan would make the balancer, its listener and its rule anew.
        let id = world.ids(|one| one.kind() == Kind::LoadBalancer).remove(0).1;
        let Spec::LoadBalancer(balancer) = &mut world.get_mut(Kind::LoadBalancer, &id).spec else { panic!("{id}") };
        balancer.internet_facing = false;
        let all = Comparison::of(&desired, &world.observed);
        let differing: Vec<_> = all.kept.values().filter(|kept| !kept.differences.is_empty()).collect();
        assert_eq!(differing.len(), 1);
        assert_eq!(differing[0].differences[0].field, "internet facing");
    }

    #[test]
    fn what_belongs_to_an_unwanted_one_follows_it() {
        let desired = desired(Draft::default());
        let mut world = World::of(&desired);
        let id = world.ids(|one| one.kind() == Kind::LoadBalancer).remove(0).1;
        let _role = world
            .get_mut(Kind::LoadBalancer, &id)
            .tags
            .insert(crate::resource::ROLE_TAG.to_owned(), "other".to_owned());
        world.get_mut(Kind::LoadBalancer, &id).name = "other".to_owned();
        let all = Comparison::of(&desired, &world.observed);
        let extras: Vec<(Kind, bool)> = all.extras.iter().map(|extra| (extra.found.kind(), extra.follows)).collect();
        let expected = [(Kind::LoadBalancer, false), (Kind::Listener, true), (Kind::ListenerRule, true)];
        assert_eq!(extras, expected);
    }
}
