//! [`Staging`]: sends keys to where clients do not see them, and has them swapped in at one instant.
//!
//! `docs/internals/staging.md` has the other side. The id of a restore is a number that rises, followed
//! by a hash of what is restored. So a second run of the same restore finds the keys of the first.

use std::borrow::Cow;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use bailiwick_backup::moment::{Moment, RecoveryPoint};
use bailiwick_backup::restore::Image;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_frame::{ErrorCode, ErrorRetry, KnownError};
use bailiwick_keyspace::{Entry, PatchSender, PatchWriter, TimeShift, Unreadable, rdb};
use bailiwick_runtime::wait;
use bailiwick_services::node_client::{NodeClient, NodeError, Requests};
use bailiwick_services::rdb_input::shown_key;
use bailiwick_settings::clock::now_ms;
use bailiwick_state_machine::commands::{STAGE_PATCH, STAGE_PATCH_MISFIT};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::progress::Progress;

/// Limits of one pipeline. It is answered before the next is sent.
const BATCH_KEYS: usize = 2048;
const BATCH_BYTES: usize = 2 << 20;
/// A larger collection is sent in patches.
const WHOLE_MAX_BYTES: u64 = 4 << 20;
const PATCH_BYTES: usize = 512 << 10;
/// How often such a key is begun again, after a repeated patch, a clock step or a concurrent run.
const PATCH_RESTARTS: usize = 3;
/// The low bits of an id that are the hash. The lowest is set by the commit.
const HASH_BITS: u32 = 29;
/// The low bits of the hash that depend on the order of the keys, which may differ between runs.
const ORDER_BITS: u32 = 9;
/// Time for which a step is repeated while a group has no leader, or keys are moving.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time after which the user is told why.
const SILENCE: Duration = Duration::from_secs(2);

pub(super) struct Staging<'a> {
    client: &'a mut NodeClient,
    image: &'a Image,
    keys: &'a [(usize, Cow<'a, Entry>)],
    /// For each key, from its stored times to Unix time.
    shifts: &'a [TimeShift],
    id: i64,
    /// The number of keys that the node has.
    sent: usize,
    /// So many are left from an earlier run.
    kept: usize,
}

/// Drops the keys that are staged, and returns their number.
pub(super) fn cancel(client: &mut NodeClient, prefix: &[u8]) -> Result<i64, NodeError> {
    let keys = ask(client, "STAGECOUNT", prefix)?;
    start_over(client, 0, 0, prefix).map(|_| keys)
}

/// Whether a restore of this image into a new cluster was committed, but not [finished](finish).
pub(super) fn is_unfinished(client: &mut NodeClient, image: &Image) -> Result<bool, NodeError> {
    let hash = ask(client, "STAGEID", &image.prefix)? % (1 << HASH_BITS);
    Ok(hash % 2 == 1 && hash >> ORDER_BITS == hash_of(image, true, &[]) >> ORDER_BITS)
}

/// Ends the time in which a cluster counts as new although it has keys.
pub(super) fn finish(client: &mut NodeClient, image: &Image) -> Result<(), NodeError> {
    if is_unfinished(client, image)? {
        start_over(client, 0, 0, &image.prefix)?;
    }
    Ok(())
}

fn hash_of(image: &Image, is_new: bool, keys: &[(usize, Cow<'_, Entry>)]) -> i64 {
    let at = image.at.exact.unwrap_or(image.at.wall);
    let seed = xxh3_64_with_seed(&[u8::from(is_new)], at.0.unsigned_abs());
    // Runs that differ only in the few bits of the order have the same keys. So if these bits
    // collide, no stray key can make up for a skipped one in the count before the commit.
    let seed = image
        .stored_keys()
        .fold(seed, |sum, it| add_key(sum, it.0, it.1.key()));
    let origin = image
        .states()
        .fold(xxh3_64_with_seed(&image.prefix, seed), |sum, it| {
            xxh3_64_with_seed(&it.applied.0.to_le_bytes(), sum ^ it.keyspace.seed())
        });
    let order = keys
        .iter()
        .fold(origin, |sum, it| xxh3_64_with_seed(it.1.key(), sum));
    ((origin >> (64 - HASH_BITS)) ^ (order % (1 << ORDER_BITS))) as i64 & !1
}

/// Extends the hash of a set of keys.
fn add_key(sum: u64, database: usize, key: &[u8]) -> u64 {
    sum.wrapping_add(xxh3_64_with_seed(key, database as u64))
}

impl<'a> Staging<'a> {
    pub(super) fn begin(
        client: &'a mut NodeClient,
        image: &'a Image,
        keys: &'a [(usize, Cow<'a, Entry>)],
        shifts: &'a [TimeShift],
        is_new: bool,
        progress: &mut Progress,
    ) -> Result<Self, NodeError> {
        let (prefix, hash) = (&image.prefix, hash_of(image, is_new, keys));
        let (mut id, mut kept) = (ask(client, "STAGEID", prefix)?, 0);
        if id % (1 << HASH_BITS) == hash {
            let staged = (ask(client, "STAGECOUNT", prefix)? as usize).min(keys.len());
            // Any keys of the last pipeline may be missing.
            kept = staged.saturating_sub(BATCH_KEYS);
            progress.say(&format!("continuing after {staged} keys of an earlier run"));
        } else {
            id = start_over(client, hash, image.fence(Moment(now_ms())), prefix)?;
        }
        Ok(Self {
            client,
            image,
            keys,
            shifts,
            id,
            sent: 0,
            kept,
        })
    }

    /// `after_batch` gets the keys of each batch that the node has taken.
    pub(super) fn send(
        &mut self,
        progress: &mut Progress,
        mut after_batch: impl FnMut(
            &mut NodeClient,
            &[(usize, Cow<'a, Entry>)],
            &mut Progress,
        ) -> Result<(), NodeError>,
    ) -> Result<()> {
        progress.begin("sent");
        let mut bytes = 0;
        while self.sent < self.keys.len() {
            // The count includes partial collections, so the node is asked about each large one.
            if self.sent < self.kept && !is_large_collection(&self.keys[self.sent].1) {
                self.sent += 1;
                continue;
            }
            let first = self.sent;
            match self.send_next() {
                Ok(batch_bytes) => bytes += batch_bytes as u64,
                Err(error) => return Err(self.give_up(&error)),
            }
            after_batch(self.client, &self.keys[first..self.sent], progress)
                .map_err(|it| self.give_up(&it))?;
            progress.show(
                self.sent as u64,
                bytes,
                Some(self.sent as f64 / self.keys.len() as f64),
            );
        }
        Ok(())
    }

    pub(super) fn client(&mut self) -> &mut NodeClient {
        self.client
    }

    /// Replaces the keys, and returns the last moment before that, as [`undo_moment`] does.
    pub(super) fn commit(mut self, is_exact: bool, progress: &mut Progress) -> Result<String> {
        let (prefix, id) = (&self.image.prefix, self.id.to_string());
        let staged = ask(self.client, "STAGECOUNT", prefix).map_err(|it| self.give_up(&it))?;
        if staged as usize != self.keys.len() {
            let reply = format!(
                "{staged} in place of {}: another restore has begun, or a prefix was opened or reclaimed, or an earlier run cannot be continued; repeat the command",
                self.keys.len()
            );
            return Err(self.give_up(&self.client.refused("STAGECOUNT", reply)));
        }
        let (mut before, mut may_be_done) = (String::new(), false);
        let committed = patiently(|| {
            if may_be_done && ask(self.client, "STAGEID", prefix)? == self.id + 1 {
                return Ok(());
            }
            before = undo_moment(self.client, is_exact)?;
            // Said first, since this program may not live to see the reply.
            progress.say(&format!("replacing the keys as they are at \"{before}\""));
            may_be_done = true;
            self.client
                .expect_ok("STAGECOMMIT", &[b"STAGECOMMIT", id.as_bytes(), prefix])
        });
        committed.map(|()| before.clone()).map_err(|error| {
            anyhow!(
                "{error}. Either all keys were replaced after \"{before}\", or none; repeat the command with --at \"{}\"",
                self.image.at
            )
        })
    }

    /// Sends one large key or a batch, and returns its size.
    fn send_next(&mut self) -> Result<usize, NodeError> {
        let (keys, mut restarts) = (self.keys, 0);
        let (database, entry) = &keys[self.sent];
        let database = database.to_string();
        let doing = format!("SELECT {database}");
        patiently(|| {
            self.client
                .expect_ok(&doing, &[b"SELECT", database.as_bytes()])
        })?;
        if is_large_collection(entry) {
            loop {
                match self.send_patches(entry) {
                    Ok(None) if self.sent >= self.kept => break,
                    Ok(bytes) => {
                        self.sent += 1;
                        return Ok(bytes.unwrap_or(0));
                    }
                    Err(NodeError::Refused { reply, .. })
                        if reply == STAGE_PATCH_MISFIT && restarts < PATCH_RESTARTS =>
                    {
                        restarts += 1
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        patiently(|| self.send_batch())
    }

    /// Sends the next key in patches, and returns their size; `None` if it can only be sent whole.
    fn send_patches(&mut self, entry: &Entry) -> Result<Option<usize>, NodeError> {
        let entry = &*entry.read_once().map_err(|it| self.unreadable(&it))?;
        let Some(mut sender) =
            PatchSender::new(entry, self.image.root().keyspace.seed(), PATCH_BYTES)
        else {
            return Ok(None);
        };
        let offset = match self.stage(entry.key(), &[STAGE_PATCH]) {
            Ok(Resp2Frame::Integer(offset)) => offset,
            // A group below level 8 takes it for a damaged dump.
            Err(NodeError::Refused { reply, .. }) if KnownError::BadDumpFooter.matches(&reply) => {
                return Ok(None);
            }
            // The node has all of it.
            other => return other.map(|_| Some(0)),
        };
        let (attempt, mut bytes) = (fastrand::u32(..), 0);
        loop {
            let mut out = PatchWriter::new(PATCH_BYTES);
            out.shift = TimeShift(self.shifts[self.sent].0.saturating_sub(offset));
            sender.read_ahead();
            let next = sender.next_patch(entry, &mut out, &mut Vec::new());
            let (patch, is_last) = next.map_err(|it| self.unreadable(&it))?;
            let parts: [&[u8]; 4] = [
                &[STAGE_PATCH, u8::from(is_last)],
                &attempt.to_le_bytes(),
                &offset.to_le_bytes(),
                &patch,
            ];
            self.stage(entry.key(), &parts.concat())?;
            bytes += patch.len();
            if is_last {
                return Ok(Some(bytes));
            }
        }
    }

    fn stage(&mut self, key: &[u8], value: &[u8]) -> Result<Resp2Frame, NodeError> {
        let id = self.id.to_string();
        patiently(|| {
            match self
                .client
                .call(&[b"STAGEKEY", id.as_bytes(), key, b"0", value])?
            {
                Resp2Frame::Error(reply) => Err(self
                    .client
                    .refused(&format!("key {}", shown_key(key)), reply)),
                reply => Ok(reply),
            }
        })
    }

    fn unreadable(&self, error: &Unreadable) -> NodeError {
        self.client.refused("the restore", error.to_string())
    }

    /// Sends the next keys of the selected database, and returns their size.
    fn send_batch(&mut self) -> Result<usize, NodeError> {
        let (rest, id, mut requests) = (
            &self.keys[self.sent..],
            self.id.to_string(),
            Requests::default(),
        );
        let database = rest[0].0;
        for ((_, entry), shift) in rest
            .iter()
            .take(BATCH_KEYS)
            .take_while(|it| it.0 == database)
            .zip(&self.shifts[self.sent..])
        {
            if !requests.is_empty() && is_large_collection(entry) {
                break;
            }
            let entry = &*entry.read_once().map_err(|it| self.unreadable(&it))?;
            let entry = &*entry.without_pages().map_err(|it| self.unreadable(&it))?;
            let entry = &*shift.entry(entry);
            let expiry = entry.expires_at_ms().unwrap_or(0).to_string();
            requests.push(&[
                b"STAGEKEY",
                id.as_bytes(),
                entry.key(),
                expiry.as_bytes(),
                &rdb::dump_with_active_times(entry),
            ]);
            if requests.bytes() >= BATCH_BYTES {
                break;
            }
        }
        let (count, bytes, mut outcome) = (requests.len(), requests.bytes(), Ok(()));
        self.client.send(&mut requests)?;
        for (_, entry) in &rest[..count] {
            if let (Resp2Frame::Error(reply), Ok(())) = (self.client.reply()?, &outcome) {
                outcome = Err(self
                    .client
                    .refused(&format!("key {}", shown_key(entry.key())), reply));
            }
        }
        outcome?;
        self.sent += count;
        Ok(bytes)
    }

    /// Drops the keys that were sent.
    pub(super) fn discard(&mut self) {
        let prefix = &self.image.prefix;
        if ask(self.client, "STAGEID", prefix).is_ok_and(|it| it == self.id) {
            // If this fails, the next restore drops them.
            let _ = start_over(self.client, 0, 0, prefix);
        }
    }

    /// Frees the node's memory, unless another run can go on.
    fn give_up(&mut self, error: &NodeError) -> anyhow::Error {
        let at = self.image.at;
        let advice = match error {
            NodeError::Refused { reply, .. }
                if !is_passing(error) && reply != STAGE_PATCH_MISFIT =>
            {
                self.discard();
                let hint = "; old and restored keys need memory side by side, so raise maxmemory, make room for a disk tier, or restore one --prefix at a time";
                if ErrorCode::of(reply) == ErrorCode::OutOfMemory {
                    hint.to_owned()
                } else {
                    String::new()
                }
            }
            _ => format!(
                "; repeat the command with --at \"{at}\" to go on, or free the memory with restore --cancel"
            ),
        };
        anyhow!(
            "{}. No key was replaced{advice}",
            error.to_string().trim_end_matches('.')
        )
    }
}

fn is_large_collection(entry: &Entry) -> bool {
    entry.booked_bytes() > WHOLE_MAX_BYTES
        && matches!(
            entry.type_name(),
            "list" | "set" | "hash" | "zset" | "stream"
        )
}

/// The moment that undoes what this connection does next. With `is_exact` it always has a suffix.
pub(super) fn undo_moment(client: &mut NodeClient, is_exact: bool) -> Result<String, NodeError> {
    let reply = client.expect_bulk("SNAPSHOT MOMENT", &[b"SNAPSHOT", b"MOMENT"])?;
    let text = String::from_utf8_lossy(&reply).into_owned();
    // A node leaves out the suffix only if its time is the moment.
    let plain = Moment::parse(&text, Moment(0)).filter(|_| is_exact);
    Ok(plain.map_or(text, |wall| {
        RecoveryPoint { wall, exact: plain }.to_string()
    }))
}

/// Begins a restore with a new id, and returns that.
fn start_over(
    client: &mut NodeClient,
    hash: i64,
    fence: u64,
    prefix: &[u8],
) -> Result<i64, NodeError> {
    patiently(|| {
        // By the clock it is also above those of other prefixes, which a move may bring here.
        let number = (now_ms() / 1000).max((ask(client, "STAGEID", prefix)? >> HASH_BITS) + 1);
        let id = number << HASH_BITS | hash;
        let (text, fence) = (id.to_string(), fence.to_string());
        client
            .expect_ok(
                "STAGEBEGIN",
                &[b"STAGEBEGIN", text.as_bytes(), fence.as_bytes(), prefix],
            )
            .map(|()| id)
    })
}

fn ask(client: &mut NodeClient, command: &str, prefix: &[u8]) -> Result<i64, NodeError> {
    patiently(|| match client.call(&[command.as_bytes(), prefix])? {
        Resp2Frame::Integer(number) => Ok(number),
        Resp2Frame::Error(reply) => Err(client.refused(command, reply)),
        _ => Err(client.refused(command, "something other than a number")),
    })
}

/// Repeats a step that may be taken twice, while its error is one that passes.
pub(super) fn patiently<T>(mut step: impl FnMut() -> Result<T, NodeError>) -> Result<T, NodeError> {
    let (began, mut is_silent) = (Instant::now(), true);
    loop {
        match step() {
            Err(error) if is_passing(&error) && began.elapsed() < PATIENCE => {
                if began.elapsed() > SILENCE && std::mem::take(&mut is_silent) {
                    let _ = writeln!(io::stderr(), "{error}; trying for {PATIENCE:?}");
                }
                wait::pause(Duration::from_millis(200));
            }
            outcome => return outcome,
        }
    }
}

fn is_passing(error: &NodeError) -> bool {
    matches!(error, NodeError::Refused { reply, .. } if ErrorCode::of(reply).retry() == ErrorRetry::Soon)
}

#[cfg(test)]
mod tests {
    use super::add_key;

    #[test]
    fn the_hash_of_a_set_covers_keys_and_databases_but_not_their_order() {
        let hash = |keys: [(usize, &str); 2]| {
            keys.iter()
                .fold(0, |sum, it| add_key(sum, it.0, it.1.as_bytes()))
        };
        let first = hash([(0, "a"), (0, "b")]);
        assert_eq!(first, hash([(0, "b"), (0, "a")]));
        assert_ne!(first, hash([(0, "a"), (0, "c")]));
        assert_ne!(first, hash([(0, "a"), (1, "b")]));
    }
}
