//! Deprecated aliases that keep the names of earlier releases working.

use crate::ascending::Ascending;
use crate::consensus::{Configuration, Recovered};

pub(crate) mod consensus {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `LogIndex`")]
    pub use crate::consensus::LogIndex as Slot;
}

pub(crate) mod plan {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `ShardLeader`")]
    pub type Led = crate::placement::plan::ShardLeader;
}

impl<V> Ascending<V> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `remove_below`")]
    pub fn forget_below(&mut self, key: u64) {
        self.remove_below(key);
    }
}

impl Recovered {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `empty`")]
    pub fn nothing(configuration: Configuration) -> Recovered {
        Recovered::empty(configuration)
    }
}
