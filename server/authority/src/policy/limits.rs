//! [`PrefixLimits`]: the rules `STORE`, `MAXMEMORY`, `MAXDISK`, `MAXMEMORY-POLICY` and `MAXOPS`.
//!
//! A key counts against the limits of all prefixes above it. On a prefix with `EACH`, they are
//! limits of each child.

use std::fmt;

use bailiwick_keyspace::{AccountRule, Entry, Scopes};

use super::units::parse_bytes;
use super::{Eviction, Policies, PolicyError};

/// The highest `MAXOPS`: a request in each nanosecond.
const OPS_MAX: u64 = 1_000_000_000;

/// The limits of one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrefixLimits {
    /// The limit of its size. Cold keys count too, since replicas differ in which are cold.
    pub memory_bytes: Option<u64>,
    /// True if that was given as `MAXDISK`.
    pub is_maxdisk: bool,
    /// `STORE`.
    pub on_disk: Option<bool>,
    pub eviction: Option<Eviction>,
    /// Requests in a second.
    pub ops: Option<u64>,
}

/// What to do with each limit: `None` leaves it, and `Some(None)` removes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::option_option, reason = "to leave a rule is not to remove it")]
pub struct LimitChange {
    pub memory_bytes: Option<Option<u64>>,
    pub disk_bytes: Option<Option<u64>>,
    pub on_disk: Option<Option<bool>>,
    pub eviction: Option<Option<Eviction>>,
    pub ops: Option<Option<u64>>,
}

impl LimitChange {
    /// Takes an option with its argument, and returns whether it was given before; `None` if it is
    /// no limit.
    pub(super) fn take(
        &mut self,
        name: &[u8],
        words: &mut &[&[u8]],
    ) -> Result<Option<bool>, PolicyError> {
        Ok(Some(match &name.to_ascii_uppercase()[..] {
            name @ (b"MAXMEMORY" | b"MAXDISK") => {
                let parse = |it: &str| parse_bytes(it).filter(|it| (1..1 << 63).contains(it));
                let need = format!("{} needs a size above 0, as in 100mb", name.escape_ascii());
                let limit = if name == b"MAXDISK" {
                    &mut self.disk_bytes
                } else {
                    &mut self.memory_bytes
                };
                limit.replace(take_argument(words, parse, &need)?).is_some()
            }
            b"STORE" => {
                let parse = |word: &str| {
                    [false, true]
                        .into_iter()
                        .find(|it| word.eq_ignore_ascii_case(store_name(*it)))
                };
                self.on_disk
                    .replace(take_argument(words, parse, "STORE needs disk or memory")?)
                    .is_some()
            }
            b"MAXMEMORY-POLICY" => {
                let need = format!(
                    "MAXMEMORY-POLICY needs {}",
                    Eviction::NAMED.map(|it| it.0).join(", ")
                );
                let eviction = take_argument(words, |it| Eviction::named(it.as_bytes()), &need)?;
                self.eviction.replace(eviction).is_some()
            }
            b"MAXOPS" => {
                let parse = |it: &str| it.parse().ok().filter(|it| (1..=OPS_MAX).contains(it));
                let need = format!("MAXOPS needs 1 to {OPS_MAX} requests a second");
                self.ops
                    .replace(take_argument(words, parse, &need)?)
                    .is_some()
            }
            _ => return Ok(None),
        }))
    }

    pub(super) fn of(limits: PrefixLimits) -> Self {
        Self {
            memory_bytes: limits.size_as(false).map(Some),
            disk_bytes: limits.size_as(true).map(Some),
            on_disk: limits.on_disk.map(Some),
            eviction: limits.eviction.map(Some),
            ops: limits.ops.map(Some),
        }
    }

    /// Returns the change after which a prefix has exactly these limits.
    pub(super) fn replacing_all(limits: PrefixLimits) -> Self {
        Self {
            memory_bytes: Some(limits.size_as(false)),
            disk_bytes: Some(limits.size_as(true)),
            on_disk: Some(limits.on_disk),
            eviction: Some(limits.eviction),
            ops: Some(limits.ops),
        }
    }

    /// Returns the changed limits of a prefix, whose `EACH` may change with them.
    pub(super) fn apply(
        self,
        old: PrefixLimits,
        changes_each: bool,
    ) -> Result<PrefixLimits, PolicyError> {
        let keeps_any = old.memory_bytes.is_some()
            && self.memory_bytes.or(self.disk_bytes).is_none()
            || old.ops.is_some() && self.ops.is_none();
        // The limit of one child would suddenly be that of all together, and evict most of them.
        if changes_each && keeps_any {
            return Err(PolicyError(
                "EACH decides whether the limits of a prefix are those of each child; give them \
                 again in the same command"
                    .to_owned(),
            ));
        }
        let in_memory = self.memory_bytes.unwrap_or(old.size_as(false));
        let disk_bytes = self.disk_bytes.unwrap_or(old.size_as(true));
        let on_disk = self.on_disk.unwrap_or(old.on_disk);
        if in_memory.is_some() && (disk_bytes.is_some() || on_disk == Some(true)) {
            return Err(PolicyError(
                "MAXMEMORY does not go together with STORE disk or MAXDISK: each node decides which \
                 values it has in memory. Give MAXMEMORY NO, and limit all of them with MAXDISK".to_owned(),
            ));
        }
        let memory_bytes = in_memory.or(disk_bytes);
        if memory_bytes.is_none() && self.eviction.flatten().is_some() {
            return Err(PolicyError(
                "MAXMEMORY-POLICY needs MAXMEMORY on the same prefix, or MAXDISK".to_owned(),
            ));
        }
        Ok(PrefixLimits {
            is_maxdisk: disk_bytes.is_some(),
            on_disk,
            memory_bytes,
            eviction: memory_bytes.and(self.eviction.unwrap_or(old.eviction)),
            ops: self.ops.unwrap_or(old.ops),
        })
    }
}

impl Policies {
    /// Returns the rules `MAXMEMORY`, in bytes.
    #[must_use]
    #[inline]
    pub fn memory_limits(&self) -> &Scopes<u64> {
        &self.memory_limits
    }

    /// Returns the rules `MAXOPS`.
    #[must_use]
    #[inline]
    pub fn rate_limits(&self) -> &Scopes<u64> {
        &self.rate_limits
    }

    /// Whether any prefix has a limit.
    #[must_use]
    pub fn has_limits(&self) -> bool {
        !self.memory_limits.is_empty() || !self.rate_limits.is_empty()
    }

    /// Returns the `MAXMEMORY-POLICY` that a key or prefix has or inherits.
    #[must_use]
    pub fn eviction(&self, key: &[u8]) -> Option<Eviction> {
        self.evictions.longest(key).map(|it| *it.1)
    }

    /// Whether the policy of its prefix keeps a key from being evicted, for whichever limit. Without one, `STORE
    /// disk` does: the key would free next to no memory.
    #[must_use]
    pub fn spares(&self, entry: &Entry) -> bool {
        self.eviction(entry.key()).map_or_else(
            || self.stores_on_disk(entry.key()) == Some(true),
            |it| !it.allows(entry),
        )
    }

    /// Refuses that a prefix is open if some of its keys have `MAXMEMORY`.
    pub fn check_open_limits(&self, open: &[u8]) -> Result<(), PolicyError> {
        if let Some((prefix, _)) = self.stores.under(open).find(|it| *it.1) {
            return Err(PolicyError(format!(
                "STORE disk of '{}' does not go together with an open prefix '{}', whose keys stay in memory",
                prefix.escape_ascii(),
                open.escape_ascii()
            )));
        }
        self.memory_limits
            .overlapping(open)
            .next()
            .map_or(Ok(()), |prefix| {
                Err(PolicyError(format!(
                    "MAXMEMORY of '{}' does not go together with an open prefix '{}', which has no \
                 leader to count and evict its keys",
                    prefix.escape_ascii(),
                    open.escape_ascii()
                )))
            })
    }

    /// Returns the rules by which a keyspace has to keep accounts.
    pub fn account_rules(&self) -> Scopes<AccountRule> {
        let rules = self
            .memory_limits
            .iter()
            .map(|(prefix, delimiter, limit_bytes)| {
                let eviction = self.eviction(prefix).unwrap_or_default();
                let rule = AccountRule {
                    limit_bytes,
                    can_make_room: eviction != Eviction::None
                        || self.has_feed_streams_under(prefix),
                    counts_frequency: eviction.counts_frequency(),
                };
                (prefix, delimiter, rule)
            });
        rules.collect()
    }

    /// Whether the nearest limit of size at or above a prefix was given as `MAXDISK`.
    #[must_use]
    pub fn is_maxdisk(&self, prefix: &[u8]) -> bool {
        let mut above = (0..=prefix.len())
            .rev()
            .filter_map(|len| self.own(&prefix[..len]));
        above
            .find(|it| it.limits.memory_bytes.is_some())
            .is_some_and(|it| it.limits.is_maxdisk)
    }

    /// Returns the nearest limit of each kind at or above a prefix.
    pub(super) fn nearest_limits(&self, prefix: &[u8]) -> PrefixLimits {
        let nearest = |all: &Scopes<u64>| {
            all.get(prefix)
                .map(|it| it.1)
                .or_else(|| Some(all.of(prefix).next()?.rule))
        };
        PrefixLimits {
            memory_bytes: nearest(&self.memory_limits),
            is_maxdisk: self.is_maxdisk(prefix),
            on_disk: self.stores_on_disk(prefix),
            eviction: self.eviction(prefix),
            ops: nearest(&self.rate_limits),
        }
    }
}

impl PrefixLimits {
    /// The name of its limit of size, in lower case.
    #[must_use]
    pub fn size_name(&self) -> &'static str {
        if self.is_maxdisk {
            "maxdisk"
        } else {
            "maxmemory"
        }
    }

    /// The argument of its `STORE`.
    #[must_use]
    pub fn store(&self) -> Option<&'static str> {
        self.on_disk.map(store_name)
    }

    fn size_as(&self, is_maxdisk: bool) -> Option<u64> {
        self.memory_bytes.filter(|_| self.is_maxdisk == is_maxdisk)
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The options of `PREFIX SET` that set them.
impl fmt::Display for PrefixLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let memory = self.memory_bytes.map(|bytes| {
            let power = (bytes.trailing_zeros() as usize / 10).min(3);
            format!(
                "{} {}{}",
                self.size_name().to_uppercase(),
                bytes >> (10 * power),
                ["", "kb", "mb", "gb"][power]
            )
        });
        let eviction = self
            .eviction
            .map(|it| format!("MAXMEMORY-POLICY {}", it.name()));
        let ops = self.ops.map(|it| format!("MAXOPS {it}"));
        let store = self.store().map(|it| format!("STORE {it}"));
        f.write_str(&Vec::from_iter([store, memory, eviction, ops].into_iter().flatten()).join(" "))
    }
}

fn store_name(on_disk: bool) -> &'static str {
    if on_disk { "disk" } else { "memory" }
}

fn take_argument<T>(
    words: &mut &[&[u8]],
    parse: impl FnOnce(&str) -> Option<T>,
    need: &str,
) -> Result<Option<T>, PolicyError> {
    match words
        .split_off_first()
        .and_then(|it| std::str::from_utf8(it).ok())
    {
        Some(word) if word.eq_ignore_ascii_case("NO") => Ok(None),
        word => word
            .and_then(parse)
            .map(Some)
            .ok_or_else(|| PolicyError(format!("{need}, or NO"))),
    }
}
