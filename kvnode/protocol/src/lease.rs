//! The operator lease: a time-limited exclusive right to operate a cluster, as granted by one node.
//!
//! One grant is not enough: the operator asks every node and must count a majority. Leases expire by wall clock so that
//! they survive a node restart. Clock skew can shorten or extend a lease, but one with more than [`MAX_LEASE_SECONDS`]
//! remaining is ignored.

/// Maximum lease duration, which bounds how long a crashed holder blocks others. Longer operations must renew.
pub const MAX_LEASE_SECONDS: u32 = 3600;
/// Maximum length of a lease id: enough for a UUID, or a name with a timestamp.
pub(crate) const MAX_ID_BYTES: usize = 128;
/// Maximum length of the holder description: one line with user, host and purpose.
pub(crate) const MAX_HOLDER_BYTES: usize = 256;

const MICROS_PER_SECOND: u64 = 1_000_000;

/// A lease that was granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// Identifies the operation that holds the lease.
    pub id: String,
    /// Human-readable description of the holder.
    pub holder: String,
    /// Expiry time, in wall-clock microseconds.
    pub until_micros: u64,
}

impl Lease {
    /// Returns whether the lease is in force. If more than the maximum remains, a wrong clock granted it and it is
    /// void.
    fn is_active_at(&self, now_micros: u64) -> bool {
        let remaining = self.until_micros.saturating_sub(now_micros);
        remaining > 0 && remaining <= u64::from(MAX_LEASE_SECONDS) * MICROS_PER_SECOND
    }
}

/// A lease request is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LeaseClaimError {
    /// A field is empty, too long or contains control characters.
    #[error("{field} has 1 to {max} bytes and no control characters")]
    Text {
        field: &'static str,
        /// The field's maximum length in bytes.
        max: usize,
    },
    /// The requested duration exceeds [`MAX_LEASE_SECONDS`].
    #[error("seconds: a lease lasts at most {MAX_LEASE_SECONDS}, this asks for {seconds}; renew it instead")]
    TooLong { seconds: u32 },
}

/// A validated request to acquire or renew a lease. A duration of zero releases it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseClaim {
    id: String,
    holder: String,
    seconds: u32,
}

/// A node's decision on a lease request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseDecision {
    /// Whether the lease was granted; false if another operation holds it.
    pub granted: bool,
    /// The lease after this request. A released lease has the current time as its expiry.
    pub lease: Lease,
}

impl LeaseClaim {
    /// Validates the fields and builds a request.
    pub fn new(id: String, holder: String, seconds: u32) -> Result<Self, LeaseClaimError> {
        for (field, text, max) in [("id", &id, MAX_ID_BYTES), ("holder", &holder, MAX_HOLDER_BYTES)] {
            if text.is_empty() || text.len() > max || text.chars().any(char::is_control) {
                return Err(LeaseClaimError::Text { field, max });
            }
        }
        if seconds > MAX_LEASE_SECONDS {
            return Err(LeaseClaimError::TooLong { seconds });
        }
        Ok(Self { id, holder, seconds })
    }

    /// Returns whether this request releases the lease.
    #[must_use]
    pub fn gives_back(&self) -> bool {
        self.seconds == 0
    }

    /// Grants the request unless another operation's lease, `kept`, is still in force.
    #[must_use]
    pub fn decide(&self, kept: Option<Lease>, now_micros: u64) -> LeaseDecision {
        let competing_lease = kept.filter(|lease| lease.id != self.id && lease.is_active_at(now_micros));
        match competing_lease {
            Some(lease) => LeaseDecision { granted: false, lease },
            None => {
                let until_micros = now_micros.saturating_add(u64::from(self.seconds) * MICROS_PER_SECOND);
                let lease = Lease { id: self.id.clone(), holder: self.holder.clone(), until_micros };
                LeaseDecision { granted: true, lease }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_700_000_000_000_000;

    fn claim(id: &str, seconds: u32) -> LeaseClaim {
        LeaseClaim::new(id.to_owned(), format!("who asks as {id}"), seconds).expect("valid")
    }

    /// Runs a request while `a` holds a lease with `kept` seconds left. `expected` is (granted, holder, seconds left).
    fn check(kept: Option<i64>, id: &str, seconds: u32, expected: (bool, &str, i64)) {
        let at = |seconds: i64| NOW.checked_add_signed(seconds * 1_000_000).expect("near now");
        let kept = kept.map(|left| Lease { id: "a".to_owned(), holder: "who".to_owned(), until_micros: at(left) });
        let decision = claim(id, seconds).decide(kept, NOW);
        let (granted, holder, left) = expected;
        assert_eq!((decision.granted, &*decision.lease.id, decision.lease.until_micros), (granted, holder, at(left)));
    }

    #[test]
    fn lease_is_exclusive_until_expiry() {
        check(None, "a", 60, (true, "a", 60));
        check(Some(30), "a", 60, (true, "a", 60));
        check(Some(30), "b", 60, (false, "a", 30));
        check(Some(0), "b", 60, (true, "b", 60));
        check(Some(-5), "b", 60, (true, "b", 60));
        check(Some(30), "a", 0, (true, "a", 0));
        check(Some(30), "b", 0, (false, "a", 30));
        check(None, "a", 0, (true, "a", 0));
    }

    #[test]
    fn lease_beyond_maximum_duration_is_ignored() {
        check(Some(3600), "b", 60, (false, "a", 3600));
        check(Some(3601), "b", 60, (true, "b", 60));
    }

    #[test]
    fn requests_are_bounded() {
        let check = |id: &str, holder: &str, seconds, expected: &str| {
            let error = LeaseClaim::new(id.to_owned(), holder.to_owned(), seconds).expect_err(expected);
            assert_eq!(error.to_string(), expected);
        };
        check("", "me", 1, "id has 1 to 128 bytes and no control characters");
        check(&"i".repeat(129), "me", 1, "id has 1 to 128 bytes and no control characters");
        check("i", "me\u{1b}[2J", 1, "holder has 1 to 256 bytes and no control characters");
        check("i", "me", 3601, "seconds: a lease lasts at most 3600, this asks for 3601; renew it instead");
        assert!(LeaseClaim::new("i".repeat(128), "Zoë at desk 4, 2nd floor".to_owned(), 3600).is_ok());
    }
}
