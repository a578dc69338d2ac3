//! The checkpoints of a group from its replica's point of view: files that come and go, in pieces.
//!
//! This is an interface so that the simulator can replace the disk. The content of a checkpoint is
//! defined by `state`, its format by `replication::checkpoint`, and the way of its pieces to other
//! members by `member::shipping`.

use std::io;

use bailiwick_replication::LogIndex;
use bytes::Bytes;

use bailiwick_state_machine::state::State;

/// A piece of a checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointPiece {
    /// Size of the whole file.
    pub total_bytes: u64,
    /// The bytes from the requested offset, at most as many as requested; empty at the end.
    pub bytes: Bytes,
}

/// The checkpoints on a node's disk, and the one being received.
pub trait CheckpointStore: Send {
    /// The newest checkpoint of this node.
    fn newest(&self) -> Option<LogIndex>;

    /// Reads from the checkpoint at `index`; `None` if it does not exist (any more).
    ///
    /// # Errors
    /// The file cannot be read, or `WouldBlock`: the replica is woken when there is more of it.
    fn read(
        &mut self,
        index: LogIndex,
        offset: u64,
        max_bytes: usize,
    ) -> io::Result<Option<CheckpointPiece>>;

    /// Lets go of checkpoints that nobody reads any more; called often.
    fn close_idle(&mut self) {}

    /// Number of bytes of the checkpoint at `index` that have been received, including those of an
    /// earlier incarnation. Received data of any other checkpoint is removed.
    ///
    /// # Errors
    /// The disk has failed.
    fn received(&mut self, index: LogIndex) -> io::Result<u64>;

    /// Appends a received piece of the checkpoint at `index`.
    ///
    /// # Errors
    /// The disk has failed or is full: the piece is to be requested again later.
    fn append(&mut self, index: LogIndex, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Loads the checkpoint at `index`, which is completely received: checks it, stores it durably
    /// under its name, and loads it, which may take long and happens on another thread.
    /// Before it builds the state it calls [`Shared::drop_keys`](crate::group::Shared::drop_keys).
    /// [`CheckpointStore::loaded`] returns the outcome.
    fn load(&mut self, index: LogIndex);

    /// The outcome of [`CheckpointStore::load`], once. An invalid checkpoint is removed and gives
    /// an error.
    fn loaded(&mut self) -> Option<Result<State, String>>;

    /// Removes all checkpoints, and what was received of one. None may be written or loaded
    /// meanwhile.
    ///
    /// # Errors
    /// The disk has failed.
    fn remove_all(&mut self) -> io::Result<()>;
}
