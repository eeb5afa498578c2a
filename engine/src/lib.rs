//! The storage engine of one node: a durable log, an in-memory key index and a cache tier on SSD.
//!
//! `log` makes records durable, `store` indexes keys, and `disk` is the asynchronous I/O interface
//! below the log and the cache tier. The engine has no network code, no client protocol and no
//! clock.

pub mod batch;
pub mod buggify;
pub mod bugs;
pub mod compaction;
pub mod disk;
mod error;
pub mod flash;
mod format;
mod histogram;
mod identity;
mod index;
pub mod inspect;
pub mod keys;
pub mod limits;
mod location;
mod log;
mod record;
pub mod save_file;
pub mod scrub;
pub mod store;
mod value_type;
pub mod version;

pub use self::error::{AreaName, EngineError, ReadError};
pub use self::format::record::StoredPayload;
pub use self::format::varint::write as write_varint;
pub use self::histogram::Histogram;
pub use self::identity::Identity;
pub use self::location::{ApproximateLocation, Location};
pub use self::log::{
    Checkpoint, DamagedRange, Engine, EngineStatus, Event, Found, Located, Mark, Opened, Options,
    Piece, Pin, ReadOnlyLog, ReadTicket, ScanTicket,
};
pub use self::record::{Record, RecordKind, Replay, Sequence};
pub use self::value_type::ValueType;
