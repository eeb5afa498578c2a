//! A string or a delete, with what it replaces.
//!
//! `Write::context` is a version vector. It may be followed by a byte of flags, and that by the increments that the
//! read has seen.

use bytes::{Buf, Bytes};
use evenkeel_engine::version::typed::Increments;
use evenkeel_engine::version::{VersionSet, VersionVector};
use evenkeel_wire::peer::multi_master::Write;

#[derive(Clone)]
pub(super) struct Replacement {
    pub(super) write: Write,
    /// The read was abridged, so the key must be read whole for the increments of its elements.
    pub(super) lacks_increments: bool,
}

/// The decoded `Write::context`.
#[derive(Default)]
pub(super) struct Replaced {
    pub(super) context: VersionVector,
    pub(super) increments: Increments,
    pub(super) is_restore: bool,
}

impl Replacement {
    /// Replaces `read`, and all versions of the replica that takes the write.
    pub(super) fn of(
        key: Bytes,
        read: &VersionSet,
        value: Option<Bytes>,
        expires_at_ms: u64,
    ) -> Replacement {
        let context = Replaced::of(read).encode().into();
        let after = read.latest().map_or(0, |sibling| sibling.timestamp.0);
        let write = Write { key, value, expires_at_ms, context, replaces_all: true, after };
        Replacement { write, lacks_increments: read.omits_increments() }
    }
}

impl Replaced {
    pub(super) fn of(read: &VersionSet) -> Replaced {
        Replaced {
            context: read.context().clone(),
            increments: read.increments(),
            is_restore: false,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.context.encode(&mut bytes);
        if self.is_restore || !self.increments.is_empty() {
            bytes.push(if self.is_restore { Write::RESTORE_FLAG } else { 0 });
            self.increments.encode(&mut bytes);
        }
        bytes
    }

    pub(super) fn decode(mut bytes: Bytes) -> Option<Replaced> {
        let context = VersionVector::decode(&mut bytes)?;
        let is_restore = bytes.try_get_u8().is_ok_and(|flags| flags == Write::RESTORE_FLAG);
        Some(Replaced { context, increments: Increments::decode(bytes)?, is_restore })
    }
}
