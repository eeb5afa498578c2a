//! Root key rotation: rewraps the directory key in the superblock and writes nothing else.
//!
//! ```text
//!            copy A        copy B      opens with
//! before     old, gen 6    old, gen 7  old
//! 1st write  new, gen 8    old, gen 7  old, until the write completes; then new
//! 2nd write  new, gen 8    new, gen 9  new
//! ```
//!
//! Invariant: the second copy is written only after the first is durable. One copy is therefore
//! always intact, and the directory always opens with the old or the new key. After a successful
//! rotation, no copy opens with the old key. An interrupted rotation can be repeated with the same
//! two keys.

use super::Engine;
use super::disk_io::DiskIo;
use super::open::{areas, read_superblock, write_superblock};
use crate::bugs::{Bug, planted};
use crate::disk::{Area, Disk};
use crate::error::{AreaName, EngineError};
use crate::format::superblock::Superblock;
use crate::keys::{DirectoryKey, Encryption, RootKey};

impl Engine {
    /// Replaces the root key `old` of an encrypted directory with `new`, without rewriting data.
    /// After an interruption, either key may be the valid one; call this again to finish.
    ///
    /// # Errors
    /// `Empty`, `Format`, `Superblock`, `KeyUnexpected` (the directory is not encrypted),
    /// `KeyWrong` (neither key is valid), `Disk`.
    pub async fn rotate_key(
        disk: Box<dyn Disk>,
        old: &RootKey,
        new: &Encryption,
    ) -> Result<(), EngineError> {
        rotate(disk, old, new).await
    }
}

async fn rotate(disk: Box<dyn Disk>, old: &RootKey, new: &Encryption) -> Result<(), EngineError> {
    let mut disk_io = DiskIo::new(disk);
    let areas = areas(&mut disk_io)?;
    let Some(&(_, size)) = areas.iter().find(|(area, _)| *area == Area::Super) else {
        return Err(match areas.is_empty() {
            true => EngineError::Empty,
            false => EngineError::Superblock { area: AreaName(Area::Super) },
        });
    };
    let mut superblock = read_superblock(&mut disk_io, size, areas.len() > 1).await?;
    let key = unwrap(&superblock, old, &new.root)?;
    superblock.wrap = Some(new.root.wrap(&key, &superblock.identity, &new.seed));
    if planted(Bug::KeyRotationLosesOldWrap) {
        return write_both_at_once(&mut disk_io, &mut superblock).await;
    }
    write_superblock(&mut disk_io, &mut superblock).await?;
    write_superblock(&mut disk_io, &mut superblock).await
}

/// Unwraps the directory key with the old root key, or with the new one if the rotation is being
/// repeated.
fn unwrap(
    superblock: &Superblock,
    old: &RootKey,
    new: &RootKey,
) -> Result<DirectoryKey, EngineError> {
    let wrap = superblock.wrap.as_ref().ok_or(EngineError::KeyUnexpected)?;
    let identity = &superblock.identity;
    let key = old.unwrap(wrap, identity).or_else(|| new.unwrap(wrap, identity));
    key.ok_or(EngineError::KeyWrong { wanted: wrap.root, given: old.id() })
}

async fn write_both_at_once(
    disk_io: &mut DiskIo,
    superblock: &mut Superblock,
) -> Result<(), EngineError> {
    for _ in 0..2 {
        superblock.generation += 1;
        let offset = superblock.offset();
        let buffer = superblock.encode();
        disk_io.write(Area::Super, offset, buffer).await?;
    }
    disk_io.flush(Area::Super).await
}
