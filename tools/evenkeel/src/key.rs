//! `evenkeel key`: creates, identifies and rotates the root keys for encryption at rest.
//!
//! No command prints a key or accepts one as an argument, where other processes could see it.

use std::path::Path;

use evenkeel_engine::disk::{DirectoryState, directory_state, open_disk};
use evenkeel_engine::inspect::superblocks;
use evenkeel_engine::keys::KeyId;
use evenkeel_engine::{Engine, EngineError};
use evenkeel_node::config::SaveFile;
use evenkeel_runtime::block_on;

use crate::arguments::KeyCommand;
use crate::config::members::further_dirs_with_logs;
use crate::failure::{Exit, Failure};
use crate::key_file::{self, encryption, random_bytes};
use crate::output::write_out;
use crate::serve;

/// Runs a `key` subcommand.
pub(crate) fn run(command: &KeyCommand) -> Result<(), Failure> {
    match command {
        KeyCommand::New { file } => {
            let key = key_file::create(file, &random_bytes())?;
            write_out(format!("{}: root key {}\n", file.display(), key.id()).as_bytes())
        }
        KeyCommand::Show { path } => show(path),
        KeyCommand::Rotate { dir, old, new } => rotate_all(dir, old, new),
    }
}

/// Prints the ID of the root key in a key file, or of the key that encrypts a data directory.
fn show(path: &Path) -> Result<(), Failure> {
    if !path.is_dir() {
        let key = key_file::read(path)?;
        return write_out(format!("{}: root key {}\n", path.display(), key.id()).as_bytes());
    }
    let to_failure = |error: &EngineError| {
        Failure::new(Exit::Usage, format!("cannot read `{}`", path.display())).because(error)
    };
    let mut keys: Vec<(u64, Option<KeyId>)> = superblocks(path)
        .map_err(|error| to_failure(&error))?
        .into_iter()
        .flatten()
        .map(|superblock| (superblock.generation, superblock.key))
        .collect();
    keys.sort_unstable_by_key(|(generation, _)| std::cmp::Reverse(*generation));
    let dir = path.display();
    let text = match keys[..] {
        [] => {
            let message = format!("no copy of the superblock in `{dir}` can be read");
            return Err(Failure::new(Exit::Internal, message));
        }
        [(_, None), ..] => format!("{dir}: not encrypted\n"),
        [(_, Some(new)), (_, Some(old))] if new != old => format!(
            "{dir}: encrypted with root key {new}\n\
             A key rotation was interrupted: one superblock copy still uses root key {old}. Run it again.\n"
        ),
        [(_, Some(key)), ..] => format!("{dir}: encrypted with root key {key}\n"),
    };
    write_out(text.as_bytes())
}

/// Rotates the first member last, so that the command can be repeated until `key show` reports the new key.
fn rotate_all(dir: &Path, old: &Path, new: &Path) -> Result<(), Failure> {
    for member_dir in further_dirs_with_logs(dir) {
        rotate(&member_dir, old, new)?;
    }
    rotate(dir, old, new)?;

    let text = format!(
        "{}: now encrypted with root key {}; root key {} is no longer valid\n\
         Before starting the node, set `storage.encryption_key_file` to `{}`.\n",
        dir.display(),
        key_file::read(new)?.id(),
        key_file::read(old)?.id(),
        new.display()
    );
    write_out(text.as_bytes())
}

/// Changes the root key of a data directory from the key in `old` to the key in `new`.
fn rotate(dir: &Path, old: &Path, new: &Path) -> Result<(), Failure> {
    let old_key = key_file::read(old)?;
    let new_key = encryption(new)?;
    if old_key.id() == new_key.root.id() {
        let message = format!("`{}` and `{}` hold the same key", old.display(), new.display());
        return Err(Failure::new(Exit::Usage, message)
            .hint("Create a new key with `evenkeel key new FILE`."));
    }
    let to_failure = |error: &EngineError| {
        let exit = match error {
            EngineError::Locked { .. } => Exit::Unavailable,
            EngineError::KeyWrong { .. } | EngineError::KeyUnexpected | EngineError::Empty => {
                Exit::Usage
            }
            _ => Exit::Internal,
        };
        let message = format!("cannot rotate the key of `{}`", dir.display());
        let hint = match error {
            EngineError::Locked { .. } => "Stop the node first; rotation takes less than a second.",
            EngineError::KeyWrong { .. } => "Pass the current root key as `--old`.",
            EngineError::KeyUnexpected => "There is no key to rotate.",
            EngineError::Empty => "With `evenkeel up`, a node's data is in DIR/node-N/data.",
            _ => "Keep both keys and retry: either may be needed until a rotation succeeds.",
        };
        Failure::new(exit, message).because(error).hint(hint)
    };
    match directory_state(dir, &[]).map_err(|error| to_failure(&error))? {
        DirectoryState::Evenkeel => (),
        DirectoryState::Empty | DirectoryState::Foreign => {
            return Err(to_failure(&EngineError::Empty));
        }
    }
    let disk = open_disk(dir).map_err(|error| to_failure(&error))?;
    let rotated = block_on(Engine::rotate_key(disk, &old_key, &new_key));
    rotated.map_err(|error| to_failure(&error))?;
    // The disk tier has its own data key, which the old root key can decrypt.
    block_on(serve::discard_cache(dir))?;
    // So has the save file.
    serve::SavedKeys::of(dir).remove().map_err(|error| {
        Failure::new(Exit::Internal, "cannot remove the file `saved-keys`").because(&error)
    })?;
    crate::auth::local_copy::rotate_key(dir, old, new)
}

#[cfg(test)]
mod tests;
