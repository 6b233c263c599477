//! Reads the facts of a certificate, and decides when it is renewed and how long its successor lasts.
//!
//! Times are Unix seconds, and the caller passes the current one. Nothing here verifies a signature.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::KeyPair;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use x509_parser::extensions::GeneralName;

const DAY: i64 = 86_400;
/// Renewal is due a third of the lifetime before expiry, within these bounds. The lower one precedes every warning.
const MIN_RENEWAL_WINDOW: i64 = 31 * DAY;
const MAX_RENEWAL_WINDOW: i64 = 90 * DAY;
/// The longest gap between the expiry dates of two zones.
const MAX_STAGGER_DAYS: i64 = 7;
/// Below that limit, the gap is the lifetime divided by this number, and at least a day.
const LIFETIME_PER_STAGGER_STEP: i64 = 50;
/// The number of different expiry dates: one for each zone that a cluster can have.
const STAGGER_SLOTS: usize = 6;

/// The fields of a certificate that renewal and health need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFacts {
    pub not_before: i64,
    pub not_after: i64,
    /// The DNS names and IP addresses that the certificate covers.
    pub hosts: Vec<String>,
    /// The common name of the CA that signed the certificate.
    pub issuer_name: String,
    pub(crate) common_name: String,
    pub(crate) der: CertificateDer<'static>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    public_key: Vec<u8>,
}

impl CertificateFacts {
    /// Reads every certificate of a PEM text, skipping malformed ones.
    pub fn all(pem: &str) -> impl Iterator<Item = Self> {
        CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).filter_map(|der| Self::parse(&der))
    }

    /// Reads the first certificate of a PEM text.
    #[must_use]
    pub fn first(pem: &str) -> Option<Self> {
        Self::all(pem).next()
    }

    fn parse(der: &CertificateDer<'static>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let common_name = parsed.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let issuer_name = parsed.issuer().iter_common_name().next().and_then(|name| name.as_str().ok());
        Some(Self {
            issuer_name: issuer_name.unwrap_or_default().to_owned(),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            hosts: names.iter().flat_map(|names| &names.value.general_names).filter_map(format_host).collect(),
            common_name: common_name.unwrap_or_default().to_owned(),
            der: der.clone(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
        })
    }

    /// Whether the certificate names `ca` as its issuer.
    #[must_use]
    pub fn names_issuer(&self, ca: &Self) -> bool {
        self.issuer == ca.subject
    }

    /// Whether a private key belongs to the certificate; `None` if the key is not in PKCS #8 format.
    #[must_use]
    pub fn matches_key(&self, key_pem: &str) -> Option<bool> {
        Some(KeyPair::from_pem(key_pem).ok()?.public_key_raw() == self.public_key)
    }

    #[must_use]
    pub fn has_key_of(&self, other: &Self) -> bool {
        self.public_key == other.public_key
    }

    #[must_use]
    pub fn covers_ip_address(&self) -> bool {
        self.hosts.iter().any(|host| host.parse::<IpAddr>().is_ok())
    }

    /// Whether the certificate is close enough to its expiry to be renewed.
    #[must_use]
    pub fn is_due(&self, now: i64) -> bool {
        self.due_after() < now
    }

    /// Returns the time after which it is due for renewal, in seconds since 1970.
    #[must_use]
    pub fn due_after(&self) -> i64 {
        self.not_after - ((self.not_after - self.not_before) / 3).clamp(MIN_RENEWAL_WINDOW, MAX_RENEWAL_WINDOW)
    }
}

fn format_host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = match <[u8; 4]>::try_from(bytes) {
                Ok(v4_octets) => IpAddr::from(v4_octets),
                Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
            };
            Some(address.to_string())
        }
        _ => None,
    }
}

/// Returns the validity of a certificate for the zone with index `zone`. It is `lifetime`, capped at the CA's expiry,
/// less some days for each earlier zone. A missed renewal thus stops one zone before the others.
#[must_use]
pub fn staggered_validity(lifetime: Duration, zone: usize, ca_not_after: i64, now: i64) -> Duration {
    let lifetime = i64::try_from(lifetime.as_secs()).unwrap_or(i64::MAX);
    let available = lifetime.min(ca_not_after - now).max(1);

    let days_between_zones = (lifetime / DAY / LIFETIME_PER_STAGGER_STEP).clamp(1, MAX_STAGGER_DAYS);
    let earlier_zones = i64::try_from(zone % STAGGER_SLOTS).unwrap_or(0);
    let reduction = earlier_zones * days_between_zones * DAY;

    // Staggering is skipped if it would cost half of the validity, as in the CA's last weeks.
    let seconds = if reduction * 2 < available { available - reduction } else { available };
    Duration::from_secs(seconds.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_expire_on_different_days_within_the_life_of_the_ca() {
        let days = |lifetime: u64, ca_days: i64| {
            let lifetime = Duration::from_secs(lifetime * 86_400);
            [0, 1, 5].map(|zone| staggered_validity(lifetime, zone, ca_days * DAY, 0).as_secs() / 86_400)
        };
        assert_eq!(days(1825, 3650), [1825, 1818, 1790]);
        assert_eq!(days(1825, 100), [100, 93, 65]);
        assert_eq!(days(60, 3650), [60, 59, 55]);
        assert_eq!(days(1825, 10), [10, 10, 10]);
    }
}
