//! What is known about one Redis replica.

use std::time::{Duration, Instant};

use bailiwick_frame::Args;
use bailiwick_keyspace::rdb;
use bailiwick_state_machine::commands::{CommandError, is_option};

/// Maximum length of the host that a replica announces.
const MAX_HOST_BYTES: usize = 255;

/// What a client has announced with REPLCONF.
#[derive(Clone, Debug, Default)]
pub struct ReplicaOptions {
    pub host: Option<String>,
    pub port: u16,
    /// True if it takes a snapshot that ends with a mark instead of beginning with a length.
    pub takes_mark: bool,
    /// True if it wants no changes after the snapshot.
    pub snapshot_only: bool,
    /// The RDB version that it needs for expiring hash fields, if that is known.
    pub field_version: Option<u16>,
    pub without_keys: bool,
    pub without_functions: bool,
}

impl ReplicaOptions {
    /// Takes the pairs of a REPLCONF. Unknown ones are ignored: newer servers offer more.
    ///
    /// # Errors
    /// A value is missing or invalid.
    pub fn update(&mut self, args: Args<'_>) -> Result<(), CommandError> {
        for at in (1..args.len()).step_by(2) {
            let value = String::from_utf8_lossy(args.get(at + 1).ok_or(CommandError::Syntax)?);
            match &args.arg(at).to_ascii_lowercase()[..] {
                b"listening-port" => {
                    self.port = value.parse().map_err(|_| CommandError::NotInteger)?;
                }
                b"ip-address" => self.host = Some(host(&value)?),
                b"capa" => self.takes_mark |= is_option(args, at + 1, "eof"),
                // Only Valkey announces its version.
                b"version" if !value.starts_with("8.") => {
                    self.field_version = Some(rdb::VALKEY_VERSION)
                }
                b"rdb-only" => self.snapshot_only = value != "0",
                b"rdb-filter-only" if value.is_empty() || is_option(args, at + 1, "functions") => {
                    (self.without_keys, self.without_functions) = (true, value.is_empty());
                }
                b"rdb-filter-only" => {
                    return Err(CommandError::text(
                        "ERR Unsupported rdb-filter-only option: only 'functions' is known",
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The host becomes part of a line of INFO.
fn host(text: &str) -> Result<String, CommandError> {
    let is_host_name = text
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b',');
    let host = (is_host_name && text.len() <= MAX_HOST_BYTES).then(|| text.to_owned());
    host.ok_or(CommandError::text("ERR REPLCONF ip-address is not a host"))
}

/// An attached replica. Offsets count the bytes of the feed.
#[derive(Clone, Debug)]
pub struct ReplicaProgress {
    pub host: String,
    pub port: u16,
    /// False for clients of SYNC, which do not know offsets.
    pub acknowledges: bool,
    /// True once it has its snapshot.
    pub is_online: bool,
    /// Offset that it has executed.
    pub executed: u64,
    /// Offset that it has in its append-only file, if it has one.
    pub synced: Option<u64>,
    pub(super) heard_at: Instant,
}

impl ReplicaProgress {
    /// Describes a replica that has just connected from `address`.
    #[must_use]
    pub fn new(options: &ReplicaOptions, address: &str, acknowledges: bool) -> Self {
        let peer = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let peer = peer.trim_matches(['[', ']']);
        Self {
            host: options.host.as_deref().unwrap_or(peer).to_owned(),
            port: options.port,
            acknowledges,
            is_online: false,
            executed: 0,
            synced: None,
            heard_at: Instant::now(),
        }
    }

    /// Returns the time since its last sign of life.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.heard_at.elapsed()
    }

    /// Takes a request of the replica. Only `REPLCONF ACK offset [FACK offset]` has a meaning.
    pub fn note_request(&mut self, args: Args<'_>) {
        let offset = |at, name| {
            let digits = args.get(at + 1).filter(|_| is_option(args, at, name))?;
            str::from_utf8(digits).ok()?.parse::<u64>().ok()
        };
        if let Some(executed) = offset(1, "ack") {
            self.is_online = true;
            self.executed = self.executed.max(executed);
            self.synced = offset(3, "fack");
        }
    }
}
