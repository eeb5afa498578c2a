//! HEADER

pub(crate) use self::forward::wire::decode_request;
pub(crate) use self::forward::{Answer, Forwarder};
pub(crate) use self::link::resolver::AdvertisedAddresses;
pub(crate) use self::link::{NodeIdentity, Peers, Promise, encode};
pub(crate) use self::listener::{
    ListenerState, PeerHandler, Phase, REFUSED_AS_KNOWN, next_frame, run_listener,
};
pub(crate) use self::send_queue::{SendQueue, payload_size};

mod clock_drift;
pub(crate) mod codec;
mod forward;
mod link;
mod listener;
mod rollback_guard;
mod send_queue;
