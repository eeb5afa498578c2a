//! The admin key file, which has the first credential of a cluster.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use evenkeel_gateway::security::credentials::generate_key;

use crate::failure::{Exit, Failure};
use crate::input;

/// Writes a new key to a new file that only its owner can read.
pub(crate) fn write_admin_key(path: &Path) -> Result<(), Failure> {
    if input::is_standard_stream(path) {
        return Err(Failure::new(Exit::Usage, "an admin key is never written to stdout")
            .hint("Specify a file name."));
    }
    let write = || {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(format!("{}\n", generate_key()).as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error| {
        let message = format!("cannot create the admin key file `{}`", path.display());
        let failure = Failure::new(Exit::Usage, message).because(&error);
        match error.kind() {
            io::ErrorKind::AlreadyExists => {
                failure.hint("To replace the key, remove the file first.")
            }
            _ => failure,
        }
    })
}
