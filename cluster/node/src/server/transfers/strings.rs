//! `SET` and `GET` of a string that exceeds one request.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::{Transfer, in_task, invalid_page};
use crate::api::Execution;
use crate::command::restore::StringParts;
use crate::command::string_pages::{PAGE_SIZE, StringPage};
use crate::command::transfer::transfer_key;
use crate::command::{Invocation, OwnedInvocation, codec};
use crate::context::Feature;
use crate::encoding::refusal::UnreadString;
use crate::evaluation::STRING_SIZE_MAX;
use crate::request::pipeline::{Kind, Nesting, PipelineOrder, Slots};
use crate::server::Node;
use crate::types::bitmap::Operator;
use crate::work_memory::{NO_MEMORY, Reservation};

/// The commands whose value may be large, with its position.
const SETTING_COMMANDS: [(&str, usize); 5] =
    [("set", 2), ("setnx", 2), ("getset", 2), ("setex", 3), ("psetex", 3)];

/// What the pages of a string have shown.
enum Reading {
    Done(Reply),
    Changed,
}

#[doc(hidden)]
impl Node {
    /// Starts a command that sets a string of more than `STRING_SIZE_MAX` bytes. Returns `None` for any other.
    pub fn start_large_set(
        self: &Rc<Node>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let value_index = command.large_value_index()?;
        if !self.has_transfers(keyspace) || !self.context.supports(Feature::StringPages) {
            return command.check_string_size(self.string_size_max(keyspace)).map(Execution::Done);
        }

        let transfer =
            Transfer { node: Rc::clone(self), keyspace, order: order.nested(Nesting::Innermost) };
        let entry = order.enter(Kind::Exclusive, Slots::None);
        let owned = command.into_owned();
        Some(Execution::Pending(Box::pin(in_task(async move {
            let _permit = entry.permit().await;
            transfer.set(&owned, value_index).await.unwrap_or_else(|error| error)
        }))))
    }

    /// Reads the string that a `GET` has found too large. A value that has replaced it is returned only while
    /// `is_last`, because it could be that of a later command of the client.
    pub fn read_large_string<F: Fn() -> bool + 'static>(
        self: &Rc<Node>,
        (keyspace, key): (u8, Bytes),
        found: UnreadString,
        size_max: usize,
        is_last: F,
    ) -> impl Future<Output = Reply> + use<F> {
        let order = PipelineOrder::new();
        order.set_never_redirects();
        let transfer = Transfer { node: Rc::clone(self), keyspace, order };
        in_task(async move {
            if !transfer.node.context.supports(Feature::StringPages) {
                return Reply::error(found.to_string());
            }
            transfer.get(&key, found, size_max, is_last).await.unwrap_or_else(|error| error)
        })
    }

    /// Waits until the process has room for this many bytes of a client's request.
    pub async fn reserve_memory(&self, size: usize) -> Result<MemoryClaim, &'static str> {
        self.context.work_memory().reserve(size).await.map(MemoryClaim).ok_or(NO_MEMORY)
    }
}

/// Memory that other work cannot take until this value is dropped.
#[doc(hidden)]
pub struct MemoryClaim(Reservation);

impl MemoryClaim {
    /// Gives up bytes that the holder has allocated.
    pub fn spend(&mut self, size: usize) {
        self.0.spend(size);
    }
}

impl Invocation<'_> {
    /// Returns the position of the value, if the command with this name sets one string.
    pub fn value_index_of(name: &[u8]) -> Option<usize> {
        let is_named = |(own, _): &(&str, usize)| name.eq_ignore_ascii_case(own.as_bytes());
        SETTING_COMMANDS.into_iter().find(is_named).map(|(_, index)| index)
    }

    fn large_value_index(&self) -> Option<usize> {
        let index = Invocation::value_index_of(self.row.spec().name.as_bytes())?;
        (STRING_SIZE_MAX < self.arguments.get(index)?.len()).then_some(index)
    }
}

impl Transfer {
    async fn set(&self, command: &OwnedInvocation, value_index: usize) -> Result<Reply, Reply> {
        let arguments = command.arguments();
        let name = command.borrowed().row.spec().name;
        let options: Vec<&[u8]> = match name {
            "setnx" => vec![b"NX"],
            "getset" => vec![b"GET"],
            "setex" => vec![b"EX", &arguments[2]],
            "psetex" => vec![b"PX", &arguments[2]],
            _ => arguments[3..].iter().map(|option| &option[..]).collect(),
        };

        let target = transfer_key(&arguments[1]);
        let write = async {
            for part in StringParts::of_shared(&target, arguments[value_index].clone()) {
                self.run(&OwnedInvocation::parse(part.arguments)?.borrowed()).await?;
                evenkeel_runtime::yield_now().await; // A keyspace in memory answers without yielding.
            }
            self.run(&codec::set_from(&arguments[1], &target, &options).borrowed()).await
        };
        let result = write.await;
        if result != Ok(Reply::OK) {
            self.delete(&target).await;
        }
        result.map(|reply| {
            if name == "setnx" { Reply::Integer((reply == Reply::OK).into()) } else { reply }
        })
    }

    async fn get(
        &self,
        key: &[u8],
        found: UnreadString,
        size_max: usize,
        is_last: impl Fn() -> bool,
    ) -> Result<Reply, Reply> {
        if let Reading::Done(reply) = self.read_string(key, Some(found.stamp), size_max).await? {
            return Ok(reply);
        }

        let mut reading = Reading::Changed;
        if is_last() {
            reading = self.read_string(key, None, size_max).await?;
        }
        if is_last() && matches!(reading, Reading::Changed) {
            reading = self.read_copy(key, size_max).await?;
        }
        match reading {
            Reading::Done(reply) if is_last() => Ok(reply),
            _ => Err(ErrorKind::TryAgain.reply(
                "the string changed while it was read in parts: send the GET without later commands",
            )),
        }
    }

    /// Reads a string that keeps changing.
    async fn read_copy(&self, key: &[u8], size_max: usize) -> Result<Reading, Reply> {
        let copy = transfer_key(key);
        if self.run(&codec::dump_copy(key, &copy).borrowed()).await? == Reply::Integer(0) {
            return Ok(Reading::Done(Reply::Null));
        }
        let result = self.read_string(&copy, None, size_max).await;
        self.delete(&copy).await;
        match result? {
            Reading::Done(Reply::Null) => Ok(Reading::Changed), // The copy was evicted.
            reading => Ok(reading),
        }
    }

    /// Without `stamp`, reads whichever value the key has.
    async fn read_string(
        &self,
        key: &[u8],
        stamp: Option<u64>,
        size_max: usize,
    ) -> Result<Reading, Reply> {
        let Some(first) = self.read_page(key, 0, stamp).await? else { return Ok(Reading::Changed) };
        let stamp = first.stamp;
        if stamp.is_none() {
            return Ok(Reading::Done(Reply::Null));
        }
        let size = first.size as usize;
        if size_max < size {
            return Err(Reply::error(format!(
                "ERR the string has {size} bytes, but GET returns at most {size_max}: use GETRANGE"
            )));
        }

        // The value is copied into the reply.
        let mut room = self.node.reserve_memory(2 * size).await.map_err(Reply::error)?;
        let mut value = Vec::with_capacity(size);
        let mut page = first;
        loop {
            let end = size.min(value.len() + PAGE_SIZE);
            room.spend(end - value.len());
            value.extend_from_slice(&page.bytes);
            value.resize(end, 0);
            if end == size {
                break;
            }

            evenkeel_runtime::yield_now().await;
            match self.read_page(key, end, stamp).await? {
                Some(next) => page = next,
                None => return Ok(Reading::Changed),
            }
        }
        Ok(Reading::Done(Reply::Bulk(value.into())))
    }

    /// Returns `None` if a stamp is given, and the key has another value.
    async fn read_page(
        &self,
        key: &[u8],
        start: usize,
        stamp: Option<u64>,
    ) -> Result<Option<StringPage>, Reply> {
        let page = match self.run(&codec::string_page(Operator::Or, start, &[key]).borrowed()).await
        {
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
