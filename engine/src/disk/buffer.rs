//! An aligned buffer, without `unsafe`: allocate a block more than asked and start at the boundary.

use std::fmt;
use std::ops::{Deref, DerefMut};

use super::BLOCK_SIZE;

/// Owned bytes whose address and size are multiples of `BLOCK_SIZE`, as `O_DIRECT` wants them.
pub struct Buffer {
    bytes: Vec<u8>,
    start: usize,
    size: usize,
    /// From here on there are zeros, up to its capacity.
    touched: usize,
}

impl Buffer {
    /// `size` zero bytes; `size` is a multiple of `BLOCK_SIZE` and not zero.
    pub fn zeroed(size: usize) -> Buffer {
        assert!(size > 0, "a buffer holds something");
        assert!(size.is_multiple_of(BLOCK_SIZE), "buffers are whole blocks");
        let bytes = vec![0; size + BLOCK_SIZE];
        let start = bytes.as_ptr().align_offset(BLOCK_SIZE);
        assert!(start <= BLOCK_SIZE, "a byte pointer can always be aligned");
        Buffer { bytes, start, size, touched: 0 }
    }

    /// The same memory as a buffer of `size` bytes, whatever they are; `None` if it is too small.
    pub(crate) fn resized(mut self, size: usize) -> Option<Buffer> {
        assert!(size > 0, "a buffer holds something");
        assert!(size.is_multiple_of(BLOCK_SIZE), "buffers are whole blocks");
        self.size = size;
        (size <= self.capacity()).then_some(self)
    }

    /// Its first `size` bytes, whatever they are; all others are zeros from now on. A small chunk is mostly padding,
    /// which need not be cleared again for the next one.
    pub(crate) fn front(&mut self, size: usize) -> &mut [u8] {
        assert!(size <= self.size, "it is a part of the buffer");
        let (front, rest) = self.bytes[self.start..].split_at_mut(size);
        rest[..self.touched.saturating_sub(size)].fill(0);
        self.touched = size;
        front
    }

    /// From this byte on there are only zeros; they may begin earlier.
    pub fn zeros_from(&self) -> usize {
        self.touched.min(self.size)
    }

    /// How large it can become, in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.len() - BLOCK_SIZE
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..self.start + self.size]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.touched = self.touched.max(self.size);
        &mut self.bytes[self.start..self.start + self.size]
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Buffer({} bytes)", self.size)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Goal: nothing of an earlier use is left behind a front. Method: uses of all sizes, whole and in part.
        #[test]
        fn behind_a_front_are_zeros(uses: Vec<(u8, Option<u16>)>) {
            let mut buffer = Buffer::zeroed(3 * BLOCK_SIZE);
            for (blocks, front) in uses {
                buffer = buffer.resized(BLOCK_SIZE * usize::from(1 + blocks % 3)).unwrap();
                let size = front.map_or(buffer.len(), |size| usize::from(size) % buffer.len());
                if front.is_some() { buffer.front(size).fill(1) } else { buffer.fill(1) }
                prop_assert_eq!(buffer.zeros_from(), size);
                prop_assert!(!buffer[size..].contains(&1));
            }
        }
    }
}
