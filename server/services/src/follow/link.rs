//! [`MasterLink`]: a connection to a Redis server, with the node's password and certificates.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use bailiwick_directory::cluster_file::Address;
use bailiwick_frame::KnownError;
use bailiwick_frame::reply::{self, Resp2Frame};
use bailiwick_runtime::task;
use bailiwick_settings::config::Settings;
use bailiwick_settings::tls::client;

use super::{BATCH_BYTES, FollowError, Result, fail};
use crate::redis_client::RedisClient;

/// Longest wait for bytes, after which the caller can look at other things.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum size of a reply.
const REPLY_MAX_BYTES: usize = 16 << 20;

/// Length of the mark around a snapshot whose size is not known in advance.
const MARK_BYTES: usize = 40;

/// A connection to a Redis master.
pub struct MasterLink<'a> {
    /// Bytes that have arrived and are not used yet.
    pub(super) input: Vec<u8>,
    pub(super) heard_at: Instant,
    client: RedisClient,
    chunk: Vec<u8>,
    timeout: Duration,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a> MasterLink<'a> {
    /// Connects and authenticates.
    pub(super) fn open(
        address: &Address,
        settings: &Settings,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> Result<Self> {
        let timeout = Duration::from_secs(settings.repl_timeout_s.into());
        let mut client = RedisClient::connect(address.resolve()?.as_slice(), timeout)?;
        if settings.follow.uses_tls {
            let session = client::session_with_master(settings, address.host());
            let session = session.map_err(|error| FollowError(error.to_string()))?;
            if let Err(error) = client.encrypt(session) {
                let reason = client::advice_for_master(&error);
                return fail(format!("no TLS handshake: {reason}"));
            }
        }
        client.set_read_timeout(POLL_INTERVAL)?;
        let mut link = Self {
            input: Vec::new(),
            heard_at: Instant::now(),
            client,
            chunk: vec![0; BATCH_BYTES],
            timeout,
            is_cancelled,
        };
        let greeting = match (
            settings.follow.user.as_bytes(),
            &settings.follow.password[..],
        ) {
            (_, []) => link.call(&[b"PING"]),
            ([], password) => link.call(&[b"AUTH", password]),
            (user, password) => link.call(&[b"AUTH", user, password]),
        };
        match greeting {
            Ok(Resp2Frame::Error(text)) if KnownError::Authentication.matches(&text) => {
                fail(format!("{text} (check masterauth and masteruser)"))
            }
            Ok(_) => Ok(link),
            Err(error) => fail(format!("{error} (check the port and tls-replication)")),
        }
    }

    pub(super) fn send(&mut self, words: &[&[u8]]) -> Result<()> {
        Ok(self.client.send(words)?)
    }

    /// Tells the master that this replica is alive, without confirming anything. A broken link
    /// shows at the next read.
    pub(super) fn keep_alive(&mut self) {
        task::note_progress();
        let _ = self.client.write(b"\n");
        self.heard_at = Instant::now();
    }

    /// Sends a command and waits for its reply.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<Resp2Frame> {
        self.send(words)?;
        self.reply(REPLY_MAX_BYTES)
    }

    /// Sends encoded requests.
    pub fn write(&mut self, requests: &[u8]) -> Result<()> {
        Ok(self.client.write(requests)?)
    }

    /// Returns the next reply.
    pub fn reply(&mut self, max_bytes: usize) -> Result<Resp2Frame> {
        // The time before the request was no silence of the master.
        self.heard_at = Instant::now();
        loop {
            match reply::decode_resp2(&self.input) {
                Ok(Some((frame, used))) => {
                    self.input.drain(..used);
                    return Ok(frame);
                }
                Ok(None) if self.input.len() < max_bytes => self.receive()?,
                _ => return fail("the server does not speak Redis's protocol"),
            };
        }
    }

    /// Returns the next line that is not empty. A master sends empty ones while it prepares.
    pub(super) fn line(&mut self) -> Result<String> {
        while self.input.len() < REPLY_MAX_BYTES {
            let Some(end) = self.input.iter().position(|byte| *byte == b'\n') else {
                self.receive()?;
                continue;
            };
            let line = self.input[..end].trim_ascii().escape_ascii().to_string();
            self.input.drain(..=end);
            if !line.is_empty() {
                return Ok(line);
            }
        }
        fail("the server does not speak Redis's protocol")
    }

    /// Passes on the pieces of a snapshot, with its size if that is known.
    pub(super) fn snapshot(
        &mut self,
        mut sink: impl FnMut(&[u8], Option<u64>) -> Result<()>,
    ) -> Result<()> {
        let head = self.line()?;
        if let Some(mark) = head
            .strip_prefix("$EOF:")
            .filter(|it| it.len() == MARK_BYTES)
        {
            // Nothing follows the mark before the first acknowledgement.
            loop {
                let len = self.input.len().saturating_sub(MARK_BYTES);
                sink(self.input.drain(..len).as_slice(), None)?;
                if self.input == mark.as_bytes() {
                    self.input.clear();
                    return Ok(());
                }
                self.receive()?;
            }
        }
        let Some(total) = head.strip_prefix('$').and_then(|it| it.parse::<u64>().ok()) else {
            return fail(format!(
                "instead of a snapshot, the master sent {head:.200}"
            ));
        };
        let mut missing = total;
        loop {
            let len = missing.min(self.input.len() as u64);
            sink(self.input.drain(..len as usize).as_slice(), Some(total))?;
            missing -= len;
            if missing == 0 {
                return Ok(());
            }
            self.receive()?;
        }
    }

    /// Waits a moment for bytes, and takes those that have arrived, up to about a batch. Returns
    /// their number.
    pub(super) fn receive(&mut self) -> Result<usize> {
        task::note_progress();
        if (self.is_cancelled)() {
            return fail("cancelled");
        }
        let len = match self.client.read_arrived(&mut self.chunk) {
            Ok(0) => return fail("the master closed the connection"),
            Ok(len) => len,
            Err(error)
                if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
            {
                return Err(error.into());
            }
            Err(_) if self.heard_at.elapsed() < self.timeout => return Ok(0),
            Err(_) => return fail("the master was silent for longer than repl-timeout"),
        };
        self.input.extend_from_slice(&self.chunk[..len]);
        self.heard_at = Instant::now();
        Ok(len)
    }
}
