//! `cluster plan` in AWS: the steps of `up`, the requests that AWS would refuse, and the cost.
//!
//! Nothing is changed. `--out` saves the plan for `up --plan`.

use std::path::Path;

use certificates::write_private;

use crate::cluster::aws::account::connection::AwsTarget;
use crate::cluster::aws::observation;
use crate::cluster::aws::safeguards::lost_data;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;

pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    binary: Option<&Path>,
    out: Option<&Path>,
    skip_preflight: bool,
) -> Result<Exit, CommandError> {
    let connected = target.connect(session, binary).await?;
    let (observation, _) = observation::observe_with_node_change(session, target, &connected).await?;
    let preflight = observation::check_before_apply(target, &connected, &observation.plan, skip_preflight).await;
    let cost = observation::estimate_cost(target, &connected);
    let document = observation.document(&connected, &target.network, preflight.as_ref(), &cost);
    match session.settings.output {
        OutputMode::Table => session.ui.line(observation.render(session, preflight.as_ref()))?,
        OutputMode::Json => session.ui.json(&document)?,
        OutputMode::Jsonl => session.ui.json_line(&document)?,
    }
    lost_data::warn(session, target, &observation.observed)?;
    if let Some(path) = out {
        let text = observation
            .plan
            .to_json()
            .map_err(|error| CommandError::failed("cannot write the plan").because(&error))?;
        write_private(path, text.as_bytes())
            .map_err(|error| CommandError::failed(format!("cannot write {}", path.display())).because(&error))?;
        session.ui.note(format!("saved the plan to {}; to apply it: kvctl cluster up --plan {0}", path.display()));
    }
    Ok(observation.exit(preflight.as_ref()))
}
