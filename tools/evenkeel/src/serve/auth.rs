//! Supplies the gateway with the credentials and the keys that verify tokens.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_gateway::gateway::Gateway;
use evenkeel_gateway::security::AuthOptions;
use evenkeel_node::node::Node;

use crate::config::Config;
use crate::failure::Failure;

mod admin_key;

/// How often the files with keys are read.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a file with keys, in bytes.
const FILE_SIZE_MAX: u64 = 1 << 20;

/// Reads the files that the `auth` section names. Changes nothing, so `config check` calls it too.
pub(super) fn options(config: &Config) -> Result<AuthOptions, Failure> {
    let mut options = AuthOptions::default();
    options.enabled = config.auth.enabled;
    options.admin_key = config.auth.admin_key_file.as_deref().map(admin_key::load).transpose()?;
    Ok(options)
}

/// Keeps the credentials current while the node runs.
pub(super) async fn run(config: &Config, _node: &Rc<Node>, gateway: &Gateway) -> Infallible {
    admin_key::watch(config.auth.admin_key_file.as_deref(), gateway).await
}

/// Reads a small regular file. A pipe could not be read a second time.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let invalid = |problem: &str| Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    if !path.metadata()?.is_file() {
        return invalid("it is not a regular file");
    }
    let mut bytes = Vec::new();
    if FILE_SIZE_MAX < File::open(path)?.take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes)? as u64 {
        return invalid("it is larger than 1 MiB");
    }
    Ok(bytes)
}
