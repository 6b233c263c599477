//! Detects the address to advertise for listeners on `0.0.0.0` or `[::]`.
//!
//! The choices, in order, are another listener's advertised address, the source address of the route to a seed, that of
//! the default route, and the address of the host's name. The kernel looks a route up when a UDP socket connects,
//! without sending anything.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use config::Config;
use futures_util::future::join_all;

use crate::runtime::clock;
use crate::server::Error;

/// A name that takes longer to resolve is skipped.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Documentation addresses (RFC 5737, RFC 3849), which only a default route covers.
const DEFAULT_ROUTE_TARGETS: [&str; 2] = ["198.51.100.1:9", "[2001:db8::1]:9"];

/// Replaces each advertised wildcard address.
pub(super) async fn complete(mut config: Config) -> Result<Config, Error> {
    let addresses = &mut config.addresses;
    let all = [&mut addresses.advertise_peer, &mut addresses.advertise_gossip, &mut addresses.advertise_api];
    let (wildcards, given): (Vec<_>, Vec<_>) = all.into_iter().partition(|address| address.ip().is_unspecified());
    if wildcards.is_empty() {
        return Ok(config);
    }
    // A listener on `[::]` accepts both families.
    let allows_ipv6 = wildcards.iter().all(|address| address.is_ipv6());
    let ip = match given.iter().map(|address| address.ip()).find(|ip| is_usable(*ip, allows_ipv6)) {
        Some(ip) => ip,
        None => detect(&config.join, allows_ipv6).await.ok_or(Error::NoAddress)?,
    };
    tracing::info!(address = %ip, "detected the address to advertise; --advertise-address overrides it");
    for address in wildcards {
        address.set_ip(ip);
    }
    Ok(config)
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
    let has_only_local_seeds = resolved.iter().all(|seed| seed.first().is_some_and(|first| first.ip().is_loopback()));
    first_source(&resolve(&format!("{}:9", host_name.trim())).await)
        .or(has_only_local_seeds.then_some(IpAddr::V4(Ipv4Addr::LOCALHOST)))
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
