//! A connection after SYNC or PSYNC: it sends a snapshot and then changes, and takes nothing but
//! acknowledgements.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_frame::{Args, Limits, Parser, Requests};
use bailiwick_group::attention::Condition;
use bailiwick_runtime::blocking::{self, NoThread};
use bailiwick_services::backup::Snapshot;
use bailiwick_state_machine::commands::CommandError;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::{Wire, stream_of};
use crate::clients::{ClientFlag, bump};
use crate::connection::End;
use crate::random::random_id;
use crate::replicas::{FeedReader, PieceSink, ReplicaProgress, SyncStart};
use crate::session::Session;
use crate::worker::READ_BYTES;

/// Number of pieces of the snapshot that may wait for the client.
const AHEAD: usize = 4;
/// Maximum size of one write, which must complete within `repl-timeout`.
const WRITE_BYTES: usize = 64 << 10;
/// Maximum size of unprocessed requests of a replica.
const MAX_INPUT_BYTES: usize = 64 << 10;
/// Interval of the empty lines that a replica gets while its snapshot is prepared.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// Interval between two checks, during a shutdown, that the replicas have everything.
const LOOK_EVERY: Duration = Duration::from_millis(5);

impl Wire {
    /// Serves SYNC, or PSYNC with the offset `next`. It only returns a refusal; otherwise the
    /// connection ends.
    pub(crate) async fn serve_replica(
        &mut self,
        session: &Session,
        args: Args<'_>,
        next: Option<i64>,
    ) -> Result<CommandError, End> {
        let node = self.worker.node.clone();
        let options = *session.replica.clone().unwrap_or_default();
        let progress = ReplicaProgress::new(&options, &self.client.address, next.is_some());

        if let Some(next) = next.filter(|_| !options.snapshot_only)
            && let Some(reader) = node.replicas.resume(args.arg(1), next, progress.clone())
        {
            let link = ReplicaLink::new(self, Some(&reader));
            return link.run("+CONTINUE\r\n", None, false).await;
        }
        let (settings, takes_mark) = (node.settings.load_full(), options.takes_mark);
        let attach = move || (node.replicas).attach((&node.core, &settings), &options, &progress);
        let attaching = blocking::run(attach);
        // Only real replicas skip empty lines in front of a reply, which may be a refusal.
        let attached = match next.is_some() && takes_mark {
            true => {
                ReplicaLink::new(self, None)
                    .keep_alive_during(attaching)
                    .await?
            }
            false => attaching.await.map_err(|_| End::Closed)?,
        };
        let mut start = match attached {
            Ok(start) => start,
            Err(refusal) => return Ok(refusal),
        };
        let reader = start.reader.take();
        let reply = match (next, &reader) {
            (None, _) => String::new(),
            (_, None) => format!("+FULLRESYNC {} 0\r\n", random_id()?),
            (_, Some(reader)) => format!(
                "+FULLRESYNC {} {}\r\n",
                reader.feed.id,
                reader.start - start.supplement.bytes
            ),
        };
        ReplicaLink::new(self, reader.as_ref())
            .run(&reply, Some(start), takes_mark)
            .await
    }
}

/// Both directions of a replica's connection.
struct ReplicaLink<'a> {
    wire: &'a mut Wire,
    /// `None` for a client that only wants the snapshot.
    reader: Option<&'a FeedReader>,
    input: Vec<u8>,
    parser: Parser,
}

impl<'a> ReplicaLink<'a> {
    fn new(wire: &'a mut Wire, reader: Option<&'a FeedReader>) -> Self {
        Self {
            wire,
            reader,
            input: Vec::new(),
            parser: Parser::default(),
        }
    }

    /// Serves the replica until the connection ends; it is refused no more.
    async fn run(
        mut self,
        reply: &str,
        start: Option<SyncStart>,
        takes_mark: bool,
    ) -> Result<CommandError, End> {
        let client = &self.wire.client;
        client.set(ClientFlag::Blocked, false);
        client.set(ClientFlag::Replica, true);
        let (reader, client) = (self.reader, &self.wire.client.address);
        tracing::info!(
            client,
            snapshot = start.is_some(),
            "a Redis replica or a backup starts to sync"
        );
        let dismissed = async {
            match reader {
                Some(reader) => reader.dismissed().await,
                None => std::future::pending().await,
            }
        };
        let serve = async {
            self.send(reply.as_bytes()).await?;
            if let Some(start) = start {
                self.send_start(start, takes_mark).await?;
            }
            self.send_changes(reader.ok_or(End::Closed)?).await
        };
        tokio::select! {
            () = dismissed => Err(End::Closed),
            ended = serve => ended.and(Err(End::Closed)),
        }
    }

    /// Sends the snapshot and its supplement.
    async fn send_start(&mut self, start: SyncStart, takes_mark: bool) -> Result<(), End> {
        let SyncStart {
            snapshot,
            supplement,
            ..
        } = start;
        // Without a mark, a short supplement can wait in the socket while the replica loads, and is
        // executed as soon as that is done. Writing a long one would time out.
        let is_short = (1..=WRITE_BYTES as u64).contains(&supplement.bytes);
        self.send_snapshot(snapshot, takes_mark && !is_short)
            .await?;
        let Some(reader) = self.reader.filter(|_| supplement.bytes > 0) else {
            return Ok(());
        };
        while !reader.is_online() {
            self.input.reserve(READ_BYTES);
            let (stream, input) = (stream_of(&mut self.wire.socket), &mut self.input);
            match poll_fn(|context| stream.poll_receive(context, input)).await? {
                0 => return Err(End::Closed),
                _ => self.take_requests()?,
            }
        }
        self.send_pieces(true, |sink| supplement.write(sink)).await
    }

    /// Sends what `write` encodes on another thread.
    async fn send_pieces(
        &mut self,
        is_online: bool,
        write: impl FnOnce(PieceSink<'_>) -> io::Result<()> + Send + 'static,
    ) -> Result<(), End> {
        let (sender, mut pieces) = mpsc::channel(AHEAD);
        let writing = blocking::start(move || {
            let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
            write(&mut |piece| sender.blocking_send(piece.to_vec()).map_err(gone))
        });
        let written = writing.await.map_err(|_| End::Closed)?;
        while let Some(piece) = pieces.recv().await {
            for part in piece.chunks(WRITE_BYTES) {
                self.send(part).await?;
                self.note_alive(is_online);
            }
        }
        Ok(written.await?)
    }

    /// Sends the snapshot behind its length, or between two copies of a mark.
    async fn send_snapshot(&mut self, snapshot: Snapshot, with_mark: bool) -> Result<(), End> {
        let (head, mark) = match with_mark {
            false => (
                self.measure(snapshot.clone()).await?.to_string(),
                String::new(),
            ),
            true => ("EOF:".to_owned(), random_id()?),
        };
        self.send(format!("${head}{mark}\r\n").as_bytes()).await?;
        // Without the mark the client knows that the file is incomplete.
        self.send_pieces(false, |sink| snapshot.write(sink)).await?;
        // Clients look for the mark at the end of a read, so nothing may follow it before they
        // have acknowledged it.
        self.note_alive(mark.is_empty());
        self.send(mark.as_bytes()).await
    }

    /// Encodes a snapshot to learn its length, which needs neither memory nor disk.
    async fn measure(&mut self, snapshot: Snapshot) -> Result<usize, End> {
        let measuring = blocking::run(move || {
            let mut len = 0;
            let counted = snapshot.write(&mut |piece| {
                len += piece.len();
                Ok(())
            });
            counted.map(|_| len)
        });
        Ok(self.keep_alive_during(measuring).await??)
    }

    /// Sends empty lines until a task has finished.
    async fn keep_alive_during<T>(
        &mut self,
        task: impl Future<Output = Result<T, NoThread>>,
    ) -> Result<T, End> {
        let mut task = pin!(task);
        loop {
            if let Ok(result) = timeout(KEEPALIVE, &mut task).await {
                return result.map_err(|_| End::Closed);
            }
            self.send(b"\n").await?;
            self.note_alive(false);
        }
    }

    async fn send_changes(&mut self, reader: &FeedReader) -> Result<(), End> {
        let node = self.wire.worker.node.clone();
        let (mut orders, mut out) = (node.shutdown_orders(), Vec::new());
        loop {
            let is_closing = node.attention.has(Condition::Closing);
            let is_last = is_closing && self.is_drained(reader);
            out.clear();
            reader.read(&mut out);
            if is_last && out.is_empty() {
                return Err(End::Closed);
            }
            self.send(&out).await?;
            self.input.reserve(READ_BYTES);
            let (stream, input) = (stream_of(&mut self.wire.socket), &mut self.input);
            tokio::select! {
                biased;
                received = poll_fn(|context| stream.poll_receive(context, input)) => match received? {
                    0 => return Err(End::Closed),
                    _ => self.take_requests()?,
                },
                // Other connections get their turn, and their changes share the next write.
                () = yield_now(), if !out.is_empty() => {}
                () = reader.appended() => {}
                _ = orders.changed() => {}
                () = sleep(LOOK_EVERY), if is_closing => {}
            }
        }
    }

    /// Whether no client is left to write, and the replicas have confirmed all changes.
    fn is_drained(&self, reader: &FeedReader) -> bool {
        let clients = self.wire.worker.node.clients.all();
        if !clients.iter().all(|client| client.has(ClientFlag::Replica)) {
            return false;
        }
        let Some(offset) = reader.feed.request_acks() else {
            return false;
        };
        let is_behind = |it: &ReplicaProgress| it.acknowledges && it.executed < offset;
        !reader.feed.replicas().iter().any(is_behind)
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), End> {
        let before = self.input.len();
        let node = &self.wire.worker.node;
        let patience = Duration::from_secs(node.settings.load().repl_timeout_s.into());
        let stream = stream_of(&mut self.wire.socket);
        let pieces = &mut [std::io::IoSlice::new(bytes)];
        let write = stream.write_and_read(pieces, (&mut self.input, MAX_INPUT_BYTES), |_| true);
        timeout(patience, write).await.map_err(|_| End::Closed)??;
        let sent = bytes.len() as u64;
        node.replicas.sent_bytes.fetch_add(sent, Ordering::Relaxed);
        bump(&self.wire.client.sent_bytes, sent);
        if self.input.len() > before {
            self.take_requests()?;
        }
        Ok(())
    }

    /// Takes acknowledgements, and the empty lines that a replica sends while it loads.
    fn take_requests(&mut self) -> Result<(), End> {
        let (mut requests, limits) = (Requests::default(), Limits::default());
        let parsed = (self.parser).parse(&mut self.input, &limits, usize::MAX, &mut requests);
        if let Some(reader) = self.reader {
            let all = (0..requests.len()).map(|at| requests.args(at, &self.input));
            reader.note(|progress| all.for_each(|args| progress.note_request(args)));
        }
        self.input.drain(..parsed.map_err(|_| End::Closed)?);
        (self.input.len() < MAX_INPUT_BYTES)
            .then_some(())
            .ok_or(End::Closed)
    }

    fn note_alive(&self, is_online: bool) {
        if let Some(reader) = self.reader {
            reader.note(|progress| progress.is_online = is_online);
        }
    }
}
