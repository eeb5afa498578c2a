//! An embedded, durable key-value database.
//!
//! [`Db::open`] runs one Evenkeel node on a thread of its own, without any socket. A write is on disk when its call
//! returns. The server can later serve the same directory.
//!
//! ```
//! use std::time::Duration;
//!
//! use evenkeel_db::{Batch, Db, Scan};
//!
//! # let dir = tempfile::tempdir()?;
//! let db = Db::open(&dir)?;
//! db.put("user:1", "Ada")?;
//! db.put_with_ttl("session:9", "user:1", Duration::from_secs(3600))?;
//! assert_eq!(db.get("user:1")?, Some(b"Ada".to_vec()));
//!
//! assert!(db.compare_and_set("user:1", Some(b"Ada"), Some(b"Ada L."))?);
//! db.write(Batch::new().put("user:2", "Grace").delete("session:9"))?;
//!
//! let users = db.scan(Scan::prefix("user:")).collect::<Result<Vec<_>, _>>()?;
//! assert_eq!(users[1].value, b"Grace");
//! # drop(db);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`AsyncDb`] has the same operations as futures, which work on any executor.

#![warn(missing_docs)]

mod async_db;
mod batch;
mod db;
mod directory;
mod error;
mod node;
mod options;
mod scan;

pub use self::async_db::{AsyncDb, Ttl};
pub use self::batch::Batch;
pub use self::db::Db;
pub use self::error::{Error, ErrorKind, Result};
pub use self::options::Options;
pub use self::scan::{Entry, Iter, Scan, Stream};
