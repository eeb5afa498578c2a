//! Deletes old backups, and the partial files of runs that were killed.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::failure::{Exit, Failure};
use crate::output::print_notice;

/// A partial file may be in use for this long after its last write, on a file system without locks.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// Deletes the unused partial files of backups in the directory of `path`. This precedes the new
/// backup, which may need their space.
pub(super) fn delete_partial(path: &Path) {
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((stem, suffix)) = name.rsplit_once(".part-") else { continue };
        if (is_timestamped(stem) || path.file_name().is_some_and(|it| it == stem))
            && suffix.len() == 16
            && suffix.bytes().all(|byte| byte.is_ascii_hexdigit())
            && is_abandoned(&entry) == Some(true)
            && fs::remove_file(entry.path()).is_ok()
        {
            print_notice(&format!("deleted the partial backup {name}"));
        }
    }
}

fn is_abandoned(entry: &fs::DirEntry) -> Option<bool> {
    let idle =
        entry.metadata().ok().filter(fs::Metadata::is_file)?.modified().ok()?.elapsed().ok()?;
    let locked = fs::File::open(entry.path()).ok()?.try_lock_shared();
    Some(IDLE_MAX < idle && !matches!(locked, Err(fs::TryLockError::WouldBlock)))
}

/// Deletes the timestamped backups in `directory`, except `newest` and the latest others, so that
/// `keep` remain. Files with other names are left alone.
pub(super) fn delete_old(directory: &Path, newest: &Path, keep: usize) -> Result<(), Failure> {
    let failure = |error: std::io::Error| {
        Failure::new(Exit::Failed, "the backup is complete, but old ones cannot be deleted")
            .because(&error)
    };
    let entries = fs::read_dir(directory).map_err(failure)?;
    let mut names: Vec<String> =
        entries.flatten().filter_map(|it| it.file_name().into_string().ok()).collect();
    // After a clock change, the new backup may not have the latest name.
    names.retain(|name| is_timestamped(name) && Path::new(name) != newest);
    names.sort_unstable();
    for name in names.iter().rev().skip(keep.saturating_sub(1)) {
        fs::remove_file(directory.join(name)).map_err(failure)?;
        print_notice(&format!("deleted the old backup {name}"));
    }
    Ok(())
}

fn is_timestamped(name: &str) -> bool {
    let shape: String = name.chars().map(|it| if it.is_ascii_digit() { '0' } else { it }).collect();
    shape
        == format!(
            "evenkeel-{}.backup",
            super::time::stamp(0).replace(|it: char| it.is_ascii_digit(), "0")
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::time::stamp;

    #[test]
    fn only_idle_and_unlocked_partial_files_are_deleted() {
        let temp = tempfile::tempdir().unwrap();
        let directory = temp.path();
        let paths = [("daily", 0), ("daily", 1), ("other", 2), ("daily", 3)]
            .map(|(stem, suffix)| directory.join(format!("{stem}.part-{suffix:016x}")));
        let files = paths.each_ref().map(|path| fs::File::create(path).unwrap());
        files[..3].iter().for_each(|file| file.set_modified(std::time::UNIX_EPOCH).unwrap());
        files[1].lock().unwrap();
        delete_partial(&directory.join("daily"));
        let exists = paths.map(|path| path.exists());
        assert_eq!(exists, [false, true, true, true]);
    }

    #[test]
    fn only_the_oldest_timestamped_backups_are_deleted() {
        let temp = tempfile::tempdir().unwrap();
        let directory = temp.path();
        let mut names =
            [1, 2, 3, 4].map(|day| format!("evenkeel-{}.backup", stamp(day * 86_400_000))).to_vec();
        names.push("evenkeel-before-upgrade.backup".to_owned());
        names.iter().for_each(|name| fs::write(directory.join(name), "").unwrap());
        delete_old(directory, Path::new(&names[0]), 2).unwrap();
        let exists: Vec<bool> = names.iter().map(|name| directory.join(name).exists()).collect();
        assert_eq!(exists, [true, false, false, true, true]);
    }
}
