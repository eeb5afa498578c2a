//! `SET` of a string that exceeds one request.

use std::rc::Rc;

use evenkeel_wire::reply::Reply;

use super::{Transfer, in_task};
use crate::api::Execution;
use crate::command::restore::StringParts;
use crate::command::transfer::transfer_key;
use crate::command::{Invocation, OwnedInvocation, codec};
use crate::evaluation::STRING_SIZE_MAX;
use crate::request::pipeline::{Kind, Nesting, PipelineOrder, Slots};
use crate::request::split::stopping_error;
use crate::server::Node;
use crate::work_memory::{NO_MEMORY, Reservation};

/// The commands whose value may be large, with its position.
const SETTING_COMMANDS: [(&str, usize); 5] =
    [("set", 2), ("setnx", 2), ("getset", 2), ("setex", 3), ("psetex", 3)];

impl Node {
    /// Starts a command that sets a string of more than `STRING_SIZE_MAX` bytes. Returns `None` for any other.
    pub fn start_large_set(
        self: &Rc<Node>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let value_index = command.large_value_index()?;
        if !self.has_transfers(keyspace) {
            return command.check_string_size(self.string_size_max(keyspace)).map(Execution::Done);
        }

        let transfer =
            Transfer { node: Rc::clone(self), keyspace, order: order.nested(Nesting::Innermost) };
        let entry = order.enter(Kind::Exclusive, Slots::None);
        let owned = command.into_owned();
        Some(Execution::Pending(Box::pin(in_task(async move {
            let Some(_permit) = entry.permit().await else { return stopping_error() };
            transfer.set(&owned, value_index).await.unwrap_or_else(|error| error)
        }))))
    }

    /// Waits until the process has room for this many bytes of a client's request.
    pub async fn reserve_memory(&self, size: usize) -> Result<MemoryClaim, &'static str> {
        self.context.work_memory().reserve(size).await.map(MemoryClaim).ok_or(NO_MEMORY)
    }
}

/// Memory that other work cannot take until this value is dropped.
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
            self.run_last(codec::set_from(&arguments[1], &target, &options)).await
        };
        let result = write.await;
        if result != Ok(Reply::OK) {
            self.delete(&target).await;
        }
        result.map(|reply| {
            if name == "setnx" { Reply::Integer((reply == Reply::OK).into()) } else { reply }
        })
    }
}
