//! What a restart must know of a segment's items, in their order: a string of bits, the lowest of a byte first.
//!
//! ```text
//! bits   field
//!   41   mark
//!    1   placed   0: all of it lies in the page in which the item before it ends
//! –, 14  page     in which it begins
//! –, 6   span
//! ```
//!
//! Of small items one in a page is placed, so each takes five bytes and a third; none takes eight.

use super::known::{MARK_BITS, Mark, PAGE_BITS, SPAN_BITS, Span};
use super::page::PAYLOAD_SIZE;

const BITS_MAX: usize = (MARK_BITS + 1 + PAGE_BITS + SPAN_BITS) as usize;

/// Of one item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) mark: Mark,
    pub(super) page: u32,
    pub(super) span: Span,
}

impl Footer {
    /// Where it ends, as far as its span tells.
    fn last_page(self) -> u32 {
        self.page + self.span.pages() as u32 - 1
    }
}

/// See the module's text.
#[derive(Debug, Default)]
pub(super) struct Footers {
    bytes: Vec<u8>,
    bit_count: usize,
    last_page: u32,
}

impl Footers {
    pub(super) fn push(&mut self, footer: Footer) {
        let is_placed = (footer.page, footer.span.pages()) != (self.last_page, 1);
        self.put(footer.mark.number(), MARK_BITS);
        self.put(is_placed.into(), 1);
        if is_placed {
            self.put(footer.page.into(), PAGE_BITS);
            self.put(footer.span.number(), SPAN_BITS);
        }
        self.last_page = footer.last_page();
    }

    /// Filled up with zeros, which are too few for another one.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// How many pages they take at most, if one more comes.
    pub(super) fn page_count_with_one_more(&self) -> usize {
        (self.bit_count + BITS_MAX).div_ceil(8 * PAYLOAD_SIZE)
    }

    fn put(&mut self, number: u64, width: u32) {
        assert!(number >> width == 0, "a field has its width");
        let (at, shifted) = (self.bit_count / 8, number << (self.bit_count % 8));
        self.bit_count += width as usize;
        self.bytes.resize(self.bit_count.div_ceil(8), 0);
        for (byte, bits) in self.bytes[at..].iter_mut().zip(shifted.to_le_bytes()) {
            *byte |= bits;
        }
    }
}

/// All that these bytes hold whole. Any bytes will do: the pages that they name may not exist.
pub(super) fn read(bytes: &[u8]) -> impl Iterator<Item = Footer> {
    let (mut at, mut last_page) = (0, 0);
    let mut take = move |width: u32| {
        let (first, end) = (at, at + width as usize);
        at = end;
        let bytes = bytes.get(first / 8..end.div_ceil(8))?;
        let number = bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte));
        Some(number >> (first % 8) & ((1 << width) - 1))
    };
    std::iter::from_fn(move || {
        let mark = Mark::from_number(take(MARK_BITS)?);
        let (page, span) = match take(1)? {
            0 => (last_page, Span::of(1)),
            _ => (take(PAGE_BITS)? as u32, Span::from_number(take(SPAN_BITS)?)),
        };
        let footer = Footer { mark, page, span };
        last_page = footer.last_page();
        Some(footer)
    })
}

/// The same of an earlier release: a word each, with span, page and mark from its lowest bit on.
pub(super) fn read_earlier(bytes: &[u8]) -> impl Iterator<Item = Footer> {
    bytes.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)).map(|word| Footer {
        mark: Mark::from_number(word >> (SPAN_BITS + PAGE_BITS)),
        page: (word >> SPAN_BITS) as u32 % (1 << PAGE_BITS),
        span: Span::from_number(word),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Goal: they come back as they were, and take no more room than was kept. Method: items of one page and of
        /// many, side by side and apart.
        #[test]
        fn footers_come_back(items: Vec<(u64, bool, Option<u8>)>) {
            let (mut footers, mut all, mut page) = (Footers::default(), Vec::new(), 1);
            for (mark, is_apart, more) in items {
                let more = more.map_or(0, |more| u32::from(more % 40));
                page += u32::from(is_apart);
                let (mark, span) = (Mark::from_number(mark), Span::of(1 + more as usize));
                let (footer, before) = (Footer { mark, page, span }, footers.bit_count);
                footers.push(footer);
                all.push(footer);
                prop_assert!(footers.bit_count <= before + BITS_MAX);
                page += more;
            }
            prop_assert_eq!(read(footers.bytes()).collect::<Vec<_>>(), all);
        }
    }
}
