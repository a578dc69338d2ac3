//! [`StreamDecoder`]: turns the bytes of a replication stream or an append-only file into batches.

use std::collections::BTreeSet;

use bailiwick_frame::{Args, Limits, Parser, RequestBuf, Requests};
use bailiwick_settings::config::{Renamed, Renames};
use bailiwick_state_machine::commands::Published;
use bailiwick_state_machine::commands::may_create_path;
use bailiwick_state_machine::upstream::put_command;

use super::dialect::{Dialect, json_writes};
use super::stale_keys::{DatabaseKey, StaleKeys};
use super::{FollowError, RESHARDING, Result, UNIT_MAX_BYTES};
use crate::rdb_input::{LOSES_PRODUCERS, loss_of, shown_key};

/// Maximum memory for the names of stale keys.
const STALE_MAX_BYTES: usize = 64 << 20;

/// Length of the longest name that gets special treatment.
const NAME_MAX_BYTES: usize = "restore-asking".len();

/// The part of the data that comes from one master.
#[derive(Clone, Default)]
pub(super) struct Shard {
    /// Bitmap of hash slots; empty for all keys.
    pub(super) slots: Vec<u8>,
    /// True if functions come from another master. In a Redis Cluster, each has all of them.
    pub(super) skips_functions: bool,
    /// True until an upgrade is finished, since members may lack JSON and sketches.
    pub(super) skips_module_types: bool,
    /// The same for the idempotent producers of streams.
    pub(super) skips_producers: bool,
}

/// Commands and messages.
#[derive(Default)]
pub(super) struct Decoded {
    pub(super) batch: Vec<u8>,
    pub(super) messages: Vec<Published>,
    /// True if the master waits for an acknowledgement.
    pub(super) wants_ack: bool,
    /// Descriptions of commands that leave the data different although they succeed here.
    pub(super) failures: Vec<String>,
}

/// Invariant: `ready` holds everything before `offset`, which is never inside a transaction.
#[derive(Default)]
pub(super) struct StreamDecoder {
    pub(super) ready: Decoded,
    pub(super) offset: u64,
    /// The database that is selected at `offset`.
    pub(super) database: usize,
    /// Redis logs a command under the name that its client has used.
    pub(super) renames: Renames,
    pub(super) dialect: Dialect,
    pub(super) stale: StaleKeys,
    /// The keys of JSON commands that may yet prove stale, when the groups run them.
    unconfirmed: BTreeSet<DatabaseKey>,
    shard: Shard,
    parser: Parser,
    transaction: Option<Decoded>,
    /// Offset and database behind the last command, which may be inside a transaction.
    read_offset: u64,
    selected: usize,
    has_lost_producers: bool,
}

impl Shard {
    /// Appends a command that removes the keys of this shard.
    pub(super) fn put_flush(&self, batch: &mut Vec<u8>) {
        match &self.slots[..] {
            [] => put_command(batch, 0, [&b"FLUSHALL"[..]]),
            slots => put_command(batch, 0, [b"_FLUSHSLOTS", slots, b"ALL"]),
        }
    }
}

impl StreamDecoder {
    pub(super) fn new(shard: Shard, offset: u64, database: usize) -> Self {
        Self {
            shard,
            offset,
            database,
            read_offset: offset,
            selected: database,
            ..Self::default()
        }
    }

    /// Takes all complete commands from the front of `input`.
    pub(super) fn decode(&mut self, input: &mut Vec<u8>) -> Result<()> {
        self.decode_until(input, u64::MAX)
    }

    /// Takes complete commands from the front of `input`, until `offset` has reached `end`.
    pub(super) fn decode_until(&mut self, input: &mut Vec<u8>, end: u64) -> Result<()> {
        let (mut taken, mut requests) = (0, Requests::default());
        while self.offset < end {
            let rest = &mut input[taken..];
            requests.clear();
            let used = match rest.first() {
                None => 0,
                Some(b'*') => self
                    .parser
                    .parse(rest, &Limits::NONE, 1, &mut requests)
                    .map_err(|_| self.malformed())?,
                // Annotations of a file, and empty lines that keep a connection alive.
                Some(b'#' | b'\n') => rest
                    .iter()
                    .position(|byte| *byte == b'\n')
                    .map_or(0, |at| at + 1),
                Some(_) => return Err(self.malformed()),
            };
            if used == 0 {
                break;
            }
            if !requests.is_empty() {
                self.take_renamed(requests.args(0, rest))?;
            }
            taken += used;
            self.read_offset += used as u64;
            if self.transaction.is_none() {
                (self.offset, self.database) = (self.read_offset, self.selected);
            }
        }
        input.drain(..taken);
        Ok(())
    }

    /// Takes note of the keys that are stale now that the groups have run all that was `ready`.
    pub(super) fn confirm(&mut self, stale: &StaleKeys) {
        stale.iter().for_each(|key| self.stale.insert(key.clone()));
        if self.transaction.is_none() {
            self.unconfirmed.clear();
        }
    }

    /// Returns a complaint if what is incomplete, with the rest of the `input`, is too much to keep.
    pub(super) fn excess(&self, input: &[u8]) -> Option<String> {
        if self.stale.bytes() > STALE_MAX_BYTES {
            return Some(
                "JSON commands with possibly different results affect too many keys".to_owned(),
            );
        }
        let (offset, len) = (
            self.offset,
            self.read_offset - self.offset + input.len() as u64,
        );
        (len > UNIT_MAX_BYTES as u64).then(|| {
            format!("the command or transaction at offset {offset} is too large for the log")
        })
    }

    /// Old names stay valid: Redis uses them for commands of its own, such as DEL at an expiry.
    fn take_renamed(&mut self, args: Args<'_>) -> Result<()> {
        let Some(Renamed::To(name)) = self.renames.meaning(args.arg(0)) else {
            return self.take(args);
        };
        let mut words: Vec<&[u8]> = args.iter().collect();
        words[0] = name.as_bytes();
        self.take(RequestBuf::of(words).get(0))
    }

    fn take(&mut self, args: Args<'_>) -> Result<()> {
        let mut name = [0; NAME_MAX_BYTES];
        let name = lower_case(args.arg(0), &mut name);
        let (database, slots) = (self.selected, &self.shard.slots[..]);
        let skips_producers = self.shard.skips_producers;
        let into = self.transaction.as_mut().unwrap_or(&mut self.ready);
        match (name, args.len()) {
            (b"ping", _) => {}
            // It only configures the records of idempotent producers, whose loss is reported.
            (b"xcfgset", _) if skips_producers => {}
            (b"xidmprecord", 2..) if skips_producers => self.note_lost_producers(args.arg(1)),
            (b"replconf", _) => self.ready.wants_ack = true,
            (b"select", 2) => {
                let number = String::from_utf8_lossy(args.arg(1)).parse::<u32>();
                self.selected = number.map_err(|_| self.malformed())? as usize;
            }
            (b"multi", _) => _ = self.transaction.get_or_insert_default(),
            (b"exec", _) => {
                let done = self.transaction.take().unwrap_or_default();
                self.ready.batch.extend(done.batch);
                self.ready.messages.extend(done.messages);
            }
            (b"publish" | b"spublish", 3) => into.messages.push(Published {
                is_sharded: name == b"spublish",
                channel: args.arg(1).into(),
                payload: args.arg(2).into(),
            }),
            (b"flushall", _) => self.shard.put_flush(&mut into.batch),
            (b"flushdb", _) if !slots.is_empty() => {
                put_command(&mut into.batch, database, [b"_FLUSHSLOTS", slots, b"DB"])
            }
            (b"function", _) if self.shard.skips_functions => {}
            (b"restore" | b"restore-asking", _) => {
                let mut words: Vec<_> = args.iter().collect();
                words[0] = b"RESTORE";
                put_command(&mut into.batch, database, words);
                // The key came from another master, whose DEL may be applied before or after it.
                if name == b"restore-asking" && !slots.is_empty() {
                    self.ready.failures.push(RESHARDING.to_owned());
                }
                if let Some([kind, value @ ..]) = args.get(3)
                    && let Some(loss) = loss_of(*kind, value, skips_producers)
                {
                    let key = shown_key(args.arg(1));
                    self.ready
                        .failures
                        .push(format!("a RESTORE after which {key} {loss}"));
                }
            }
            (b"xadd" | b"xtrim", _) => {
                let (words, names_producer) = without_spent_options(args, skips_producers);
                if !words.is_empty() {
                    put_command(&mut into.batch, database, words);
                }
                if names_producer && skips_producers {
                    self.note_lost_producers(args.arg(1));
                }
            }
            _ if name.starts_with(b"json.") => {
                if self.dialect == Dialect::RedisWithDeepPaths && may_create_path(name, args) {
                    let keys = json_writes(name, args).map(|it| DatabaseKey::new(database, it.key));
                    self.unconfirmed.extend(keys);
                }
                self.stale
                    .put_json(&mut into.batch, self.dialect, database, name, args)
            }
            _ => {
                // A receipt names a key as it was called before such a command.
                if matches!(
                    name,
                    b"rename" | b"renamenx" | b"copy" | b"move" | b"swapdb"
                ) {
                    let source = DatabaseKey::new(database, args.get(1).unwrap_or_default());
                    let moved = match name {
                        b"swapdb" => std::mem::take(&mut self.unconfirmed),
                        _ => BTreeSet::from_iter(self.unconfirmed.take(&source)),
                    };
                    moved.into_iter().for_each(|key| self.stale.insert(key));
                }
                self.stale.put_other(&mut into.batch, database, name, args)
            }
        }
        Ok(())
    }

    /// Reports this only once, because such a producer marks each of its entries.
    fn note_lost_producers(&mut self, key: &[u8]) {
        if !std::mem::replace(&mut self.has_lost_producers, true) {
            let failure = format!("a write after which {} {LOSES_PRODUCERS}", shown_key(key));
            self.ready.failures.push(failure);
        }
    }

    fn malformed(&self) -> FollowError {
        FollowError(format!(
            "there is no command at offset {}",
            self.read_offset
        ))
    }
}

/// Returns a name in lower case, or nothing if it does not fit.
fn lower_case<'a>(name: &[u8], room: &'a mut [u8]) -> &'a [u8] {
    let Some(room) = room.get_mut(..name.len()) else {
        return &[];
    };
    room.copy_from_slice(name);
    room.make_ascii_lowercase();
    room
}

/// Removes options of XADD and XTRIM that have had their effect on the master. It makes an
/// approximate trim exact but keeps its LIMIT, which no client may do. Also returns whether an option
/// has named an idempotent producer. If those are skipped, nothing is left of a duplicate, which the
/// master sends without an ID.
fn without_spent_options(args: Args<'_>, skips_producers: bool) -> (Vec<&[u8]>, bool) {
    let mut names_producer = false;
    let (mut words, mut at) = (args.iter().collect::<Vec<_>>(), 2);
    while at + 1 < words.len() {
        let mut option = [0; NAME_MAX_BYTES];
        let option = lower_case(words[at], &mut option);
        names_producer |= option.starts_with(b"idmp");
        match option {
            b"maxlen" | b"minid" => at += 2 + usize::from(matches!(words[at + 1], b"=" | b"~")),
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => at += 1,
            b"idmpauto" if !skips_producers => at += 2,
            b"idmp" if !skips_producers => at += 3,
            b"*" if skips_producers && names_producer => words.clear(),
            b"limit" | b"idmpauto" => drop(words.drain(at..at + 2)),
            b"idmp" if at + 2 < words.len() => drop(words.drain(at..at + 3)),
            _ => break,
        }
    }
    (words, names_producer)
}

#[cfg(test)]
mod tests {
    use bailiwick_frame::put_request;

    use super::*;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn the_loss_of_idempotent_producers_is_reported_once() {
        for (line, failures) in [
            ("XADD s MAXLEN = 5 IDMP p i 1-1 f v", 1),
            ("XADD s idmpauto p 1-1 f v", 1),
            ("XADD s IDMP p i * f v", 1),
            ("XIDMPRECORD s p i 1-1", 1),
            ("XADD idmp 1-1 idmp v", 0),
        ] {
            let (mut stream, mut decoder) = (Vec::new(), StreamDecoder::default());
            decoder.shard.skips_producers = true;
            (0..2).for_each(|_| put_request(&mut stream, words(line).into_iter()));
            decoder.decode(&mut stream).unwrap();
            assert_eq!(decoder.ready.failures.len(), failures, "{line}");
            assert_eq!(decoder.ready.batch.is_empty(), !line.contains("1-1 "));
        }
    }

    #[test]
    fn a_stream_that_is_cut_anywhere_continues_from_the_offset_with_the_same_commands() {
        let (mut stream, mut expected) = (b"#TS:1\r\n".to_vec(), Vec::new());
        for line in [
            "INCR a",
            "MULTI",
            "INCR b",
            "select 3",
            "XADD s MAXLEN = 5 LIMIT 9 1-1 limit 2",
            "EXEC",
            "PING",
            "XCFGSET s IDMP-DURATION 9",
            "XIDMPRECORD s p i 1-1",
            "INCR c",
        ] {
            put_request(&mut stream, words(line).into_iter());
        }
        for (database, line) in [
            (0, "INCR a"),
            (0, "INCR b"),
            (3, "XADD s MAXLEN = 5 1-1 limit 2"),
            (3, "XCFGSET s IDMP-DURATION 9"),
            (3, "XIDMPRECORD s p i 1-1"),
            (3, "INCR c"),
        ] {
            put_command(&mut expected, database, words(line));
        }
        for cut in 0..=stream.len() {
            let mut first = StreamDecoder::default();
            first.decode(&mut stream[..cut].to_vec()).unwrap();
            let mut second = StreamDecoder::new(Shard::default(), first.offset, first.database);
            second
                .decode(&mut stream[first.offset as usize..].to_vec())
                .unwrap();
            assert_eq!(second.offset, stream.len() as u64);
            assert_eq!(
                [first.ready.batch, second.ready.batch].concat(),
                expected,
                "{cut}"
            );
        }
    }
}
