//! Keys on which clients leave marks while others wipe all of them, and what a look at one may find.
//!
//! ```text
//! mark     sent ──── known
//! flush                       began ──── done          the mark must be gone for whoever looks from here on
//! flush    began ─────────────────────────────?        it may be gone, at any time
//! ```
//!
//! Nothing else takes a mark away. All times are true ones, in nanoseconds.

use std::collections::BTreeSet;

/// All marks that were ever sent, and all flushes.
#[derive(Debug, Default)]
pub struct Slates {
    marks: Vec<Mark>,
    flushes: Vec<Flush>,
}

#[derive(Debug)]
struct Mark {
    slate: usize,
    sent_ns: u64,
    fate: Fate,
}

#[derive(Debug)]
struct Flush {
    began_ns: u64,
    fate: Fate,
}

/// What has become of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is under way, or nobody knows: it may take effect at any moment.
    Open,
    /// It had taken effect by then.
    Done(u64),
    /// It never does.
    Refused,
}

/// What flushes mean for somebody who asked at one moment and is answered now.
#[derive(Debug, Clone, Copy)]
struct Look {
    asked_ns: u64,
    /// What was there before this is gone.
    gone_ns: u64,
    /// What was sent after this is out of their reach.
    safe_ns: u64,
}

impl Slates {
    /// A mark is about to leave. Returns its number.
    pub fn mark(&mut self, slate: usize, now_ns: u64) -> usize {
        self.marks.push(Mark { slate, sent_ns: now_ns, fate: Fate::Open });
        self.marks.len() - 1
    }

    /// Its writer was told. Somebody may have seen it before.
    ///
    /// # Errors
    /// Somebody has, and the writer was told that nothing was done.
    pub fn marked(&mut self, number: usize, fate: Fate) -> Result<(), String> {
        match (&mut self.marks[number].fate, fate) {
            (open @ Fate::Open, _) => *open = fate,
            (_, Fate::Refused) => return Err(format!("refuses mark {number}, which was seen")),
            _ => (),
        }
        Ok(())
    }

    /// A flush is about to leave. Returns its number.
    pub fn flush(&mut self, now_ns: u64) -> usize {
        self.flushes.push(Flush { began_ns: now_ns, fate: Fate::Open });
        self.flushes.len() - 1
    }

    /// Whoever asked for it was told.
    pub fn flushed(&mut self, number: usize, fate: Fate) {
        self.flushes[number].fate = fate;
    }

    /// Holds the marks that were found on a slate against what is known, and learns that they are there.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn check_marks(
        &mut self,
        slate: usize,
        found: &[usize],
        asked_ns: u64,
        now_ns: u64,
    ) -> Result<(), String> {
        let (look, mut seen) = (self.look(asked_ns), BTreeSet::new());
        for &number in found {
            let mark = self.marks.get_mut(number).filter(|mark| mark.slate == slate);
            let mark = mark.ok_or_else(|| format!("has mark {number}, which nobody left there"))?;
            if !seen.insert(number) {
                return Err(format!("has mark {number} twice"));
            }
            if look.excludes(mark) {
                return Err(format!(
                    "has mark {number}, which was refused, or there before a flush"
                ));
            }
            if mark.fate == Fate::Open {
                mark.fate = Fate::Done(now_ns);
            }
        }
        let mut needed = self.on(slate).filter(|(_, mark)| look.needs(mark));
        match needed.find(|(number, _)| !seen.contains(number)) {
            Some((number, _)) => Err(format!("lacks mark {number}, which no flush can have taken")),
            None => Ok(()),
        }
    }

    /// The same for whether a list of all keys has shown a slate.
    ///
    /// # Errors
    /// Why that is wrong.
    pub fn check_listed(&self, slate: usize, is_shown: bool, asked_ns: u64) -> Result<(), String> {
        let look = self.look(asked_ns);
        match is_shown {
            true if self.on(slate).all(|(_, mark)| look.excludes(mark)) => {
                Err("is listed, and was not there".to_owned())
            }
            false if self.on(slate).any(|(_, mark)| look.needs(mark)) => {
                Err("is not listed, and was there all the time".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn on(&self, slate: usize) -> impl Iterator<Item = (usize, &Mark)> {
        self.marks.iter().enumerate().filter(move |(_, mark)| mark.slate == slate)
    }

    fn look(&self, asked_ns: u64) -> Look {
        let mut look = Look { asked_ns, gone_ns: 0, safe_ns: 0 };
        for flush in &self.flushes {
            match flush.fate {
                Fate::Open => look.safe_ns = u64::MAX,
                Fate::Done(done_ns) => {
                    look.safe_ns = look.safe_ns.max(done_ns);
                    if done_ns < asked_ns {
                        look.gone_ns = look.gone_ns.max(flush.began_ns);
                    }
                }
                Fate::Refused => (),
            }
        }
        look
    }
}

impl Look {
    fn excludes(self, mark: &Mark) -> bool {
        match mark.fate {
            Fate::Open => false,
            Fate::Done(known_ns) => known_ns < self.gone_ns,
            Fate::Refused => true,
        }
    }

    fn needs(self, mark: &Mark) -> bool {
        let was_there = matches!(mark.fate, Fate::Done(known_ns) if known_ns < self.asked_ns);
        was_there && self.safe_ns < mark.sent_ns
    }
}

#[cfg(test)]
mod tests;
