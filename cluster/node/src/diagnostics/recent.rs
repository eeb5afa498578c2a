//! A bounded record of the latest event for each node name, for requests that other nodes repeat
//! until they succeed.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// Maximum number of names, twice that of the largest cluster. They come from the network, and need
/// not be those of members.
const NAME_COUNT_MAX: usize = 256;

/// Maximum length of a recorded name, in characters.
const NAME_LENGTH_MAX: usize = 255;

/// The latest event of each node, until it expires.
#[derive(Debug, evenkeel_derive::Tables)]
pub(crate) struct RecentEvents<T> {
    lifetime_us: u64,
    /// Each event with the monotonic time at which it expires.
    events: RefCell<BTreeMap<String, (T, u64)>>,
}

impl<T: Clone + PartialEq> RecentEvents<T> {
    pub(crate) fn new(lifetime_us: u64) -> RecentEvents<T> {
        RecentEvents { lifetime_us, events: RefCell::default() }
    }

    /// Records an event. Returns whether it is new: `false` if it repeats the node's latest event,
    /// or was dropped because too many names are recorded.
    pub(crate) fn record(&self, now_us: u64, name: &str, event: T) -> bool {
        let name: String = name.chars().take(NAME_LENGTH_MAX).collect();
        let mut events = self.events.borrow_mut();
        if events.get(&name).is_none_or(|(_, expiry_us)| *expiry_us <= now_us) {
            events.retain(|_, (_, expiry_us)| now_us < *expiry_us);
        }
        if events.len() == NAME_COUNT_MAX && !events.contains_key(&name) {
            return false;
        }
        let previous = events.insert(name, (event.clone(), now_us + self.lifetime_us));
        previous.is_none_or(|(previous, _)| previous != event)
    }

    /// Returns the events that have not expired, sorted by name.
    pub(crate) fn current(&self, now_us: u64) -> Vec<(String, T)> {
        self.since(0, now_us)
    }

    /// Like `current`, without the events that were last recorded before `start_us`.
    pub(crate) fn since(&self, start_us: u64, now_us: u64) -> Vec<(String, T)> {
        let is_current =
            |expiry_us: u64| now_us < expiry_us && start_us + self.lifetime_us <= expiry_us;

        let events = self.events.borrow();
        let current = events.iter().filter(|(_, (_, expiry_us))| is_current(*expiry_us));
        current.map(|(name, (event, _))| (name.clone(), event.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_expire_and_their_number_is_bounded() {
        let events = RecentEvents::new(10);
        assert!(events.record(0, "a", 1));
        assert!(!events.record(5, "a", 1));
        assert!(events.record(5, "a", 2));
        assert_eq!(events.current(14), [("a".to_owned(), 2)]);
        assert_eq!(events.current(15), []);
        assert_eq!(events.since(5, 14), events.current(14));
        assert_eq!(events.since(6, 14), []);
        for number in 0..2 * NAME_COUNT_MAX {
            events.record(20, &number.to_string(), 0);
        }
        assert_eq!(events.current(20).len(), NAME_COUNT_MAX);
        assert!(events.record(30, "b", 0));
    }
}
