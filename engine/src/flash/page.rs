//! What one segment of the ring consists of: pages that stand for themselves.
//!
//! ```text
//! offset  size  field
//!      0     4  checksum   CRC-32 of the ring's number (8), the segment's generation (4), the page's
//!                          number in it (4), and bytes 4 to the end
//!      4     2  first      where the first item that begins here begins in the payload; 65535: none;
//!                          65534: it holds footers
//!      6     2  zeros
//!      8  4072  payload    encrypted if the ring is
//!   4080    16  tag        encrypted; else zeros
//! ```
//!
//! A read of one value touches few pages, and each of them says whether it is what was written there,
//! in this life of the segment: nothing else is believed. The checksum is over what is stored.

use crate::disk::BLOCK_SIZE;
use crate::format::{Place, put, u16_at, u32_at};
use crate::keys::DataKey;
use crate::limits::SEAL_TAG_SIZE;

const HEADER_SIZE: usize = 8;
/// What a page holds, in bytes.
pub(super) const PAYLOAD_SIZE: usize = BLOCK_SIZE - HEADER_SIZE - SEAL_TAG_SIZE;
/// No item begins here.
pub(super) const NONE: u16 = u16::MAX;
/// No item goes on here, either. After a crash footers are written where the end of the last item would have been.
pub(super) const FOOTERS: u16 = NONE - 1;

const TAG_AT: usize = BLOCK_SIZE - SEAL_TAG_SIZE;

const _: () = assert!(PAYLOAD_SIZE < FOOTERS as usize);

/// Where a page lies, and in which life of the segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Address {
    /// The ring's number.
    pub(super) ring: u64,
    /// The segment's; every use of a segment has another.
    pub(super) generation: u32,
    /// Within the segment.
    pub(super) page: u32,
}

impl Address {
    /// So many pages behind this one.
    pub(super) fn behind(self, pages: usize) -> Address {
        Address { page: self.page + pages as u32, ..self }
    }

    /// What encryption is bound to: under one key each place is written once.
    fn place(self) -> Place {
        Place { incarnation: self.ring, segment: self.generation, offset: self.page }
    }
}

/// Makes `page`, which is all zeros, hold a payload.
pub(super) fn seal(
    page: &mut [u8],
    address: Address,
    first: u16,
    payload: &[u8],
    key: Option<&DataKey>,
) {
    assert!(payload.len() <= PAYLOAD_SIZE, "whoever fills pages knows their size");
    put(page, 4, &first.to_le_bytes());
    put(page, HEADER_SIZE, payload);
    if let Some(key) = key {
        let (fields, body) = page[4..TAG_AT].split_at_mut(HEADER_SIZE - 4);
        let tag = key.seal(address.place(), fields, body);
        put(page, TAG_AT, &tag);
    }
    let checksum = checksum(page, address);
    put(page, 0, &checksum.to_le_bytes());
}

/// Appends the payload to `target` and returns `first`; `None`, and nothing is appended, if this is not
/// what was written there.
pub(super) fn open(
    page: &[u8],
    address: Address,
    key: Option<&DataKey>,
    target: &mut Vec<u8>,
) -> Option<u16> {
    if u32_at(page, 0) != checksum(page, address) {
        return None;
    }
    let (fields, body) = page[4..TAG_AT].split_at(HEADER_SIZE - 4);
    match key {
        None => target.extend_from_slice(body),
        Some(key) => {
            target.extend_from_slice(&key.open(address.place(), fields, body, &page[TAG_AT..])?);
        }
    }
    Some(u16_at(page, 4))
}

fn checksum(page: &[u8], address: Address) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&address.ring.to_le_bytes());
    hasher.update(&address.generation.to_le_bytes());
    hasher.update(&address.page.to_le_bytes());
    hasher.update(&page[4..]);
    hasher.finalize()
}
