//! [`CertificateExpiry`]: when a certificate chain stops working, for status and metrics.

use rustls::pki_types::CertificateDer;

use super::certificate;
use crate::clock;

/// A certificate is due for renewal this long before its end, in seconds.
const NOTICE_S: i64 = 30 * 86_400;
/// A short-lived one is due only in the last such part of its life, since tools like cert-manager
/// renew it when a third is left.
const LIFETIME_PARTS: i64 = 5;

/// The end of the certificate in a chain that expires first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// All are Unix times in seconds. The start is that of the chain's first certificate.
    start_s: i64,
    end_s: i64,
    due_s: i64,
}

impl CertificateExpiry {
    /// `None` if no certificate of the chain can be read.
    #[must_use]
    pub fn of(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let periods = chain.iter().filter_map(|it| certificate::validity(it));
        let (start_s, _) = periods.clone().next()?;
        let (issued_s, end_s) = periods.min_by_key(|(_, end_s)| *end_s)?;
        let due_s = end_s - NOTICE_S.min((end_s - issued_s) / LIFETIME_PARTS);
        Some(Self {
            start_s,
            end_s,
            due_s,
        })
    }

    /// Whether it is not valid yet.
    #[must_use]
    pub fn is_early(self) -> bool {
        self.start_s > clock::now_ms() / 1000
    }

    /// Negative once it has expired.
    #[must_use]
    pub fn seconds_left(self) -> i64 {
        self.end_s - clock::now_ms() / 1000
    }

    /// Whether it should have been renewed by now.
    #[must_use]
    pub fn needs_renewal(self) -> bool {
        self.due_s <= clock::now_ms() / 1000
    }
}
