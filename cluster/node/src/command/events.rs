//! The keyspace notifications of commands. An event is its letter in `notify-keyspace-events`,
//! followed by its name.

use evenkeel_wire::command::{Command, Expiry};
use evenkeel_wire::peer::pubsub::Change;

use super::{Invocation, Write};

pub(crate) const EXPIRED: &str = "xexpired";
pub(crate) const EVICTED: &str = "eevicted";
/// A change without a notification.
pub(crate) const SILENT: &str = "";
pub(super) const SET: &str = "$set";

/// Returns the changes that the writes of a command make.
pub(crate) fn changes(
    command: &Invocation<'_>,
    writes: &[Write<'_>],
) -> impl Iterator<Item = Change> {
    // `rename_from` precedes `rename_to`.
    let deletes = writes.iter().filter(|write| matches!(write, Write::Delete { .. }));
    let puts = writes.iter().filter(|write| matches!(write, Write::Put { .. }));
    deletes.chain(puts).flat_map(|write| {
        let (Write::Put { key, .. } | Write::Delete { key }) = write;
        events(command, write).iter().map(|event| Change::new(key, event))
    })
}

fn events(command: &Invocation<'_>, write: &Write<'_>) -> &'static [&'static str] {
    use Command as C;
    let is_rename = matches!(command.as_table(), Some(C::Rename { .. } | C::RenameNx { .. }));
    let Write::Put { expires_at_ms, .. } = write else {
        return if is_rename { &["grename_from"] } else { &["gdel"] };
    };
    if let Invocation::Registered(command) = command {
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
