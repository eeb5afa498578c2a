//! Checker for the `FLUSHDB` workload. Clients append unique marks to keys while others run
//! `FLUSHDB`; the checker decides which marks a read may return.
//!
//! ```text
//! mark     sent ──── acked
//! flushdb                     began ──── done          later reads must not see the mark
//! flushdb  began ─────────────────────────────?        the mark may disappear at any time
//! ```
//!
//! Only `FLUSHDB` removes marks. All times are true virtual time in nanoseconds.

use std::collections::BTreeSet;

/// Records every mark and every `FLUSHDB` that was sent.
#[derive(Debug, Default)]
pub(crate) struct FlushChecker {
    marks: Vec<Mark>,
    flushes: Vec<Flush>,
}

#[derive(Debug)]
struct Mark {
    key: usize,
    sent_ns: u64,
    status: WriteStatus,
}

#[derive(Debug)]
struct Flush {
    began_ns: u64,
    status: WriteStatus,
}

/// The outcome of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteStatus {
    /// In flight or unknown: it may take effect at any time.
    Open,
    /// It had taken effect by this time.
    Done(u64),
    /// It never takes effect.
    Refused,
}

/// The constraints that the recorded `FLUSHDB`s put on a read that completes now.
#[derive(Debug, Clone, Copy)]
struct ReadBounds {
    asked_ns: u64,
    /// Marks that were applied before this time must be absent.
    gone_ns: u64,
    /// Marks sent after this time cannot have been removed.
    safe_ns: u64,
}

impl FlushChecker {
    /// Records that a mark is about to be sent, and returns its number.
    pub(crate) fn mark(&mut self, key: usize, now_ns: u64) -> usize {
        self.marks.push(Mark { key, sent_ns: now_ns, status: WriteStatus::Open });
        self.marks.len() - 1
    }

    /// Records the reply to a mark. A read may already have seen the mark.
    ///
    /// # Errors
    /// The write was refused, but a read has seen the mark.
    pub(crate) fn marked(&mut self, number: usize, status: WriteStatus) -> Result<(), String> {
        match (&mut self.marks[number].status, status) {
            (open @ WriteStatus::Open, _) => *open = status,
            (_, WriteStatus::Refused) => {
                return Err(format!("refused mark {number}, which a read has seen"));
            }
            _ => (),
        }
        Ok(())
    }

    /// Records that a `FLUSHDB` is about to be sent, and returns its number.
    pub(crate) fn flush(&mut self, now_ns: u64) -> usize {
        self.flushes.push(Flush { began_ns: now_ns, status: WriteStatus::Open });
        self.flushes.len() - 1
    }

    /// Records the reply to a `FLUSHDB`.
    pub(crate) fn flushed(&mut self, number: usize, status: WriteStatus) {
        self.flushes[number].status = status;
    }

    /// Checks the marks that a read found in a key, and records that they have been applied.
    ///
    /// # Errors
    /// A mark is unknown, duplicated, unexpectedly present or missing.
    pub(crate) fn check_marks(
        &mut self,
        key: usize,
        found: &[usize],
        asked_ns: u64,
        now_ns: u64,
    ) -> Result<(), String> {
        let bounds = self.bounds(asked_ns);
        let mut seen = BTreeSet::new();
        for &number in found {
            let mark = self.marks.get_mut(number).filter(|mark| mark.key == key);
            let mark =
                mark.ok_or_else(|| format!("has mark {number}, which was never written to it"))?;
            if !seen.insert(number) {
                return Err(format!("has mark {number} twice"));
            }
            if bounds.excludes(mark) {
                return Err(format!("has mark {number}, which was refused or precedes a FLUSHDB"));
            }
            if mark.status == WriteStatus::Open {
                mark.status = WriteStatus::Done(now_ns);
            }
        }
        let mut needed = self.marks_of(key).filter(|(_, mark)| bounds.needs(mark));
        match needed.find(|(number, _)| !seen.contains(number)) {
            Some((number, _)) => {
                Err(format!("lacks mark {number}, which no FLUSHDB can have removed"))
            }
            None => Ok(()),
        }
    }

    /// Checks the presence or absence of a key in a listing of all keys.
    ///
    /// # Errors
    /// The key is listed but cannot exist, or must exist but is not listed.
    pub(crate) fn check_listed(
        &self,
        key: usize,
        is_listed: bool,
        asked_ns: u64,
    ) -> Result<(), String> {
        let bounds = self.bounds(asked_ns);
        match is_listed {
            true if self.marks_of(key).all(|(_, mark)| bounds.excludes(mark)) => {
                Err("is listed but did not exist".to_owned())
            }
            false if self.marks_of(key).any(|(_, mark)| bounds.needs(mark)) => {
                Err("is not listed but existed throughout".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn marks_of(&self, key: usize) -> impl Iterator<Item = (usize, &Mark)> {
        self.marks.iter().enumerate().filter(move |(_, mark)| mark.key == key)
    }

    fn bounds(&self, asked_ns: u64) -> ReadBounds {
        let mut bounds = ReadBounds { asked_ns, gone_ns: 0, safe_ns: 0 };
        for flush in &self.flushes {
            match flush.status {
                WriteStatus::Open => bounds.safe_ns = u64::MAX,
                WriteStatus::Done(done_ns) => {
                    bounds.safe_ns = bounds.safe_ns.max(done_ns);
                    if done_ns < asked_ns {
                        bounds.gone_ns = bounds.gone_ns.max(flush.began_ns);
                    }
                }
                WriteStatus::Refused => (),
            }
        }
        bounds
    }
}

impl ReadBounds {
    fn excludes(self, mark: &Mark) -> bool {
        match mark.status {
            WriteStatus::Open => false,
            WriteStatus::Done(known_ns) => known_ns < self.gone_ns,
            WriteStatus::Refused => true,
        }
    }

    fn needs(self, mark: &Mark) -> bool {
        let was_there =
            matches!(mark.status, WriteStatus::Done(known_ns) if known_ns < self.asked_ns);
        was_there && self.safe_ns < mark.sent_ns
    }
}

#[cfg(test)]
mod tests;
