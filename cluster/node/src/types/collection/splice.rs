//! A change to the entries of a node.

use std::ops::Range;

/// Replaces the bytes in `span`. The default changes nothing.
#[derive(Default)]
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
        self.parts(node).concat()
    }

    /// Returns the node after the change, in three parts.
    pub(super) fn parts<'s>(&'s self, node: &'s [u8]) -> [&'s [u8]; 3] {
        [&node[..self.span.start], &self.bytes, &node[self.span.end..]]
    }
}
