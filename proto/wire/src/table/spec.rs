//! Describes a command independently of the command table, whose types cannot be extended.

use core::iter::StepBy;
use core::ops::Range;

use super::permissions::KeyPermissions;
use super::{CommandInfo, Group, KeyPositions};
use crate::arguments::List;
use crate::number::parse_integer;

/// What `COMMAND` reports about a command or a subcommand. The fields are those of `CommandInfo`.
#[derive(Debug, Clone, Copy)]
pub struct Spec {
    /// The name in lower case, as in `get` or `client|id`.
    pub name: &'static str,
    /// Number of arguments, including the names. A negative value `-n` means at least `n`.
    pub arity: i8,
    /// A bit set of the `FLAG_*` constants.
    pub flags: u16,
    /// The positions of the key arguments.
    pub keys: KeyPositions,
    /// The index of an argument that gives the number of keys after it.
    pub key_count_index: Option<u8>,
    /// The distance between those keys.
    pub key_count_step: u8,
    /// The keys are the first half of the arguments after the option `STREAMS`.
    pub has_stream_keys: bool,
    /// The group in `COMMAND DOCS`, such as `bitmap`. It also gives an ACL category.
    pub group: &'static str,
    /// The Redis version that introduced the command.
    pub since: &'static str,
    /// A one-line description.
    pub summary: &'static str,
    /// The permissions for each key of a data command. The last one applies to all further keys.
    pub permissions: &'static [KeyPermissions],
    /// An option that names one more key, such as `STORE`.
    pub key_option: Option<(&'static str, FindKey)>,
}

/// Finds the key of an option in the arguments after the command's name.
type FindKey = fn(List<'_>) -> Option<&[u8]>;

impl Spec {
    /// Describes a server command without keys.
    pub const fn new(name: &'static str, arity: i8, flags: u16, summary: &'static str) -> Spec {
        let keys = KeyPositions { first: 0, last: 0, step: 0 };
        Spec {
            name,
            arity,
            flags,
            keys,
            has_stream_keys: false,
            key_count_index: None,
            key_count_step: 1,
            group: "server",
            since: "7.2.0",
            summary,
            permissions: &[],
            key_option: None,
        }
    }

    /// Sets the group, and the Redis version that introduced the command.
    #[must_use]
    pub const fn in_group(self, group: &'static str, since: &'static str) -> Spec {
        Spec { group, since, ..self }
    }

    /// Makes the arguments from `first` to `last` keys. A negative index counts from the end.
    #[must_use]
    pub const fn with_keys(self, first: u8, last: i8) -> Spec {
        Spec { keys: KeyPositions { first, last, step: if first == 0 { 0 } else { 1 } }, ..self }
    }

    /// Makes an argument the number of keys that follow it.
    #[must_use]
    pub const fn with_key_count(self, index: u8) -> Spec {
        Spec { key_count_index: Some(index), ..self }
    }

    /// Finds the keys as in `XREAD`.
    #[must_use]
    pub const fn with_stream_keys(self) -> Spec {
        Spec { has_stream_keys: true, ..self.with_keys(0, 0) }
    }

    /// Returns true if the command can have keys.
    pub const fn has_keys(&self) -> bool {
        self.keys.first != 0 || self.key_count_index.is_some() || self.has_stream_keys
    }

    /// Returns true if all of `flags` are set.
    pub const fn has(&self, flags: u16) -> bool {
        self.flags & flags == flags
    }

    /// Returns true if the arity allows `count` arguments, including the names.
    pub const fn takes(&self, count: usize) -> bool {
        super::allows(self.arity, count)
    }

    /// Returns the keys among the arguments in `command`, whose name is at index 0.
    #[inline]
    pub fn keys_of<'a>(&self, command: List<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let KeyPositions { first, last, step } = self.keys;
        let end = match last {
            _ if first == 0 => 0,
            0.. => usize::from(last.unsigned_abs()) + 1,
            ..0 => (command.count() + 1).saturating_sub(last.unsigned_abs().into()),
        };
        let mut next = usize::from(first);
        let step = usize::from(step.max(1));
        let (mut listed, mut optional) = if self.has_movable_keys() {
            self.movable_keys(command)
        } else {
            ((0..0).step_by(1), None)
        };
        core::iter::from_fn(move || {
            if next < end {
                next += step;
                return command.get(next - step);
            }
            listed.next().map_or_else(|| optional.take(), |index| command.get(index))
        })
    }

    /// Returns whether the positions of some keys depend on the arguments.
    #[inline]
    pub const fn has_movable_keys(&self) -> bool {
        self.key_count_index.is_some() || self.has_stream_keys || self.key_option.is_some()
    }

    /// Returns the positions of the counted keys or streams, and the key of the option.
    fn movable_keys<'a>(&self, command: List<'a>) -> (StepBy<Range<usize>>, Option<&'a [u8]>) {
        let step = usize::from(self.key_count_step.max(1));
        let counted = self.key_count_index.map(usize::from).and_then(|index| {
            let count =
                usize::try_from(parse_integer(command.get(index)?)?).ok()?.checked_mul(step)?;
            (count < command.count() - index).then_some((index + 1, count))
        });
        let found = counted.or_else(|| self.has_stream_keys.then(|| stream_keys(command))?);
        let optional = self.key_option.and_then(|(_, find)| find(command.skip(1)));
        (found.map_or(0..0, |(first, count)| first..first + count).step_by(step), optional)
    }

    /// Returns the name of the command that this is a subcommand of.
    pub fn parent(&self) -> Option<&'static str> {
        self.name.rsplit_once('|').map(|(parent, _)| parent)
    }
}

impl From<&CommandInfo> for Spec {
    fn from(
        &CommandInfo { name, arity, flags, keys, group, since, summary, .. }: &CommandInfo,
    ) -> Spec {
        let group = match group {
            Group::String => "string",
            Group::Generic => "generic",
            Group::Transactions => "transactions",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Cluster => "cluster",
        };
        Spec { keys, group, since, ..Spec::new(name, arity, flags, summary) }
    }
}

/// Returns the index of the first key and the number of keys. A group may have the name of an option.
fn stream_keys(command: List<'_>) -> Option<(usize, usize)> {
    let mut at = 1;
    loop {
        at += match command.get(at)? {
            name if name.eq_ignore_ascii_case(b"streams") => {
                return Some((at + 1, (command.count() - at - 1) / 2));
            }
            name if name.eq_ignore_ascii_case(b"group") => 3,
            name if name.eq_ignore_ascii_case(b"noack") => 1,
            _ => 2,
        };
    }
}
