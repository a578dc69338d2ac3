//! The connection to the server that MIGRATE sends keys to.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bailiwick_frame::{Args, ReplyRef, put_request};
use bailiwick_replication::net;
use bailiwick_settings::open_files::Descriptor;
use bailiwick_state_machine::commands::{CommandError, MigrateOptions, Outcome};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::node::Node;

/// Maximum size of a reply; all that are expected have one line.
const MAX_REPLY_BYTES: u64 = 16 << 10;
/// Maximum size of one write, which must complete within the timeout.
const WRITE_BYTES: usize = 64 << 10;

const NO_CONNECTION: CommandError =
    CommandError::text("IOERR error or timeout connecting to the client");
const NOT_WRITTEN: CommandError =
    CommandError::text("IOERR error or timeout writing to target instance");
const NOT_READ: CommandError =
    CommandError::text("IOERR error or timeout reading to target instance");
const SAME_PLACE: CommandError =
    CommandError::text("ERR The target is this server, with the same database");

pub(crate) struct MigrateTarget {
    socket: BufReader<TcpStream>,
    timeout: Duration,
    _descriptor: Descriptor,
}

impl MigrateTarget {
    /// Connects, authenticates and selects the database. No key is sent before that has succeeded,
    /// because it would end up in the wrong database.
    pub(crate) async fn connect(
        args: Args<'_>,
        options: &MigrateOptions,
        (node, database): (&Node, usize),
    ) -> Result<Self, CommandError> {
        let text = |at| String::from_utf8_lossy(args.arg(at));
        let (host, port) = (text(1), text(2).parse::<u16>().map_err(|_| NO_CONNECTION)?);
        let timeout = MigrateOptions::timeout(args)?;
        let descriptor = Descriptor::reserve().ok_or(NO_CONNECTION)?;
        // As in Redis, the timeout does not include name resolution.
        let ips = net::look_up_async(&host).await.map_err(|_| NO_CONNECTION)?;
        let addresses = ips.into_iter().map(|ip| SocketAddr::new(ip, port));
        let socket = within(timeout, net::connect(addresses))
            .await
            .ok_or(NO_CONNECTION)?;
        let local = socket.set_nodelay(true).and_then(|()| socket.local_addr());
        let local = local.map_err(|_| NO_CONNECTION)?.to_string();
        let peer = socket.peer_addr().map_err(|_| NO_CONNECTION)?.to_string();
        let mut target = Self {
            socket: BufReader::new(socket),
            timeout,
            _descriptor: descriptor,
        };
        let mut requests = vec![vec![&b"SELECT"[..], args.arg(4)]];
        if !options.credentials.is_empty() {
            let credentials = options.credentials.clone().map(|at| args.arg(at));
            requests.insert(0, [&b"AUTH"[..]].into_iter().chain(credentials).collect());
        }
        target
            .exchange(&requests)
            .await?
            .into_iter()
            .collect::<Outcome>()?;
        let clients = node.clients.all();
        let is_own = clients
            .iter()
            .any(|it| it.address == local && it.local_address == peer);
        if is_own && text(4).parse() == Ok(database) {
            return Err(SAME_PLACE);
        }
        Ok(target)
    }

    /// Sends requests, and returns for each whether the target executed it.
    pub(super) async fn exchange(
        &mut self,
        requests: &[Vec<&[u8]>],
    ) -> Result<Vec<Outcome>, CommandError> {
        let mut bytes = Vec::new();
        for words in requests {
            put_request(&mut bytes, words.iter().copied());
        }
        for part in bytes.chunks(WRITE_BYTES) {
            within(self.timeout, self.socket.write_all(part))
                .await
                .ok_or(NOT_WRITTEN)?;
        }
        let mut outcomes = Vec::new();
        for words in requests {
            let line = self.read_line().await?;
            outcomes.push(match line.strip_prefix(b"*") {
                Some(count) if words[0] == b"EXEC" => self.read_results(count).await?,
                _ => outcome_of(&line)?,
            });
        }
        Ok(outcomes)
    }

    /// Reads the elements of the reply to EXEC, and returns the first error among them.
    async fn read_results(&mut self, count: &[u8]) -> Result<Outcome, CommandError> {
        let count = String::from_utf8_lossy(count).trim_end().parse::<u32>();
        let mut outcome = Ok(());
        for _ in 0..count.map_err(|_| NOT_READ)? {
            let line = self.read_line().await?;
            if line.starts_with(b"$") {
                // The ID that XADD returns.
                self.read_line().await?;
            } else {
                outcome = outcome.and(outcome_of(&line)?);
            }
        }
        Ok(outcome)
    }

    async fn read_line(&mut self) -> Result<Vec<u8>, CommandError> {
        let (mut line, mut limited) = (Vec::new(), (&mut self.socket).take(MAX_REPLY_BYTES));
        within(self.timeout, limited.read_until(b'\n', &mut line))
            .await
            .ok_or(NOT_READ)?;
        Ok(line)
    }
}

fn outcome_of(line: &[u8]) -> Result<Outcome, CommandError> {
    match ReplyRef::only(line) {
        Some(ReplyRef::Simple(b"OK" | b"QUEUED") | ReplyRef::Integer(_)) => Ok(Ok(())),
        Some(ReplyRef::Error(text)) => Ok(Err(CommandError::composed(format!(
            "ERR Target instance replied with error: {}",
            String::from_utf8_lossy(text)
        )))),
        _ => Err(NOT_READ),
    }
}

async fn within<T>(timeout: Duration, work: impl Future<Output = io::Result<T>>) -> Option<T> {
    tokio::time::timeout(timeout, work).await.ok()?.ok()
}
