//! Changes the hosts of a running cluster. Hosts keep their names, and departing hosts stay listed until they are gone.
//!
//! This module does no I/O, and does not decide the order in which hosts are set up, receive data or leave.

use std::collections::BTreeSet;

use super::check::to_topology_spec;
use super::setup::NO_JUMP;
use super::{DEFAULT_DATA_DIR, Host, HostOverrides, HostSpec, HostZoneSpec, Hosts, HostsSpec};
use crate::topology::ValidationError;
use crate::topology::layout::survives_zone_loss;

impl HostsSpec {
    /// Adapts this draft to succeed `known`: a host without an explicit name keeps its current name, even if its
    /// position has changed.
    #[must_use]
    pub fn after(mut self, known: &Hosts) -> Self {
        let explicit_names: BTreeSet<String> =
            self.zones.iter().flat_map(|zone| &zone.hosts).filter_map(|host| host.name.clone()).collect();
        let unnamed_hosts = self.zones.iter_mut().flat_map(|zone| &mut zone.hosts).filter(|host| host.name.is_none());
        for host in unnamed_hosts {
            let has_same_address = |current: &&Host| host.address.parse() == Ok(*current.node.api.ip());
            let name = known.hosts().iter().find(has_same_address).map(|current| current.node.name.to_string());
            host.name = name.filter(|name| !explicit_names.contains(name));
        }
        self
    }
}

impl Hosts {
    /// Returns these hosts plus the departing hosts `others`, each appended to its zone.
    ///
    /// # Errors
    /// The combined cluster has too many hosts or zones, or two hosts share an address.
    #[cfg(test)]
    pub(crate) fn with<'a>(&self, others: impl IntoIterator<Item = &'a Host>) -> Result<Self, Vec<ValidationError>> {
        self.with_hosts_of(self, others)
    }

    /// Returns these hosts plus the departing hosts `others`, which keep the jump host and settings that they have in
    /// `known`, the running cluster.
    ///
    /// # Errors
    /// See [`Hosts::with`].
    pub fn with_hosts_of<'a>(
        &self,
        known: &Self,
        others: impl IntoIterator<Item = &'a Host>,
    ) -> Result<Self, Vec<ValidationError>> {
        let mut combined = self.draft.clone();
        let mut setup = self.setup.clone();
        for host in others {
            let overrides = self.overrides_to_keep(known, host);
            if overrides != HostOverrides::default() {
                setup.hosts.insert(host.node.api.ip().to_string(), overrides);
            }

            let spec = HostSpec {
                name: Some(host.node.name.to_string()),
                address: host.node.api.ip().to_string(),
                ssh_host: Some(host.ssh_host.clone()),
                ssh_port: Some(host.ssh_port),
                ssh_user: Some(host.ssh_user.clone()),
            };
            match combined.zones.iter_mut().find(|zone| zone.name == host.node.zone.as_str()) {
                Some(zone) => zone.hosts.push(spec),
                None => combined.zones.push(HostZoneSpec { name: host.node.zone.to_string(), hosts: vec![spec] }),
            }
        }

        // The zone outage check applies to the old and new layouts, not to the transitional one.
        combined.accept_zone_outage |= !survives_zone_loss(&to_topology_spec(&combined));
        Self::parse_with(combined, setup)
    }

    /// Returns the overrides with which `host` has the same settings in this cluster as in `known`.
    fn overrides_to_keep(&self, known: &Self, host: &Host) -> HostOverrides {
        // A host that used the defaults must now state them, or it would inherit the new cluster-wide settings.
        let mut ssh_jump = known.jump(host).map(|jump| jump.to_string());
        if ssh_jump.is_none() && self.setup.jump.is_some() {
            ssh_jump = Some(NO_JUMP.to_owned());
        }
        let mut data_dir = known.data_dir(host);
        if data_dir.is_none() && self.setup.data_dir.is_some() {
            data_dir = Some(DEFAULT_DATA_DIR.to_owned());
        }

        HostOverrides { ssh_jump, own_volume: known.own_volume(host), data_dir, ..known.setup_of(host) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a draft from hosts by zone. A host is `NAME=LAST` or `LAST`, where `LAST` is the last octet of its
    /// address.
    fn draft(zones: &[(&str, &str)]) -> HostsSpec {
        let host = |text: &str| {
            let (name, last) = text.split_once('=').map_or((None, text), |(name, last)| (Some(name.to_owned()), last));
            HostSpec { name, address: format!("192.0.2.{last}"), ..HostSpec::default() }
        };
        let zone = |(name, hosts): &(&str, &str)| HostZoneSpec {
            name: (*name).to_owned(),
            hosts: hosts.split(' ').map(host).collect(),
        };
        HostsSpec { zones: zones.iter().map(zone).collect(), ..HostsSpec::default() }
    }

    fn format_hosts(hosts: &Hosts) -> String {
        let one = |host: &Host| format!("{}={}", host.node.name, host.node.api.ip().octets()[3]);
        hosts.hosts().iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn hosts_keep_names_when_others_are_added_or_removed() {
        let known = Hosts::parse(draft(&[("a", "11 12"), ("b", "21"), ("c", "31")])).expect("possible");
        let check = |zones: &[(&str, &str)], expected: &str| {
            let next = Hosts::parse(draft(zones).after(&known)).expect("possible");
            assert_eq!(format_hosts(&next), expected);
        };
        check(&[("a", "12"), ("b", "21"), ("c", "31")], "a2=12 b1=21 c1=31");
        check(&[("a", "12 11"), ("b", "21"), ("c", "31")], "a2=12 a1=11 b1=21 c1=31");
        check(&[("a", "11 12 13"), ("b", "21"), ("c", "31")], "a1=11 a2=12 a3=13 b1=21 c1=31");
        check(&[("a", "new=12"), ("b", "21"), ("c", "31")], "new=12 b1=21 c1=31");
    }

    #[test]
    fn a_leaving_host_keeps_its_jump_host() {
        let behind = |zones: &[(&str, &str)], jump: Option<&str>| {
            let setup = crate::hosts::HostsOptions { jump: jump.map(str::to_owned), ..Default::default() };
            Hosts::parse_with(draft(zones), setup).expect("possible")
        };
        for old_jump in [Some("old"), None] {
            let old = behind(&[("a", "11"), ("b", "21"), ("c", "31")], old_jump);
            let next = behind(&[("a", "11"), ("b", "21"), ("d", "41")], Some("new"));
            let both = next.with_hosts_of(&old, [&old.hosts()[2]]).expect("possible");
            let jump = |index: usize| both.jump(&both.hosts()[index]).map(|jump| jump.host);
            assert_eq!((jump(0).as_deref(), jump(3).as_deref()), (Some("new"), old_jump));
        }
    }

    #[test]
    fn departing_hosts_stay_listed() {
        let mut old = draft(&[("a", "11"), ("b", "21"), ("c", "31")]);
        old.zones[2].hosts[0].ssh_user = Some("keeper".to_owned());
        old.zones[2].hosts[0].ssh_port = Some(2222);
        let old = Hosts::parse(old).expect("possible");
        let next = Hosts::parse(draft(&[("a", "11"), ("b", "21 22"), ("d", "41")]).after(&old)).expect("possible");
        let both = next.with([&old.hosts()[2]]).expect("possible");
        assert_eq!(format_hosts(&both), "a1=11 b1=21 b2=22 d1=41 c1=31");
        assert_eq!(both.hosts().last(), old.hosts().last(), "with the way to it");
        // Moving all replicas from one zone to another needs no further consent.
        let narrow = |zone, hosts| Hosts::parse(HostsSpec { accept_zone_outage: true, ..draft(&[(zone, hosts)]) });
        let (old, next) = (narrow("a", "11 12 13").expect("possible"), narrow("b", "21 22 23").expect("possible"));
        assert_eq!(next.with(old.hosts()).expect("possible").hosts().len(), 6);
    }
}
