//! The events of keyspace notifications.

use evenkeel_wire::peer::pubsub::Change;

pub(crate) type Events = &'static [Event];

/// The events of a command's writes. A collection has its own in place of `put`.
pub(crate) struct WriteEvents {
    pub(crate) put: Events,
    pub(crate) delete: Events,
}

/// The class of an event in `notify-keyspace-events`, with the event's name.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    Generic(&'static str),
    String(&'static str),
    Hash(&'static str),
    List(&'static str),
    Set(&'static str),
    SortedSet(&'static str),
    Stream(&'static str),
    Expired,
    Evicted,
    /// A change without a notification.
    Silent,
}

impl Event {
    pub(crate) fn name(self) -> &'static str {
        self.class_and_name()[1]
    }

    /// Returns the change that reports this event for a key.
    pub(crate) fn of(self, key: &[u8]) -> Change {
        let mut change = Change::new(key, "");
        change.event = self.class_and_name().concat().into();
        change
    }

    fn class_and_name(self) -> [&'static str; 2] {
        match self {
            Event::Generic(name) => ["g", name],
            Event::String(name) => ["$", name],
            Event::Hash(name) => ["h", name],
            Event::List(name) => ["l", name],
            Event::Set(name) => ["s", name],
            Event::SortedSet(name) => ["z", name],
            Event::Stream(name) => ["t", name],
            Event::Expired => ["x", "expired"],
            Event::Evicted => ["e", "evicted"],
            Event::Silent => ["", ""],
        }
    }
}
