//! Finds the client's address behind proxies. `X-Forwarded-For` is trusted only from proxies that the operator named.
//!
//! Each proxy appends the address of its caller, so the header is read from the right until an address is not a trusted
//! proxy. The result is only logged; it never grants or denies access.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName};

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The networks of trusted proxies, as address and prefix length.
#[derive(Debug, Clone, Default)]
pub(super) struct TrustedProxies(Vec<(IpAddr, u8)>);

impl TrustedProxies {
    pub(super) fn new(networks: Vec<(IpAddr, u8)>) -> Self {
        Self(networks)
    }

    /// Returns the nearest address in the forwarding chain that is not a trusted proxy.
    pub(super) fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let mut client = peer.to_canonical();
        let lines = headers.get_all(&X_FORWARDED_FOR).iter().rev();
        for hop in lines.flat_map(|line| line.to_str().unwrap_or_default().rsplit(',')) {
            // `client` appended this hop, so the hop is believed only if `client` is a trusted proxy.
            if !self.contains(client) {
                break;
            }
            let Some(caller) = parse_address(hop.trim()) else { break };
            client = caller;
        }
        client
    }

    /// Whether the address is in the network of a trusted proxy.
    fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|(network, prefix_bits)| {
            let equal_leading_bits = match (network, address) {
                (IpAddr::V4(network), IpAddr::V4(address)) => (network.to_bits() ^ address.to_bits()).leading_zeros(),
                (IpAddr::V6(network), IpAddr::V6(address)) => (network.to_bits() ^ address.to_bits()).leading_zeros(),
                _ => return false,
            };
            equal_leading_bits >= u32::from(*prefix_bits)
        })
    }
}

/// Parses an address with an optional port, which some proxies add.
fn parse_address(text: &str) -> Option<IpAddr> {
    let without_port = text.parse().ok();
    let address: IpAddr = without_port.or_else(|| text.parse().ok().map(|socket: SocketAddr| socket.ip()))?;
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn forwarded_for_is_trusted_only_from_configured_proxies() {
        fn check(peer: &str, lines: &[&'static str], expected: &str) {
            let networks = [("10.0.0.0", 24), ("192.0.2.7", 32), ("fd00::", 8)];
            let networks = networks.map(|(network, bits)| (network.parse().expect("an address"), bits));
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append(X_FORWARDED_FOR, HeaderValue::from_static(line));
            }
            let client = TrustedProxies::new(networks.to_vec()).client(peer.parse().expect("an address"), &headers);
            assert_eq!(client.to_string(), expected, "{peer} {lines:?}");
        }
        check("203.0.113.9", &[], "203.0.113.9");
        check("203.0.113.9", &["198.51.100.1"], "203.0.113.9");
        check("10.0.0.3", &["198.51.100.1"], "198.51.100.1");
        check("10.0.1.3", &["198.51.100.1"], "10.0.1.3");
        // Entries that the client supplied are on the left, and are ignored.
        check("10.0.0.3", &["1.1.1.1, 198.51.100.1"], "198.51.100.1");
        check("10.0.0.3", &["198.51.100.1, 192.0.2.7", "10.0.0.4"], "198.51.100.1");
        check("::ffff:10.0.0.3", &["198.51.100.1:4711"], "198.51.100.1");
        check("fd00::1", &["[2001:db8::1]:4711"], "2001:db8::1");
        check("10.0.0.3", &["198.51.100.1, unknown"], "10.0.0.3");
        check("10.0.0.3", &["10.0.0.9"], "10.0.0.9");
    }
}
