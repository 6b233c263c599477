//! Writes the policies that the nodes' role gets outside the plan; see [`RoleUpgrade`].
//!
//! A failure is only a warning, because the operator may lack the permission to change roles.

use infra::network::Network;
use infra::plan::RoleUpgrade;
use infra::provider::aws::upgrade_role;
use infra::resource::Kind;

use crate::aws::account::connection::AwsConnection;
use crate::session::Session;

pub(crate) async fn upgrade(session: &Session, network: &Network, connected: &AwsConnection) {
    let has_own_role = network.existing().instance_profile.is_none();
    if !has_own_role {
        return;
    }

    let AwsConnection { cloud, desired, .. } = connected;
    let observed = match cloud.observe_only(&[Kind::Vpc, Kind::Role], network.cluster(), desired).await {
        Ok(observed) => observed,
        Err(failure) => return session.ui.warn(format!("warning: the nodes' role was not checked: {failure}")),
    };
    for upgrade in RoleUpgrade::find(desired, &observed) {
        if let Err(failure) = cloud.clients().retry_change(|| upgrade_role(cloud.clients(), &upgrade)).await {
            session.ui.warn(format!(
                "warning: the nodes' role was not updated, so it {}: {failure}; run `kvctl cluster up` once with the \
                 policy part `setup`",
                upgrade.describe_lack()
            ));
        }
    }
}
