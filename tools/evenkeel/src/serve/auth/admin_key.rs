//! Reads `auth.admin_key_file`, at the start and whenever it changes.

use std::io;
use std::path::Path;

use evenkeel_gateway::gateway::Gateway;
use evenkeel_gateway::security::credentials::KeyHash;
use evenkeel_runtime::sleep;
use tracing::{info, warn};

use super::{FILE_POLL_INTERVAL, read_file};
use crate::failure::{Exit, Failure};
use crate::serve::blocking::on_thread;

/// Reads the key for a node that starts.
pub(super) fn load(path: &Path) -> Result<KeyHash, Failure> {
    read(path).map_err(|error| {
        let name = path.display();
        Failure::new(Exit::Usage, format!("cannot use `{name}` (`auth.admin_key_file`)"))
            .because(&error)
            .hint("Create a key with `evenkeel auth key new-admin FILE`.")
    })
}

/// Gives the gateway the file's current key. A file that is missing or invalid has none.
pub(super) async fn watch(path: Option<&Path>, gateway: &Gateway) -> ! {
    let Some(path) = path else { std::future::pending().await };
    let file = path.display();
    let mut has_warned = false;
    loop {
        sleep(FILE_POLL_INTERVAL).await;
        let owned = path.to_owned();
        match on_thread(move || read(&owned)).await {
            Ok(key) => {
                has_warned = false;
                if gateway.set_admin_key(Some(key)) {
                    info!(target: "audit", event = "admin_key", %file, "loaded a new admin key");
                }
            }
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) =>
            {
                if gateway.set_admin_key(None) {
                    warn!(
                        target: "audit", event = "admin_key", %file, %error,
                        "no admin key is accepted until the file has a valid one"
                    );
                }
            }
            // A shortage of file descriptors, for example, must not lock the operator out.
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(%file, %error, "cannot read the admin key file; keeping the current key");
                }
            }
        }
    }
}

fn read(path: &Path) -> io::Result<KeyHash> {
    KeyHash::from_admin_key_file(&read_file(path)?)
        .map_err(|problem| io::Error::new(io::ErrorKind::InvalidData, problem))
}
