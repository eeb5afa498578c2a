//! What is written in a block, without the zeros at its end: of a short write those are most of it, and a world
//! remembers many.
//!
//! **Invariant.** Two sheets are equal if and only if their blocks are.

use evenkeel_engine::disk::{BLOCK_SIZE, Buffer};
use evenkeel_runtime::digest;

/// Zeros are left out so many bytes at a time.
const PIECE_SIZE: usize = 128;

type Block = [u8; BLOCK_SIZE];

/// See the module's text.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Sheet(Box<[u8]>);

impl Sheet {
    /// One for each block.
    pub fn of(buffer: &Buffer) -> Vec<Sheet> {
        let front = &buffer[..buffer.zeros_from().next_multiple_of(PIECE_SIZE)];
        let mut sheets: Vec<Sheet> = front.chunks(BLOCK_SIZE).map(Sheet::new).collect();
        sheets.resize(buffer.len() / BLOCK_SIZE, Sheet::default());
        sheets
    }

    /// Of a block, or of its first pieces.
    pub(super) fn new(block: &[u8]) -> Sheet {
        // Without an early end the compiler looks at many bytes at once.
        let is_written = |piece: &[u8; PIECE_SIZE]| {
            let words = piece.as_chunks().0.iter();
            words.fold(0, |all, word| all | u64::from_le_bytes(*word)) != 0
        };
        let last = block.as_chunks().0.iter().rposition(is_written);
        Sheet(block[..last.map_or(0, |last| (last + 1) * PIECE_SIZE)].into())
    }

    /// Stands for it.
    pub fn digest(&self) -> u64 {
        digest(0, &self.0)
    }

    pub(super) fn show(&self, block: &mut [u8]) {
        let (written, blank) = block.split_at_mut(self.0.len());
        written.copy_from_slice(&self.0);
        blank.fill(0);
    }

    pub(super) fn whole(&self) -> Block {
        let mut block = [0; BLOCK_SIZE];
        self.show(&mut block);
        block
    }
}
