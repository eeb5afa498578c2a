//! An aligned buffer without `unsafe`: it allocates one extra block and starts at the first block
//! boundary.

use std::fmt;
use std::ops::{Deref, DerefMut};

use super::BLOCK_SIZE;

/// An owned buffer whose address and size are multiples of `BLOCK_SIZE`, as `O_DIRECT` requires.
pub struct Buffer {
    bytes: Vec<u8>,
    start: usize,
    size: usize,
    /// All bytes from this offset up to the capacity are zero.
    touched: usize,
}

impl Buffer {
    /// Allocates `size` zero bytes. `size` must be a non-zero multiple of `BLOCK_SIZE`.
    pub fn zeroed(size: usize) -> Buffer {
        assert!(size > 0, "a buffer is not empty");
        assert!(size.is_multiple_of(BLOCK_SIZE), "buffers are whole blocks");
        let bytes = vec![0; size + BLOCK_SIZE];
        let start = bytes.as_ptr().align_offset(BLOCK_SIZE);
        assert!(start <= BLOCK_SIZE, "a byte pointer can always be aligned");
        Buffer { bytes, start, size, touched: 0 }
    }

    /// Reuses the allocation as a buffer of `size` bytes with unspecified content. Returns `None`
    /// if the capacity is too small.
    pub(crate) fn resized(mut self, size: usize) -> Option<Buffer> {
        assert!(size > 0, "a buffer is not empty");
        assert!(size.is_multiple_of(BLOCK_SIZE), "buffers are whole blocks");
        self.size = size;
        (size <= self.capacity()).then_some(self)
    }

    /// Returns the first `size` bytes, with unspecified content, and zeroes the rest. Only bytes
    /// written earlier are cleared, which is cheap for small chunks that are mostly padding.
    pub(crate) fn front(&mut self, size: usize) -> &mut [u8] {
        assert!(size <= self.size, "the prefix is within the buffer");
        let (front, rest) = self.bytes[self.start..].split_at_mut(size);
        rest[..self.touched.saturating_sub(size)].fill(0);
        self.touched = size;
        front
    }

    /// Returns a copy that is extended to `size` bytes with zeros.
    pub(crate) fn padded(&self, size: usize) -> Buffer {
        assert!(self.size <= size, "padding does not shorten a buffer");
        let mut padded = Buffer::zeroed(size);
        let used = self.zeros_from();
        padded.front(used).copy_from_slice(&self[..used]);
        padded
    }

    /// Returns an offset from which all bytes are zero. The zeros may start earlier.
    pub fn zeros_from(&self) -> usize {
        self.touched.min(self.size)
    }

    /// Returns the maximum size in bytes that `resized` accepts.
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
        /// No data from an earlier full or partial use remains after the prefix returned by
        /// `front`.
        #[test]
        fn bytes_after_the_front_are_zero(uses: Vec<(u8, Option<u16>)>) {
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
