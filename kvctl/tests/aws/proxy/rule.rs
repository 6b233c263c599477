//! Fault injection rules. They are deterministic: the same rules, seed and calls give the same faults.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::call::RecordedCall;
use crate::client::EmulatorClient;

/// The fault to inject into a call.
#[derive(Clone)]
pub(crate) enum FaultEffect {
    /// Returns an error without forwarding the call.
    Refuse { status: u16, code: &'static str, message: &'static str },
    /// Forwards the call, then returns an error.
    RefuseAfter { status: u16, code: &'static str, message: &'static str },
    /// Closes the connection without forwarding the call.
    DropBefore,
    /// Forwards the call, then closes the connection without a response.
    DropAfter,
    /// Forwards the call at once and delays the response.
    AnswerLate(Duration),
    /// Returns an HTML error page without forwarding the call.
    Html,
    /// Forwards the call, then returns an HTML error page.
    HtmlAfter,
    /// Rewrites the response body.
    Rewrite(fn(&str) -> String),
    /// Replays the response to an identical earlier read, up to this age.
    Stale(Duration),
    /// Makes a concurrent change just before forwarding the call.
    Meanwhile(Arc<dyn Fn(EmulatorClient) + Send + Sync>),
    /// Kills the process under test without forwarding the call.
    KillBefore,
    /// Forwards the call, then kills the process under test before it gets the response.
    KillAfter,
}

impl std::fmt::Debug for FaultEffect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refuse { code, .. } => write!(f, "refuse {code}"),
            Self::RefuseAfter { code, .. } => write!(f, "refuse {code} after"),
            Self::DropBefore => f.write_str("drop before"),
            Self::DropAfter => f.write_str("drop after"),
            Self::AnswerLate(delay) => write!(f, "answer {delay:?} late"),
            Self::Html => f.write_str("html"),
            Self::HtmlAfter => f.write_str("html after"),
            Self::Rewrite(_) => f.write_str("rewrite"),
            Self::Stale(time) => write!(f, "stale for {time:?}"),
            Self::Meanwhile(_) => f.write_str("meanwhile"),
            Self::KillBefore => f.write_str("kill before"),
            Self::KillAfter => f.write_str("kill after"),
        }
    }
}

/// Selects the matching calls on which a rule fires.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Trigger {
    Always,
    /// Fires on the first N matching calls.
    First(usize),
    /// Fires at random on one in `calls` matching calls, at most `most` times.
    OneIn {
        calls: u32,
        most: usize,
    },
    /// The call with this index among all calls, matching or not.
    Index(usize),
}

#[derive(Debug, Clone)]
pub(crate) struct FaultRule {
    /// Action patterns separated by `|`: a name, a prefix such as `Create*`, or the class `reads` or `changes`.
    pub(crate) actions: &'static str,
    pub(crate) when: Trigger,
    pub(crate) effect: FaultEffect,
}

/// Fault injection rules with their hit counts.
pub(crate) struct FaultRuleSet {
    rules: Vec<(FaultRule, usize)>,
    random: StdRng,
}

impl FaultRuleSet {
    pub(crate) fn new(rules: Vec<FaultRule>, seed: u64) -> Self {
        Self { rules: rules.into_iter().map(|rule| (rule, 0)).collect(), random: StdRng::seed_from_u64(seed) }
    }

    /// Returns the effect of the first rule that fires for the call.
    pub(crate) fn decide(&mut self, call: &RecordedCall) -> Option<FaultEffect> {
        for (rule, hits) in &mut self.rules {
            if !matches(rule.actions, call) {
                continue;
            }
            let hit = match rule.when {
                Trigger::Always => true,
                Trigger::First(count) => *hits < count,
                Trigger::OneIn { calls, most } => *hits < most && self.random.random_range(0..calls) == 0,
                Trigger::Index(index) => call.index == index,
            };
            if hit {
                *hits += 1;
                return Some(rule.effect.clone());
            }
        }
        None
    }

    /// Returns how often each rule fired.
    pub(crate) fn hits(&self) -> Vec<usize> {
        self.rules.iter().map(|(_, hits)| *hits).collect()
    }
}

fn matches(actions: &str, call: &RecordedCall) -> bool {
    actions.split('|').any(|pattern| match (pattern, pattern.strip_suffix('*')) {
        ("changes", _) => call.mutating,
        ("reads", _) => !call.mutating,
        (_, Some(start)) => call.action.starts_with(start),
        _ => call.action == pattern,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(index: usize, action: &str) -> RecordedCall {
        let mutating = !action.starts_with("Describe");
        let (access_key, form) = (String::new(), String::new());
        RecordedCall {
            index,
            action: action.to_owned(),
            access_key,
            region: String::new(),
            form,
            mutating,
            installs_jobs: false,
            is_of_summary: false,
            began: 0,
            ended: None,
            status: None,
        }
    }

    #[test]
    fn rules_fire_on_matching_calls() {
        for (actions, when, hit) in [
            ("CreateVpc", Trigger::First(1), "CreateVpc0"),
            ("Create*", Trigger::First(2), "CreateVpc0 CreateSubnet2"),
            ("reads", Trigger::Always, "DescribeVpcs1 DescribeVpcs4"),
            ("changes", Trigger::First(9), "CreateVpc0 CreateSubnet2 CreateVpc3"),
            ("*", Trigger::Index(3), "CreateVpc3"),
            ("CreateVpc|DescribeVpcs", Trigger::OneIn { calls: 1, most: 2 }, "CreateVpc0 DescribeVpcs1"),
            ("DeleteVpc", Trigger::Always, ""),
        ] {
            let mut rules = FaultRuleSet::new(vec![FaultRule { actions, when, effect: FaultEffect::DropBefore }], 1);
            let calls = ["CreateVpc", "DescribeVpcs", "CreateSubnet", "CreateVpc", "DescribeVpcs"];
            let hits: Vec<String> = (0..)
                .zip(calls)
                .filter(|(index, action)| rules.decide(&call(*index, action)).is_some())
                .map(|(index, action)| format!("{action}{index}"))
                .collect();
            assert_eq!(hits.join(" "), hit, "{actions} {when:?}");
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_faults() {
        let hits = |seed: u64| {
            let rule =
                FaultRule { actions: "*", when: Trigger::OneIn { calls: 4, most: 99 }, effect: FaultEffect::Html };
            let mut rules = FaultRuleSet::new(vec![rule], seed);
            (0..64).filter(|index| rules.decide(&call(*index, "CreateVpc")).is_some()).collect::<Vec<_>>()
        };
        assert_eq!(hits(7), hits(7));
        assert_ne!(hits(7), hits(8));
    }
}
