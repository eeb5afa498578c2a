//! `evenkeel auth`: manages users, roles and API keys.

use std::path::PathBuf;

use clap::Subcommand;

pub(crate) use self::admin_key::write_admin_key;
use crate::failure::Failure;
use crate::write_out;

mod admin_key;

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Create, list or revoke API keys.
    #[command(subcommand)]
    Key(KeyCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Write a new key for `auth.admin_key_file` to a file. Needs no running node.
    NewAdmin {
        /// File to create, with mode 0600.
        #[arg(value_parser = crate::arguments::path())]
        file: PathBuf,
    },
}

/// Runs an `auth` subcommand.
pub(crate) fn run(command: &AuthCommand) -> Result<(), Failure> {
    let AuthCommand::Key(KeyCommand::NewAdmin { file }) = command;
    write_admin_key(file)?;
    write_out(format!("{}: new admin key\n", file.display()).as_bytes())
}
