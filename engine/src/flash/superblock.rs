//! The superblock of the disk tier (`SUPER`, one block), which records whether the next process may
//! reuse the tier.
//!
//! ```text
//! offset  size  field
//!      0     4  checksum       CRC-32 of bytes 4..4096
//!      4     8  magic          "EKFLASH1"
//!     12     1  validity       0 invalid, 1 open, 2 clean
//!     13     3  zeros
//!     16     8  tier_id
//!     24    16  boot           the machine's boot ID when this was written
//!     40     8  segment_size   bytes
//!     48     1  cipher         0 none, 1 AES-256-GCM
//!     49     7  zeros
//!     56     8  root_key       ID of the root key; bytes 56..124 are zeros if unencrypted
//!     64    12  wrap_nonce
//!     76    32  wrapped_key
//!    108    16  wrap_tag
//!    124     …  zeros
//! ```
//!
//! The tier is valid only for the *next* process, and only if no tombstone can be missing. After a
//! crash (`open`), that holds while the kernel that accepted the writes is running, so the boot ID
//! must match. After a clean stop (`clean`), everything was flushed. A process marks the tier
//! invalid before it does anything else.

use crate::Identity;
use crate::bugs::{Bug, planted};
use crate::disk::{BLOCK_SIZE, Buffer};
use crate::format::{array_at, put, u32_at, u64_at};
use crate::keys::{KEY_SIZE, KeyId, Wrap};
use crate::limits::SEAL_TAG_SIZE;

const MAGIC: [u8; 8] = *b"EKFLASH1";
const WRAP_AT: usize = 56;

const _: () = assert!(WRAP_AT + 8 + 12 + KEY_SIZE + SEAL_TAG_SIZE <= crate::format::SECTOR_SIZE);

/// Which process may reuse the tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Validity {
    /// None.
    Invalid = 0,
    /// The next process, if the machine has not rebooted.
    Open = 1,
    /// The next process, even after a reboot.
    Clean = 2,
}

/// A decoded superblock; see the table above.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Superblock {
    pub(super) validity: Validity,
    pub(super) tier_id: u64,
    pub(super) boot: [u8; 16],
    pub(super) segment_size: u64,
    /// Present if the tier is encrypted.
    pub(super) wrap: Option<Wrap>,
}

impl Superblock {
    /// Returns whether a process that starts in this boot may reuse the tier.
    pub(super) fn is_valid_in(&self, boot: [u8; 16]) -> bool {
        match self.validity {
            Validity::Invalid => planted(Bug::StaleTierReused),
            Validity::Open => self.boot == boot || planted(Bug::StaleTierReused),
            Validity::Clean => true,
        }
    }

    pub(super) fn encode(&self) -> Buffer {
        let mut block = Buffer::zeroed(BLOCK_SIZE);
        put(&mut block, 4, &MAGIC);
        block[12] = self.validity as u8;
        put(&mut block, 16, &self.tier_id.to_le_bytes());
        put(&mut block, 24, &self.boot);
        put(&mut block, 40, &self.segment_size.to_le_bytes());
        if let Some(wrap) = &self.wrap {
            block[48] = 1;
            put(&mut block, WRAP_AT, &wrap.root.0);
            put(&mut block, WRAP_AT + 8, &wrap.nonce);
            put(&mut block, WRAP_AT + 20, &wrap.sealed);
            put(&mut block, WRAP_AT + 52, &wrap.tag);
        }
        let checksum = crc32fast::hash(&block[4..]);
        put(&mut block, 0, &checksum.to_le_bytes());
        block
    }

    /// Decodes a superblock. Returns `None` if it is corrupt, has another format or was never
    /// written.
    pub(super) fn decode(block: &[u8]) -> Option<Superblock> {
        if u32_at(block, 0) != crc32fast::hash(&block[4..]) || block[4..12] != MAGIC {
            return None;
        }
        let wrap = Wrap {
            root: KeyId(array_at(block, WRAP_AT)),
            nonce: array_at(block, WRAP_AT + 8),
            sealed: array_at(block, WRAP_AT + 20),
            tag: array_at(block, WRAP_AT + 52),
        };
        Some(Superblock {
            validity: match block[12] {
                1 => Validity::Open,
                2 => Validity::Clean,
                _ => Validity::Invalid,
            },
            tier_id: u64_at(block, 16),
            boot: array_at(block, 24),
            segment_size: u64_at(block, 40),
            wrap: (block[48] == 1).then_some(wrap),
        })
    }
}

/// Returns the identity that binds the wrapped directory key to this tier.
pub(super) fn identity(tier_id: u64) -> Identity {
    Identity { cluster: tier_id, node: 0, name: String::new() }
}
