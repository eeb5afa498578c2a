//! The sizes at which the node changes to another representation or protocol. The simulator replaces them with small
//! ones, so that its small values take the paths of large ones.
//!
//! **Invariant.** Every guarantee holds with any of the sizes in the table.

use super::buggify::{self, BuggifyPoint, buggify_at};

const COUNTS: &[usize] = &[3, 1, 8];
const BYTES: &[usize] = &[3, 64, 1024];

/// A name by which a seed selects the threshold, and the sizes that a small seed draws from. Other runs get the first.
#[derive(Clone, Copy)]
pub(crate) struct Threshold(&'static str, &'static [usize]);

/// A collection becomes a tree.
pub(crate) const COMPACT_LENGTH: Threshold = Threshold("compact-length", COUNTS);
/// The few elements that a removal leaves are copied to a new tree.
pub(crate) const REBUILD_LENGTH: Threshold = Threshold("rebuild-length", COUNTS);
/// A changed tree refers to a run of unchanged nodes.
pub(crate) const KEPT_RUN: Threshold = Threshold("kept-run", BYTES);
/// Removed members become garbage, which is deleted later.
pub(crate) const MEMBER_REMOVAL: Threshold = Threshold("member-removal", BYTES);
/// A string that is changed gets chunks.
pub(crate) const REWRITTEN_STRING: Threshold = Threshold("rewritten-string", &[1024, 64]);
/// A collection is copied in steps.
pub(crate) const DIRECT_COPY: Threshold = Threshold("direct-copy", BYTES);
/// Bitmaps are combined in steps.
pub(crate) const DIRECT_COMBINATION: Threshold = Threshold("direct-combination", BYTES);
/// A value is dumped in pages.
pub(crate) const WHOLE_DUMP: Threshold = Threshold("dump-size", BYTES);
/// A value is restored in pages.
pub(crate) const WHOLE_RESTORE: Threshold = Threshold("restore-size", BYTES);
/// A write takes several log entries.
pub(crate) const ENTRY_SIZE: Threshold = Threshold("entry-size", BYTES);
/// An entry leaves out the conditions that are certain to hold.
pub(crate) const KEPT_CONDITIONS: Threshold = Threshold("kept-conditions", COUNTS);
/// The replicas of a shard flush it in turns.
pub(crate) const FLUSH_TURN: Threshold = Threshold("flush-turn", COUNTS);
/// A shard travels as a live copy. The other kind of snapshot needs small steps too, so the first size is not small.
pub(crate) const LIVE_COPY: Threshold = Threshold("live-copy", &[16 * 1024, 3]);
/// A multi-master collection is sent in parts.
pub(crate) const SENT_WHOLE: Threshold = Threshold("sent-whole", BYTES);
/// A forwarded reply is decoded.
pub(crate) const ENCODED_REPLY: Threshold = Threshold("encoded-reply", BYTES);
/// A disk tier that is loading tracks the changed keys only approximately.
pub(crate) const DIRTY_KEYS: Threshold = Threshold("dirty-keys", COUNTS);

impl Threshold {
    /// Returns the size that applies in this process. Without the feature `planted-bugs`, that is `usual`.
    #[inline]
    pub(crate) fn or(self, usual: usize) -> usize {
        let Threshold(name, sizes) = self;
        if buggify_at(BuggifyPoint::KeyByKey, name) {
            sizes[buggify::draw(name, sizes.len())]
        } else {
            usual
        }
    }
}
