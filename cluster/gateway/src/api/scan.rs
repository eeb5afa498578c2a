//! Lists the keys of a keyspace in pages.
//!
//! A page token is URL-safe Base64 of one of these:
//!
//! | bytes | meaning |
//! | --- | --- |
//! | `r`, key | continue an ordered scan after the key |
//! | `s`, 8 cursor, key | repeat the `SCAN` call at the cursor, and skip the keys up to this one |
//! | `c`, 8 cursor | continue `SCAN` at the cursor |

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use evenkeel_node::api::Mode;
use evenkeel_node::command::scan;
use evenkeel_wire::limits::{KEY_SIZE_MAX, PATTERN_SIZE_MAX};
use evenkeel_wire::reply::Reply;
use futures_util::future::try_join_all;

use super::kv::{BatchOperation, BatchResult, Item, Lookup, finish};
use super::metadata::{Kind, Metadata};
use super::{ApiError, Call, Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};

/// The number of keys in a page if the client gives none.
pub(crate) const LIMIT_DEFAULT: usize = 100;
/// Maximum number of keys in a page.
pub(crate) const LIMIT_MAX: usize = 1_000;
/// Maximum number of `SCAN` or `KEYRANGE` calls for one page.
const CALL_COUNT_MAX: usize = 128;
/// Number of keys whose metadata is read at one time.
const METADATA_WINDOW: usize = 16;
/// Time after which a page ends although it is not full, in microseconds.
const DURATION_US_MAX: u64 = 250_000;

/// Maximum size of the keys and values in a page, in bytes. gRPC clients accept 4 MiB by default.
const PAGE_SIZE_MAX: usize = 3840 * 1024;

/// A request for one page.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Scan {
    /// Only keys that start with this are listed.
    pub(crate) prefix: Bytes,
    /// Maximum number of keys. 0 selects `LIMIT_DEFAULT`.
    pub(crate) limit: usize,
    /// The `next_page_token` of the previous page, or empty for the first.
    pub(crate) page_token: String,
    pub(crate) with_values: bool,
    pub(crate) with_metadata: bool,
}

/// A page of keys. It may have fewer than the limit, or none, although more follow.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Page {
    pub(crate) entries: Vec<Entry>,
    /// `None` on the last page.
    pub(crate) next_page_token: Option<String>,
}

/// A listed key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    /// Set if the request asked for values and the key holds a string.
    pub(crate) item: Option<Item>,
    /// Always set if the request asked for metadata.
    pub(crate) metadata: Option<Metadata>,
}

/// Where a scan continues.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Position {
    Ordered { after: Option<Bytes> },
    Cursor { cursor: u64, after: Option<Bytes> },
}

/// Keys, each with the position that follows it, and the position that follows them all.
type Listed = (Vec<(Bytes, Position)>, Option<Position>);

impl Caller {
    /// Returns one page of keys. A key that exists during the whole scan is listed at least once.
    /// The keys are in byte order only if the keyspace has an ordered index.
    pub(crate) fn scan(
        &self,
        keyspace: &str,
        scan: Scan,
    ) -> impl Future<Output = Result<Page>> + Send {
        self.call(Operation { name: "scan", class: Class::Scan }, async move |call| {
            let keyspace = call.keyspace(keyspace)?;
            let node = call.authorize(Access::SomeKeys(Permission::Scan, keyspace))?;
            if scan.with_values || scan.with_metadata {
                call.authorize(Access::SomeKeys(Permission::Read, keyspace))?;
            }
            let limit = scan.check()?;
            call.argument.set(scan.prefix.clone());

            // An ordered token has a key, so the caller must be allowed to see all keys of the range.
            let sees_all = call.allows(Access::Key(Permission::Scan, keyspace, &scan.prefix));
            let position = match scan.page_token.as_str() {
                "" if sees_all && node.is_ordered(keyspace) => Position::Ordered { after: None },
                "" => Position::Cursor { cursor: 0, after: None },
                token => Position::decode(token).ok_or_else(invalid_token)?,
            };

            let mut reservation = call.reservation();
            reservation.grow(limit * KEY_SIZE_MAX).await?;
            let (keys, next) = match position {
                Position::Ordered { .. } if !sees_all => return Err(invalid_token()),
                Position::Ordered { after } => {
                    call.list_range(keyspace, &scan.prefix, limit, after).await?
                }
                Position::Cursor { cursor, after } => {
                    call.list_by_cursor(keyspace, &scan.prefix, limit, (cursor, after)).await?
                }
            };
            drop(reservation);

            let is_multi_master = node.keyspace_mode(keyspace) == Some(Mode::MultiMaster);
            let page = if scan.with_values || scan.with_metadata && is_multi_master {
                call.add_values(keyspace, (keys, next)).await?
            } else {
                let entries = keys
                    .into_iter()
                    .map(|(key, _)| Entry { key, item: None, metadata: None })
                    .collect();
                Page { entries, next_page_token: next.as_ref().map(Position::encode) }
            };
            if scan.with_metadata { call.add_metadata(keyspace, page).await } else { Ok(page) }
        })
    }
}

impl Call {
    async fn list_range(
        &self,
        keyspace: u8,
        prefix: &[u8],
        limit: usize,
        after: Option<Bytes>,
    ) -> Result<Listed> {
        let node = self.authorize(Access::Key(Permission::Scan, keyspace, prefix))?;
        let max = successor(prefix).map_or(b"+".to_vec(), |key| [b"(", &key[..]].concat());
        let mut keys = Vec::new();
        let mut after = after.filter(|key| prefix <= &key[..]);
        // A reply may be short, and only an empty one marks the end of the range.
        for _ in 0..CALL_COUNT_MAX {
            let min = match &after {
                Some(key) => [b"(", &key[..]].concat(),
                None => [b"[", prefix].concat(),
            };
            let count = (limit - keys.len()).to_string();
            let words: [&[u8]; 5] = [b"KEYRANGE", &min, &max, b"COUNT", count.as_bytes()];
            let reply = finish(node.parse_and_invoke(keyspace, &words, &self.order())).await?;
            let Reply::Array(found) = reply else { return Err(ApiError::unexpected_reply()) };
            let start = keys.len();
            keys.extend(bulk_strings(found));
            after = keys[start..].last().cloned();
            if after.is_none() || limit <= keys.len() {
                break;
            }
        }
        let position = |key: &Bytes| Position::Ordered { after: Some(key.clone()) };
        let next = after.as_ref().map(position);
        Ok((keys.iter().map(|key| (key.clone(), position(key))).collect(), next))
    }

    async fn list_by_cursor(
        &self,
        keyspace: u8,
        prefix: &[u8],
        limit: usize,
        (mut cursor, mut after): (u64, Option<Bytes>),
    ) -> Result<Listed> {
        let node = self.authorize(Access::SomeKeys(Permission::Scan, keyspace))?;
        let pattern = prefix_pattern(prefix);
        let order = self.order();
        let deadline_us = evenkeel_runtime::clock::monotonic_us() + DURATION_US_MAX;
        let count = if prefix.is_empty() { limit } else { LIMIT_MAX }.to_string();
        let mut listed = Vec::new();

        for _ in 0..CALL_COUNT_MAX {
            let start = cursor.to_string();
            let words: [&[u8]; 6] =
                [b"SCAN", start.as_bytes(), b"MATCH", &pattern, b"COUNT", count.as_bytes()];
            let reply = finish(node.parse_and_invoke(keyspace, &words, &order)).await?;
            let (next, keys) = scan::parts(reply).ok_or_else(ApiError::unexpected_reply)?;

            let is_wanted = |key: &Bytes| {
                key.starts_with(prefix) && self.allows(Access::Key(Permission::Scan, keyspace, key))
            };
            let mut keys: Vec<Bytes> = bulk_strings(keys).filter(is_wanted).collect();
            // The order of a reply is stable, so the earlier page ended at this key. If it was
            // deleted meanwhile, some keys are listed twice.
            if let Some(index) =
                after.take().and_then(|last| keys.iter().position(|key| *key == last))
            {
                keys.drain(..=index);
            }

            let room = limit - listed.len();
            let position = |key: &Bytes| Position::Cursor { cursor, after: Some(key.clone()) };
            listed.extend(keys.iter().take(room).map(|key| (key.clone(), position(key))));
            if room < keys.len() {
                return Ok((listed, Some(position(&keys[room - 1]))));
            } else if next == 0 {
                return Ok((listed, None));
            }

            cursor = next;
            if listed.len() == limit || deadline_us < evenkeel_runtime::clock::monotonic_us() {
                break;
            }
            evenkeel_runtime::yield_now().await;
        }
        Ok((listed, Some(Position::Cursor { cursor, after: None })))
    }

    /// Reads the metadata that a page lacks. It omits keys that are gone or that the caller may not read.
    async fn add_metadata(&self, keyspace: u8, mut page: Page) -> Result<Page> {
        let mut held = self.reservation();
        held.add(page.entries.iter().flat_map(|it| &it.item).map(|it| it.value.len()).sum());
        let mut missing = Vec::from_iter(page.entries.iter_mut().filter(|it| {
            it.metadata.is_none() && self.allows(Access::Key(Permission::Read, keyspace, &it.key))
        }));
        for window in missing.chunks_mut(METADATA_WINDOW) {
            let found =
                try_join_all(window.iter().map(|it| self.metadata(keyspace, &it.key))).await?;
            for (entry, metadata) in window.iter_mut().zip(found) {
                entry.metadata = metadata;
            }
        }
        page.entries.retain(|it| it.metadata.is_some());
        Ok(page)
    }

    /// Reads the values of listed keys. It omits keys that are gone or that the caller may not read,
    /// and ends the page when the response is full. A collection gets no value.
    async fn add_values(&self, keyspace: u8, (mut keys, mut next): Listed) -> Result<Page> {
        keys.retain(|(key, _)| self.allows(Access::Key(Permission::Read, keyspace, key)));
        let gets =
            keys.iter().map(|(key, _)| Ok(BatchOperation::Get { key: key.clone() })).collect();

        let mut entries = Vec::new();
        let mut last = None;
        let mut size = 0;
        for ((key, position), result) in keys.into_iter().zip(self.run_all(keyspace, gets).await) {
            let item = match result {
                Ok(BatchResult::Get(Lookup { item: Some(item), .. })) => Some(item),
                Err(error) if error.is_wrong_type() => None,
                Ok(_) => {
                    last = Some(position);
                    continue;
                }
                Err(error) if error.code == Code::TooLarge && last.is_some() => {
                    next = last;
                    break;
                }
                Err(error) => return Err(error),
            };

            size += key.len() + item.as_ref().map_or(0, |it| it.value.len());
            if PAGE_SIZE_MAX < size && last.is_some() {
                next = last;
                break;
            }

            let metadata = item.as_ref().map(|it| Metadata {
                kind: Kind::String,
                length: it.value.len() as u64,
                expires_at_ms: it.expires_at_ms,
            });
            entries.push(Entry { key, item, metadata });
            last = Some(position);
        }

        Ok(Page { entries, next_page_token: next.as_ref().map(Position::encode) })
    }
}

impl Scan {
    /// Validates the request and returns its limit.
    fn check(&self) -> Result<usize> {
        if KEY_SIZE_MAX < self.prefix.len() {
            return Err(
                Code::TooLarge.error(format!("the prefix is longer than {KEY_SIZE_MAX} bytes"))
            );
        }
        check_limit(self.limit)
    }
}

impl Position {
    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(match self {
            Position::Ordered { after } => [b"r", after.as_deref().unwrap_or_default()].concat(),
            Position::Cursor { cursor, after: Some(key) } => {
                [&b"s"[..], &cursor.to_le_bytes(), key].concat()
            }
            Position::Cursor { cursor, after: None } => [&b"c"[..], &cursor.to_le_bytes()].concat(),
        })
    }

    fn decode(token: &str) -> Option<Position> {
        let bytes =
            URL_SAFE_NO_PAD.decode(Some(token).filter(|it| it.len() <= 2 * KEY_SIZE_MAX)?).ok()?;
        let key = |bytes: &[u8]| Some(Bytes::copy_from_slice(bytes));
        let (kind, rest) = bytes.split_first()?;
        if *kind == b'r' {
            return Some(Position::Ordered { after: key(rest) });
        }
        let (cursor, rest) = rest.split_first_chunk()?;
        let cursor = u64::from_le_bytes(*cursor);
        match (kind, rest) {
            (b's', _) => Some(Position::Cursor { cursor, after: key(rest) }),
            (b'c', []) => Some(Position::Cursor { cursor, after: None }),
            _ => None,
        }
    }
}

/// Validates the limit of a page. 0 selects `LIMIT_DEFAULT`.
pub(super) fn check_limit(limit: usize) -> Result<usize> {
    match limit {
        0 => Ok(LIMIT_DEFAULT),
        1..=LIMIT_MAX => Ok(limit),
        _ => Err(Code::InvalidArgument.error(format!("the limit must be 1 to {LIMIT_MAX}"))),
    }
}

pub(super) fn invalid_token() -> ApiError {
    Code::InvalidArgument.error("the page token is not valid: use the one from the previous page")
}

pub(super) fn bulk_strings(replies: Vec<Reply>) -> impl Iterator<Item = Bytes> {
    replies
        .into_iter()
        .filter_map(|reply| if let Reply::Bulk(key) = reply { Some(key) } else { None })
}

/// Returns a glob pattern for as much of the prefix as a pattern can hold.
fn prefix_pattern(prefix: &[u8]) -> Vec<u8> {
    let kept = &prefix[..prefix.len().min(PATTERN_SIZE_MAX / 2 - 1)];
    kept.iter().flat_map(|byte| [b'\\', *byte]).chain(*b"*").collect()
}

/// Returns the first key after all that have the prefix, if there is one.
fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

#[cfg(test)]
mod tests {
    use evenkeel_wire::glob;

    use super::*;

    #[test]
    fn a_position_survives_its_token() {
        let key = || Some(Bytes::from_static(b"\xff/key"));
        for position in [
            Position::Ordered { after: key() },
            Position::Cursor { cursor: 1 << 52, after: key() },
            Position::Cursor { cursor: 7, after: Some(Bytes::new()) },
            Position::Cursor { cursor: 7, after: None },
        ] {
            assert_eq!(Position::decode(&position.encode()), Some(position));
        }
        assert_eq!(Position::decode("not a token"), None);
    }

    #[test]
    fn a_prefix_is_matched_literally() {
        assert!(glob::matches(&prefix_pattern(b"a*[b]\\"), b"a*[b]\\c"));
        assert!(!glob::matches(&prefix_pattern(b"a*"), b"abc"));
        assert_eq!(successor(b"a\xff"), Some(b"b".to_vec()));
        assert_eq!(successor(b"\xff"), None);
    }
}
