//! Compares the network that the SDK engine would build with the one that Terraform builds.
//!
//! `source` reads the input files, and `infra::comparison` compares. Nothing is changed, and no secret of the cluster
//! is used.

mod source;

use std::path::Path;

use infra::comparison::{self, ComparisonSide, EngineComparison, ResourceGraph};
use infra::network::Network;

use self::source::ComparisonInput;
use crate::aws;
use crate::aws::definition::AwsTarget;
use crate::error::CommandError;
use crate::session::Session;

/// Compares the file `from` with the file `with`, or else with the specification. Without `from`, Terraform plans now.
pub(crate) async fn engines(
    session: &Session,
    target: &AwsTarget,
    from: Option<&Path>,
    with: Option<&Path>,
    terraform: Option<&Path>,
) -> Result<EngineComparison, CommandError> {
    let network = &target.network;
    match (from, with) {
        (Some(from), Some(with)) => {
            let reference = source::read(with, network)?;
            let compared = source::read(from, network)?;
            Ok(compare_files(network, &reference, &compared))
        }
        (Some(from), None) => compare_with_spec(&source::read(from, network)?, target),
        (None, _) => {
            let text = aws::terraform_preview(session, target, terraform).await?;
            compare_with_spec(&source::parse_plan(&text, network)?, target)
        }
    }
}

fn compare_with_spec(input: &ComparisonInput, target: &AwsTarget) -> Result<EngineComparison, CommandError> {
    if input.side == ComparisonSide::Snapshot {
        return Err(CommandError::usage("a snapshot describes a live cluster, not an engine's plan")
            .hint("compare it with the specification: kvctl verify --from snapshot FILE")
            .hint("or with another file: kvctl compare engines --from FILE --with FILE"));
    }
    let account = target.pinned.as_ref().map(|place| place.account.as_str());
    let network = target.network_for(&input.reading.snapshot.observed);
    let desired = comparison::desired_resources_for_reading(&network, &input.reading, account);
    Ok(comparison::compare_engines(&desired, &input.reading, input.side))
}

/// Compares two files about one cluster. Account ids are masked in both, because snapshots mask them.
fn compare_files(network: &Network, first: &ComparisonInput, second: &ComparisonInput) -> EngineComparison {
    let mut first = first.without_account();
    let mut second = second.without_account();
    if [first.side, second.side].contains(&ComparisonSide::Snapshot) {
        for input in [&mut first, &mut second] {
            input.reading.snapshot.observed.found.retain(|found| !infra::desired::is_job_file(&found.spec));
        }
    }

    let model = ResourceGraph::desired(&comparison::desired_resources_for_reading(network, &first.reading, None));
    let graph = ResourceGraph::of_reading(&first.reading, Some(&model));
    comparison::compare(&graph, first.side, &second.reading, second.side)
}
