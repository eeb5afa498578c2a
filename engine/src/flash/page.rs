//! The format of a disk tier page, which can be verified on its own.
//!
//! ```text
//! offset  size  field
//!      0     4  checksum   CRC-32 of the tier ID (8), the segment's generation (4), the page
//!                          number (4), and bytes 4 to the end
//!      4     2  first      payload offset of the first item that starts in this page;
//!                          65535: none; 65534: the page holds footers
//!      6     2  zeros
//!      8  4072  payload    encrypted if the tier is
//!   4080    16  tag        if encrypted, else zeros
//! ```
//!
//! Reading a value touches few pages, and each page's checksum proves that it was written at this
//! address in this generation. The checksum covers the stored bytes.

use crate::disk::BLOCK_SIZE;
use crate::format::{DiskAddress, put, u16_at, u32_at};
use crate::keys::DataKey;
use crate::limits::SEAL_TAG_SIZE;

const HEADER_SIZE: usize = 8;
/// Payload capacity of a page, in bytes.
pub(super) const PAYLOAD_SIZE: usize = BLOCK_SIZE - HEADER_SIZE - SEAL_TAG_SIZE;
/// No item starts in this page.
pub(super) const NONE: u16 = u16::MAX;
/// The page holds footers, so no item continues in it either. After a crash, footers are written
/// where the end of the last item would have been.
pub(super) const FOOTERS: u16 = NONE - 1;

const TAG_AT: usize = BLOCK_SIZE - SEAL_TAG_SIZE;

const _: () = assert!(PAYLOAD_SIZE < FOOTERS as usize);

/// The address of a page, including the segment's generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Address {
    /// The tier ID.
    pub(super) tier_id: u64,
    /// The segment's generation, which differs for every use of a segment.
    pub(super) generation: u32,
    /// The page number within the segment.
    pub(super) page: u32,
}

impl Address {
    /// Returns the address `pages` pages after this one.
    pub(super) fn plus(self, pages: usize) -> Address {
        Address { page: self.page + pages as u32, ..self }
    }

    /// Returns the address used for encryption. Each is written once per key.
    fn disk_address(self) -> DiskAddress {
        DiskAddress { incarnation: self.tier_id, segment: self.generation, offset: self.page }
    }
}

/// Encodes a payload into `page`, which must be all zeros.
pub(super) fn seal(
    page: &mut [u8],
    address: Address,
    first: u16,
    payload: &[u8],
    key: Option<&DataKey>,
) {
    assert!(payload.len() <= PAYLOAD_SIZE, "the payload fits into a page");
    put(page, 4, &first.to_le_bytes());
    put(page, HEADER_SIZE, payload);
    if let Some(key) = key {
        let (fields, body) = page[4..TAG_AT].split_at_mut(HEADER_SIZE - 4);
        let tag = key.seal(address.disk_address(), fields, body);
        put(page, TAG_AT, &tag);
    }
    let checksum = checksum(page, address);
    put(page, 0, &checksum.to_le_bytes());
}

/// Verifies a page, appends its payload to `target` and returns its `first` field. Returns `None`
/// and appends nothing if verification fails.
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
            target.extend_from_slice(&key.open(
                address.disk_address(),
                fields,
                body,
                &page[TAG_AT..],
            )?);
        }
    }
    Some(u16_at(page, 4))
}

fn checksum(page: &[u8], address: Address) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&address.tier_id.to_le_bytes());
    hasher.update(&address.generation.to_le_bytes());
    hasher.update(&address.page.to_le_bytes());
    hasher.update(&page[4..]);
    hasher.finalize()
}
