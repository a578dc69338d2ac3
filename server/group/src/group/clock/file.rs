//! [`ClockFile`]: the steady clocks of a node and its groups, kept across restarts.
//!
//! ```text
//! file  = version u8 | boot id | boot clock in ns | database u64 | clock of the node
//!       | (group | clock)* | XXH3 of all before u64
//! clock = anchor i64 | offset i64 | previous offset i64
//! ```
//!
//! The file is not synced. If it is missing or damaged, the node estimates its clocks.

use std::collections::BTreeMap;
use std::fs;

use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};
use bailiwick_replication::steady_clock::{ClockReadings, STEP_MS, SteadyClock, boot_id, boot_ns};
use bailiwick_replication::{CausalClock, DataDir, GroupId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::{Guide, SET_MS};

const NAME: &str = "clocks";
const VERSION: u8 = 1;
/// Stands for the causal clock while that is far ahead of a group. No group has this number.
const MOMENTS: GroupId = GroupId(u32::MAX);

/// The file `clocks` of a data directory.
#[derive(Default)]
pub struct ClockFile(Mutex<Loaded>);

#[derive(Default)]
struct Loaded {
    content: Content,
    is_written: bool,
    of_earlier_boot: BTreeMap<GroupId, SteadyClock>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Content {
    /// Empty if the system has none.
    boot_id: Vec<u8>,
    written_ns: u64,
    /// The hash seed of the directory, which differs after a restore.
    database: u64,
    of_node: SteadyClock,
    of_groups: BTreeMap<GroupId, SteadyClock>,
}

impl ClockFile {
    /// Reads the file, and resumes the clock of the process. Call it before any group is opened.
    pub fn load(&self, data: &DataDir) {
        let (mut loaded, boot_id) = (self.0.lock(), boot_id().unwrap_or_default().into_bytes());
        let bytes = fs::read(data.path().join(NAME)).unwrap_or_default();
        let found = Content::decode(&bytes).ok();
        if let Some(it) = found.filter(|it| it.database == data.identity().hash_seed) {
            let is_of_this_boot =
                !boot_id.is_empty() && it.boot_id == boot_id && it.written_ns <= boot_ns();
            let rebooted_at_ms = (!is_of_this_boot).then(|| ClockReadings::now().booted_at_ms());
            if let Some(anchor_ms) = it.anchor_of_moments(rebooted_at_ms) {
                CausalClock::of_process().resume(anchor_ms);
            }
            if is_of_this_boot {
                it.of_node.resume_in_process();
                loaded.content = it;
            } else {
                loaded.of_earlier_boot = it.of_groups;
            }
        }
        loaded.content.boot_id = boot_id;
    }

    /// The guide with which a group starts.
    pub(crate) fn guide(&self, group: GroupId) -> Guide {
        let loaded = self.0.lock();
        let clock = loaded.content.of_groups.get(&group).copied();
        let earlier = loaded.of_earlier_boot.get(&group);
        Guide {
            clock: clock.unwrap_or_default(),
            is_aligned: clock.is_some(),
            offset_before_boot: ClockOffset(earlier.map_or(0, |it| it.offset_ms)),
            unconfirmed_since: None,
        }
    }

    /// Rewrites the file if a clock has changed, or if the last attempt has failed.
    pub(crate) fn save(&self, data: &DataDir, guides: impl Iterator<Item = (GroupId, Guide)>) {
        let mut loaded = self.0.lock();
        let mut is_due = !loaded.is_written;
        let (content, database) = (&mut loaded.content, data.identity().hash_seed);
        is_due |= std::mem::replace(&mut content.database, database) != database;
        is_due |= update(&mut content.of_node, SteadyClock::of_process());
        let mut note = |group, guide: Guide| match guide.is_aligned {
            true => update(content.of_groups.entry(group).or_default(), guide.clock),
            false => content.of_groups.remove(&group).is_some(),
        };
        let mut moments = Guide::default();
        moments.clock.anchor_ms = CausalClock::of_process().anchor_ms();
        for (group, guide) in guides {
            let lead_ms = moments.clock.anchor_ms - guide.clock.anchor_ms;
            moments.is_aligned |= guide.is_aligned && lead_ms > STEP_MS;
            is_due |= note(group, guide);
        }
        is_due |= note(MOMENTS, moments);
        if !is_due {
            return;
        }
        content.written_ns = boot_ns();
        let (bytes, path) = (content.encode(), data.path().join(NAME));
        let temporary = path.with_extension("tmp");
        let written = fs::write(&temporary, bytes).and_then(|()| fs::rename(&temporary, &path));
        loaded.is_written = written.is_ok();
        if let Err(error) = written {
            // The log reports a disk that is full or fails.
            tracing::debug!(%error, "cannot write the file `clocks`");
        }
    }
}

/// Replaces a saved clock that is out of date, and returns whether it was.
fn update(saved: &mut SteadyClock, current: SteadyClock) -> bool {
    let differs = saved.offset_ms != current.offset_ms
        || saved.anchor_ms.abs_diff(current.anchor_ms) > SET_MS;
    if differs {
        *saved = current;
    }
    differs
}

impl Content {
    /// The anchor with which moments include the downtime. Across a reboot, the wall clock measures
    /// that, unless it was behind the moments: its correction would then drive them ahead for good.
    fn anchor_of_moments(&self, rebooted_at_ms: Option<i64>) -> Option<i64> {
        let anchor_ms = self.of_groups.get(&MOMENTS)?.anchor_ms;
        let lead_ms = anchor_ms - (self.of_node.anchor_ms + self.of_node.offset_ms);
        rebooted_at_ms.map_or(Some(anchor_ms), |it| {
            (lead_ms <= STEP_MS).then_some(it + lead_ms)
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        put_bytes(&mut out, &self.boot_id);
        put_varint(&mut out, self.written_ns);
        out.extend(self.database.to_le_bytes());
        put_clock(&mut out, self.of_node);
        for (group, clock) in &self.of_groups {
            put_varint(&mut out, u64::from(group.0));
            put_clock(&mut out, *clock);
        }
        out.extend(xxh3_64(&out).to_le_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let checked = bytes.split_last_chunk();
        let checked = checked.filter(|(body, sum)| xxh3_64(body).to_le_bytes() == **sum);
        let Some(([VERSION, body @ ..], _)) = checked else {
            return Err(DecodeError::Malformed(0));
        };
        let mut reader = Reader::new(body);
        let mut content = Self {
            boot_id: reader.string()?.to_vec(),
            written_ns: reader.varint()?,
            database: u64::from_le_bytes(reader.array()?),
            of_node: take_clock(&mut reader)?,
            of_groups: BTreeMap::new(),
        };
        while !reader.is_done() {
            let group = GroupId(reader.varint()? as u32);
            content.of_groups.insert(group, take_clock(&mut reader)?);
        }
        Ok(content)
    }
}

fn put_clock(out: &mut Vec<u8>, clock: SteadyClock) {
    let fields = [clock.anchor_ms, clock.offset_ms, clock.previous_offset_ms];
    out.extend(fields.into_iter().flat_map(i64::to_le_bytes));
}

fn take_clock(reader: &mut Reader<'_>) -> Result<SteadyClock, DecodeError> {
    Ok(SteadyClock {
        anchor_ms: i64::from_le_bytes(reader.array()?),
        offset_ms: i64::from_le_bytes(reader.array()?),
        previous_offset_ms: i64::from_le_bytes(reader.array()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_include_a_reboot_unless_they_were_ahead_of_the_wall_clock() {
        let clock = |anchor_ms, offset_ms| SteadyClock {
            anchor_ms,
            offset_ms,
            previous_offset_ms: 0,
        };
        let mut content = Content {
            of_node: clock(10_000, 40_000),
            ..Content::default()
        };
        let anchors = |it: &Content| [None, Some(80_000)].map(|boot| it.anchor_of_moments(boot));
        assert_eq!(anchors(&content), [None, None]);
        for (saved, rebooted) in [
            (45_000, Some(75_000)),
            (50_003, Some(80_003)),
            (51_000, None),
        ] {
            content.of_groups.insert(MOMENTS, clock(saved, 0));
            assert_eq!(anchors(&content), [Some(saved), rebooted]);
        }
    }

    #[test]
    fn anchors_count_only_if_the_file_is_intact_and_of_this_boot_and_database() {
        let directory = tempfile::tempdir().unwrap();
        let (data, group) = (DataDir::open(directory.path()).unwrap(), GroupId(7));
        let guide = Guide {
            clock: SteadyClock {
                anchor_ms: 1 << 40,
                offset_ms: -9000,
                previous_offset_ms: 2000,
            },
            is_aligned: true,
            ..Guide::default()
        };
        let (file, path) = (ClockFile::default(), data.path().join(NAME));
        file.load(&data);
        file.save(&data, [(group, guide)].into_iter());
        let saved = fs::read(&path).unwrap();
        let start_with = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            let file = ClockFile::default();
            file.load(&data);
            file.guide(group)
        };
        let start_after = |change: fn(&mut Content)| {
            let mut content = Content::decode(&saved).unwrap();
            change(&mut content);
            start_with(&content.encode())
        };
        let rebooted = Guide {
            offset_before_boot: ClockOffset(-9000),
            ..Guide::default()
        };
        assert_eq!(start_with(&saved), guide);
        assert_eq!(start_after(|it| it.boot_id.push(b'x')), rebooted);
        assert_eq!(start_after(|it| it.written_ns = u64::MAX), rebooted);
        assert_eq!(start_after(|it| it.database ^= 1), Guide::default());
        for length in 0..saved.len() {
            assert_eq!(start_with(&saved[..length]), Guide::default());
        }
    }
}
