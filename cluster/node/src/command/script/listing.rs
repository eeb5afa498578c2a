//! `KEYS` and `SCAN` in scripts.
//!
//! No node has all keys. So a script stops at the first use of a pattern, its client's node lists the
//! matching keys, and the script runs again with that list.
//!
//! **Invariant.** A script sees each key that exists during its whole request, and its own writes.

use std::collections::BTreeSet;

use bytes::Bytes;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::glob;
use evenkeel_wire::reply::Reply;

use super::Script;
use crate::command::transaction::Buffer;
use crate::command::{OwnedInvocation, scan};
use crate::encoding::refusal::ListingRequest;
use crate::evaluation::hidden_keys::is_hidden;

/// Each request lists the keys anew, so pages are large. `unpack` takes 8,000 values.
const PAGE_COUNT_MIN: usize = 1000;

/// The keys that matched a pattern, in the order of `scan::hash`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Listing {
    #[prost(bytes = "bytes", tag = "1")]
    pattern: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    keys: Vec<Bytes>,
}

impl ListingRequest {
    /// Gives the script that has asked the matching keys that it may see. Returns their size in bytes.
    pub(crate) fn answer<'a>(
        &self,
        scripts: impl Iterator<Item = &'a mut Script>,
        mut keys: Vec<Bytes>,
    ) -> usize {
        keys.sort_by_cached_key(|key| scan::hash(key));
        let mut size = 0;
        for script in scripts.filter(|it| it.seed == self.seed) {
            let keys = Vec::from_iter(keys.iter().filter(|key| script.may_list(key)).cloned());
            size += keys.iter().map(Bytes::len).sum::<usize>();
            script.listings.push(Listing { pattern: self.pattern.clone(), keys });
        }
        size
    }
}

impl Script {
    fn may_list(&self, key: &[u8]) -> bool {
        self.rights.scan.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// Returns the next cursor and a page of keys. An error ends the transaction.
    pub(super) fn scan(
        &self,
        buffer: &mut Buffer<'_>,
        scan: &Scan<'_>,
    ) -> Result<(u64, Vec<Bytes>), Reply> {
        let pattern = scan.pattern.unwrap_or(b"*");
        let listing = self.listings.iter().find(|it| it.pattern == pattern);
        let request =
            || ListingRequest { seed: self.seed, pattern: Bytes::copy_from_slice(pattern) };
        let listed = &listing.ok_or_else(|| request().encode())?.keys;
        let count = PAGE_COUNT_MIN.max(scan.count as usize);
        let listed = &listed[listed.partition_point(|key| scan::hash(key) < scan.cursor)..];
        let written = buffer.effects.keys.iter().filter(|(key, it)| {
            it.is_put() && !is_hidden(key) && self.may_list(key) && glob::matches(pattern, key)
        });
        let all = listed.iter().take(count.saturating_add(1)).chain(written.map(|(key, _)| key));
        let all = all.map(|key| (scan::hash(key), key.clone())).filter(|it| scan.cursor <= it.0);
        let mut all = BTreeSet::from_iter(all).into_iter();
        let mut page = Vec::new();
        for (_, key) in all.by_ref().take(count) {
            if exists(buffer, &key, scan.kind)? {
                page.push(key);
            }
        }
        Ok((all.next().map_or(0, |(hash, _)| hash), page))
    }
}

/// Reads the key as part of the transaction, so that the script can rely on the result.
fn exists(buffer: &mut Buffer<'_>, key: &Bytes, kind: Option<&[u8]>) -> Result<bool, Reply> {
    let words = [Bytes::from_static(b"TYPE"), key.clone()];
    let command = OwnedInvocation::of(&[&words[0], key]);
    super::host::check_shard(buffer, &command.borrowed())?;
    let Reply::Simple(name) = buffer.call(&command.borrowed(), &words)? else { return Ok(false) };
    Ok(name != "none" && kind.is_none_or(|kind| kind.eq_ignore_ascii_case(name.as_bytes())))
}
