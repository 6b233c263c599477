//! Detects the address to advertise for listeners on `0.0.0.0` or `[::]`.
//!
//! The choices, in order, are another listener's advertised address, the source address of the route to a seed, that of
//! the default route, and the address of the host's name. The kernel looks a route up when a UDP socket connects,
//! without sending anything.
//!
//! That is only a guess until a peer connects to the address, so `choice` keeps reviewing it.

mod choice;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use config::{Addresses, Config};
use futures_util::future::join_all;
use protocol::membership::member::MemberAddresses;

use self::choice::{AddressChoice, AddressReview};
use crate::runtime::clock;
use crate::server::{AdvertisedAddresses, Error, OnStarted};

/// A name that takes longer to resolve is skipped.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Documentation addresses (RFC 5737, RFC 3849), which only a default route covers.
const DEFAULT_ROUTE_TARGETS: [&str; 2] = ["198.51.100.1:9", "[2001:db8::1]:9"];
/// How often a node reviews the detected address.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The advertised addresses as configured, in which a wildcard stands for the host's address.
struct ConfiguredAddresses(MemberAddresses);

impl ConfiguredAddresses {
    fn of(addresses: &Addresses) -> Self {
        Self(MemberAddresses {
            api: addresses.advertise_api,
            peer: addresses.advertise_peer,
            gossip: addresses.advertise_gossip,
        })
    }

    fn ips(&self) -> [IpAddr; 3] {
        [self.0.peer.ip(), self.0.gossip.ip(), self.0.api.ip()]
    }

    fn has_wildcard(&self) -> bool {
        self.ips().iter().any(IpAddr::is_unspecified)
    }

    /// A listener on `[::]` accepts both families.
    fn allows_ipv6(&self) -> bool {
        self.ips().into_iter().filter(IpAddr::is_unspecified).all(|ip| ip.is_ipv6())
    }

    /// Returns another listener's address, if the wildcards can take it.
    fn given_ip(&self) -> Option<IpAddr> {
        self.ips().into_iter().find(|ip| is_usable(*ip, self.allows_ipv6()))
    }

    /// Returns the address that has replaced the wildcards in `advertised`, unless it was configured.
    fn detected_ip(&self, advertised: &MemberAddresses) -> Option<IpAddr> {
        if self.given_ip().is_some() {
            return None;
        }
        let position = self.ips().iter().position(IpAddr::is_unspecified)?;
        Some([advertised.peer, advertised.gossip, advertised.api][position].ip())
    }

    fn completed_with(&self, ip: IpAddr) -> MemberAddresses {
        let complete = |address: SocketAddr| {
            if address.ip().is_unspecified() { SocketAddr::new(ip, address.port()) } else { address }
        };
        MemberAddresses { api: complete(self.0.api), peer: complete(self.0.peer), gossip: complete(self.0.gossip) }
    }
}

/// Replaces each advertised wildcard address.
pub(super) async fn complete(mut config: Config) -> Result<Config, Error> {
    let configured = ConfiguredAddresses::of(&config.addresses);
    if !configured.has_wildcard() {
        return Ok(config);
    }

    let ip = match configured.given_ip() {
        Some(ip) => ip,
        None => detect(&config.join, configured.allows_ipv6()).await.ok_or(Error::NoAddress)?,
    };
    tracing::info!(address = %ip, "detected the address to advertise; --advertise-address overrides it");

    let completed = configured.completed_with(ip);
    config.addresses.advertise_api = completed.api;
    config.addresses.advertise_peer = completed.peer;
    config.addresses.advertise_gossip = completed.gossip;
    Ok(config)
}

/// Returns the hook that makes a node follow a detected address. `config` must still have its wildcards.
pub(super) fn follower(config: &Config) -> OnStarted {
    let configured = ConfiguredAddresses::of(&config.addresses);
    let seeds = config.join.clone();
    Box::new(move |advertised, tasks| {
        if let Some(ip) = configured.detected_ip(&advertised.get()) {
            tasks.spawn("own address", follow(ip, configured, seeds, advertised));
        }
    })
}

/// Advertises another address whenever the review finds one. The listeners are on wildcards, so they stay open.
async fn follow(
    mut current: IpAddr,
    configured: ConfiguredAddresses,
    seeds: Vec<String>,
    advertised: AdvertisedAddresses,
) {
    let allows_ipv6 = configured.allows_ipv6();
    let mut review = AddressReview::default();
    let mut was_lost = false;
    loop {
        clock::sleep(CHECK_INTERVAL).await;
        let is_lost = is_gone(current);
        if is_lost && !was_lost {
            tracing::warn!(address = %current, "this host has lost its address; waiting for it or for another one");
        }
        was_lost = is_lost;

        let is_available = |ip| if ip == current { !is_lost } else { is_usable(ip, allows_ipv6) && !is_gone(ip) };
        let next = match review.check(current, &advertised.reached(), is_available) {
            AddressChoice::Keep => continue,
            AddressChoice::Use(ip) => ip,
            AddressChoice::Detect => detect(&seeds, allows_ipv6).await.unwrap_or(current),
        };

        // Detection can take seconds, during which a peer may have connected.
        let is_in_use = advertised.reached().as_member.contains(&current) && !is_gone(current);
        if next != current && !next.is_loopback() && !is_in_use {
            tracing::warn!(old = %current, new = %next, "this host's address has changed; advertising the new one");
            advertised.set(configured.completed_with(next));
            current = next;
            review = AddressReview::default();
        }
    }
}

/// Whether the kernel says that the host lacks this address. Other failures, such as a lack of descriptors, do not count.
fn is_gone(ip: IpAddr) -> bool {
    // With `ip_nonlocal_bind`, any address can be bound, and only connecting from it fails.
    let connected = UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect((ip, 9)));
    connected.is_err_and(|error| matches!(error.kind(), ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable))
}

async fn detect(seeds: &[String], allows_ipv6: bool) -> Option<IpAddr> {
    let first_source = |targets: &[SocketAddr]| {
        targets.iter().filter_map(|target| route_source(*target)).find(|ip| is_usable(*ip, allows_ipv6))
    };

    let resolved = join_all(seeds.iter().map(|seed| resolve(seed))).await;
    let mut targets = resolved.concat();
    targets.extend(DEFAULT_ROUTE_TARGETS.iter().filter_map(|target| target.parse::<SocketAddr>().ok()));
    if let Some(ip) = first_source(&targets) {
        return Some(ip);
    }

    let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    // The resolver needs a port. Any will do, because nothing is sent.
    let host_addresses = resolve(&format!("{}:9", host_name.trim())).await;
    if let Some(ip) = first_source(&host_addresses) {
        return Some(ip);
    }

    // Loopback is enough if no seed is on another host.
    let has_only_local_seeds = resolved.iter().all(|seed| seed.first().is_some_and(|first| first.ip().is_loopback()));
    has_only_local_seeds.then_some(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

fn is_usable(ip: IpAddr, allows_ipv6: bool) -> bool {
    let is_routable = match ip {
        IpAddr::V4(_) => true,
        IpAddr::V6(ip) => allows_ipv6 && !ip.is_unicast_link_local(),
    };
    is_routable && !ip.is_loopback() && !ip.is_unspecified()
}

async fn resolve(host_and_port: &str) -> Vec<SocketAddr> {
    let found = clock::until(clock::monotonic_now() + LOOKUP_TIMEOUT, tokio::net::lookup_host(host_and_port)).await;
    found.and_then(Result::ok).into_iter().flatten().collect()
}

fn route_source(target: SocketAddr) -> Option<IpAddr> {
    let wildcard: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((wildcard, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_detected_address_is_followed() {
        fn check(api: &str, peer: &str, is_followed: bool) {
            let api = api.parse().expect("an address");
            let peer = peer.parse().expect("an address");
            let configured = ConfiguredAddresses(MemberAddresses { api, peer, gossip: peer });
            let ip = IpAddr::from([10, 0, 0, 1]);
            let followed = configured.detected_ip(&configured.completed_with(ip));
            assert_eq!(followed, is_followed.then_some(ip), "{api} {peer}");
        }
        check("0.0.0.0:1", "0.0.0.0:2", true);
        check("127.0.0.1:1", "[::]:2", true);
        check("0.0.0.0:1", "127.0.0.1:2", true);
        check("0.0.0.0:1", "10.0.0.1:2", false);
        check("10.0.0.1:1", "10.0.0.1:2", false);
    }
}
