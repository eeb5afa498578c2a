//! A streaming reader of Redis RDB files and `DUMP` payloads.
//!
//! It reads RDB versions 1 to 15 (Redis up to 8.10, Valkey up to 8) and 80 (Valkey 9), and passes
//! each value to a [`Visitor`] one element at a time.
//!
//! The input is untrusted. No length field decides the size of a large allocation, and a string
//! over [`STRING_BYTES_MAX`], or over 512 MiB if it is a key's whole value, is passed over.
//! The reader holds one element or packed node at a time,
//! the pending list of one consumer group, and the field names that compact hashes share.
//!
//! ```
//! use std::ops::ControlFlow;
//! use evenkeel_rdb::{Event, read_file};
//!
//! let file = b"REDIS0003\x00\x03key\x05value\xff";
//! let mut names = Vec::new();
//! read_file(&file[..], &mut |event: Event| {
//!     if let Event::Begin(key, _) = event {
//!         names.push(key.name);
//!     }
//!     ControlFlow::Continue(())
//! })?;
//! assert_eq!(names, [b"key"]);
//! # Ok::<(), evenkeel_rdb::Error>(())
//! ```

mod cursor;
mod dump;
mod encoding;
mod error;
mod event;
mod file;
mod header;
mod input;
mod lzf;
mod module;
mod packed;
mod reader;
mod stream;
mod template;
mod value;
mod writer;

pub use dump::read_bounded_dump;
pub use dump::read_dump;
pub use error::Error;
pub use event::Omission;
pub use event::{Element, Event, Key, Kind, Skip, StreamId, Visitor};
pub use file::read_file;
pub use writer::{DumpWriter, has_valid_footer};

/// The size of the largest element or name that is read, before and after decompression. A packed node, such
/// as a listpack, counts as one element.
pub const STRING_BYTES_MAX: u64 = 64 << 20;
