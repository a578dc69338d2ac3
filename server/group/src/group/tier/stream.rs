//! [`CheckpointStream`]: a checkpoint file with all its values, made while another member fetches it.
//!
//! The receiver sees an ordinary file whose size is known only at its end. To go on after a break, the
//! stream is made again from its start.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, TryRecvError};

use bailiwick_replication::checkpoint::CheckpointEncoder;
use bailiwick_replication::consensus::MAX_WINDOW_BYTES;
use bailiwick_runtime::threads;
use bytes::{Buf, Bytes, BytesMut};

use super::WholeContent;
use crate::group::checkpoint::store::CheckpointPiece;

const BLOCK_BYTES: usize = 1 << 20;
/// Blocks that are made ahead.
const AHEAD: usize = 8;
/// So much is kept before the last piece, since the receiver may ask for earlier ones again.
const BEHIND_BYTES: u64 = MAX_WINDOW_BYTES as u64;

/// Its thread ends when it is dropped.
pub(in crate::group) struct CheckpointStream {
    /// `None` after the last block.
    blocks: Option<Receiver<io::Result<Vec<u8>>>>,
    /// The offset of `window`.
    pub(in crate::group) start: u64,
    window: BytesMut,
    expected_bytes: u64,
}

impl CheckpointStream {
    /// `wake` is called whenever there is more.
    pub(in crate::group) fn start(
        mut content: WholeContent,
        wake: Arc<dyn Fn() + Send + Sync>,
    ) -> io::Result<Self> {
        let ((sender, blocks), expected_bytes) =
            (mpsc::sync_channel(AHEAD), content.expected_bytes());
        threads::spawn("checkpoint-out", move || {
            let send = |block| {
                sender
                    .send(block)
                    .map(|()| wake())
                    .map_err(|_| ErrorKind::BrokenPipe.into())
            };
            if let Err(error) = encode(&mut content, &|block| send(Ok(block))) {
                let _receiver_may_be_gone = send(Err(error));
            }
            drop(sender);
            wake();
        })?;
        Ok(Self {
            blocks: Some(blocks),
            start: 0,
            window: BytesMut::new(),
            expected_bytes,
        })
    }

    /// Returns the piece at an offset from [`Self::start`] on, or `WouldBlock`.
    pub(in crate::group) fn read(
        &mut self,
        offset: u64,
        max_bytes: usize,
    ) -> io::Result<CheckpointPiece> {
        while let Some(blocks) = self
            .blocks
            .as_ref()
            .filter(|_| self.end() <= offset.saturating_add(max_bytes as u64))
        {
            match blocks.try_recv() {
                Ok(block) => self.window.extend_from_slice(&block?),
                Err(TryRecvError::Empty) => return Err(ErrorKind::WouldBlock.into()),
                Err(TryRecvError::Disconnected) => self.blocks = None,
            }
            let start = offset
                .saturating_sub(BEHIND_BYTES)
                .clamp(self.start, self.end());
            self.window.advance((start - self.start) as usize);
            self.start = start;
        }
        let rest = self
            .window
            .get((offset - self.start) as usize..)
            .unwrap_or_default();
        Ok(CheckpointPiece {
            total_bytes: self
                .end()
                .max(self.blocks.as_ref().map_or(0, |_| self.expected_bytes)),
            bytes: Bytes::copy_from_slice(&rest[..rest.len().min(max_bytes)]),
        })
    }

    fn end(&self) -> u64 {
        self.start + self.window.len() as u64
    }
}

fn encode(content: &mut WholeContent, send: &dyn Fn(Vec<u8>) -> io::Result<()>) -> io::Result<()> {
    let ((mut encoder, head), mut piece) = (CheckpointEncoder::begin(&content.header), Vec::new());
    send(head)?;
    while content.next_piece(&mut piece)? {
        for block in piece.chunks(BLOCK_BYTES) {
            send([&encoder.before_block(block), block].concat())?;
        }
    }
    send(encoder.end())
}
