//! Streams a backup.
