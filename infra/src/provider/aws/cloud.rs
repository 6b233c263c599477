//! The cloud as the engine drives it: each operation goes to the file that knows the kind.
//!
//! Nothing is decided here but what belongs together: kinds that one query tells, and that a query which was refused
//! leaves those kinds unseen. Calls are boxed: thirty kinds' states in one future would be as large as the largest.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

use super::clients::Clients;
use super::material::Material;
use super::pace::pause;
use super::scope::Scope;
use super::verbs::Context;
use super::{
    balancer, bucket, certificate, consistency, elastic_ip, flow_log, gateway_endpoint, holders, instance,
    instance_profile, internet_gateway, listener, listener_rule, load_balancer, log_group, nat_gateway, network_acl,
    network_acl_association, network_acl_entry, object, parameter, role, route, route_table, route_table_association,
    security_group, security_group_rule, subnet, target_group, target_registration, volume, volume_attachment, vpc,
};
use crate::observed::{Condition, Found, Observed, Unseen};
use crate::plan::Difference;
use crate::provider::{Class, Cloud, Failure, Holder, Ids};
use crate::resource::{Kind, Resource, Spec};

type Call<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// Observations made until one can be true; an answer lags behind another for seconds.
const MAX_OBSERVATIONS: u32 = 4;
/// Wait between two of them, times how many there were.
const OBSERVE_AGAIN: Duration = Duration::from_secs(1);
/// What `route_table::observe` tells.
const ROUTING: [Kind; 3] = [Kind::RouteTable, Kind::Route, Kind::RouteTableAssociation];
/// What `security_group::observe` tells.
const GROUPS: [Kind; 2] = [Kind::SecurityGroup, Kind::SecurityGroupRule];
/// What `network_acl::observe` tells.
const ACLS: [Kind; 3] = [Kind::NetworkAcl, Kind::NetworkAclEntry, Kind::NetworkAclAssociation];
/// What `balancer::observe` tells.
const BALANCER: [Kind; 5] =
    [Kind::TargetGroup, Kind::LoadBalancer, Kind::Listener, Kind::ListenerRule, Kind::TargetRegistration];

/// AWS. It remembers nothing between two calls but how fast they may leave.
pub struct Aws {
    clients: Clients,
    material: Arc<dyn Material>,
}

impl Aws {
    /// A cloud behind some clients; `material` is asked for what stands in no plan.
    #[must_use]
    pub fn new(clients: Clients, material: Arc<dyn Material>) -> Self {
        Self { clients, material }
    }

    /// The clients: what left so far, who we are.
    #[must_use]
    pub const fn clients(&self) -> &Clients {
        &self.clients
    }

    /// The public name of a load balancer; none while it does not exist.
    ///
    /// # Errors
    /// It could not be asked for; nothing was changed.
    pub async fn balancer_host(&self, name: &str) -> Result<Option<String>, Failure> {
        load_balancer::host(&self.clients, name).await
    }

    /// Ids of the associations of subnets with network ACLs, by subnet: the cloud changes them with every switch, so
    /// that an observation does not hold them.
    ///
    /// # Errors
    /// It could not be asked for; nothing was changed.
    pub async fn list_associations(&self, subnets: &[String]) -> Result<BTreeMap<String, String>, Failure> {
        network_acl_association::own_ids(&self.clients, subnets).await
    }

    /// As [`Cloud::observe`], but only what tells some kinds, and once: for whoever knows that they are there.
    ///
    /// # Errors
    /// As [`Cloud::observe`].
    pub async fn observe_only(&self, kinds: &[Kind], cluster: &str, desired: &[Resource]) -> Result<Observed, Failure> {
        self.observe_once(cluster, desired, |query| query.kinds.iter().any(|kind| kinds.contains(kind))).await
    }

    /// The targets of a target group with their health; those that are not registered are left out.
    ///
    /// # Errors
    /// They could not be asked for; nothing was changed.
    pub async fn targets(&self, group: &str) -> Result<Vec<Found>, Failure> {
        target_registration::list(&self.clients, group).await
    }

    /// Gives a parameter that exists the value that its material has now; nothing happens to one that does not.
    ///
    /// # Errors
    /// There is no such material, or the cloud refused; writing it again gives the same.
    pub async fn renew_parameter(&self, name: &str, role: &str) -> Result<(), Failure> {
        parameter::renew(&self.clients, name, role, self.material.as_ref()).await
    }

    /// Writes what a long list of tokens goes on in, before another engine makes the parameter that it begins in.
    ///
    /// # Errors
    /// As [`Aws::renew_parameter`].
    pub async fn continue_tokens(&self, desired: &[Resource]) -> Result<(), Failure> {
        let tokens = desired.iter().find(|one| one.key.kind == Kind::Parameter && one.key.role == "tokens");
        match tokens {
            Some(tokens) => parameter::continue_list(&self.clients, tokens, self.material.as_ref()).await,
            None => Ok(()),
        }
    }

    async fn observe_once(
        &self,
        cluster: &str,
        desired: &[Resource],
        chosen: impl Fn(&Query<'_>) -> bool,
    ) -> Result<Observed, Failure> {
        let scope = Scope::new(cluster, desired);
        let mut observed = Observed { cluster: cluster.to_owned(), ..Observed::default() };
        for query in try_join_all(self.queries(&scope).into_iter().filter(chosen).map(Query::take)).await? {
            match query {
                Ok(found) => observed.found.extend(found),
                Err(unseen) => observed.unseen.push(unseen),
            }
        }
        Ok(observed)
    }

    /// Every query that an observation takes, each with the kinds that it tells.
    fn queries<'a>(&'a self, scope: &'a Scope<'a>) -> Vec<Query<'a>> {
        let clients = &self.clients;
        vec![
            Query::new(&[Kind::Vpc], vpc::observe(clients, scope)),
            Query::new(&[Kind::InternetGateway], internet_gateway::observe(clients, scope)),
            Query::new(&[Kind::Subnet], subnet::observe(clients, scope)),
            Query::new(&[Kind::ElasticIp], elastic_ip::observe(clients, scope)),
            Query::new(&[Kind::NatGateway], nat_gateway::observe(clients, scope)),
            Query::new(&ROUTING, route_table::observe(clients, scope)),
            Query::new(&[Kind::GatewayEndpoint], gateway_endpoint::observe(clients, scope)),
            Query::new(&GROUPS, security_group::observe(clients, scope)),
            Query::new(&ACLS, network_acl::observe(clients, scope)),
            Query::new(&[Kind::LogGroup], log_group::observe(clients, scope)),
            Query::new(&[Kind::Role], role::observe(clients, scope)),
            Query::new(&[Kind::InstanceProfile], instance_profile::observe(clients, scope)),
            Query::new(&[Kind::FlowLog], flow_log::observe(clients, scope)),
            Query::new(&[Kind::Certificate], certificate::observe(clients, scope)),
            Query::new(&BALANCER, balancer::observe(clients, scope)),
            Query::new(&[Kind::Bucket], bucket::observe(clients, scope)),
            Query::new(&[Kind::Object], object::observe(clients, scope)),
            Query::new(&[Kind::Parameter], parameter::observe(clients, scope)),
            Query::new(&[Kind::Volume, Kind::VolumeAttachment], volume::observe(clients, scope)),
            Query::new(&[Kind::Instance], instance::observe(clients, scope)),
        ]
    }
}

/// A query of some kinds at once.
struct Query<'a> {
    kinds: &'static [Kind],
    call: Call<'a, Vec<Found>>,
}

impl<'a> Query<'a> {
    fn new(kinds: &'static [Kind], call: impl Future<Output = Result<Vec<Found>, Failure>> + Send + 'a) -> Self {
        Self { kinds, call: Box::pin(call) }
    }

    /// What was seen; or, where it was refused, what was not. Other failures end the observation.
    async fn take(self) -> Result<Result<Vec<Found>, Unseen>, Failure> {
        match self.call.await {
            Err(Failure { class: Class::Denied, action, message, .. }) => {
                Ok(Err(Unseen { kinds: self.kinds.to_vec(), action, reason: message, permission: true }))
            }
            other => other.map(Ok),
        }
    }
}

/// Sends an operation to the file that knows the kind. Rows: the kind, its file, and in brackets what `create` and
/// `configure` of that file take besides what all take.
macro_rules! dispatch {
    ($material:ident: $($kind:ident => $file:ident($($create:ident)?)($($configure:ident)?),)*) => {
        impl Cloud for Aws {
            async fn observe(&self, cluster: &str, desired: &[Resource]) -> Result<Observed, Failure> {
                let mut queries = 1;
                loop {
                    let mut observed = self.observe_once(cluster, desired, |_| true).await?;
                    let hidden = consistency::hidden(&self.clients, cluster, &observed.found).await?;
                    if hidden.is_empty() {
                        return Ok(observed);
                    }
                    if queries == MAX_OBSERVATIONS {
                        observed.unseen.push(consistency::unseen(cluster, &hidden));
                        return Ok(observed);
                    }
                    pause(OBSERVE_AGAIN * queries).await;
                    queries += 1;
                }
            }

            async fn create(&self, resource: &Resource, ids: &Ids, token: &str) -> Result<String, Failure> {
                let (cx, $material) = (Context { clients: &self.clients, resource, ids }, self.material.as_ref());
                let call: Call<'_, String> = match &resource.spec {
                    $(Spec::$kind(spec) => Box::pin($file::create(cx, spec, token $(, $create)?)),)*
                };
                call.await
            }

            async fn find(&self, resource: &Resource, ids: &Ids) -> Result<Vec<String>, Failure> {
                let cx = Context { clients: &self.clients, resource, ids };
                let call: Call<'_, Vec<String>> = match &resource.spec {
                    $(Spec::$kind(spec) => Box::pin($file::find(cx, spec)),)*
                };
                call.await
            }

            async fn configure(
                &self,
                id: &str,
                resource: &Resource,
                changes: Option<&[Difference]>,
                ids: &Ids,
            ) -> Result<(), Failure> {
                let (cx, $material) = (Context { clients: &self.clients, resource, ids }, self.material.as_ref());
                let call: Call<'_, ()> = match &resource.spec {
                    $(Spec::$kind(spec) => Box::pin($file::configure(cx, id, spec, changes $(, $configure)?)),)*
                };
                call.await
            }

            async fn condition(&self, kind: Kind, id: &str) -> Result<Condition, Failure> {
                let call: Call<'_, Condition> = match kind {
                    $(Kind::$kind => Box::pin($file::condition(&self.clients, id)),)*
                };
                call.await
            }

            async fn delete(&self, kind: Kind, id: &str) -> Result<(), Failure> {
                let call: Call<'_, ()> = match kind {
                    $(Kind::$kind => Box::pin($file::delete(&self.clients, id)),)*
                };
                call.await
            }

            async fn holders(&self, kind: Kind, id: &str) -> Result<Vec<Holder>, Failure> {
                holders::of(&self.clients, kind, id).await
            }
        }
    };
}

dispatch! { material:
    Vpc => vpc()(),
    InternetGateway => internet_gateway()(),
    Subnet => subnet()(),
    ElasticIp => elastic_ip()(),
    NatGateway => nat_gateway()(),
    RouteTable => route_table()(),
    Route => route()(),
    RouteTableAssociation => route_table_association()(),
    SecurityGroup => security_group()(),
    SecurityGroupRule => security_group_rule()(),
    NetworkAcl => network_acl()(),
    NetworkAclEntry => network_acl_entry()(),
    NetworkAclAssociation => network_acl_association()(),
    GatewayEndpoint => gateway_endpoint()(),
    LogGroup => log_group()(),
    Role => role()(),
    InstanceProfile => instance_profile()(),
    FlowLog => flow_log()(),
    Certificate => certificate(material)(material),
    TargetGroup => target_group()(),
    LoadBalancer => load_balancer()(),
    Listener => listener()(),
    ListenerRule => listener_rule()(),
    TargetRegistration => target_registration()(),
    Bucket => bucket()(),
    Object => object(material)(material),
    Parameter => parameter(material)(),
    Volume => volume()(),
    Instance => instance()(),
    VolumeAttachment => volume_attachment()(),
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::provider::aws::clients::Options;
    use crate::provider::aws::material::{CertificateMaterial, MaterialError, Secret};

    struct Nothing;

    impl Material for Nothing {
        fn parameter(&self, role: &str) -> Result<Secret, MaterialError> {
            Err(MaterialError::Missing { what: role.to_owned() })
        }

        fn certificate(&self, domain: &str) -> Result<CertificateMaterial, MaterialError> {
            Err(MaterialError::Missing { what: domain.to_owned() })
        }

        fn artifact(&self, sha256: &str) -> Result<PathBuf, MaterialError> {
            Err(MaterialError::Missing { what: sha256.to_owned() })
        }
    }

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
    }

    fn query(kinds: &'static [Kind], class: Class) -> Result<Result<Vec<Found>, Unseen>, Failure> {
        let text = |text: &str| text.to_owned();
        let failure = Failure { action: text("ec2:DescribeVpcs"), code: text("c"), message: text("no"), class };
        run(Query::new(kinds, std::future::ready(Err(failure))).take())
    }

    #[test]
    fn every_kind_is_looked_at_once() {
        let options = Options { loopback_only: true, ..Options::new("us-east-1") };
        let aws = Aws::new(run(Clients::connect(&options)).unwrap(), Arc::new(Nothing));
        let scope = Scope::new("kvstore-dev", &[]);
        let mut kinds: Vec<Kind> = aws.queries(&scope).iter().flat_map(|query| query.kinds).copied().collect();
        kinds.sort_unstable();
        let mut all = Kind::ALL;
        all.sort_unstable();
        assert_eq!(kinds, all);
    }

    #[test]
    fn a_refused_look_is_unseen_and_any_other_failure_ends_it() {
        let unseen = query(&ROUTING, Class::Denied).unwrap().unwrap_err();
        assert_eq!(unseen.kinds, ROUTING);
        assert_eq!(
            (unseen.action.as_str(), unseen.reason.as_str(), unseen.permission),
            ("ec2:DescribeVpcs", "no", true)
        );
        for class in [Class::Throttled, Class::Transient, Class::Credentials, Class::Gone, Class::Invalid] {
            assert_eq!(query(&ROUTING, class).unwrap_err().class, class);
        }
    }
}
