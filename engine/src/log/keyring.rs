//! Maps segments to their data keys.
//!
//! Invariant: an encrypted segment is written by one process run and so has one data key, derived
//! from the salt in its chunk headers.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::error::EngineError;
use crate::format::chunk::Header;
use crate::format::superblock::Superblock;
use crate::keys::{DataKey, DirectoryKey, Encryption, Salt};

/// The keys of an open directory. Empty if the directory is not encrypted.
#[derive(Debug, Default)]
pub(super) struct Keyring {
    directory: Option<DirectoryKey>,
    /// Keys of the segments written by earlier runs.
    segments: BTreeMap<u32, Rc<DataKey>>,
    /// Keys by incarnation and salt, so that the segments of one run share a key.
    runs: BTreeMap<(u64, Salt), Rc<DataKey>>,
    /// The incarnation and key of this run.
    own: Option<(u64, Rc<DataKey>)>,
}

impl Keyring {
    /// Checks that the given encryption settings match the directory, and unwraps its key.
    ///
    /// # Errors
    /// `KeyMissing`, `KeyUnexpected`, `KeyWrong`.
    pub(super) fn open(
        superblock: &Superblock,
        encryption: Option<&Encryption>,
    ) -> Result<Keyring, EngineError> {
        let directory = match (&superblock.wrap, encryption) {
            (None, None) => None,
            (Some(wrap), None) => return Err(EngineError::KeyMissing { wanted: wrap.root }),
            (None, Some(_)) => return Err(EngineError::KeyUnexpected),
            (Some(wrap), Some(Encryption { root, .. })) => {
                let key = root.unwrap(wrap, &superblock.identity);
                let wanted = wrap.root;
                let given = root.id();
                Some(key.ok_or(EngineError::KeyWrong { wanted, given })?)
            }
        };
        Ok(Keyring { directory, ..Keyring::default() })
    }

    /// Registers the data key of the segment that `header` was read from.
    pub(super) fn register(&mut self, header: &Header) {
        let (Some(directory), Some(salt)) = (&self.directory, header.salt) else { return };
        let incarnation = header.address.incarnation;
        let run = self.runs.entry((incarnation, salt));
        let key = run.or_insert_with(|| Rc::new(directory.data_key(incarnation, &salt)));
        self.segments.insert(header.address.segment, Rc::clone(key));
    }

    /// Derives the data key of this run. Returns `None` if the directory is not encrypted.
    pub(super) fn begin(&mut self, incarnation: u64, salt: &Salt) -> Option<Rc<DataKey>> {
        let key = Rc::new(self.directory.as_ref()?.data_key(incarnation, salt));
        self.own = Some((incarnation, Rc::clone(&key)));
        Some(key)
    }

    /// Returns the data key of a segment written by `incarnation`.
    pub(super) fn key(&self, segment: u32, incarnation: Option<u64>) -> Option<&Rc<DataKey>> {
        match &self.own {
            Some((own, key)) if Some(*own) == incarnation => Some(key),
            _ => self.segments.get(&segment),
        }
    }

    /// Forgets a released segment, and its run's key if no other segment uses it.
    pub(super) fn forget(&mut self, segment: u32) {
        if let Some(key) = self.segments.remove(&segment)
            && Rc::strong_count(&key) <= 2
        {
            self.runs.retain(|_, run| !Rc::ptr_eq(run, &key));
        }
    }
}
