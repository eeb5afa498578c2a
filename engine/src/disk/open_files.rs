//! The open files of a data directory. At a limit, the one that was used least recently is closed.
//!
//! **Invariant.** A file stays open from a write to its flush, because a new descriptor might not
//! report the write's error.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use super::Area;

#[derive(Default)]
pub(super) struct OpenFiles {
    files: BTreeMap<Area, OpenFile>,
    count_max: Option<usize>,
    use_count: u64,
}

struct OpenFile {
    /// Each operation in progress has a clone.
    file: Arc<File>,
    last_use: u64,
    is_unflushed: bool,
}

impl OpenFiles {
    pub(super) fn set_count_max(&mut self, count_max: usize) {
        self.count_max = Some(count_max);
    }

    pub(super) fn get(&mut self, area: Area) -> Option<Arc<File>> {
        let open = self.files.get_mut(&area)?;
        self.use_count += 1;
        open.last_use = self.use_count;
        Some(Arc::clone(&open.file))
    }

    /// Returns the area's file, which is another one if a second thread has opened it meanwhile.
    pub(super) fn insert(&mut self, area: Area, file: File) -> Arc<File> {
        let new = || OpenFile { file: Arc::new(file), last_use: 0, is_unflushed: false };
        self.files.entry(area).or_insert_with(new);
        self.get(area).expect("it was inserted")
    }

    pub(super) fn set_unflushed(&mut self, area: Area, is_unflushed: bool) {
        self.files.entry(area).and_modify(|open| open.is_unflushed = is_unflushed);
    }

    /// Closes idle files until another one fits.
    pub(super) fn make_room(&mut self) {
        while self.count_max.is_some_and(|count_max| count_max <= self.files.len()) {
            let idle = self.files.iter().filter(|(_, open)| open.is_idle());
            let Some((&area, _)) = idle.min_by_key(|(_, open)| open.last_use) else { return };
            self.files.remove(&area);
        }
    }

    pub(super) fn rename(&mut self, area: Area, to: Area) {
        if let Some(open) = self.files.remove(&area) {
            self.files.insert(to, open);
        }
    }

    pub(super) fn remove(&mut self, area: Area) {
        self.files.remove(&area);
    }
}

impl OpenFile {
    fn is_idle(&self) -> bool {
        !self.is_unflushed && Arc::strong_count(&self.file) == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_file_that_was_used_least_recently_is_closed() {
        let mut files = OpenFiles::default();
        let [unflushed, busy, used, unused] = [1, 2, 3, 4].map(Area::Segment);
        let mut open = |area| files.insert(area, tempfile::tempfile().unwrap());
        let [_, _in_progress, ..] = [unflushed, busy, used, unused].map(&mut open);
        files.set_unflushed(unflushed, true);
        files.get(used);

        let mut left_at = |count_max| {
            files.set_count_max(count_max);
            files.make_room();
            Vec::from_iter(files.files.keys().copied())
        };
        assert_eq!(left_at(4), [unflushed, busy, used]);
        assert_eq!(left_at(1), [unflushed, busy]);
    }
}
