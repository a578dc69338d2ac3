//! [`ValueReader`]: reads values and expiry times from a master, as an ordinary client.

use bailiwick_directory::cluster_file::Address;
use bailiwick_frame::reply::Resp2Frame;
use bailiwick_frame::{ErrorCode, ErrorRetry, KnownError, put_request};
use bailiwick_settings::clock;
use bailiwick_settings::config::Settings;

use super::link::MasterLink;
use super::stale_keys::DatabaseKey;
use super::{Result, UNIT_MAX_BYTES, fail};
use crate::rdb_input::loss_of;

/// Number of keys that are requested together. The master buffers all their values.
pub const PIPELINE_KEYS: usize = 64;

/// Number of commands that are sent for each key.
const COMMANDS_PER_KEY: usize = 6;

/// Fetches values from a Redis server, with their expiries.
pub struct ValueReader<'a> {
    pub link: MasterLink<'a>,
    /// False before Redis 7.0, which reports only the remaining time to live.
    has_absolute_expiry: bool,
}

/// The reply to `DUMP`, with the key's expiry time.
pub struct DumpedValue {
    pub dump: Vec<u8>,
    pub expires_at_ms: Option<i64>,
}

/// What the master has answered for one key.
pub struct KeyReply {
    /// `None` if the key does not exist.
    pub value: Option<DumpedValue>,
    /// The reply to the additional command.
    pub(super) extra: Resp2Frame,
}

impl<'a> ValueReader<'a> {
    /// Connects to a server.
    pub fn open(
        address: &Address,
        settings: &Settings,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> Result<Self> {
        let mut link = MasterLink::open(address, settings, is_cancelled)?;
        // A replica in a Redis Cluster would redirect. Other servers refuse this, which is harmless.
        link.call(&[b"READONLY"])?;
        let probe = link.call(&[b"PEXPIRETIME", b""])?;
        let is_old =
            matches!(probe, Resp2Frame::Error(it) if KnownError::UnknownCommand.matches(&it));
        Ok(Self {
            link,
            has_absolute_expiry: !is_old,
        })
    }

    /// Requests keys, each atomically with an `extra` command. Each has its own transaction, because
    /// a Redis Cluster refuses one with several slots.
    pub fn request(&mut self, keys: &[DatabaseKey], extra: &[&[u8]]) -> Result<()> {
        let expiry: &[u8] = if self.has_absolute_expiry {
            b"PEXPIRETIME"
        } else {
            b"PTTL"
        };
        let mut requests = Vec::new();
        for key in keys {
            let database = key.database.to_string();
            let commands: [&[&[u8]]; COMMANDS_PER_KEY] = [
                &[b"SELECT", database.as_bytes()],
                &[b"MULTI"],
                &[b"DUMP", &key.name],
                &[expiry, &key.name],
                extra,
                &[b"EXEC"],
            ];
            for words in commands {
                put_request(&mut requests, words.iter().copied());
            }
        }
        self.link.write(&requests)
    }

    /// Reads the reply for the next key. The inner error is a refusal that a retry would get again.
    pub fn reply(&mut self) -> Result<std::result::Result<KeyReply, String>> {
        let (mut refusal, mut last) = (None, Resp2Frame::Null);
        for _ in 0..COMMANDS_PER_KEY {
            match self.link.reply(UNIT_MAX_BYTES)? {
                Resp2Frame::Error(text) => refusal = refusal.or(Some(text)),
                reply => last = reply,
            }
        }
        match refusal {
            Some(text) if ErrorCode::of(&text).retry() != ErrorRetry::Never => fail(text),
            Some(text) => Ok(Err(text)),
            None => Ok(self
                .parse(last)
                .ok_or_else(|| "the reply to DUMP is malformed".to_owned())),
        }
    }

    fn parse(&self, transaction: Resp2Frame) -> Option<KeyReply> {
        let Resp2Frame::Array(replies) = transaction else {
            return None;
        };
        let [dump, expiry, extra] = <[Resp2Frame; 3]>::try_from(replies).ok()?;
        let base_ms = if self.has_absolute_expiry {
            0
        } else {
            clock::now_ms()
        };
        let value = DumpedValue::parse(dump, &expiry, base_ms).ok()?;
        Some(KeyReply { value, extra })
    }
}

impl DumpedValue {
    /// Combines the replies to `DUMP` and to a request for the expiry, which counts from `base_ms`.
    pub fn parse(dump: Resp2Frame, expiry: &Resp2Frame, base_ms: i64) -> Result<Option<Self>> {
        match (dump, expiry) {
            (Resp2Frame::Null, _) | (_, Resp2Frame::Integer(-2)) => Ok(None),
            (Resp2Frame::BulkString(dump), &Resp2Frame::Integer(ms)) => Ok(Some(Self {
                dump,
                expires_at_ms: (ms >= 0).then(|| ms.saturating_add(base_ms)),
            })),
            (Resp2Frame::Error(text), _) => fail(text),
            (_, Resp2Frame::Error(text)) => fail(text.as_str()),
            _ => fail("the reply to DUMP is malformed"),
        }
    }

    /// Describes what it loses here, if anything.
    pub fn loss(&self) -> Option<&'static str> {
        let (kind, value) = self.dump.split_first()?;
        loss_of(*kind, value, false)
    }
}
