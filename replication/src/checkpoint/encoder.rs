//! [`CheckpointEncoder`]: the bytes around the blocks of a checkpoint.

use super::{BLOCK_HEAD_BYTES, CheckpointHeader, END, block_crc, encode_head};

/// Frames a checkpoint, for a file or a stream.
#[derive(Debug)]
pub struct CheckpointEncoder {
    header_crc: u32,
    blocks: u64,
    /// The size so far.
    pub(super) bytes: u64,
}

impl CheckpointEncoder {
    /// Returns an encoder, and what comes before the first block.
    #[must_use]
    pub fn begin(header: &CheckpointHeader) -> (Self, Vec<u8>) {
        let (head, header_crc) = encode_head(header);
        (
            Self {
                header_crc,
                blocks: 0,
                bytes: head.len() as u64,
            },
            head,
        )
    }

    /// What comes before the next block, which has at most [`MAX_BLOCK_BYTES`](super::MAX_BLOCK_BYTES).
    pub fn before_block(&mut self, payload: &[u8]) -> Vec<u8> {
        let head = self.head(payload.len() as u32, payload);
        self.blocks += 1;
        self.bytes += (BLOCK_HEAD_BYTES + payload.len()) as u64;
        head
    }

    /// What comes after the last.
    #[must_use]
    pub fn end(&self) -> Vec<u8> {
        let end = [self.blocks, self.bytes].map(u64::to_le_bytes).concat();
        [self.head(END, &end), end].concat()
    }

    fn head(&self, len: u32, payload: &[u8]) -> Vec<u8> {
        [len, block_crc(self.header_crc, self.blocks, len, payload)]
            .map(u32::to_le_bytes)
            .concat()
    }
}
