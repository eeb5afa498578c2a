//! The contents of one disk block, stored without trailing zeros. Short writes consist mostly of
//! such zeros, and a run keeps many blocks in memory.
//!
//! **Invariant.** Two `Block`s are equal if and only if their full contents are.

use evenkeel_engine::disk::{BLOCK_SIZE, Buffer};
use evenkeel_runtime::digest;

/// Trailing zeros are dropped in units of this many bytes.
const PIECE_SIZE: usize = 128;

type BlockBytes = [u8; BLOCK_SIZE];

/// The contents of one disk block, without trailing zeros.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Block(Box<[u8]>);

impl Block {
    /// Splits a buffer into blocks.
    pub fn of(buffer: &Buffer) -> Vec<Block> {
        let front = &buffer[..buffer.zeros_from().next_multiple_of(PIECE_SIZE)];
        let mut data: Vec<Block> = front.chunks(BLOCK_SIZE).map(Block::new).collect();
        data.resize(buffer.len() / BLOCK_SIZE, Block::default());
        data
    }

    /// Creates a block from its full contents or from a prefix of whole pieces.
    pub(super) fn new(block: &[u8]) -> Block {
        // Without an early exit, the compiler can vectorize this.
        let is_written = |piece: &[u8; PIECE_SIZE]| {
            let words = piece.as_chunks().0.iter();
            words.fold(0, |all, word| all | u64::from_le_bytes(*word)) != 0
        };
        let last = block.as_chunks().0.iter().rposition(is_written);
        Block(block[..last.map_or(0, |last| (last + 1) * PIECE_SIZE)].into())
    }

    /// Returns a digest of the contents.
    pub fn digest(&self) -> u64 {
        digest(0, &self.0)
    }

    pub(super) fn copy_to(&self, block: &mut [u8]) {
        let (written, blank) = block.split_at_mut(self.0.len());
        written.copy_from_slice(&self.0);
        blank.fill(0);
    }

    pub(super) fn whole(&self) -> BlockBytes {
        let mut block = [0; BLOCK_SIZE];
        self.copy_to(&mut block);
        block
    }
}
