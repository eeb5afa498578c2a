//! `evenkeel auth`: manages users, roles and API keys through `EVENKEEL AUTH`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use evenkeel_gateway::security::credentials::key_id;
use evenkeel_runtime::block_on;
use evenkeel_wire::reply::Reply;
use serde_json::{Value, json};

pub(crate) use self::admin_key::write_admin_key;
use crate::arguments::{Target, keyspace_name};
use crate::failure::{Exit, Failure};
use crate::flag_values::{duration, path};
use crate::input::{self, SECONDS};
use crate::output::{Output, print_notice, show, write_out};

mod admin_key;
pub(crate) mod local_copy;
mod tables;

/// Maximum size of a file to import, in bytes.
const IMPORT_SIZE_MAX: u64 = 16 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Show the user, the roles and the grants of the credential in use.
    Whoami(AuthTarget),
    /// List, create, change or delete users.
    #[command(subcommand)]
    User(UserCommand),
    /// List, create, change or delete roles.
    #[command(subcommand)]
    Role(RoleCommand),
    /// List, create or revoke API keys.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Write all users, roles and hashed API keys to stdout as JSON.
    Export(Target),
    /// Load the output of `export` into a cluster.
    Import {
        /// File to read, or - for stdin.
        #[arg(value_parser = path())]
        file: PathBuf,
        /// Replace the cluster's users, roles and API keys if it has any.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: AuthTarget,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List the users with their roles.
    List(AuthTarget),
    /// Create a user, or replace its roles.
    Set {
        /// Name of the user: up to 64 letters, digits, `-`, `_`, `.`, `@`, `:` and `/`.
        name: String,
        /// A role of the user; may be repeated. The built-in roles are admin, read-write, read-only
        /// and monitor.
        #[arg(long = "role", value_name = "ROLE", value_delimiter = ',')]
        roles: Vec<String>,
        /// Keyspace in which the user's Redis clients start. If omitted, the user keeps its keyspace.
        #[arg(long, value_name = "NAME", value_parser = keyspace_name)]
        keyspace: Option<String>,
        /// Remove the user's keyspace, so that `listen.resp_keyspace` applies.
        #[arg(long, conflicts_with = "keyspace")]
        no_keyspace: bool,
        #[command(flatten)]
        target: AuthTarget,
    },
    /// Delete a user and revoke its API keys.
    Delete {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        target: AuthTarget,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// List the roles with their grants.
    List(AuthTarget),
    /// Create a role, or replace its grants.
    Set {
        /// Name of the role: up to 64 letters, digits, `-`, `_`, `.`, `@`, `:` and `/`.
        name: String,
        /// A grant such as `read,write:default:cart:`; may be repeated. The permissions are read,
        /// write, delete, scan, publish, subscribe, monitor and admin. The keyspace `*` stands for all.
        #[arg(long = "grant", value_name = "PERMISSIONS:KEYSPACE[:PREFIX]")]
        grants: Vec<String>,
        #[command(flatten)]
        target: AuthTarget,
    },
    /// Delete a role that no user has.
    Delete {
        /// Name of the role.
        name: String,
        #[command(flatten)]
        target: AuthTarget,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// List the API keys, without their secrets.
    List(AuthTarget),
    /// Create an API key and write it to stdout. It cannot be shown again.
    Create {
        /// Name of the user that the key belongs to.
        user: String,
        /// Expire the key after this many seconds, or after a duration such as 90d.
        #[arg(long, value_name = "SECONDS", value_parser = duration(SECONDS, u64::MAX))]
        ttl: Option<u64>,
        /// What the key is for.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        description: String,
        #[command(flatten)]
        target: AuthTarget,
    },
    /// Revoke an API key, which also ends its logins on open connections.
    Revoke {
        /// Id of the key, as shown by `list`.
        id: String,
        #[command(flatten)]
        target: AuthTarget,
    },
    /// Write a new key for `auth.admin_key_file` to a file. Needs no running node.
    NewAdmin {
        /// File to create, with mode 0600.
        #[arg(value_parser = path())]
        file: PathBuf,
    },
}

/// Options shared by the `auth` subcommands. A change waits for the other nodes, and so has a longer
/// timeout than a data command.
#[derive(Debug, Args)]
#[command(mut_arg("timeout_ms", |timeout| timeout.default_value("30000")))]
pub(crate) struct AuthTarget {
    #[command(flatten)]
    target: Target,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    output: Output,
}

/// Runs an `auth` subcommand.
pub(crate) fn run(command: &AuthCommand) -> Result<(), Failure> {
    match command {
        AuthCommand::Whoami(target) => target.report(&["WHOAMI"], tables::whoami),
        AuthCommand::User(UserCommand::List(target)) => {
            target.report(&["USER", "LIST"], |list| tables::users(tables::items(&list["users"])))
        }
        AuthCommand::User(UserCommand::Set { name, roles, keyspace, no_keyspace, target }) => {
            let keyspace = keyspace.as_deref().or(no_keyspace.then_some(""));
            let option = keyspace.map(|keyspace| format!("KEYSPACE={keyspace}"));
            let settings = roles.iter().chain(&option).map(String::as_str);
            let words = ["USER", "SET", name].into_iter().chain(settings);
            target.report(&Vec::from_iter(words), |user| tables::users(std::slice::from_ref(user)))
        }
        AuthCommand::User(UserCommand::Delete { name, target }) => {
            call(&target.target, &["USER", "DELETE", name])?;
            let text = format!("deleted the user `{name}` and revoked its keys\n");
            show(target.output, &json!({ "name": name }), &text)
        }
        AuthCommand::Role(RoleCommand::List(target)) => {
            target.report(&["ROLE", "LIST"], |list| tables::roles(tables::items(&list["roles"])))
        }
        AuthCommand::Role(RoleCommand::Set { name, grants, target }) => {
            let words = ["ROLE", "SET", name].into_iter().chain(grants.iter().map(String::as_str));
            target.report(&Vec::from_iter(words), |role| {
                for warning in tables::items(&role["warnings"]) {
                    print_notice(&format!("warning: {}", tables::text(warning)));
                }
                tables::roles(std::slice::from_ref(role))
            })
        }
        AuthCommand::Role(RoleCommand::Delete { name, target }) => {
            call(&target.target, &["ROLE", "DELETE", name])?;
            show(target.output, &json!({ "name": name }), &format!("deleted the role `{name}`\n"))
        }
        AuthCommand::Key(command) => run_key(command),
        AuthCommand::Export(target) => show(Output::Json, &call(target, &["EXPORT"])?, ""),
        AuthCommand::Import { file, force, target } => import(file, *force, target),
    }
}

fn run_key(command: &KeyCommand) -> Result<(), Failure> {
    match command {
        KeyCommand::List(target) => {
            target.report(&["KEY", "LIST"], |list| tables::keys(tables::items(&list["keys"])))
        }
        KeyCommand::Create { user, ttl, description, target } => {
            let ttl_ms = ttl.map(|seconds| seconds.saturating_mul(1000).to_string());
            let mut words = vec!["KEY", "CREATE", user, "DESCRIPTION", description];
            words.extend(ttl_ms.iter().flat_map(|ms| ["TTL-MS", ms]));
            let key = call(&target.target, &words)?;
            let id = tables::text(&key["id"]);
            print_notice(&format!("created the key {id} for `{user}`; it cannot be shown again"));
            show(target.output, &key, &format!("{}\n", tables::text(&key["secret"])))
        }
        KeyCommand::Revoke { id, target } => {
            // If this is a whole key, its secret is neither sent nor printed.
            let id = key_id(id.as_bytes()).unwrap_or(id);
            call(&target.target, &["KEY", "REVOKE", id])?;
            show(target.output, &json!({ "id": id }), &format!("revoked the key {id}\n"))
        }
        KeyCommand::NewAdmin { file } => {
            write_admin_key(file)?;
            write_out(format!("{}: new admin key\n", file.display()).as_bytes())
        }
    }
}

fn import(file: &Path, force: bool, target: &AuthTarget) -> Result<(), Failure> {
    let read = |input: &mut dyn Read| -> io::Result<Value> {
        Ok(serde_json::from_str(&input::read_text(input, IMPORT_SIZE_MAX)?)?)
    };
    let document = match input::is_standard_stream(file) {
        true => read(&mut io::stdin()),
        false => File::open(file).and_then(|mut file| read(&mut file)),
    };
    let document = document.map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read `{}`", file.display()))
            .because(&error)
            .hint("It must have the output of `evenkeel auth export`.")
    })?;
    let compact = document.to_string();
    let words = ["IMPORT", &compact].into_iter().chain(force.then_some("REPLACE"));
    call(&target.target, &Vec::from_iter(words))?;
    let [users, roles, keys] =
        ["users", "roles", "keys"].map(|it| document[it].as_object().map_or(0, |all| all.len()));
    let text = format!("imported {users} users, {roles} roles and {keys} keys\n");
    show(target.output, &json!({ "users": users, "roles": roles, "keys": keys }), &text)
}

impl AuthTarget {
    /// Sends a subcommand and prints its result.
    fn report(&self, words: &[&str], format: impl Fn(&Value) -> String) -> Result<(), Failure> {
        let result = call(&self.target, words)?;
        show(self.output, &result, &format(&result))
    }
}

/// Sends `EVENKEEL AUTH` with these arguments. Returns its result, which is null for `OK`.
fn call(target: &Target, words: &[&str]) -> Result<Value, Failure> {
    let words = ["EVENKEEL", "AUTH"].iter().chain(words);
    let arguments: Vec<&[u8]> = words.map(|word| word.as_bytes()).collect();
    let reply =
        block_on(async { target.client.connect(target.timeout()).await?.call(&arguments).await })?;
    let Reply::Bulk(json) = reply else { return Ok(Value::Null) };
    serde_json::from_slice(&json).map_err(|error| {
        Failure::new(Exit::Failed, "cannot parse the reply to EVENKEEL AUTH").because(&error)
    })
}
