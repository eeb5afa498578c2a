//! Encrypted backups.
