//! Bit masks for the `flags` column of the command table.

use super::Flag;

pub(super) const WRITE: u32 = Flag::Write as u32;
pub(super) const READONLY: u32 = Flag::Readonly as u32;
pub(super) const DENYOOM: u32 = Flag::Denyoom as u32;
pub(super) const FAST: u32 = Flag::Fast as u32;
pub(super) const BLOCKING: u32 = Flag::Blocking as u32;
pub(super) const LEVEL_6: u32 = Flag::Level6 as u32;
pub(super) const LEVEL_7: u32 = Flag::Level7 as u32;
pub(super) const LEVEL_8: u32 = Flag::Level8 as u32;
pub(super) const LEVEL_9: u32 = Flag::Level9 as u32;
pub(super) const INTERNAL: u32 = Flag::Internal as u32;

/// Flags of commands that also run while the data is loading or stale.
pub(super) const ANYTIME: u32 = Flag::Loading as u32 | Flag::Stale as u32;
/// Flags of commands that run at any time, but not in scripts.
pub(super) const UNSCRIPTED: u32 = Flag::Noscript as u32 | ANYTIME;
/// Flags of commands for administrators that run at any time, but not in scripts.
pub(super) const ADMIN: u32 = Flag::Admin as u32 | UNSCRIPTED;
