//! Parsers for sizes, durations, networks, lists and seeds: `64MiB`, `1KiB`, `500ms`, `2s`, `1h30m`, `10.0.9.0/24`.
//!
//! Numbers must be integers with a unit. Decimal units such as MB are rejected because they are ambiguous.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use kvnode_api::times;

const DEFAULT_PEER_PORT: u16 = 7946;
const MAX_HOST_BYTES: usize = 254;
const MAX_LABEL_BYTES: usize = 63;

/// Parses a number followed by `B`, `KiB`, `MiB` or `GiB` into bytes.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let (number, unit) = split_number_and_unit(text)?;
    let factor: u64 = match unit {
        "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => return Err(format!("expected a size such as 64MiB (units B, KiB, MiB, GiB), found {text:?}")),
    };
    number.checked_mul(factor).ok_or_else(|| format!("{text} is too large"))
}

/// Parses a duration with [`times::parse_duration`].
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    times::parse_duration(text)
        .ok_or_else(|| format!("expected a duration such as 500ms, 2s or 1h30m (units ms, s, m, h, d), found {text:?}"))
}

/// Parses CIDR notation into an address and a prefix length. A bare address means a single host.
pub(crate) fn parse_network(text: &str) -> Result<(IpAddr, u8), String> {
    let syntax_error = || format!("expected an address or a network such as 10.0.9.0/24, found {text:?}");
    let (address, length_text) = match text.split_once('/') {
        Some((address, length_text)) => (address, Some(length_text)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().map_err(|_| syntax_error())?;
    let (address_bits, address_length) = match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    };
    let prefix_length: u8 = match length_text {
        Some(length_text) => length_text.parse().map_err(|_| syntax_error())?,
        None => address_length,
    };
    if prefix_length > address_length {
        return Err(syntax_error());
    }

    // In a network's own address, all bits after the prefix are zero.
    let host_length = u32::from(address_length - prefix_length);
    if address_bits.trailing_zeros() < host_length {
        return Err(format!(
            "{address} is an address within a network of {prefix_length} bits; name the network's own"
        ));
    }
    Ok((address, prefix_length))
}

/// Splits `a,b`, `a b`, `["a", "b"]` or `[a b]`, which is how a Go template prints a list.
pub(crate) fn split_list(text: &str) -> Vec<String> {
    let text = text.trim();
    // A leading bracket may also belong to an IPv6 address.
    let starts_with_address = text.split_inclusive(']').next().is_some_and(|first| parse_ip(first).is_some());
    let inner = match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) if !starts_with_address => inner,
        _ => text,
    };

    let items = inner.split(|letter: char| letter == ',' || letter.is_whitespace());
    items.map(|item| item.trim_matches(['"', '\''])).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Parses an IP address, with or without brackets.
pub(crate) fn parse_ip(text: &str) -> Option<IpAddr> {
    text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text).parse().ok()
}

/// Converts a host with an optional port to `host:port`.
pub(crate) fn parse_seed(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address.to_string());
    }

    let with_explicit_port =
        text.rsplit_once(':').and_then(|(host, port)| join_host_and_port(host, port.parse().ok()?));
    // Without a port, the whole text is the host, which may be an IPv6 address with colons of its own.
    with_explicit_port
        .or_else(|| join_host_and_port(text, DEFAULT_PEER_PORT))
        .ok_or_else(|| format!("expected a host, or host:port such as 127.0.2.1:7946, found {text:?}"))
}

/// Returns `None` if `host` is neither an IP address nor a DNS name.
fn join_host_and_port(host: &str, port: u16) -> Option<String> {
    if let Some(ip) = parse_ip(host) {
        return Some(SocketAddr::new(ip, port).to_string());
    }

    let is_number_or_empty = host.chars().all(|letter| letter.is_ascii_digit());
    let has_valid_characters = host.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter));
    let is_name = host.len() <= MAX_HOST_BYTES && has_valid_characters && !is_number_or_empty;
    is_name.then(|| format!("{host}:{port}"))
}

/// Converts a DNS name or an IP address to the form in which it is read back from a certificate.
pub(crate) fn parse_certificate_host(text: &str) -> Result<String, String> {
    fn is_label(label: &str) -> bool {
        let is_plain = label.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter));
        is_plain && (1..=MAX_LABEL_BYTES).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    }

    if let Some(ip) = parse_ip(text) {
        return Ok(ip.to_string());
    }
    let name = text.strip_suffix('.').unwrap_or(text);
    let labels = name.strip_prefix("*.").unwrap_or(name);
    // A name that ends in a number is a mistyped address.
    let last_label = labels.rsplit('.').next().unwrap_or(labels);
    let ends_in_number = last_label.bytes().all(|byte| byte.is_ascii_digit());
    if name.len() >= MAX_HOST_BYTES || ends_in_number || !labels.split('.').all(is_label) {
        return Err(format!("expected a DNS name or an IP address without a port, found {text:?}"));
    }
    Ok(name.to_ascii_lowercase())
}

fn split_number_and_unit(text: &str) -> Result<(u64, &str), String> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let number = number.parse().map_err(|_| format!("expected a whole number with a unit, found {text:?}"))?;
    Ok((number, unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_and_durations() {
        assert_eq!(parse_bytes("64MiB"), Ok(64 << 20));
        assert_eq!(parse_bytes("0B"), Ok(0));
        assert_eq!(parse_duration("1500ms"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse_duration("3h"), Ok(Duration::from_secs(10_800)));
        assert_eq!(parse_duration("1h30m"), Ok(Duration::from_secs(5400)));
        for bad in ["", "64", "64MB", "MiB", "-1B", "1.5GiB", "99999999999GiB", "6 4B"] {
            assert!(parse_bytes(bad).is_err(), "{bad}");
        }
        for bad in ["", "5", "5sec", "1 s", "99999999999999999h"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_cidr_networks() {
        let network = |address: &str, bits| Ok((address.parse().expect("an address"), bits));
        assert_eq!(parse_network("10.0.9.0/24"), network("10.0.9.0", 24));
        assert_eq!(parse_network("10.0.9.7"), network("10.0.9.7", 32));
        assert_eq!(parse_network("0.0.0.0/0"), network("0.0.0.0", 0));
        assert_eq!(parse_network("fd00::/8"), network("fd00::", 8));
        assert_eq!(parse_network("::/0"), network("::", 0));
        for bad in ["", "lb", "10.0.9.0/33", "10.0.9.0/", "10.0.9.1/24", "fd00::/129", "10.0.9/24"] {
            assert!(parse_network(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn seed_lists_have_several_notations() {
        let seeds = |text| split_list(text).iter().map(|seed| parse_seed(seed)).collect::<Result<Vec<_>, _>>();
        for text in ["a,b:1", "a, b:1,", " a\nb:1\n", "[\"a\", \"b:1\"]", "['a','b:1']", "[a b:1]"] {
            assert_eq!(seeds(text).expect(text), ["a:7946", "b:1"]);
        }
        for text in ["[fd00::1],[::2]", "fd00::1 ::2:7946", "[[fd00::1]:7946 [::2]]"] {
            assert_eq!(seeds(text).expect(text), ["[fd00::1]:7946", "[::2]:7946"]);
        }
        for text in ["7946", ":7946", "a:", "a:70000", "https://a:1", "a:1;b:2"] {
            assert!(seeds(text).is_err(), "{text}");
        }
    }
}
