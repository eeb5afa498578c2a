//! Changes the state of a connection in the middle of a pipeline, uses that state, and changes it back. The commands
//! around such a *detour* must not be affected, so the model never sees it.
//!
//! A decision log has a detour as one command, `DETOUR KIND KEY`, so that shrinking cannot leave half of one.

use evenkeel_model::Command;

use super::PREFIX;
use super::keyspace::Keyspace;
use crate::random::Random;
use crate::scenarios::plan::Replication;
use crate::workloads::keyspaces::words;

const WORD: &[u8] = b"DETOUR";
/// One draw of a theme in this many follows a detour.
const DRAWS_PER_DETOUR: u64 = 5;
/// The keyspace `cache`, in which no workload of the model has a key.
const OTHER_KEYSPACE: u8 = 1;

/// Returns a detour that uses one of the keys of the next commands, or usually none.
pub(super) fn draw(keyspace: Keyspace, next: &[Command], random: &mut Random) -> Option<Command> {
    if random.below(DRAWS_PER_DETOUR) != 0 {
        return None;
    }

    let key = next.iter().flatten().find(|word| word.starts_with(PREFIX.as_bytes()))?;
    let weaker_read = match keyspace.mode {
        Replication::MultiMaster => "level",
        _ => "replica",
    };
    let kind = *random.pick(&["keyspace", "protocol", weaker_read, weaker_read]);
    Some(vec![WORD.to_vec(), kind.into(), key.clone()])
}

pub(super) fn is_detour(command: &Command) -> bool {
    command[0] == WORD
}

/// Returns the commands to send, each with whether the model checks it.
pub(super) fn expand(
    commands: &[Command],
    keyspace: Keyspace,
    reads_replicas: bool,
) -> Vec<(Command, bool)> {
    let mut expanded = Vec::new();
    for command in commands {
        let (true, [_, kind, key]) = (is_detour(command), &command[..]) else {
            expanded.push((command.clone(), true));
            continue;
        };

        let (enter, name, leave) = match &kind[..] {
            b"keyspace" => {
                (format!("SELECT {OTHER_KEYSPACE}"), "DEL", format!("SELECT {}", keyspace.number))
            }
            b"protocol" => ("HELLO 3".to_owned(), "TYPE", "HELLO 2".to_owned()),
            b"level" => ("CONSISTENCY one".to_owned(), "TYPE", "CONSISTENCY quorum".to_owned()),
            _ if reads_replicas => ("READWRITE".to_owned(), "TYPE", "READONLY".to_owned()),
            _ => ("READONLY".to_owned(), "TYPE", "READWRITE".to_owned()),
        };
        let detour = [words(&enter), vec![name.into(), key.clone()], words(&leave)];
        expanded.extend(detour.map(|command| (command, false)));
    }
    expanded
}
