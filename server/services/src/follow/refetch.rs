//! [`Refetcher`]: replaces stale keys by the master's values, over a second connection.
//!
//! The master is ahead of its stream, so a value is read in one transaction with the replication
//! offset. **Invariant: a fetched value is applied at exactly that offset of the stream.** No
//! command is then lost or applied twice, however often the key changes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bailiwick_directory::cluster_file::Address;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_state_machine::commands::put_restore;
use bailiwick_state_machine::upstream::put_command;

use super::decoder::StreamDecoder;
use super::stale_keys::DatabaseKey;
use super::values::{DumpedValue, PIPELINE_KEYS, ValueReader};
use super::{FollowHost, Result, fail};
use crate::rdb_input::shown_key;

/// A round ends after this many bytes. It is also the most that is fetched in a second, so that a
/// large document that changes constantly does not fill the log.
const ROUND_BYTES: usize = 16 << 20;
/// A round also ends after this time, because the stream waits for it.
const ROUND_TIME: Duration = Duration::from_millis(500);
/// An unused connection is closed before the master's `timeout` can close it.
const IDLE_TIME: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Refetcher<'a> {
    host: &'a dyn FollowHost,
    address: &'a Address,
    replication_id: String,
    is_cancelled: &'a dyn Fn() -> bool,
    reader: Option<ValueReader<'a>>,
    /// In the order of their offsets.
    fetched: VecDeque<FetchedKey>,
    next_round: Instant,
}

/// A key as the master had it at an offset.
struct FetchedKey {
    key: DatabaseKey,
    offset: u64,
    value: Option<DumpedValue>,
}

impl<'a> Refetcher<'a> {
    pub(super) fn new(
        host: &'a dyn FollowHost,
        address: &'a Address,
        replication_id: String,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> Self {
        Self {
            host,
            address,
            replication_id,
            is_cancelled,
            reader: None,
            fetched: VecDeque::new(),
            next_round: Instant::now(),
        }
    }

    /// Decodes the stream, and inserts the fetched values at their offsets.
    pub(super) fn decode(
        &mut self,
        decoder: &mut StreamDecoder,
        input: &mut Vec<u8>,
    ) -> Result<()> {
        while let Some(next) = self.fetched.front() {
            decoder.decode_until(input, next.offset)?;
            if decoder.offset < next.offset {
                return Ok(());
            }
            if decoder.offset == next.offset {
                next.apply(decoder);
            }
            self.fetched.pop_front();
        }
        decoder.decode(input)
    }

    /// Fetches stale keys, unless the stream has yet to reach those of the last round.
    pub(super) fn fetch(&mut self, decoder: &mut StreamDecoder) -> Result<()> {
        self.reader
            .take_if(|it| it.link.heard_at.elapsed() >= IDLE_TIME);
        let began = Instant::now();
        if decoder.stale.is_empty() || !self.fetched.is_empty() || began < self.next_round {
            return Ok(());
        }
        let outcome = self.fetch_round(decoder);
        self.next_round = match outcome {
            Ok(bytes) => began + Duration::from_secs_f64(bytes as f64 / ROUND_BYTES as f64),
            Err(_) => Instant::now() + RETRY_PAUSE,
        };
        outcome.map(drop)
    }

    /// Returns the number of bytes fetched.
    fn fetch_round(&mut self, decoder: &mut StreamDecoder) -> Result<usize> {
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => ValueReader::open(self.address, &self.host.settings(), self.is_cancelled)?,
        };
        let (mut bytes, deadline) = (0, Instant::now() + ROUND_TIME);
        while bytes < ROUND_BYTES && Instant::now() < deadline {
            let unfetched = decoder.stale.iter().skip(self.fetched.len());
            let keys = Vec::from_iter(unfetched.take(PIPELINE_KEYS).cloned());
            if keys.is_empty() {
                break;
            }
            reader.request(&keys, &[b"INFO", b"replication"])?;
            for key in keys {
                match reader.reply()? {
                    // It stays stale until the next round.
                    Ok(_) if bytes >= ROUND_BYTES => {}
                    Ok(reply) => {
                        let (offset, value) = (self.offset_in(&reply.extra)?, reply.value);
                        bytes += key.name.len() + value.as_ref().map_or(0, |it| it.dump.len());
                        self.fetched.push_back(FetchedKey { key, offset, value });
                    }
                    Err(refusal) => {
                        decoder.stale.remove(&key);
                        decoder.ready.failures.push(format!(
                            "a JSON command on {} that may have a different result here, and the \
                             key cannot be fetched: {refusal}",
                            shown_key(&key.name)
                        ));
                    }
                }
            }
        }
        self.reader = Some(reader);
        Ok(bytes)
    }

    fn offset_in(&self, info: &Resp2Frame) -> Result<u64> {
        if let Resp2Frame::BulkString(info) = info {
            let info = String::from_utf8_lossy(info);
            let field = |name| info.lines().find_map(|it| it.strip_prefix(name));
            if field("master_replid:") == Some(self.replication_id.as_str())
                && let Some(Ok(offset)) = field("master_repl_offset:").map(str::parse)
            {
                return Ok(offset);
            }
        }
        fail("a second connection to the master's address has reached a different server")
    }
}

impl FetchedKey {
    fn apply(&self, decoder: &mut StreamDecoder) {
        decoder.stale.remove(&self.key);
        let (ready, database, name) = (&mut decoder.ready, self.key.database, &self.key.name[..]);
        let Some(value) = &self.value else {
            return put_command(&mut ready.batch, database, [b"DEL", name]);
        };
        put_restore(
            &mut ready.batch,
            database,
            name,
            value.expires_at_ms,
            &value.dump,
        );
        if let Some(loss) = value.loss() {
            let key = shown_key(name);
            ready
                .failures
                .push(format!("a write after which {key} {loss}"));
        }
    }
}
