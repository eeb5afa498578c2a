//! Maps each command to a small number that indexes its metrics.

use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::table::{COMMANDS, CommandInfo, lookup};

use crate::commands::multi_master::Kind;

/// The name under which unknown commands are counted.
pub(crate) const UNKNOWN: &str = "unknown";

/// Returns the names of all commands and subcommands, indexed by number. The multi-master commands
/// come first, then those of the command table. The last entry is `UNKNOWN`.
pub(crate) fn names() -> Vec<&'static str> {
    let infos = || COMMANDS.iter().flat_map(|info| std::iter::once(info).chain(info.subcommands));
    let count = infos().map(|info| number_of(info) + 1).max().unwrap_or(0);
    let mut names = vec![UNKNOWN; count + 1];
    Kind::ALL.into_iter().for_each(|kind| names[kind as usize] = kind.name());
    infos().for_each(|info| names[number_of(info)] = info.name);
    names
}

/// Returns the number of the command in `arguments`, or `None` if the command is unknown. An
/// unknown subcommand gets the number of its parent.
pub(crate) fn number(arguments: &Arguments<'_>) -> Option<usize> {
    if let Some(kind) = Kind::of(arguments) {
        return Some(kind as usize);
    }
    let info = lookup(arguments.get(0)?)?;
    if info.subcommands.is_empty() {
        return Some(number_of(info));
    }
    let subcommand = arguments.get(1).and_then(|name| info.subcommand(name));
    Some(number_of(subcommand.unwrap_or(info)))
}

/// Returns the number of a command.
#[inline]
pub(crate) fn number_of(info: &CommandInfo) -> usize {
    Kind::ALL.len() + info.id as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_unique_number() {
        let names = names();
        let named: Vec<&&str> = names.iter().filter(|name| **name != UNKNOWN).collect();
        let count: usize = COMMANDS.iter().map(|info| 1 + info.subcommands.len()).sum();
        assert_eq!(named.len(), Kind::ALL.len() + count);
        assert_eq!(names.last(), Some(&UNKNOWN));
    }

    #[test]
    fn only_unknown_subcommands_count_under_their_parent() {
        let names = names();
        let name =
            |words: &[&[u8]]| number(&Arguments::from_slices(words)).map(|number| names[number]);
        assert_eq!(name(&[b"gEt", b"key"]), Some("get"));
        assert_eq!(name(&[b"CLIENT", b"setname", b"x"]), Some("client|setname"));
        assert_eq!(name(&[b"CLIENT", b"MAINT_NOTIFICATIONS"]), Some("client"));
        assert_eq!(name(&[b"vGet", b"key"]), Some("vget"));
        assert_eq!(name(&[b"EVENKEEL", b"REPAIR"]), Some("evenkeel|repair"));
        assert_eq!(name(&[b"LPUSH", b"a", b"b"]), None);
        assert_eq!(name(&[]), None);
    }
}
