//! The keyspace notifications of commands.

use evenkeel_wire::command::{Command, Expiry};
use evenkeel_wire::peer::pubsub::Change;

use super::Invocation;
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{Update, hidden_keys};

/// Returns the changes that the writes of a command make.
pub(crate) fn changes(
    command: &Invocation<'_>,
    writes: &[Update<'_>],
) -> impl Iterator<Item = Change> {
    // `rename_from` precedes `rename_to`.
    let is_first = |write: &&Update<'_>| write.value.is_none() && write.events.is_empty();
    let writes = writes.iter().filter(|write| !hidden_keys::is_hidden(&write.key));
    writes.clone().filter(is_first).chain(writes.filter(move |it| !is_first(it))).flat_map(
        |write| write.events.iter().chain(events(command, write)).map(|event| event.of(&write.key)),
    )
}

fn events(command: &Invocation<'_>, write: &Update<'_>) -> Events {
    use Command as C;
    let is_rename = matches!(command.as_table(), Some(C::Rename { .. } | C::RenameNx { .. }));
    let Update { value: Some(_), expires_at_ms, .. } = write else {
        return if is_rename { &[Event::Generic("rename_from")] } else { &[Event::Generic("del")] };
    };
    if !write.events.is_empty() {
        return &[];
    } else if let Invocation::Registered(command) = command {
        return std::slice::from_ref(&command.row.event);
    }
    match command.as_table() {
        _ if is_rename => &[Event::Generic("rename_to")],
        Some(C::Set { options, .. }) if *expires_at_ms != 0 && options.expiry != Expiry::Keep => {
            &[Event::String("set"), Event::Generic("expire")]
        }
        Some(C::GetEx { .. } | C::Persist { .. }) if *expires_at_ms == 0 => {
            &[Event::Generic("persist")]
        }
        Some(C::GetEx { .. } | C::Expire { .. }) => &[Event::Generic("expire")],
        Some(C::Append { .. }) => &[Event::String("append")],
        Some(C::SetRange { .. }) => &[Event::String("setrange")],
        Some(C::IncrBy { .. }) => &[Event::String("incrby")],
        Some(C::IncrByFloat { .. }) => &[Event::String("incrbyfloat")],
        Some(C::Copy { .. }) => &[Event::Generic("copy_to")],
        _ => &[Event::String("set")],
    }
}
