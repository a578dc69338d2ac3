//! `maxmemory-clients`, and the limits on the buffers of clients that follow from the settings.

use std::sync::LazyLock;
use std::time::Duration;

use bailiwick_group::client_memory::{MemoryLimits, ReplyProtection};
use bailiwick_state_machine::state::ReplyLimits;

use super::Settings;
use super::value::{Invalid, Kind, Value, parse_memory};
use crate::system;

/// What `auto` allows besides an eighth of `maxmemory`.
const AUTO_BASE_BYTES: u64 = 64 << 20;
/// Below this, ordinary clients would be evicted.
const MIN_BYTES: u64 = 128 << 10;

/// Format of `maxmemory-clients`.
pub(super) const CLIENTS_LIMIT: Kind = Kind::Text {
    placeholder: "auto|SIZE|PERCENT",
    expected: "auto, a size such as 64mb, or a part of maxmemory such as 5%",
};

/// The memory that the process can have.
static AVAILABLE_BYTES: LazyLock<u64> = LazyLock::new(system::usable_memory_bytes);

/// The limit on the buffers of all clients together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientsLimit {
    /// Follows from `maxmemory`, or without it from the memory that the process can have.
    #[default]
    Auto,
    /// This size; 0 for no limit.
    Bytes(u64),
    /// This part of `maxmemory`; no limit if either is 0.
    Percent(u64),
}

impl Value for ClientsLimit {
    fn parse(text: &str, _: &Kind) -> Result<Self, Invalid> {
        const NEITHER: Invalid = Invalid::Fixed("argument must be a memory or percent value");
        match text.strip_suffix('%').map(str::parse) {
            None if text.eq_ignore_ascii_case("auto") => Ok(Self::Auto),
            None => parse_memory(text).map(Self::Bytes).map_err(|_| NEITHER),
            Some(Ok(percent @ ..=100)) => Ok(Self::Percent(percent)),
            Some(Ok(_)) => Err(Invalid::Fixed(
                "percentage argument must be less or equal to 100",
            )),
            Some(Err(_)) => Err(NEITHER),
        }
    }

    fn show(&self) -> String {
        match self {
            Self::Auto => "auto".to_owned(),
            Self::Bytes(bytes) => bytes.to_string(),
            Self::Percent(percent) => format!("{percent}%"),
        }
    }
}

impl ClientsLimit {
    /// Returns the limit in bytes; 0 for none.
    fn bytes(self, maxmemory_bytes: u64, available_bytes: u64) -> u64 {
        let bytes = match self {
            Self::Auto if maxmemory_bytes == 0 => available_bytes / 4,
            Self::Auto => maxmemory_bytes / 8 + AUTO_BASE_BYTES,
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => maxmemory_bytes.saturating_mul(percent) / 100,
        };
        if bytes == 0 { 0 } else { bytes.max(MIN_BYTES) }
    }
}

impl Settings {
    /// Whether writes wait for the memory of their replies. A limit that the user has set evicts
    /// instead, as in Redis.
    #[must_use]
    pub fn protects_replies(&self) -> bool {
        self.maxmemory_clients == ClientsLimit::Auto
    }

    /// Returns the limits for the clients of this node.
    #[must_use]
    pub fn client_memory_limits(&self) -> MemoryLimits {
        let size = |bytes| usize::try_from(bytes).ok().filter(|bytes| *bytes > 0);
        let size = |bytes: u64| size(bytes).unwrap_or(usize::MAX);
        let total_bytes = size(
            self.maxmemory_clients
                .bytes(self.maxmemory_bytes, *AVAILABLE_BYTES),
        );
        let protection = ReplyProtection {
            patience: Duration::from_millis(self.request_timeout_ms),
            dataset_bytes: (self.maxmemory_bytes as usize).max(total_bytes),
        };
        MemoryLimits {
            protection: self.protects_replies().then_some(protection),
            total_bytes,
            exempt_bytes: total_bytes.max(size(*AVAILABLE_BYTES / 4)),
            replies_bytes: size(self.client_output_buffer_limit.normal.hard_bytes),
        }
    }

    /// Returns the limits on replies that are copied on their way: those for other nodes, and those
    /// of open prefixes.
    #[must_use]
    pub fn reply_limits(&self) -> ReplyLimits {
        let limits = self.client_memory_limits();
        let copied = ReplyLimits::new(limits.replies_bytes, limits.total_bytes / 2);
        match limits.ceiling_bytes() {
            Some(bytes) => copied.protecting_writes(bytes),
            None => copied,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_from_maxmemory_or_else_from_the_machine() {
        const MIB: u64 = 1 << 20;
        for (text, maxmemory, expected) in [
            ("auto", 800 * MIB, 164 * MIB),
            ("auto", 0, 1024 * MIB),
            ("5%", 800 * MIB, 40 * MIB),
            ("5%", 0, 0),
            ("3mb", 800 * MIB, 3 * MIB),
            ("1", 0, MIN_BYTES),
            ("0", 800 * MIB, 0),
        ] {
            let limit = ClientsLimit::parse(text, &CLIENTS_LIMIT).unwrap();
            assert_eq!(limit.bytes(maxmemory, 4096 * MIB), expected, "{text}");
        }
        for text in ["101%", "-1%", "x", ""] {
            assert!(ClientsLimit::parse(text, &CLIENTS_LIMIT).is_err(), "{text}");
        }
    }
}
