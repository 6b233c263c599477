//! Sorts the steps topologically, or finds the steps that form a cycle.
//!
//! Soft dependencies are dropped before a cycle is reported. Independent steps are ordered by kind, for readability.

use std::collections::BTreeSet;

use super::{DependencyCycle, StepGraph, StepIndex, StepNode};

/// The sort key of independent steps: deletions last, then by kind.
type Rank = (bool, usize);

impl StepGraph<'_, '_> {
    /// Returns the steps in dependency order.
    ///
    /// # Errors
    /// The steps that still form a cycle after their soft dependencies were dropped.
    pub(in crate::plan) fn sort(&mut self) -> Result<Vec<StepIndex>, DependencyCycle> {
        let cycle = match self.try_sort() {
            Ok(order) => return Ok(order),
            Err(cycle) => cycle,
        };
        for step in &cycle {
            self.soft_after[*step].retain(|dependency| !cycle.contains(dependency));
        }
        self.try_sort().map_err(|cycle| DependencyCycle(cycle.into_iter().map(|step| self.nodes[step]).collect()))
    }

    /// Like [`StepGraph::sort`], but drops edges that close a cycle. This is the last resort for desired resources with
    /// circular dependencies, for which no valid order exists.
    pub(in crate::plan) fn sort_breaking_cycles(&mut self) -> Vec<StepIndex> {
        loop {
            match self.try_sort() {
                Ok(order) => return order,
                Err(cycle) => {
                    for step in &cycle {
                        // Within the cycle, only edges to lower indexes are kept, because those alone cannot form a
                        // cycle.
                        self.after[*step].retain(|dependency| dependency < step || !cycle.contains(dependency));
                        self.soft_after[*step].clear();
                    }
                }
            }
        }
    }

    /// Sorts the steps with Kahn's algorithm, taking ready steps in order of rank. The error holds the steps of any
    /// cycles.
    fn try_sort(&self) -> Result<Vec<StepIndex>, BTreeSet<StepIndex>> {
        let dependents = self.dependents_by_step();
        let mut unmet_dependencies: Vec<usize> =
            (0..self.nodes.len()).map(|step| self.dependencies(step).count()).collect();

        let mut ready: BTreeSet<(Rank, StepIndex)> = (0..self.nodes.len())
            .filter(|step| unmet_dependencies[*step] == 0)
            .map(|step| (self.rank(step), step))
            .collect();
        let mut order = Vec::with_capacity(self.nodes.len());
        while let Some((_, step)) = ready.pop_first() {
            order.push(step);
            for dependent in &dependents[step] {
                unmet_dependencies[*dependent] -= 1;
                if unmet_dependencies[*dependent] == 0 {
                    ready.insert((self.rank(*dependent), *dependent));
                }
            }
        }

        if order.len() == self.nodes.len() {
            Ok(order)
        } else {
            Err(self.cycle_members(&unmet_dependencies, &dependents))
        }
    }

    /// Returns for each step the steps that depend on it directly.
    fn dependents_by_step(&self) -> Vec<Vec<StepIndex>> {
        let mut dependents = vec![Vec::new(); self.nodes.len()];
        for step in 0..self.nodes.len() {
            for dependency in self.dependencies(step) {
                dependents[dependency].push(step);
            }
        }
        dependents
    }

    /// Returns the steps that the sort left blocked, excluding those that are merely downstream of a cycle. Both slices
    /// are indexed by step.
    fn cycle_members(&self, unmet_dependencies: &[usize], dependents: &[Vec<StepIndex>]) -> BTreeSet<StepIndex> {
        let is_blocked = |step: &StepIndex| unmet_dependencies[*step] > 0;
        let mut members: BTreeSet<StepIndex> = (0..unmet_dependencies.len()).filter(is_blocked).collect();
        let mut remaining_dependents: Vec<usize> =
            dependents.iter().map(|steps| steps.iter().copied().filter(is_blocked).count()).collect();

        // A step that no remaining step depends on is in no cycle. Removing it may expose further ones.
        let mut leaves: Vec<StepIndex> =
            members.iter().copied().filter(|step| remaining_dependents[*step] == 0).collect();
        while let Some(step) = leaves.pop() {
            members.remove(&step);
            for dependency in self.dependencies(step).filter(is_blocked) {
                remaining_dependents[dependency] -= 1;
                if remaining_dependents[dependency] == 0 {
                    leaves.push(dependency);
                }
            }
        }
        members
    }

    /// Returns a step's hard and soft dependencies, without duplicates.
    pub(in crate::plan) fn dependencies(&self, step: StepIndex) -> impl Iterator<Item = StepIndex> + '_ {
        self.after[step].union(&self.soft_after[step]).copied()
    }

    /// Ranks creations and updates by kind, followed by deletions in reverse order of kind.
    fn rank(&self, step: StepIndex) -> Rank {
        match self.nodes[step] {
            StepNode::Make(desired) => (false, self.decisions.desired[desired].key.kind as usize),
            StepNode::Delete(found) => (true, usize::MAX - self.decisions.owned.found[found].kind() as usize),
        }
    }
}
