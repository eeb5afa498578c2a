//! What a command that waits for the SSD knows of its keys by now.
//!
//! **Invariant.** It is true until somebody changes the key, and no longer, wherever the value is by then:
//! memory may have no room for it, and the SSD may have forgotten it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_engine::flash::{Found, KeyHash, Position};

use crate::command::Seen;

/// The SSD has no versions. Not 0, which is that of a key that is not there.
const VERSION: u64 = 1;

/// How often keys have changed, of those that somebody knows something of.
#[derive(Default)]
pub(crate) struct Changes(RefCell<BTreeMap<KeyHash, Count>>);

#[derive(Default)]
struct Count {
    holders: u32,
    changes: u64,
}

impl Changes {
    /// A key has another value from now on, or none. Most of the time nobody wants to know.
    pub(super) fn note(&self, key: &[u8]) {
        let counts = &mut *self.0.borrow_mut();
        if !counts.is_empty()
            && let Some(count) = counts.get_mut(&KeyHash::of(key))
        {
            count.changes += 1;
        }
    }

    /// No key has its value any more.
    pub(super) fn note_all(&self) {
        self.0.borrow_mut().values_mut().for_each(|count| count.changes += 1);
    }
}

/// Tells whether a key has changed since this was made.
pub(crate) struct Hold {
    changes: Rc<Changes>,
    key: KeyHash,
    before: u64,
}

impl Hold {
    pub(super) fn new(changes: &Rc<Changes>, key: &[u8]) -> Hold {
        let key = KeyHash::of(key);
        let mut counts = changes.0.borrow_mut();
        let count = counts.entry(key).or_default();
        count.holders += 1;
        Hold { changes: Rc::clone(changes), key, before: count.changes }
    }

    pub(super) fn is_true(&self) -> bool {
        self.changes.0.borrow().get(&self.key).is_some_and(|count| count.changes == self.before)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut counts = self.changes.0.borrow_mut();
        let count = counts.get_mut(&self.key).expect("it is counted as long as it is held");
        count.holders -= 1;
        if count.holders == 0 {
            counts.remove(&self.key);
        }
    }
}

/// See the module's text.
#[derive(Default)]
pub(crate) struct Recalled {
    keys: BTreeMap<Bytes, Recall>,
    /// Of all values, in bytes.
    size: usize,
}

struct Recall {
    hold: Hold,
    /// Where the SSD had the key when it was asked.
    position: Position,
    found: Option<Known>,
}

struct Known {
    expires_at_ms: u64,
    size: usize,
    /// `None`: nobody needs it.
    value: Option<Bytes>,
}

impl Recalled {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// What the values take, in bytes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Keeps what was found since `hold` was made, and the value itself if somebody `reads` it.
    pub(super) fn keep(
        &mut self,
        key: Bytes,
        hold: Hold,
        position: Position,
        found: Option<Found>,
        reads: bool,
    ) {
        let found = found.map(|Found { value, expires_at_ms }| Known {
            expires_at_ms,
            size: value.len(),
            value: reads.then_some(value),
        });
        let recall = Recall { hold, position, found };
        self.size += recall.size();
        self.size -= self.keys.insert(key, recall).map_or(0, |old| old.size());
    }

    /// Whether there is no need to ask the SSD for a key that it has at this position. (If there was nothing,
    /// that holds for this position only: the value may have been on its way to another one.)
    pub(super) fn has(&self, key: &[u8], position: Position) -> bool {
        let is_known = |recall: &Recall| {
            recall.hold.is_true() && (recall.found.is_some() || recall.position == position)
        };
        self.keys.get(key).is_some_and(is_known)
    }

    pub(super) fn expires_at_ms(&self, key: &[u8]) -> Option<u64> {
        self.known(key).map(|known| known.expires_at_ms)
    }

    /// What a command sees of a key that is not in memory.
    pub(crate) fn seen(&self, key: &[u8]) -> Seen<'_> {
        match self.known(key) {
            None => Seen::Absent,
            Some(&Known { expires_at_ms, value: Some(ref value), .. }) => {
                Seen::Present { version: VERSION, expires_at_ms, value }
            }
            Some(&Known { expires_at_ms, size, value: None }) => {
                Seen::PresentElsewhere { version: VERSION, expires_at_ms, size: size as u32 }
            }
        }
    }

    /// Keys with what they have, as far as that is still true.
    pub(super) fn values(&self) -> impl Iterator<Item = (&Bytes, Found)> {
        self.keys.keys().filter_map(|key| {
            let known = self.known(key)?;
            Some((key, Found { value: known.value.clone()?, expires_at_ms: known.expires_at_ms }))
        })
    }

    fn known(&self, key: &[u8]) -> Option<&Known> {
        self.keys.get(key).filter(|recall| recall.hold.is_true())?.found.as_ref()
    }
}

impl Recall {
    fn size(&self) -> usize {
        self.found.as_ref().and_then(|known| known.value.as_ref()).map_or(0, Bytes::len)
    }
}
