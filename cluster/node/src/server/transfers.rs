//! `DUMP` and `RESTORE` of a value that exceeds one request. The client's node reads it in pages, or writes it in
//! parts to a transfer key, which then takes the place of the value's own key. `strings` does that for `SET` and `GET`.
//!
//! **Invariant.** A payload is from one version of its value, and a restored value appears whole or not at all.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_rdb::DumpWriter;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::resp::{self, Parse};
use prost::Message as _;

use crate::api::Execution;
use crate::command::Statement;
use crate::command::transfer::{CHECK_ONLY, Page, WITH_VALUE, WITHOUT_VALUE, transfer_key};
use crate::command::{Invocation, OwnedInvocation, codec, payload};
use crate::diagnostics::buggify::batch_limit;
use crate::diagnostics::thresholds;
use crate::evaluation::{EvalError, STRING_SIZE_MAX};
use crate::placement::Route;
use crate::request::pipeline::{Kind, Nesting, PipelineOrder, Slots};
use crate::request::split::stopping_error;
use crate::server::Node;
use crate::work_memory::NO_MEMORY;

pub use self::string_reads::{NextStringPart, StringClient, StringPart};
pub use self::strings::MemoryClaim;

mod string_reads;
mod strings;

/// Maximum size of a payload that is read in pages, in bytes.
const PAYLOAD_SIZE_MAX: usize = 128 * 1024 * 1024;
/// The number of elements in the first page. Later ones get about `PAGE_SIZE` bytes.
const FIRST_PAGE_COUNT: usize = 1000;
const PAGE_SIZE: u64 = 1024 * 1024;
/// From one page to the next, that number changes by at most this factor.
const PAGE_FACTOR: u64 = 8;

/// One command in progress.
struct Transfer {
    node: Rc<Node>,
    keyspace: u8,
    order: PipelineOrder,
}

impl Node {
    fn has_transfers(&self, keyspace: u8) -> bool {
        match self.placement.route(keyspace) {
            Some(Route::MultiMaster(_)) | None => false,
            Some(Route::Consensus(shards)) => !shards.are_ranges(),
            Some(_) => true,
        }
    }

    /// Starts a `DUMP` or a `RESTORE`. Returns `None` if it takes one request, like any other command.
    pub(super) fn start_transfer(
        self: &Rc<Node>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let route = self.placement.route(keyspace)?;
        if !self.has_transfers(keyspace) || command.payload().is_some_and(fits_one_request) {
            return None;
        }

        let transfer =
            Transfer { node: Rc::clone(self), keyspace, order: order.nested(Nesting::Innermost) };
        if command.payload().is_some() {
            let entry = order.enter(Kind::Exclusive, Slots::None);
            let owned = command.into_owned();
            return Some(Execution::Pending(Box::pin(in_task(async move {
                let Some(_permit) = entry.permit().await else { return stopping_error() };
                transfer.restore(owned).await.unwrap_or_else(|error| error)
            }))));
        }

        let key = Bytes::copy_from_slice(command.keys().next()?);
        let count = batch_limit(FIRST_PAGE_COUNT, "dump-first-page") as u64;
        let first = match self.invoke(keyspace, &codec::dump_page(&key, 0, count).borrowed(), order)
        {
            Execution::Done(reply @ (Reply::Bulk(_) | Reply::Null)) => {
                return Some(Execution::Done(reply));
            }
            first => first,
        };

        // This keeps the later writes of the pipeline from running between the pages.
        let slots = Slots::One(slots::slot(&key));
        let entry = match route {
            Route::Consensus(_) if self.context.orders_reads_by_key() => {
                Some(order.enter(Kind::Read, slots))
            }
            Route::Consensus(_) => Some(order.enter(Kind::Read, Slots::None)),
            Route::PrimaryReplica(_) => {
                Some(order.enter(Kind::Write, order.widen(slots, &self.context)))
            }
            _ => None,
        };

        Some(Execution::Pending(Box::pin(async move {
            let _entry = entry;
            match first.reply().await {
                reply if is_page(&reply) || is_too_large(&reply) => in_task(async move {
                    transfer.dump(key, reply).await.unwrap_or_else(|error| error)
                })
                .await,
                reply => reply,
            }
        })))
    }
}

impl Transfer {
    /// `first` is the reply for the first page.
    async fn dump(&self, key: Bytes, first: Reply) -> Result<Reply, Reply> {
        let _turn = self.node.transfer_turn.lock().await;
        if let Some(payload) = self.read_pages(&key, Some(first)).await? {
            return Ok(payload);
        }
        let copy = transfer_key(&key);
        if self.run(&codec::dump_copy(&key, &copy).borrowed()).await? == Reply::Integer(0) {
            return Ok(Reply::Null);
        }
        let result = self.read_pages(&copy, None).await;
        self.delete(&copy).await;
        let lost = || {
            ErrorKind::TryAgain.reply("the value changed, and its copy was lost before it was read")
        };
        result?.filter(|payload| *payload != Reply::Null).ok_or_else(lost)
    }

    /// Returns `None` if the value has changed between two pages.
    async fn read_pages(
        &self,
        key: &[u8],
        mut first: Option<Reply>,
    ) -> Result<Option<Reply>, Reply> {
        let mut pieces = Vec::new();
        let mut stamp = None;
        let mut total_count = 0;
        let mut size = 0;
        let mut position = 0;
        let mut count = batch_limit(FIRST_PAGE_COUNT, "restore-first-page") as u64;
        let memory = self.node.context.work_memory();
        let mut room = None;
        loop {
            let reply = match first.take() {
                Some(reply) => reply,
                None => {
                    self.start(&codec::dump_page(key, position, count).borrowed()).reply().await
                }
            };
            let page = match reply {
                Reply::Array(ref page) if let [Reply::Bulk(bytes)] = &page[..] => {
                    Page::decode(bytes.clone()).map_err(|_| invalid_page())?
                }
                _ if is_too_large(&reply) && 1 < count => {
                    count = count.div_ceil(PAGE_FACTOR);
                    continue;
                }
                Reply::Error(_) => return Err(reply),
                whole => return Ok((position == 0).then_some(whole)),
            };
            if *stamp.get_or_insert(page.stamp) != page.stamp
                && !PlantedBug::DumpMixesVersions.is_planted()
            {
                return Ok(None);
            }
            (size, total_count) = (size + page.piece.len(), total_count + page.count);
            if PAYLOAD_SIZE_MAX < size {
                return Err(Reply::error(format!(
                    "ERR the payload would be more than {PAYLOAD_SIZE_MAX} bytes: read the value with scans or ranges"
                )));
            }
            let fitting =
                (count * PAGE_SIZE / page.piece.len().max(1) as u64).clamp(1, count * PAGE_FACTOR);
            (position, count) =
                (page.next, batch_limit(fitting.min(PAGE_SIZE) as usize, "restore-page") as u64);
            pieces.push(page.piece);

            // The pieces are copied into the payload. Then they are freed, and that is copied into the reply.
            drop(room.take());
            room = Some(memory.reserve(size).await.ok_or_else(|| Reply::error(NO_MEMORY))?);
            if position == 0 {
                break;
            }
        }
        if total_count == 0 && !DumpWriter::is_of_stream(&pieces[0]) {
            return Ok(Some(Reply::Null)); // All fields have expired.
        }
        let payload = DumpWriter::join(total_count, &pieces).ok_or_else(invalid_page)?;
        drop(room);
        Ok(Some(Reply::Bulk(payload.into())))
    }

    async fn restore(&self, owned: OwnedInvocation) -> Result<Reply, Reply> {
        let command = owned.borrowed();
        let target = transfer_key(command.keys().next().unwrap_or_default());
        self.run(&codec::restore_from(&command, &target, CHECK_ONLY).borrowed()).await?;
        let _turn = self.node.transfer_turn.lock().await;
        let decode = || {
            payload::parts_of(
                command.payload().unwrap_or_default(),
                &target,
                self.node.context.wall_ms(),
            )
        };
        let parts =
            self.node.context.long_work().run_in_turn(decode).await.map_err(
                |error| match error {
                    EvalError::Rejected(text) | EvalError::PastLimit(text) => Reply::error(text),
                    EvalError::NeedValues(_) => unreachable!("decoding reads no key"),
                },
            )?;
        let last = codec::restore_from(
            &command,
            &target,
            if parts.is_empty() { WITHOUT_VALUE } else { WITH_VALUE },
        );
        drop(owned);
        let result = self.write_parts(parts, last).await;
        if result.is_err() {
            self.delete(&target).await;
        }
        result
    }

    async fn write_parts(
        &self,
        parts: Vec<payload::Part>,
        last: OwnedInvocation,
    ) -> Result<Reply, Reply> {
        for part in parts {
            let part = part.into_resp();
            let Parse::Command { arguments, .. } = resp::parse(&part, &resp::Limits::DEFAULT)
            else {
                return Err(Reply::error("ERR Bad data format: an element is too large"));
            };
            let command = Invocation::parse(arguments.list(0)).expect("a part is a data command");
            self.run(&command.map_err(|error| Reply::error(error.to_string()))?).await?;
            runtime::yield_now().await; // A keyspace in memory answers without yielding.
        }
        self.run_last(last).await
    }

    /// If that fails, the key expires.
    async fn delete(&self, transfer_key: &[u8]) {
        let _result = self.run(&OwnedInvocation::of(&[b"DEL", transfer_key]).borrowed()).await;
    }

    /// Runs the command that replaces the client's key.
    async fn run_last(&self, command: OwnedInvocation) -> Result<Reply, Reply> {
        let Some(origin) = self.order.origin() else { return self.run(&command.borrowed()).await };
        let statements =
            vec![Statement::Origin(origin), Statement::Command(command), Statement::Origin(0)];
        let reply = match self
            .node
            .start_transaction(self.keyspace, statements, &[], &self.order)
            .reply()
            .await
        {
            Reply::Array(mut replies) if replies.len() == 3 => replies.swap_remove(1),
            error => error,
        };
        if reply.is_error() { Err(reply) } else { Ok(reply) }
    }

    async fn run(&self, command: &Invocation<'_>) -> Result<Reply, Reply> {
        let reply = self.start(command).reply().await;
        if reply.is_error() { Err(reply) } else { Ok(reply) }
    }

    fn start(&self, command: &Invocation<'_>) -> Execution {
        self.node.invoke(self.keyspace, command, &self.order)
    }
}

/// A connection stops polling while its client does not read, and must not keep the turn meanwhile.
fn in_task(work: impl Future<Output = Reply> + 'static) -> impl Future<Output = Reply> {
    let task = runtime::spawn(work);
    async move { task.await.unwrap_or_else(|| ErrorKind::Stopping.reply("")) }
}

fn fits_one_request(payload: &[u8]) -> bool {
    payload.len() <= thresholds::WHOLE_RESTORE.or(STRING_SIZE_MAX)
        && !payload::expands_beyond(payload, STRING_SIZE_MAX)
}

fn is_page(reply: &Reply) -> bool {
    matches!(reply, Reply::Array(_))
}

/// Returns whether a page with fewer elements may succeed.
fn is_too_large(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.ends_with("use a scan or smaller ranges"))
}

fn invalid_page() -> Reply {
    ErrorKind::InvalidPeerReply.reply("an invalid page of a value")
}
