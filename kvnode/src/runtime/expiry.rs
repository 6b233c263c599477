//! The expiry time of this process's certificate.
//!
//! It is set when the certificate is loaded, and read for metrics and expiry warnings.

use std::sync::atomic::{AtomicI64, Ordering};

/// Seconds since 1970; 0 while no certificate is in use.
static CERTIFICATE_EXPIRY: AtomicI64 = AtomicI64::new(0);

/// Records the expiry time of the certificate in use, in Unix seconds.
pub(crate) fn set_certificate_expiry(seconds: i64) {
    CERTIFICATE_EXPIRY.store(seconds, Ordering::Relaxed);
}

/// Returns the certificate's expiry time in Unix seconds, or `None` before one is loaded.
#[must_use]
pub(crate) fn certificate_expiry() -> Option<i64> {
    Some(CERTIFICATE_EXPIRY.load(Ordering::Relaxed)).filter(|end| *end != 0)
}
