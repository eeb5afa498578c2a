//! Reads the elements of a collection or a stream in pages.
//!
//! A page is the reply to one command, so the limit on a reply bounds its size. A page token is
//! the name of the type, a dot, and a scan cursor, a rank or the id of an entry.

use bytes::Bytes;
use evenkeel_node::command::scan;
use evenkeel_wire::reply::Reply;

use super::kv::BatchOperation;
use super::metadata::{Kind, Metadata, type_changed};
use super::scan::{bulk_strings, check_limit, invalid_token};
use super::{ApiError, Call, Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};

/// Number of elements that fit in a reply even at their maximum size.
const COUNT_SAFE: u64 = 8;
/// The factor by which a range shrinks after its reply was too large.
const SHRINK_FACTOR: u64 = 8;

/// A page of a collection.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) metadata: Metadata,
    pub(crate) elements: Vec<Element>,
    /// `None` on the last page.
    pub(crate) next_page_token: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Element {
    /// Set in a hash.
    pub(crate) field: Option<Bytes>,
    /// The value of the field, the element of a list, or the member.
    pub(crate) value: Option<Bytes>,
    /// Set in a sorted set.
    pub(crate) score: Option<f64>,
    /// The id and the fields of an entry of a stream.
    pub(crate) entry: Option<(String, Vec<Element>)>,
}

/// Elements, and the position that follows them unless they are the last.
type Found = (Vec<Element>, Option<String>);

struct Reader<'a> {
    call: &'a Call,
    keyspace: u8,
    key: &'a [u8],
    metadata: Metadata,
}

impl Caller {
    /// Returns a page of about `limit` elements, or `None` if the key does not exist.
    pub(crate) fn elements(
        &self,
        keyspace: &str,
        key: Bytes,
        limit: usize,
        page_token: String,
    ) -> impl Future<Output = Result<Option<Page>>> + Send {
        self.call(Operation { name: "elements", class: Class::Read }, async move |call| {
            let keyspace = call.keyspace(keyspace)?;
            call.authorize(Access::Key(Permission::Read, keyspace, &key))?;
            call.argument.set(key.clone());
            BatchOperation::Get { key: key.clone() }
                .validate(call.shared().limits().bulk_size_max)?;
            let limit = check_limit(limit)? as u64;
            call.observe(call.operation, keyspace, &key);
            let Some(metadata) = call.metadata(keyspace, &key).await? else { return Ok(None) };
            let page =
                Reader { call, keyspace, key: &key, metadata }.page(&page_token, limit).await;
            page.map(Some).map_err(|it| if it.is_wrong_type() { type_changed() } else { it })
        })
    }
}

impl Reader<'_> {
    async fn page(&self, token: &str, limit: u64) -> Result<Page> {
        let Reader { call, metadata, .. } = *self;
        let command = match metadata.kind {
            Kind::Hash => "hscan",
            Kind::List => "lrange",
            Kind::Set => "sscan",
            Kind::SortedSet => "zrange",
            Kind::Stream => "xrange",
            Kind::String => {
                return Err(Code::FailedPrecondition.error(
                    "the key holds a string: read it at `/v1/keyspaces/{keyspace}/keys/{key}`",
                ));
            }
        };
        call.admit_command(command)?;
        let name = metadata.kind.name();
        let start = match token.split_once('.') {
            None if token.is_empty() => "0",
            Some((kind, start)) if kind == name => start,
            _ => return Err(invalid_token()),
        };
        let number = || start.parse().map_err(|_| invalid_token());
        let (elements, next) = match metadata.kind {
            Kind::Hash | Kind::Set => self.scan(command, number()?, limit).await?,
            Kind::Stream => self.entries(start, limit).await?,
            _ => self.range(command, number()?, limit).await?,
        };
        Ok(Page { metadata, elements, next_page_token: next.map(|it| format!("{name}.{it}")) })
    }

    async fn scan(&self, command: &str, cursor: u64, count: u64) -> Result<Found> {
        let options = [&cursor.to_string(), "COUNT", &count.to_string()];
        let reply = self.call.read(self.keyspace, command, self.key, &options).await?;
        let (next, words) = scan::parts(reply).ok_or_else(ApiError::unexpected_reply)?;
        let mut words = bulk_strings(words);
        let elements = std::iter::from_fn(|| {
            let field = if self.metadata.kind == Kind::Hash { words.next() } else { None };
            Some(Element { field, value: Some(words.next()?), ..Element::default() })
        });
        Ok((elements.collect(), (next != 0).then(|| next.to_string())))
    }

    async fn range(&self, command: &str, start: u64, count: u64) -> Result<Found> {
        let Metadata { kind, length, .. } = self.metadata;
        if length <= start {
            return Ok((Vec::new(), None));
        }
        let options = |count| {
            let ranks = [start, start + count - 1].map(|it| it.to_string());
            ranks
                .into_iter()
                .chain((kind == Kind::SortedSet).then(|| "WITHSCORES".into()))
                .collect()
        };
        let (reply, count) = self.read_fitting(command, count.min(length - start), options).await?;
        let elements = parse_range(reply).ok_or_else(ApiError::unexpected_reply)?;
        Ok((elements, (start + count < length).then(|| (start + count).to_string())))
    }

    /// Reads one more entry, whose id starts the next page.
    async fn entries(&self, start: &str, count: u64) -> Result<Found> {
        if start.splitn(2, '-').any(|it| it.parse::<u64>().is_err()) {
            return Err(invalid_token());
        }
        let options =
            |count: u64| vec![start.into(), "+".into(), "COUNT".into(), (count + 1).to_string()];
        let (Reply::Array(entries), count) = self.read_fitting("xrange", count, options).await?
        else {
            return Err(ApiError::unexpected_reply());
        };
        let mut entries = entries.into_iter().filter_map(parse_entry);
        let page = entries
            .by_ref()
            .take(count as usize)
            .map(|it| Element { entry: Some(it), ..Element::default() });
        Ok((page.collect(), entries.next().map(|(id, _)| id)))
    }

    /// Lowers `count` until the reply fits, and returns both.
    async fn read_fitting(
        &self,
        command: &str,
        mut count: u64,
        options: impl Fn(u64) -> Vec<String>,
    ) -> Result<(Reply, u64)> {
        loop {
            let options = options(count);
            let options = Vec::from_iter(options.iter().map(String::as_str));
            match self.call.read(self.keyspace, command, self.key, &options).await {
                // The arguments are valid, so the node has rejected the size of the reply.
                Err(error) if error.code == Code::InvalidArgument && COUNT_SAFE < count => {
                    count = (count / SHRINK_FACTOR).max(COUNT_SAFE);
                }
                result => return Ok((result?, count)),
            }
        }
    }
}

fn parse_entry(reply: Reply) -> Option<(String, Vec<Element>)> {
    let Reply::Array(parts) = reply else { return None };
    let Ok([Reply::Bulk(id), Reply::Array(words)]) = <[Reply; 2]>::try_from(parts) else {
        return None;
    };
    let mut words = bulk_strings(words);
    let fields = std::iter::from_fn(|| {
        Some(Element { field: Some(words.next()?), value: words.next(), ..Element::default() })
    });
    Some((String::from_utf8_lossy(&id).into_owned(), fields.collect()))
}

/// Parses the reply to `LRANGE`, or to `ZRANGE` with scores.
fn parse_range(reply: Reply) -> Option<Vec<Element>> {
    let scored = |pair| match pair {
        (Reply::Bulk(value), Reply::Double(score)) => {
            Some(Element { value: Some(value), score: Some(score), ..Element::default() })
        }
        _ => None,
    };
    match reply {
        Reply::Array(values) => Some(
            bulk_strings(values)
                .map(|value| Element { value: Some(value), ..Element::default() })
                .collect(),
        ),
        Reply::Map(pairs) => pairs.into_iter().map(scored).collect(),
        _ => None,
    }
}
