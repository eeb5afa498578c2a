//! The tables of subscribers and tracked keys, and the classes of keyspace notifications.

pub(crate) mod channels;
pub(crate) mod notifications;
pub(crate) mod tracking;
