//! Ordered scans, which read the keys a page at a time.

use std::ops::{Bound, RangeBounds};
use std::pin::Pin;
use std::task::{Context, Poll};

use evenkeel_wire::reply::Reply;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};

use crate::{AsyncDb, Error, Result};

/// Many scans want only a few keys, so the pages start small, and then double.
const PAGE_COUNT_MIN: usize = 32;
const PAGE_COUNT_MAX: usize = 4096;

/// The keys that a scan returns. It goes up in byte order, unless it is reversed.
///
/// ```
/// use evenkeel_db::Scan;
///
/// let newest_first = Scan::prefix("event:").reverse();
/// let january = Scan::range("event:2027-01".."event:2027-02");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Scan {
    low: Bound<Vec<u8>>,
    high: Bound<Vec<u8>>,
    is_reversed: bool,
}

/// A key with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
}

/// The results of [`AsyncDb::scan`] or [`AsyncDb::keys`]. It ends after an error.
#[must_use = "a scan reads nothing until it is polled"]
pub struct Stream<T = Entry>(BoxStream<'static, Result<T>>);

/// The results of [`Db::scan`](crate::Db::scan) or [`Db::keys`](crate::Db::keys). It ends after an error.
#[must_use = "a scan reads nothing until it is iterated"]
#[derive(Debug)]
pub struct Iter<T = Entry>(pub(crate) Stream<T>);

/// What a scan returns for each key.
pub(crate) trait Item: Sized + Send + 'static {
    const HAS_VALUE: bool;

    /// Converts one key's part of a page. Returns `None` for a key that the scan omits.
    fn of(replies: &[Reply]) -> Option<Self>;
}

impl Item for Entry {
    const HAS_VALUE: bool = true;

    fn of(replies: &[Reply]) -> Option<Entry> {
        let [Reply::Bulk(key), Reply::Bulk(value)] = replies else { return None };
        Some(Entry { key: key.to_vec(), value: value.to_vec() })
    }
}

impl Item for Vec<u8> {
    const HAS_VALUE: bool = false;

    fn of(replies: &[Reply]) -> Option<Vec<u8>> {
        let [Reply::Bulk(key)] = replies else { return None };
        Some(key.to_vec())
    }
}

impl Scan {
    /// Selects all keys.
    pub fn all() -> Scan {
        Scan { low: Bound::Unbounded, high: Bound::Unbounded, is_reversed: false }
    }

    /// Selects the keys that start with these bytes.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Scan {
        let prefix = prefix.as_ref();
        let high =
            prefix.iter().rposition(|byte| *byte != u8::MAX).map_or(Bound::Unbounded, |last| {
                Bound::Excluded([&prefix[..last], &[prefix[last] + 1]].concat())
            });
        Scan { low: Bound::Included(prefix.to_vec()), high, is_reversed: false }
    }

    /// Selects the keys in a range.
    pub fn range<K: AsRef<[u8]>>(range: impl RangeBounds<K>) -> Scan {
        let [low, high] = [range.start_bound(), range.end_bound()]
            .map(|bound| bound.map(|key| key.as_ref().to_vec()));
        Scan { low, high, is_reversed: false }
    }

    /// Reverses the order.
    pub fn reverse(self) -> Scan {
        Scan { is_reversed: !self.is_reversed, ..self }
    }

    /// Reads up to `count` keys, and removes them from the selection. Returns `None` if there are no more.
    async fn next_page<T: Item>(&mut self, db: &AsyncDb, count: usize) -> Result<Option<Vec<T>>> {
        let low = argument(&self.low, b'-');
        let high = argument(&self.high, b'+');
        let count = count.to_string();
        let mut rest = vec![&high[..], b"COUNT", count.as_bytes()];
        rest.extend(T::HAS_VALUE.then_some(&b"WITHVALUES"[..]));
        rest.extend(self.is_reversed.then_some(&b"REV"[..]));
        let items = match db.read_range(&low, &rest).await? {
            Reply::Array(items) => items,
            other => return Err(Error::unexpected(&other)),
        };

        let by_key = items.chunks_exact(1 + usize::from(T::HAS_VALUE));
        let Some([Reply::Bulk(last), ..]) = by_key.clone().next_back() else { return Ok(None) };
        *(if self.is_reversed { &mut self.high } else { &mut self.low }) =
            Bound::Excluded(last.to_vec());
        Ok(Some(by_key.filter_map(T::of).collect()))
    }
}

fn argument(bound: &Bound<Vec<u8>>, unbounded: u8) -> Vec<u8> {
    match bound {
        Bound::Included(key) => [b"[", &key[..]].concat(),
        Bound::Excluded(key) => [b"(", &key[..]].concat(),
        Bound::Unbounded => vec![unbounded],
    }
}

impl<T> Stream<T> {
    pub(crate) fn new(db: AsyncDb, scan: Scan) -> Stream<T>
    where
        T: Item,
    {
        let pages =
            stream::try_unfold((db, scan, PAGE_COUNT_MIN), |(db, mut scan, count)| async move {
                let page = scan.next_page::<T>(&db, count).await?;
                let next = (db, scan, PAGE_COUNT_MAX.min(2 * count));
                Ok(page.map(|entries| (stream::iter(entries).map(Ok), next)))
            });
        Stream(pages.try_flatten().fuse().boxed())
    }

    /// Returns the next result, or `None` at the end.
    pub async fn next(&mut self) -> Option<Result<T>> {
        self.0.next().await
    }
}

impl<T> futures_util::Stream for Stream<T> {
    type Item = Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        self.0.poll_next_unpin(context)
    }
}

impl<T> std::fmt::Debug for Stream<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Stream").finish_non_exhaustive()
    }
}

impl<T> Iterator for Iter<T> {
    type Item = Result<T>;

    fn next(&mut self) -> Option<Result<T>> {
        pollster::block_on(self.0.next())
    }
}
