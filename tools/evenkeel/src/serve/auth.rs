//! Supplies the gateway with the credentials and the keys that verify tokens.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_engine::disk::holds_log;
use evenkeel_gateway::gateway::Gateway;
use evenkeel_gateway::security::AuthOptions;
use evenkeel_runtime::{Either, either, sleep};
use tracing::{error, warn};

use super::blocking::on_thread;
use crate::auth::local_copy::LocalCopy;
use crate::config::Config;
use crate::failure::{Exit, Failure};
use crate::input;

mod admin_key;
mod jwks;
mod token_keys;

/// How often the files with keys are read.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a file with keys, in bytes.
const FILE_SIZE_MAX: u64 = 1 << 20;

const NO_CREDENTIAL: &str = "`auth.enabled` is true, but nobody can log in: there is no admin key, \
                             no API key and no key for tokens";
const CREATE_ADMIN_KEY: &str =
    "Create a key with `evenkeel auth key new-admin FILE`, and set `auth.admin_key_file`.";

/// Reads the files that the `auth` section names. Changes nothing, so `config check` calls it too.
pub(super) fn options(config: &Config) -> Result<AuthOptions, Failure> {
    // Any other node may get API keys from its log or from its peers.
    if needs_api_keys(config)
        && config.cluster.node_count() == Some(1)
        && !holds_log(&config.node.dir)
    {
        return Err(Failure::new(Exit::Usage, NO_CREDENTIAL).hint(CREATE_ADMIN_KEY));
    }
    let mut options = AuthOptions::default();
    options.enabled = config.auth.enabled;
    options.admin_key = config.auth.admin_key_file.as_deref().map(admin_key::load).transpose()?;
    options.tokens = token_keys::options(&config.auth.jwt)?;
    Ok(options)
}

/// Warns of files through which every user of the machine could log in.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let Config { auth, tls, .. } = config;
    let files = [
        ("auth.admin_key_file", &auth.admin_key_file, true),
        ("auth.jwt.keys_file", &auth.jwt.keys_file, true),
        ("auth.jwt.jwks_ca_file", &auth.jwt.jwks_ca_file, false),
        ("tls.ca_file", &tls.ca_file, false),
    ];
    let has_secret = |bytes: Vec<u8>| {
        let text = String::from_utf8_lossy(&bytes);
        text.contains("\"oct\"")
            || !["sha256:", "-----BEGIN", "\"keys\""].iter().any(|it| text.contains(it))
    };
    let warnings = files.into_iter().filter_map(|(key, path, may_be_secret)| {
        let path = path.as_ref()?;
        let access = match path.metadata().ok()?.mode() {
            mode if mode & 0o002 != 0 => "write",
            mode if mode & 0o004 != 0 && may_be_secret && read_file(path).is_ok_and(has_secret) => {
                "read"
            }
            _ => return None,
        };
        let path = path.display();
        Some(format!("other users can {access} `{path}` (`{key}`); run `chmod o-rw {path}`"))
    });
    warnings.collect()
}

/// Keeps the credentials current while the node runs.
pub(super) async fn run(config: &Config, gateway: &Gateway) -> ! {
    let admin_key = admin_key::watch(config.auth.admin_key_file.as_deref(), gateway);
    let keys = either(admin_key, token_keys::watch(&config.auth.jwt, gateway));
    let accounts = either(follow_accounts(config, gateway), report_lockout(config, gateway));
    match either(accounts, keys).await {
        Either::Left(Either::Left(never) | Either::Right(never))
        | Either::Right(Either::Left(never) | Either::Right(never)) => never,
    }
}

/// Follows the users, roles and API keys, and keeps a copy for a restart without a quorum. A node
/// does so even with authentication off, so that its copy is current when that changes.
async fn follow_accounts(config: &Config, gateway: &Gateway) -> ! {
    let copy = match LocalCopy::of(config) {
        Ok(copy) => Arc::new(copy),
        Err(failure) => {
            warn!("cannot keep a copy of the users, roles and API keys: {failure}");
            gateway.follow_accounts(async |_| true).await
        }
    };
    let file = copy.path().display().to_string();
    // This blocks, so that the first client finds the copy loaded.
    let restored = copy
        .load()
        .map_err(|error| error.to_string())
        .and_then(|saved| saved.map_or(Ok(()), |saved| gateway.restore_accounts(&saved)));
    if let Err(reason) = restored {
        warn!(file, reason, "ignoring this node's copy of the users, roles and API keys");
    }
    let mut has_failed = false;
    let save = async |state: Vec<u8>| {
        let copy = Arc::clone(&copy);
        let result = on_thread(move || copy.save(&state)).await;
        if let (Err(error), false) = (&result, has_failed) {
            warn!(file, %error, "cannot save this node's copy of the users, roles and API keys");
        }
        has_failed = result.is_err();
        result.is_ok()
    };
    gateway.follow_accounts(save).await
}

/// Logs an error when the node finds that no credential can work.
async fn report_lockout(config: &Config, gateway: &Gateway) -> ! {
    if needs_api_keys(config) {
        while gateway.api_key_count() != Some(0) {
            sleep(FILE_POLL_INTERVAL).await;
        }
        error!("{NO_CREDENTIAL}. {CREATE_ADMIN_KEY}");
    }
    std::future::pending().await
}

/// Returns whether clients must authenticate, and can do so only with stored API keys.
fn needs_api_keys(config: &Config) -> bool {
    let auth = &config.auth;
    auth.enabled && auth.admin_key_file.is_none() && !auth.jwt.has_keys()
}

/// Reads a small regular text file as UTF-8. A pipe could not be read a second time.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = input::read_bytes(input::open_regular(path)?, FILE_SIZE_MAX)?;
    // Replacing invalid bytes would weaken a secret, so they are left for the caller to refuse.
    let text = input::decode(&bytes);
    Ok(if text.contains(char::REPLACEMENT_CHARACTER) { bytes.to_vec() } else { text.into_bytes() })
}
