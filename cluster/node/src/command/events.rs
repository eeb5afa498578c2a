//! The keyspace notifications of commands. An event is its letter in `notify-keyspace-events`,
//! followed by its name.

use evenkeel_wire::command::{Command, Expiry};
use evenkeel_wire::peer::pubsub::Change;

use super::{Invocation, Update, hidden_keys};

pub(super) type Events = &'static [&'static str];

pub(crate) const EXPIRED: &str = "xexpired";
pub(crate) const EVICTED: &str = "eevicted";
/// A change without a notification.
pub(crate) const SILENT: &str = "";
pub(super) const SET: &str = "$set";

/// Returns the changes that the writes of a command make.
pub(crate) fn changes(
    command: &Invocation<'_>,
    writes: &[Update<'_>],
) -> impl Iterator<Item = Change> {
    // `rename_from` precedes `rename_to`.
    let is_first = |write: &&Update<'_>| write.value.is_none() && write.events.is_empty();
    let writes = writes.iter().filter(|write| !hidden_keys::is_hidden(&write.key));
    writes.clone().filter(is_first).chain(writes.filter(move |it| !is_first(it))).flat_map(
        |write| {
            write
                .events
                .iter()
                .chain(events(command, write))
                .map(|event| Change::new(&write.key, event))
        },
    )
}

fn events(command: &Invocation<'_>, write: &Update<'_>) -> Events {
    use Command as C;
    let is_rename = matches!(command.as_table(), Some(C::Rename { .. } | C::RenameNx { .. }));
    let Update { value: Some(_), expires_at_ms, .. } = write else {
        return if is_rename { &["grename_from"] } else { &["gdel"] };
    };
    if !write.events.is_empty() {
        return &[];
    } else if let Invocation::Registered(command) = command {
        return std::slice::from_ref(&command.row.event);
    }
    match command.as_table() {
        _ if is_rename => &["grename_to"],
        Some(C::Set { options, .. }) if *expires_at_ms != 0 && options.expiry != Expiry::Keep => {
            &[SET, "gexpire"]
        }
        Some(C::GetEx { .. } | C::Persist { .. }) if *expires_at_ms == 0 => &["gpersist"],
        Some(C::GetEx { .. } | C::Expire { .. }) => &["gexpire"],
        Some(C::Append { .. }) => &["$append"],
        Some(C::SetRange { .. }) => &["$setrange"],
        Some(C::IncrBy { .. }) => &["$incrby"],
        Some(C::IncrByFloat { .. }) => &["$incrbyfloat"],
        Some(C::Copy { .. }) => &["gcopy_to"],
        _ => &[SET],
    }
}
