//! Refuses a revision that cannot be applied, before anything is changed.
//!
//! Helm applies objects one by one, and keeps those that Kubernetes accepted. A refused StatefulSet would leave a
//! disruption budget for pods that never come, or pods that have already left the ring.

use serde_json::Value;

use super::api::KubernetesApi;
use super::record::ReleaseRecord;
use super::release::Release;
use super::{collision, observe, steps};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Checks the revision against the recorded ring, or else as a first installation, and then checks that Kubernetes
/// would accept its volumes and objects.
pub(super) async fn check(
    session: &Session,
    api: &KubernetesApi<'_>,
    record: &ReleaseRecord,
) -> Result<(), CommandError> {
    let release = api.release;
    if let Some(ring) = &record.ring {
        let afresh =
            format!("if you deleted the volumes to start afresh, also delete the ConfigMap {}", release.record);
        steps::check_values(release, ring).map_err(|error| error.hint(afresh))?;
    } else {
        // The StatefulSets would only show which pods are outdated, which does not matter here.
        let no_stateful_sets = &[];
        let pods = observe::list_pods(api, no_stateful_sets).await?;
        steps::check_first_installation(release, &pods)?;
        // The remedy for a name collision is to rename the store, which is possible only before it has pods.
        if pods.is_empty() {
            collision::check(session, api).await?;
        }
    }

    check_volumes(release, &api.list("statefulsets").await?)?;
    for (resource, objects) in &release.objects {
        for object in objects {
            api.validate(resource, object).await?;
        }
    }

    Ok(())
}

/// Refuses a change of the claim template in any of the existing StatefulSets `sets` that the revision keeps.
pub(super) fn check_volumes(release: &Release, sets: &[Value]) -> Result<(), CommandError> {
    // The chart passes one of the revision's StatefulSets, which stands for all of them.
    let Some(new_set) = release.objects.get("statefulsets").and_then(|objects| objects.first()) else { return Ok(()) };
    let wanted = ClaimTemplate::of(new_set);

    // The revision keeps a StatefulSet if its first pod is still a desired node.
    let kept = sets.iter().filter(|set| release.nodes.contains(&format!("{}-0", name_of(set))));
    let changed: Vec<&Value> = kept.filter(|set| !ClaimTemplate::of(set).matches(&wanted)).collect();
    refuse_volume_changes(release, &changed)
}

/// Fails if any StatefulSet is in `changed`. The advice quotes the current volume settings of the first.
fn refuse_volume_changes(release: &Release, changed: &[&Value]) -> Result<(), CommandError> {
    let Some(first) = changed.first() else { return Ok(()) };
    let ClaimTemplate { size, class } = ClaimTemplate::of(first);

    let names: Vec<&str> = changed.iter().copied().map(name_of).collect();
    Err(CommandError::new(Exit::Refused, "Kubernetes cannot change the volumes of a StatefulSet; nothing was changed")
        .hint(format!("to keep them, set persistence.size={size} and persistence.storageClass={class:?}"))
        .hint(format!(
            "to grow them, enlarge each claim, and upgrade again after: kubectl -n {} delete statefulsets {} --cascade=orphan",
            release.namespace,
            names.join(" ")
        )))
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

struct ClaimTemplate<'a> {
    size: &'a str,
    class: &'a str,
}

impl<'a> ClaimTemplate<'a> {
    fn of(set: &'a Value) -> Self {
        let spec = &set["spec"]["volumeClaimTemplates"][0]["spec"];
        Self {
            size: spec["resources"]["requests"]["storage"].as_str().unwrap_or_default(),
            class: spec["storageClassName"].as_str().unwrap_or_default(),
        }
    }

    fn matches(&self, other: &ClaimTemplate<'_>) -> bool {
        self.class == other.class && parse_quantity(self.size) == parse_quantity(other.size)
    }
}

/// Returns a quantity in thousandths. Kubernetes rewrites `1.5Gi` as `1536Mi`, and `1.1Gi` as `1181116006400m`.
fn parse_quantity(text: &str) -> Option<u128> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let thousandths_per_unit = unit_in_thousandths(unit)?;

    // The arithmetic stays in integers to be exact: 1.5 is read as 15, and the product is divided by 10.
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{integer}{fraction}").parse().ok()?;
    let decimal_places = u32::try_from(fraction.len()).ok()?;
    Some(digits.checked_mul(thousandths_per_unit)?.div_ceil(10u128.checked_pow(decimal_places)?))
}

/// Returns the size of a unit such as `Gi` in thousandths, or `None` for an unknown unit.
fn unit_in_thousandths(unit: &str) -> Option<u128> {
    // In both lists, a unit's position is its exponent. The decimal list starts at "m", which is one thousandth.
    let binary_units = ["", "Ki", "Mi", "Gi", "Ti", "Pi"];
    let decimal_units = ["m", "", "k", "M", "G", "T", "P"];
    let exponent_in = |units: &[&str]| u32::try_from(units.iter().position(|known| *known == unit)?).ok();
    Some(match exponent_in(&binary_units) {
        Some(exponent) => 1000 * 1024u128.pow(exponent),
        None => 1000u128.pow(exponent_in(&decimal_units)?),
    })
}
