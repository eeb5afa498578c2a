//! `snapshot create --keep`: deletes old backups once a new one is complete.

use std::fs;
use std::path::Path;

use crate::failure::{Exit, Failure};
use crate::print_notice;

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
    fn only_the_oldest_timestamped_backups_are_deleted() {
        let directory =
            std::env::temp_dir().join(format!("evenkeel-retention-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let mut names =
            [1, 2, 3, 4].map(|day| format!("evenkeel-{}.backup", stamp(day * 86_400_000))).to_vec();
        names.push("evenkeel-before-upgrade.backup".to_owned());
        names.iter().for_each(|name| fs::write(directory.join(name), "").unwrap());
        delete_old(&directory, Path::new(&names[0]), 2).unwrap();
        let exists: Vec<bool> = names.iter().map(|name| directory.join(name).exists()).collect();
        fs::remove_dir_all(&directory).unwrap();
        assert_eq!(exists, [true, false, false, true, true]);
    }
}
