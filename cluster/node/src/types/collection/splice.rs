//! A change to the encoding of a node.

use std::ops::Range;

/// Replaces the bytes in `span`.
pub(super) struct Splice {
    pub(super) span: Range<usize>,
    pub(super) bytes: Vec<u8>,
}

impl Splice {
    /// Returns the size of a node after the change.
    pub(super) fn size_after(&self, node: &[u8]) -> usize {
        node.len() - self.span.len() + self.bytes.len()
    }

    pub(super) fn apply(self, node: &[u8]) -> Vec<u8> {
        if self.span.len() == node.len() {
            return self.bytes;
        }
        [&node[..self.span.start], &self.bytes, &node[self.span.end..]].concat()
    }
}
