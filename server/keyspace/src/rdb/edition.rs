//! The sets of formats that the releases of this program accept.

use super::{READ_VERSION, VALKEY_VERSION, VALUE_VERSION, VERSION_OF_8_8, kind};

/// What a reader accepts. A logged RESTORE must have the same result on replicas that run an earlier
/// release, so an edition never changes once it is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edition {
    /// The types of Redis 7.2.
    Basic,
    /// Adds those of Redis 8.8 and Valkey 9, such as hashes with expiring fields.
    FieldExpiry,
    /// Adds JSON documents as text, and Redis's sketches.
    Modules,
    /// Adds hash templates, dumps without a checksum, JSON documents as CBOR, Valkey's Bloom filters
    /// and the new form of listpacks. Keeps the producers and the unowned entries of streams.
    Templates,
    /// Adds dumps of any later version that hold a type of Redis 7.2. Redis and Valkey give every new
    /// encoding a new code, so these codes keep their meaning.
    LaterVersions,
}

impl Edition {
    /// Everything that this program can read.
    pub const LATEST: Self = Self::LaterVersions;

    /// Whether a dump of this RDB version can be read. `is_common` says that Redis 7.2 has its content.
    #[must_use]
    pub fn has_version(self, version: u16, is_common: bool) -> bool {
        match self {
            Self::LaterVersions if is_common => true,
            Self::Basic => version <= VALUE_VERSION,
            _ if version == VALKEY_VERSION => true,
            Self::FieldExpiry | Self::Modules => version <= VERSION_OF_8_8,
            Self::Templates | Self::LaterVersions => version <= READ_VERSION,
        }
    }

    pub(super) fn has_kind(self, kind: u8) -> bool {
        self >= match kind {
            kind::MODULE_2 => Self::Modules,
            kind::TEMPLATE_LISTPACK..=kind::TEMPLATE_ARRAY_REFERENCE => Self::Templates,
            kind::HASH_EXPIRING_PREVIEW.. => Self::FieldExpiry,
            _ => Self::Basic,
        }
    }
}
