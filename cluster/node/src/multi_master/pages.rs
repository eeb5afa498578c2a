//! Stores the pages of large collections under keys of their own, so that a write logs only those that it changes.
//!
//! A page's key is the reserved prefix, a hash tag for the slot of its collection, and its id.
//!
//! **Invariant.** A stored root names only stored pages. Its old pages are deleted in the log entry that replaces it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_engine::version::VersionSet;
use evenkeel_engine::version::typed::{PAGE_SIZE_MAX, Page};
use evenkeel_wire::error::ErrorKind;
use futures_util::future::try_join_all;

use super::local_store::{KeyChange, LocalStore};
use super::{RESERVED_PREFIX, Result};
use crate::diagnostics::buggify::batch_limit;
use crate::evaluation::hidden_keys::hash_tag;
use crate::task::WriteClass;

/// A log entry with several values has at most this many bytes of them. A read from disk fetches a whole entry.
const ENTRY_SIZE_MAX: usize = 4 * PAGE_SIZE_MAX;
/// Number of pages that are read at one time.
const WINDOW: usize = 16;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Pages {
    /// The number of pages in each hash slot that has any.
    counts: RefCell<BTreeMap<u16, usize>>,
}

pub(crate) fn page_key(slot: u16, id: u64) -> Vec<u8> {
    [RESERVED_PREFIX, &hash_tag(slot), &id.to_le_bytes()].concat()
}

/// Returns the pages that are stored apart from the key. A small collection has none.
pub(super) fn stored_apart(versions: &VersionSet) -> &[Page] {
    if PAGE_SIZE_MAX < versions.elements_size() { versions.pages() } else { &[] }
}

impl Pages {
    pub(super) fn count(&self) -> usize {
        self.counts.borrow().values().sum()
    }

    pub(super) fn count_in(&self, slot: u16) -> usize {
        self.counts.borrow().get(&slot).copied().unwrap_or(0)
    }

    /// Returns `None` if a page is missing, corrupt or malformed.
    pub(super) async fn read(
        store: &LocalStore,
        slot: u16,
        ids: &[u64],
    ) -> Result<Option<Vec<Page>>> {
        let mut pages = Vec::new();
        for ids in ids.chunks(WINDOW) {
            let reads = ids.iter().map(async |id| store.get(&page_key(slot, *id)).await);
            match try_join_all(reads).await {
                Ok(values) => pages.extend(values.into_iter().flatten().filter_map(Page::decode)),
                Err(error) if error.kind() == ErrorKind::ValueLost => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(pages.iter().map(Page::id).eq(ids.iter().copied()).then_some(pages))
    }

    /// Writes or deletes a root, and replaces the pages `old_ids` by `pages`.
    pub(super) async fn write(
        &self,
        store: &LocalStore,
        (slot, root): (u16, KeyChange),
        old_ids: &[u64],
        pages: &[Page],
        class: WriteClass,
    ) -> Result<()> {
        let mut unused: BTreeSet<u64> = old_ids.iter().copied().collect();
        let added: Vec<&Page> = pages.iter().filter(|page| !unused.remove(&page.id())).collect();
        let put = |page: &&Page| KeyChange {
            key: page_key(slot, page.id()).into(),
            value: Some(page.encode().into()),
        };

        let mut entries: Vec<Vec<KeyChange>> = Vec::new();
        let size_max = batch_limit(ENTRY_SIZE_MAX, "version-pages");
        let mut size = 0;
        for change in added.iter().map(put).chain([root]) {
            let own_size = change.value.as_ref().map_or(0, Bytes::len);
            size += own_size;
            match entries.last_mut().filter(|_| size <= size_max) {
                Some(entry) => entry.push(change),
                None => {
                    entries.push(vec![change]);
                    size = own_size;
                }
            }
        }

        let mut last = entries.pop().expect("the root has an entry");
        last.extend(deletes(slot, unused));
        assert!(
            entries.iter().flatten().all(|change| change.value.is_some()),
            "nothing is deleted before the entry that replaces the root"
        );

        let earlier = entries.iter().map(|entry| store.change(entry, class));
        let earlier = futures_util::future::join_all(earlier).await;
        let result = match earlier.into_iter().find_map(Result::err) {
            Some(error) => Err(error),
            None => store.change(&last, class).await,
        };

        if result.is_ok() {
            self.set_count(slot, (self.count_in(slot) + pages.len()).saturating_sub(old_ids.len()));
        } else if !entries.is_empty() && store.is_open() {
            let written = deletes(slot, added.iter().map(|page| page.id()));
            store.change(&written, WriteClass::Delete).await?;
        }
        result
    }

    /// Deletes the pages of a locked hash slot that no root names, as after a crash during a large write.
    pub(super) async fn sweep(
        &self,
        store: &LocalStore,
        slot: u16,
        reserved_keys: &[Bytes],
        used: &BTreeSet<u64>,
    ) -> Result<()> {
        let id_of = |key: &Bytes| {
            let id = u64::from_le_bytes(*key.last_chunk()?);
            (*key == page_key(slot, id)).then_some(id)
        };
        let unused = reserved_keys.iter().filter_map(id_of).filter(|id| !used.contains(id));
        for some in deletes(slot, unused).chunks(ENTRY_SIZE_MAX / size_of::<KeyChange>()) {
            store.change(some, WriteClass::Delete).await?;
        }
        self.set_count(slot, used.len());
        Ok(())
    }

    fn set_count(&self, slot: u16, count: usize) {
        match count {
            0 => self.counts.borrow_mut().remove(&slot),
            _ => self.counts.borrow_mut().insert(slot, count),
        };
    }
}

fn deletes(slot: u16, ids: impl IntoIterator<Item = u64>) -> Vec<KeyChange> {
    ids.into_iter().map(|id| KeyChange { key: page_key(slot, id).into(), value: None }).collect()
}
