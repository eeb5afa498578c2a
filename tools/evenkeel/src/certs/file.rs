//! Reads and writes the files of certificates and private keys.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use zeroize::Zeroizing;

use crate::failure::{Exit, Failure};
use crate::input;

/// Maximum size of a PEM file, in bytes. The CA bundle of an operating system has about 220 KiB.
const FILE_SIZE_MAX: u64 = 4 << 20;

/// Reads a PEM file, which may be in UTF-8 or UTF-16.
pub(crate) fn read(path: &Path) -> io::Result<Zeroizing<String>> {
    input::read_text(input::open_regular(path)?, FILE_SIZE_MAX).map(Zeroizing::new)
}

/// Creates or replaces a file atomically, so that a running node never reads a part of it.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
    let write = || {
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    };
    write().map_err(|error: io::Error| {
        let _may_not_exist = fs::remove_file(&temporary);
        Failure::new(Exit::Usage, format!("cannot write `{}`", path.display())).because(&error)
    })
}
