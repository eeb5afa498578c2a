//! Segment footers: the fingerprint and location of each item, in order, from which a restart
//! rebuilds the index. They form a bit string, least significant bit first.
//!
//! ```text
//! bits   field
//!   41   fingerprint
//!    1   explicit   0: the item lies entirely in the page in which the previous item ends
//! –, 14  page       the item's first page, only if explicit
//! –, 6   span       only if explicit
//! ```
//!
//! With small items, one footer per page is explicit, so a footer averages five and a third bytes.
//! Every footer is under eight bytes.

use super::key_index::{FINGERPRINT_BITS, Fingerprint, PAGE_BITS, SPAN_BITS, Span};
use super::page::PAYLOAD_SIZE;

const BITS_MAX: usize = (FINGERPRINT_BITS + 1 + PAGE_BITS + SPAN_BITS) as usize;

/// The footer of one item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) fingerprint: Fingerprint,
    pub(super) page: u32,
    pub(super) span: Span,
}

impl Footer {
    /// Returns the item's last page according to its span.
    fn last_page(self) -> u32 {
        self.page + self.span.pages() as u32 - 1
    }
}

/// The encoded footers of a segment.
#[derive(Debug, Default)]
pub(super) struct Footers {
    bytes: Vec<u8>,
    bit_count: usize,
    last_page: u32,
}

impl Footers {
    pub(super) fn push(&mut self, footer: Footer) {
        let is_explicit = (footer.page, footer.span.pages()) != (self.last_page, 1);
        self.put(footer.fingerprint.number(), FINGERPRINT_BITS);
        self.put(is_explicit.into(), 1);
        if is_explicit {
            self.put(footer.page.into(), PAGE_BITS);
            self.put(footer.span.number(), SPAN_BITS);
        }
        self.last_page = footer.last_page();
    }

    /// Returns the encoded bytes. The zero padding is too short to be read as a footer.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the maximum number of pages needed after adding one more footer.
    pub(super) fn page_count_with_one_more(&self) -> usize {
        (self.bit_count + BITS_MAX).div_ceil(8 * PAYLOAD_SIZE)
    }

    fn put(&mut self, number: u64, width: u32) {
        assert!(number >> width == 0, "the value fits its field");
        let at = self.bit_count / 8;
        let shifted = number << (self.bit_count % 8);
        self.bit_count += width as usize;
        self.bytes.resize(self.bit_count.div_ceil(8), 0);
        for (byte, bits) in self.bytes[at..].iter_mut().zip(shifted.to_le_bytes()) {
            *byte |= bits;
        }
    }
}

/// Decodes all complete footers. Accepts any bytes, so the resulting page numbers may be out of
/// range.
pub(super) fn read(bytes: &[u8]) -> impl Iterator<Item = Footer> {
    let mut at = 0;
    let mut last_page = 0;
    let mut take = move |width: u32| {
        let first = at;
        let end = at + width as usize;
        at = end;
        let bytes = bytes.get(first / 8..end.div_ceil(8))?;
        let number = bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte));
        Some(number >> (first % 8) & ((1 << width) - 1))
    };
    std::iter::from_fn(move || {
        let fingerprint = Fingerprint::from_number(take(FINGERPRINT_BITS)?);
        let (page, span) = match take(1)? {
            0 => (last_page, Span::of(1)),
            _ => (take(PAGE_BITS)? as u32, Span::from_number(take(SPAN_BITS)?)),
        };
        let footer = Footer { fingerprint, page, span };
        last_page = footer.last_page();
        Some(footer)
    })
}

/// Like `read`, for the legacy format: one 64-bit word per footer, with span, page and fingerprint
/// from the lowest bit up.
pub(super) fn read_legacy(bytes: &[u8]) -> impl Iterator<Item = Footer> {
    bytes.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)).map(|word| Footer {
        fingerprint: Fingerprint::from_number(word >> (SPAN_BITS + PAGE_BITS)),
        page: (word >> SPAN_BITS) as u32 % (1 << PAGE_BITS),
        span: Span::from_number(word),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Footers round-trip and stay within `BITS_MAX`, for single-page and multi-page items,
        /// adjacent or not.
        #[test]
        fn footers_round_trip(items: Vec<(u64, bool, Option<u8>)>) {
            let mut footers = Footers::default();
            let mut all = Vec::new();
            let mut page = 1;
            for (fingerprint, is_apart, more) in items {
                let more = more.map_or(0, |more| u32::from(more % 40));
                page += u32::from(is_apart);
                let fingerprint = Fingerprint::from_number(fingerprint);
                let span = Span::of(1 + more as usize);
                let footer = Footer { fingerprint, page, span };
                let before = footers.bit_count;
                footers.push(footer);
                all.push(footer);
                prop_assert!(footers.bit_count <= before + BITS_MAX);
                page += more;
            }
            prop_assert_eq!(read(footers.bytes()).collect::<Vec<_>>(), all);
        }
    }
}
