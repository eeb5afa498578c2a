//! `GET` of a string that exceeds one request.
//!
//! A reader that gets memory for the whole string reads all its pages first, so it can start again if the string
//! changes. Any other passes each page on when the client has taken the earlier ones.
//!
//! **Invariant.** A reader takes only memory for which no key is evicted, and all pages of a reply are of one version.

use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::{Transfer, invalid_page};
use crate::command::codec;
use crate::command::string_pages::{PAGE_SIZE, StringPage};
use crate::command::transfer::transfer_key;
use crate::encoding::refusal::UnreadString;
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;
use crate::types::bitmap::Operator;

/// A page is copied when it is built, when it is encoded, and into the reply.
const PAGE_WORK_BYTES: u64 = 3 * PAGE_SIZE as u64;

/// A part of the reply to such a `GET`.
pub enum StringPart {
    /// The whole reply, which is no string. After an earlier part, the string has changed or cannot be read, and its
    /// reply cannot be completed.
    Other(Reply),
    /// The next bytes of the string.
    Pages {
        /// The size of the whole string.
        size: usize,
        /// Consecutive bytes.
        pages: Vec<Bytes>,
        /// Reads the next part when it is polled. `None` after the last.
        rest: Option<NextStringPart>,
    },
}

/// A part of a string that is not read yet.
pub type NextStringPart = Pin<Box<dyn Future<Output = StringPart>>>;

/// What a `GET` of a large string must know of its client.
pub trait StringClient: 'static {
    /// Returns the size of the longest string that it may get.
    fn size_max(&self) -> usize;

    /// Returns whether it has sent no later command, whose value the `GET` must not return.
    fn is_last(&self) -> bool;

    /// Returns the size of the replies that wait to be sent, to all clients.
    fn unsent_bytes(&self) -> u64;
}

struct Reader<C> {
    transfer: Transfer,
    key: Bytes,
    client: C,
}

/// One version of a string.
#[derive(Clone, Copy)]
struct Version {
    stamp: u64,
    size: usize,
}

impl Node {
    /// Reads the string that a `GET` has found too large.
    pub fn read_large_string(
        self: &Rc<Node>,
        (keyspace, key): (u8, Bytes),
        found: UnreadString,
        client: impl StringClient,
    ) -> NextStringPart {
        let order = PipelineOrder::new();
        order.set_never_redirects();
        let transfer = Transfer { node: Rc::clone(self), keyspace, order };
        let reader = Rc::new(Reader { transfer, key, client });
        Box::pin(in_task(async move { reader.get(found).await }))
    }
}

impl<C: StringClient> Reader<C> {
    async fn get(self: &Rc<Self>, found: UnreadString) -> Result<StringPart, Reply> {
        if let Some(part) = self.read(&self.key, Some(found.stamp)).await? {
            return Ok(part);
        }

        let mut part = None;
        if self.client.is_last() {
            part = self.read(&self.key, None).await?;
        }
        if self.client.is_last() && part.is_none() {
            part = self.read_copy().await?;
        }
        part.filter(|_| self.client.is_last()).ok_or_else(changed)
    }

    /// Reads a string that keeps changing.
    async fn read_copy(self: &Rc<Self>) -> Result<Option<StringPart>, Reply> {
        let copy = transfer_key(&self.key);
        let copied = self.transfer.run(&codec::dump_copy(&self.key, &copy).borrowed()).await?;
        if copied == Reply::Integer(0) {
            return Ok(Some(StringPart::Other(Reply::Null)));
        }

        let result = self.read(&copy, None).await;
        self.transfer.delete(&copy).await;
        // Otherwise the copy was evicted, or has left no memory for the reply.
        Ok(result?.filter(|part| matches!(part, StringPart::Pages { rest: None, .. })))
    }

    /// Returns `None` if the string has changed. Without `stamp`, reads whichever value the key has.
    async fn read(
        self: &Rc<Self>,
        key: &[u8],
        stamp: Option<u64>,
    ) -> Result<Option<StringPart>, Reply> {
        // This page is empty unless the string is too long.
        let size_max = self.client.size_max();
        let end = self.read_page(key, size_max.next_multiple_of(PAGE_SIZE), stamp).await?;
        let Some(StringPage { size, stamp, .. }) = end else { return Ok(None) };
        let Some(stamp) = stamp else { return Ok(Some(StringPart::Other(Reply::Null))) };
        let version = Version { stamp, size: size as usize };
        if size_max < version.size {
            return Err(Reply::error(format!(
                "ERR the string has {size} bytes, but GET returns at most {size_max}: use GETRANGE"
            )));
        }

        // The allocator rounds the pages up.
        let needed_bytes = size + size / 4 + PAGE_WORK_BYTES;
        let memory = self.transfer.node.context.work_memory();
        let reserved = memory.reserve_unused(needed_bytes, || self.client.unsent_bytes()).await;
        let Some(mut room) = reserved else { return self.read_part(key, version, 0).await };

        let mut pages = Vec::new();
        for start in (0..version.size).step_by(PAGE_SIZE) {
            let Some(page) = self.read_page(key, start, Some(stamp)).await? else {
                return Ok(None);
            };
            pages.push(version.complete(page, start));
            room.spend(PAGE_SIZE + PAGE_SIZE / 4);
            runtime::yield_now().await;
        }
        Ok(Some(StringPart::Pages { size: version.size, pages, rest: None }))
    }

    /// Reads the page at `start` in its turn, and leaves the others for later.
    async fn read_part(
        self: &Rc<Self>,
        key: &[u8],
        version: Version,
        start: usize,
    ) -> Result<Option<StringPart>, Reply> {
        let memory = self.transfer.node.context.work_memory();
        let _room = memory.reserve_page(PAGE_WORK_BYTES, || self.client.unsent_bytes()).await;
        let page = self.read_page(key, start, Some(version.stamp)).await?;

        Ok(page.map(|page| StringPart::Pages {
            size: version.size,
            pages: vec![version.complete(page, start)],
            rest: self.read_later(version, start + PAGE_SIZE),
        }))
    }

    fn read_later(self: &Rc<Self>, version: Version, start: usize) -> Option<NextStringPart> {
        let reader = Rc::clone(self);
        let read =
            async move { reader.read_part(&reader.key, version, start).await?.ok_or_else(changed) };
        (start < version.size).then(|| Box::pin(async move { in_task(read).await }) as _)
    }

    /// Returns `None` if a stamp is given, and the key has another value.
    async fn read_page(
        &self,
        key: &[u8],
        start: usize,
        stamp: Option<u64>,
    ) -> Result<Option<StringPage>, Reply> {
        let command = codec::string_page(Operator::Or, start, &[key]);
        let page = match self.transfer.run(&command.borrowed()).await {
            Err(error) if stamp.is_some() && error.error_kind() == Some(ErrorKind::WrongType) => {
                return Ok(None);
            }
            result => StringPage::of_reply(result?).ok_or_else(invalid_page)?,
        };
        let is_same =
            stamp.is_none() || page.stamp == stamp || PlantedBug::GetMixesVersions.is_planted();
        Ok(is_same.then_some(page))
    }
}

impl Version {
    /// Returns the bytes of the page at `start`, with the zeros that it leaves out.
    fn complete(self, page: StringPage, start: usize) -> Bytes {
        let size = PAGE_SIZE.min(self.size - start);
        if page.bytes.len() == size {
            return page.bytes;
        }

        let mut bytes = Vec::from(page.bytes);
        bytes.resize(size, 0);
        bytes.into()
    }
}

/// The task goes on if the client disconnects, so that it deletes its copy.
fn in_task(
    work: impl Future<Output = Result<StringPart, Reply>> + 'static,
) -> impl Future<Output = StringPart> {
    let task = runtime::spawn(work);
    async move {
        let result = task.await.unwrap_or_else(|| Err(ErrorKind::Stopping.reply("")));
        result.unwrap_or_else(StringPart::Other)
    }
}

fn changed() -> Reply {
    ErrorKind::TryAgain
        .reply("the string changed while it was read in parts: send the GET without later commands")
}
