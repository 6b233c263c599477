//! Reports a change of engine before and after it is made.
//!
//! Each report starts with the verdict.

use infra::provider::aws::StateBucketStatus;
use infra::terraform::{AdoptionStep, NOT_IMPORTED, Takeover};
use kvnode_runtime::clock;
use serde::Serialize;

use crate::aws::engine::terraform::driver::TerraformDriver;
use crate::aws::engine::terraform::output::render_bucket_step;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::ui::Tone;

/// The JSON output of a dry run.
#[derive(Serialize)]
struct AdoptionPreview<'a> {
    cluster: &'a str,
    account: &'a str,
    engine: AwsEngine,
    imported: usize,
    changed: usize,
    made: &'a [String],
    forgotten: usize,
}

/// The counts of a completed change of engine.
#[derive(Debug, Serialize)]
pub(super) struct AdoptionCounts {
    pub(super) engine: AwsEngine,
    pub(super) imported: usize,
    pub(super) changed: usize,
    pub(super) made: usize,
    pub(super) forgotten: usize,
}

impl AdoptionCounts {
    /// Returns zero counts for a change to `engine`.
    pub(super) const fn new(engine: AwsEngine) -> Self {
        Self { engine, imported: 0, changed: 0, made: 0, forgotten: 0 }
    }
}

/// Renders a takeover by Terraform as text, with a note on each resource that is `made` because it cannot be imported.
pub(super) fn takeover_text(
    driver: &TerraformDriver<'_>,
    takeover: &Takeover,
    bucket_status: &StateBucketStatus,
) -> String {
    let imported = takeover.imported;
    let changed = takeover.changed.len();
    let is_unchanged = takeover.is_empty() && bucket_status == &StateBucketStatus::Complete;
    let (word, tone) = if is_unchanged { ("NO CHANGES", Tone::Good) } else { ("TAKE OVER", Tone::Warning) };
    let mut text = format!(
        "{}  {}: Terraform imports {imported} resources unchanged, {changed} get its tag, nothing is replaced",
        driver.session.ui.paint(tone, word),
        driver.target.name,
    );

    text.extend(render_bucket_step(driver, bucket_status).map(|step| format!("\n{step}")));
    for address in &takeover.made {
        let exception = NOT_IMPORTED.iter().find(|(kind, _)| address.contains(&format!(".{kind}.")));
        let reason = exception.map_or("it is written again with the same content", |(_, reason)| reason);
        text.push_str(&format!("\n  note     {address}  {reason}"));
    }

    text
}

/// Prints a takeover by Terraform. `made` lists the resources that it creates because it cannot import them.
pub(super) fn show_takeover(
    driver: &TerraformDriver<'_>,
    takeover: &Takeover,
    bucket_status: &StateBucketStatus,
) -> Result<(), CommandError> {
    let preview = AdoptionPreview {
        imported: takeover.imported,
        changed: takeover.changed.len(),
        made: &takeover.made,
        ..empty_preview(driver, AwsEngine::Terraform)
    };
    show(driver, takeover_text(driver, takeover, bucket_status), &preview)
}

/// Renders the steps that make kvctl the manager as text.
pub(super) fn steps_text(driver: &TerraformDriver<'_>, steps: &[AdoptionStep]) -> String {
    let (tagged, forgotten) = count_steps(steps);
    let (word, tone) = if steps.is_empty() { ("NO CHANGES", Tone::Good) } else { ("TAKE BACK", Tone::Warning) };
    format!(
        "{}  {}: {tagged} resources get kvctl's tag, {forgotten} addresses leave Terraform's state, nothing is \
         replaced",
        driver.session.ui.paint(tone, word),
        driver.target.name
    )
}

/// Prints the steps that make kvctl the manager in the selected output format.
pub(super) fn show_steps(driver: &TerraformDriver<'_>, steps: &[AdoptionStep]) -> Result<(), CommandError> {
    let (changed, forgotten) = count_steps(steps);
    let preview = AdoptionPreview { changed, forgotten, ..empty_preview(driver, AwsEngine::Sdk) };
    show(driver, steps_text(driver, steps), &preview)
}

fn count_steps(steps: &[AdoptionStep]) -> (usize, usize) {
    steps.iter().fold((0, 0), |(tagged, forgotten), step| match step {
        AdoptionStep::Tag { plan } => (tagged + plan.steps.len(), forgotten),
        AdoptionStep::Forget { addresses } => (tagged, forgotten + addresses.len()),
    })
}

fn empty_preview<'a>(driver: &'a TerraformDriver<'_>, engine: AwsEngine) -> AdoptionPreview<'a> {
    let cluster = driver.target.name.as_str();
    AdoptionPreview { cluster, account: driver.account(), engine, imported: 0, changed: 0, made: &[], forgotten: 0 }
}

fn show(driver: &TerraformDriver<'_>, text: String, document: &impl Serialize) -> Result<(), CommandError> {
    driver.session.print_result(document, |ui| ui.advise(text))
}

/// Prints the result of the change of engine.
pub(super) fn print_report(driver: &TerraformDriver<'_>, done: &AdoptionCounts) -> Result<(), CommandError> {
    #[derive(Serialize)]
    struct AdoptionReport<'a> {
        cluster: &'a str,
        account: &'a str,
        #[serde(flatten)]
        done: &'a AdoptionCounts,
        seconds: f64,
    }
    let seconds = clock::monotonic_now().duration_since(driver.began).as_secs_f64();
    let document = AdoptionReport { cluster: driver.target.name.as_str(), account: driver.account(), done, seconds };
    show(driver, render_report(document.cluster, done, seconds), &document)
}

fn render_report(cluster: &str, done: &AdoptionCounts, seconds: f64) -> String {
    let AdoptionCounts { engine, imported, changed, forgotten, .. } = done;
    let is_unchanged = imported + changed + done.made + forgotten == 0;
    match (engine, is_unchanged) {
        (AwsEngine::Terraform, true) => format!("No changes: Terraform already manages cluster {cluster}."),
        (AwsEngine::Sdk, true) => format!("No changes: kvctl already manages cluster {cluster}."),
        (AwsEngine::Terraform, false) => format!(
            "Terraform now manages cluster {cluster}: {imported} resources imported, {changed} changed in place, none \
             replaced, {seconds:.0} s.\n  next      kvctl cluster up --engine terraform\n  undo      kvctl \
             cluster adopt --engine sdk"
        ),
        (AwsEngine::Sdk, false) => format!(
            "kvctl now manages cluster {cluster}: {changed} tags changed, {forgotten} addresses removed from \
             Terraform's state, {seconds:.0} s.\n  next      kvctl cluster up\n  undo      kvctl cluster adopt \
             --engine terraform"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_shows_counts_and_next_commands() {
        let reported = |done: &AdoptionCounts| render_report("kvstore-dev", done, 9.6);
        let there = AdoptionCounts { imported: 113, changed: 64, made: 3, ..AdoptionCounts::new(AwsEngine::Terraform) };
        insta::assert_snapshot!(reported(&there), @r"
        Terraform now manages cluster kvstore-dev: 113 resources imported, 64 changed in place, none replaced, 10 s.
          next      kvctl cluster up --engine terraform
          undo      kvctl cluster adopt --engine sdk
        ");
        let back = AdoptionCounts { changed: 60, forgotten: 120, ..AdoptionCounts::new(AwsEngine::Sdk) };
        insta::assert_snapshot!(reported(&back), @r"
        kvctl now manages cluster kvstore-dev: 60 tags changed, 120 addresses removed from Terraform's state, 10 s.
          next      kvctl cluster up
          undo      kvctl cluster adopt --engine terraform
        ");
        for engine in [AwsEngine::Terraform, AwsEngine::Sdk] {
            assert!(reported(&AdoptionCounts::new(engine)).starts_with("No changes: "));
        }
    }
}
