//! A table of cache lines shared by many keys, which grows and shrinks one line at a time.
//!
//! Keys are mapped to lines by linear hashing (Litwin, 1980), so `len` need not be a power of two.
//! A new line starts as a copy of the line that it splits from, so no key loses its state and
//! growth takes constant time.
//!
//! Invariant: a key in line `i` is in line `i` or in its copy after growth.

/// Number of lines per allocation.
const PAGE_LEN: usize = 64;

/// A linear hash table of lines of type `L`.
pub(super) struct Lines<L> {
    pages: Vec<Vec<L>>,
    len: usize,
    bytes: u64,
}

impl<L: Copy> Lines<L> {
    pub(super) fn new() -> Lines<L> {
        Lines { pages: Vec::new(), len: 0, bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds one line. `empty` is used for the first.
    pub(super) fn grow(&mut self, empty: L) {
        let line = match self.len {
            0 => empty,
            len => *self.line(parent(len)),
        };
        if self.len.is_multiple_of(PAGE_LEN) {
            // The first page starts small, because many keyspaces stay small.
            let page = Vec::with_capacity(if self.len == 0 { 1 } else { PAGE_LEN });
            self.bytes += (page.capacity() * size_of::<L>()) as u64;
            self.pages.push(page);
        }
        let page = self.pages.last_mut().expect("pushed with the page's first line");
        let before = page.capacity();
        page.push(line);
        self.bytes += ((page.capacity() - before) * size_of::<L>()) as u64;
        self.len += 1;
    }

    /// Removes the last line if more than `len` remain, but never the first. Returns it, and the
    /// line to which its keys now map.
    pub(super) fn shrink(&mut self, len: usize) -> Option<(L, &mut L)> {
        if self.len <= len.max(1) {
            return None;
        }
        let line = self.pages.last_mut().and_then(Vec::pop).expect("no page is empty");
        if let Some(page) = self.pages.pop_if(|page| page.is_empty()) {
            self.bytes -= (page.capacity() * size_of::<L>()) as u64;
        }
        self.len -= 1;
        Some((line, self.line_mut(parent(self.len))))
    }

    /// Returns the line for a hash, or `None` if the table is empty.
    pub(super) fn get(&self, hash: u64) -> Option<&L> {
        (0 < self.len).then(|| self.line(self.index(hash)))
    }

    /// The mutable version of `get`.
    pub(super) fn get_mut(&mut self, hash: u64) -> Option<&mut L> {
        (0 < self.len).then(|| self.line_mut(self.index(hash)))
    }

    /// Returns a line by index.
    pub(super) fn line_mut(&mut self, index: usize) -> &mut L {
        &mut self.pages[index / PAGE_LEN][index % PAGE_LEN]
    }

    fn line(&self, index: usize) -> &L {
        &self.pages[index / PAGE_LEN][index % PAGE_LEN]
    }

    fn index(&self, hash: u64) -> usize {
        let bits = (hash >> 4) as usize;
        let index = bits & (self.len.next_power_of_two() - 1);
        if index < self.len { index } else { parent(index) }
    }
}

/// Returns the line that line `index` splits from: the same index without its highest bit.
fn parent(index: usize) -> usize {
    index & ((index + 1).next_power_of_two() / 2 - 1)
}
