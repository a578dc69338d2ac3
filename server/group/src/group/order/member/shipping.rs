//! Fetches a checkpoint from another member, piece by piece.
//!
//! The receiver requests each piece, a window at a time, so a slow receiver slows no other node down,
//! and the transfer can continue after a lost link, with another source or after a restart. The
//! bytes are checked as a whole when all have arrived ([`CheckpointStore::load`]).

use std::io;
use std::sync::Arc;

use bailiwick_replication::consensus::{MAX_WINDOW_BYTES, Replica};
use bailiwick_replication::link::Class;
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::state::State;
use bytes::Bytes;

use super::message::Message;
use crate::group::checkpoint::store::{CheckpointPiece, CheckpointStore};
use crate::group::shared::Shared;

/// Size of a piece in bytes.
const PIECE_BYTES: u64 = 512 << 10;
/// Number of bytes that are requested ahead from a near source.
const MIN_WINDOW_BYTES: u64 = 4 * PIECE_BYTES;
/// Nanoseconds without a piece after which they are requested again.
const RETRY_NS: u64 = 1_000_000_000;
/// Round trips that are added to that. A new connection needs them to reach its speed.
const RETRY_ROUND_TRIPS: u64 = 10;
/// Number of retries without a piece after which another source is chosen.
const MAX_RETRIES: u32 = 5;

/// A checkpoint that is being received.
struct Download {
    source: NodeId,
    index: LogIndex,
    received: u64,
    /// Offset up to which pieces have been requested.
    asked: u64,
    /// Number of bytes that are requested ahead. It grows with each piece, up to the limit.
    window_bytes: u64,
    window_limit_bytes: u64,
    total: Option<u64>,
    active_at: u64,
    retries: u32,
    loading: bool,
}

/// The outcome of a transfer.
pub(super) enum Arrival {
    /// The state of a checkpoint.
    State(Box<State>),
    /// The transfer failed: ask again.
    Failed,
}

/// Progress of a download; for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownloadProgress {
    /// The member that sends it.
    pub source: NodeId,
    /// The index of the checkpoint.
    pub index: LogIndex,
    pub received_bytes: u64,
    /// Total size in bytes; 0 while unknown.
    pub total_bytes: u64,
}

/// Both sides of the transfer.
pub(super) struct Shipping {
    /// Provides the group's name.
    shared: Arc<Shared>,
    checkpoint_store: Box<dyn CheckpointStore>,
    download: Option<Download>,
    /// Requests for pieces that are still being made, the oldest first.
    unanswered: Vec<(NodeId, LogIndex, u64)>,
    out: Vec<(NodeId, Class, Message)>,
}

impl Shipping {
    pub(super) fn new(checkpoint_store: Box<dyn CheckpointStore>, shared: Arc<Shared>) -> Self {
        Self {
            shared,
            checkpoint_store,
            download: None,
            unanswered: Vec::new(),
            out: Vec::new(),
        }
    }

    /// The newest checkpoint on this node.
    pub(super) fn newest(&self) -> Option<LogIndex> {
        self.checkpoint_store.newest()
    }

    /// Whether a checkpoint has arrived, and its state is being built.
    pub(super) fn is_loading(&self) -> bool {
        self.download.as_ref().is_some_and(|it| it.loading)
    }

    /// Ends a download, and removes all checkpoints.
    pub(super) fn remove_checkpoints(&mut self) -> io::Result<()> {
        self.download = None;
        self.checkpoint_store.remove_all()
    }

    /// Takes the messages to be sent.
    pub(super) fn take_messages(&mut self) -> Vec<(NodeId, Class, Message)> {
        std::mem::take(&mut self.out)
    }

    pub(super) fn progress(&self) -> Option<DownloadProgress> {
        self.download.as_ref().map(|download| DownloadProgress {
            source: download.source,
            index: download.index,
            received_bytes: download.received,
            total_bytes: download.total.unwrap_or(0),
        })
    }

    /// Sends a piece of a checkpoint (a snapshot of the state) to a member that is too far behind.
    pub(super) fn send_checkpoint_piece(&mut self, to: NodeId, index: LogIndex, offset: u64) {
        // A node that asks again has given up on the later pieces. So at most a window of them waits.
        self.unanswered.retain(|it| {
            it.0 != to
                || it.1 == index
                    && (1..MAX_WINDOW_BYTES as u64).contains(&offset.wrapping_sub(it.2))
        });
        if self.unanswered.iter().any(|it| it.0 == to) {
            return self.unanswered.push((to, index, offset));
        }
        let message = match self
            .checkpoint_store
            .read(index, offset, PIECE_BYTES as usize)
        {
            Ok(Some(CheckpointPiece { total_bytes, bytes })) => Message::Piece {
                index,
                offset,
                total_bytes,
                bytes,
            },
            Ok(None) => Message::PieceGone { index },
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return self.unanswered.push((to, index, offset));
            }
            Err(error) => {
                tracing::error!(
                    group = self.shared.name(),
                    index = index.0,
                    %error,
                    "a checkpoint cannot be read for another node"
                );
                Message::PieceGone { index }
            }
        };
        self.out.push((to, Class::Bulk, message));
    }

    /// Continues the transfer at time `now`, if the replica wants a checkpoint.
    pub(super) fn advance(&mut self, replica: &Replica, now: u64) -> Option<Arrival> {
        for (to, index, offset) in std::mem::take(&mut self.unanswered) {
            self.send_checkpoint_piece(to, index, offset);
        }
        self.checkpoint_store.close_idle();
        if self.is_loading() {
            return self.finish_load();
        }
        let Some((source, index)) = replica.wanted_checkpoint() else {
            self.download = None;
            return None;
        };
        let goes_on = self
            .download
            .as_ref()
            .is_some_and(|download| (download.source, download.index) == (source, index));
        if !goes_on && let Err(error) = self.begin(source, index, now) {
            tracing::error!(
                group = self.shared.name(),
                %error,
                "a checkpoint cannot be received; retrying"
            );
            return Some(Arrival::Failed);
        }
        let download = self.download.as_mut()?;
        download.window_limit_bytes = MIN_WINDOW_BYTES.max(replica.window_bytes(source) as u64);
        let travel_ns =
            RETRY_ROUND_TRIPS * replica.round_trip_ns(source) + replica.allowance_ns(source);
        if now >= download.active_at + RETRY_NS + travel_ns {
            download.window_bytes = MIN_WINDOW_BYTES;
            rare::mark("checkpoint-piece-requested-again");
            download.retries += 1;
            download.active_at = now;
            download.asked = download.received;
            if download.retries > MAX_RETRIES {
                self.download = None;
                return Some(Arrival::Failed);
            }
        }
        self.ask();
        None
    }

    /// Handles a piece.
    pub(super) fn piece(
        &mut self,
        from: NodeId,
        (index, offset, total): (LogIndex, u64, u64),
        bytes: &Bytes,
        now: u64,
    ) {
        let Some(download) = self.download.as_mut().filter(|download| {
            (download.source, download.index) == (from, index) && !download.loading
        }) else {
            return;
        };
        if offset != download.received || rare::fails("checkpoint-piece-lost") {
            return;
        }
        download.active_at = now;
        download.retries = 0;
        download.window_bytes =
            (download.window_bytes + MIN_WINDOW_BYTES).min(download.window_limit_bytes);
        download.total = Some(total);
        if let Err(error) = self.checkpoint_store.append(index, offset, bytes) {
            // The disk may be full, for example: the same piece is requested again after a while.
            tracing::error!(
                group = self.shared.name(),
                index = index.0,
                %error,
                "a checkpoint cannot be stored; retrying"
            );
            return;
        }
        download.received += bytes.len() as u64;
        if download.received >= total {
            download.loading = true;
            tracing::info!(
                group = self.shared.name(),
                index = index.0,
                bytes = total,
                "checkpoint received; loading it"
            );
            self.checkpoint_store.load(index);
        } else {
            self.ask();
        }
    }

    /// Handles the answer that the source does not have the checkpoint.
    pub(super) fn gone(&mut self, from: NodeId, index: LogIndex) -> Option<Arrival> {
        let download = self.download.as_ref()?;
        if (download.source, download.index) != (from, index) || download.loading {
            return None;
        }
        self.download = None;
        Some(Arrival::Failed)
    }

    fn finish_load(&mut self) -> Option<Arrival> {
        let outcome = self.checkpoint_store.loaded()?;
        self.download = None;
        Some(match outcome {
            Ok(state) => Arrival::State(Box::new(state)),
            Err(error) => {
                tracing::error!(
                    group = self.shared.name(),
                    error,
                    "the checkpoint received cannot be used; asking for another"
                );
                Arrival::Failed
            }
        })
    }

    fn begin(&mut self, source: NodeId, index: LogIndex, now: u64) -> io::Result<()> {
        let received = self.checkpoint_store.received(index)?;
        tracing::info!(
            group = self.shared.name(),
            peer = source.0,
            index = index.0,
            received,
            "fetching a checkpoint"
        );
        self.download = Some(Download {
            source,
            index,
            received,
            asked: received,
            window_bytes: MIN_WINDOW_BYTES,
            window_limit_bytes: MIN_WINDOW_BYTES,
            total: None,
            active_at: now,
            retries: 0,
            loading: false,
        });
        Ok(())
    }

    fn ask(&mut self) {
        let Some(download) = &mut self.download else {
            return;
        };
        let end = download.total.unwrap_or(download.received + 1);
        // A far node would wait long for its own bulk connection to open, or for the data in it.
        let is_far = download.window_limit_bytes > MIN_WINDOW_BYTES;
        let class = if is_far { Class::Ordered } else { Class::Bulk };
        let ahead = download.received + download.window_bytes;
        while download.asked < end.min(ahead) || download.asked == download.received {
            let message = Message::PieceWanted {
                index: download.index,
                offset: download.asked,
            };
            self.out.push((download.source, class, message));
            download.asked += PIECE_BYTES;
        }
    }
}
