//! Planted bugs in collections. Like those in `bugs`, they exist only with the
//! feature `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum CollectionBug {
    /// A retried pop of a large element does not get its reply.
    LongPopNotSaved = 1,
    /// Of several owners of a key, the sweeper keeps the first, and not the one that the root names.
    SweeperKeepsFirstOwner = 1 << 1,
    /// A blocked client pops although its disconnect was seen.
    DisconnectedClientPops = 1 << 2,
    /// The id of a new entry of a stream ignores the last one.
    StreamIdFromClock = 1 << 3,
}

impl CollectionBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(CollectionBug, &str)] = &[
        (CollectionBug::LongPopNotSaved, "node/long-pop-not-saved"),
        (CollectionBug::SweeperKeepsFirstOwner, "node/sweeper-keeps-first-owner"),
        (CollectionBug::DisconnectedClientPops, "node/disconnected-client-pops"),
        (CollectionBug::StreamIdFromClock, "node/stream-id-from-clock"),
    ];
}

bug_set!(CollectionBug);
