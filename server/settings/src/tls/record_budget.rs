//! [`RecordBudget`]: how much a TLS connection may still send.
//!
//! An AES-GCM key is safe for 2^24 records. TLS 1.3 then changes its keys, but TLS 1.2 cannot, and
//! the library fails the next write. That would lose the reply to a request that was executed, so
//! the node closes such a connection a little earlier, between two requests.

use rustls::SupportedCipherSuite;

/// Maximum number of plain bytes in a record.
const RECORD_BYTES: usize = 16 * 1024;
/// Records that are kept for the replies to the last requests: room for 16 GiB.
const RESERVED_RECORDS: u64 = 1 << 20;

/// The number of records after which a connection takes no more requests.
#[derive(Clone, Copy, Debug)]
pub struct RecordBudget(u64);

impl RecordBudget {
    /// The budget of a connection that never has to be closed.
    pub const UNLIMITED: Self = Self(u64::MAX);

    /// The budget of a connection whose handshake has agreed on this cipher suite.
    pub fn of(suite: Option<SupportedCipherSuite>) -> Self {
        match suite {
            Some(SupportedCipherSuite::Tls12(suite)) => {
                Self((suite.common.confidentiality_limit).saturating_sub(RESERVED_RECORDS))
            }
            _ => Self::UNLIMITED,
        }
    }

    /// Counts the records of one write.
    pub fn spend(&mut self, bytes: usize) {
        self.0 = self.0.saturating_sub(bytes.div_ceil(RECORD_BYTES) as u64);
    }

    /// Whether the connection has to be closed.
    pub fn is_spent(self) -> bool {
        self.0 == 0
    }
}

#[cfg(test)]
mod tests {
    use rustls::crypto::aws_lc_rs::cipher_suite as suite;

    use super::*;

    #[test]
    fn only_tls_1_2_with_aes_ends_and_before_its_keys_are_exhausted() {
        for (suite, ends) in [
            (suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, true),
            (suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, false),
            (suite::TLS13_AES_128_GCM_SHA256, false),
        ] {
            let mut budget = RecordBudget::of(Some(suite));
            budget.spend(((15 << 20) - 2) * RECORD_BYTES + 1);
            assert!(!budget.is_spent(), "{suite:?}");
            budget.spend(1);
            assert_eq!(budget.is_spent(), ends, "{suite:?}");
        }
    }
}
