//! The rows and the syntax of the commands on leases. `cache::leases` and `leader::leases` execute them.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::{CommandError, options};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::table::FLAG_NO_MULTI;
use evenkeel_wire::table::permissions::UPDATE;

use super::arguments::{integer, keyword};
use super::{ADDS, FAST, REMOVES, spec};
use crate::command::Invocation;
use crate::command::properties::{
    AWAITS_FILL, LEASE, ONLY_READS, PLAIN_LEASE, Properties, RETURNS_STRINGS, TIMED_IN_BATCHES,
    only_if,
};
use crate::command::registry::{Action, DataCommand};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("dellease", 3, REMOVES | FAST, "Gives up a lease.").with(ONLY_READS),
    row("getlease", -3, REMOVES | FAST, "Returns a value, or a lease to fill its key.").with(ONLY_READS | RETURNS_STRINGS | TIMED_IN_BATCHES).needing(&[UPDATE]).checked_by(check_get),
    row("setlease", -4, ADDS, "Sets a key if a lease on it still holds.").checked_by(check_set),
];

/// The longest lease and the longest wait: an hour.
const DURATION_MS_MAX: i64 = 3_600_000;

/// The arguments of `GETLEASE` after the key.
#[derive(Default)]
pub(crate) struct LeaseOptions {
    pub(crate) lease_ms: u64,
    pub(crate) refresh_ms: u64,
    pub(crate) block_ms: u64,
    /// The ticket of an earlier reply, or any other number for none.
    pub(crate) ticket: Option<i64>,
    /// A repeated request with this id gets the lease that it has been granted.
    pub(crate) request_id: Option<i64>,
}

const fn row(name: &'static str, arity: i8, flags: u16, summary: &'static str) -> DataCommand {
    let spec = spec("string", name, arity, flags | FLAG_NO_MULTI, ("7.4.0", summary));
    DataCommand::new(spec, Action::OnKeys(|_, _| Ok(refusal().into()))).with(LEASE)
}

pub(crate) fn refusal() -> RequestError {
    ErrorKind::FailedPrecondition
        .error("leases do not work in a multi-master keyspace, or in transactions and scripts")
}

impl LeaseOptions {
    pub(crate) fn of(command: &Invocation<'_>) -> LeaseOptions {
        LeaseOptions::parse(command.arguments.skip(1)).unwrap_or_default()
    }

    #[inline]
    fn parse(arguments: List<'_>) -> Result<LeaseOptions, CommandError> {
        let lease_ms @ 1..=DURATION_MS_MAX = integer(arguments, 1)? else {
            return Err(CommandError::Other("ERR a lease must last 1 to 3600000 ms"));
        };
        let mut options = LeaseOptions { lease_ms: lease_ms as u64, ..LeaseOptions::default() };
        for at in (2..arguments.count()).step_by(2) {
            let names = &["refresh", "block", "ticket", "id"];
            match (keyword(arguments, at, names)?, integer(arguments, at + 1)?) {
                ("ticket", ticket) => options.ticket = Some(ticket),
                ("id", id) => options.request_id = Some(id),
                ("refresh", ms @ 0..) => options.refresh_ms = ms as u64,
                ("refresh", _) => {
                    return Err(CommandError::Other("ERR REFRESH must not be negative"));
                }
                (_, ms @ 0..=DURATION_MS_MAX) => options.block_ms = ms as u64,
                _ => return Err(CommandError::Other("ERR BLOCK must be 0 to 3600000 ms")),
            }
        }
        Ok(options)
    }
}

impl<'a> Invocation<'a> {
    #[inline]
    pub fn is_on_leases(&self) -> bool {
        self.has(LEASE)
    }

    /// Returns whether a consensus group must execute the command at most once, and in the order of writes.
    #[inline]
    pub(crate) fn needs_session(&self) -> bool {
        self.is_write() || self.is_on_leases() && !self.returns_values()
    }

    #[inline]
    pub fn may_await_fill(&self) -> bool {
        self.has(AWAITS_FILL)
    }

    /// Returns the key of a `GETLEASE` without `REFRESH` and `TICKET`.
    #[inline]
    pub(crate) fn as_plain_lease(&self) -> Option<&'a [u8]> {
        self.has(PLAIN_LEASE).then(|| self.arguments.get(1))?
    }
}

fn check_get(arguments: List<'_>) -> Result<Properties, CommandError> {
    LeaseOptions::parse(arguments).map(|it| {
        only_if(it.refresh_ms == 0 && it.ticket.is_none(), PLAIN_LEASE)
            | only_if(it.block_ms != 0, AWAITS_FILL)
    })
}

fn check_set(arguments: List<'_>) -> Result<Properties, CommandError> {
    match arguments.count() {
        3 => Ok(0),
        // The token takes the place of the key of `SET`.
        5 => keyword(arguments, 3, &["ex", "px", "exat", "pxat"])
            .and_then(|_| options::set(arguments.skip(1)))
            .map(|_| 0),
        _ => Err(CommandError::Syntax),
    }
}
