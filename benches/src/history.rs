//! Checks one client's acknowledged writes against later reads.
//!
//! Each client writes only its own keys, so their valid contents are known exactly: all
//! acknowledged writes, plus any of the writes with unknown outcome.

use std::collections::BTreeSet;

/// The write history of one client.
#[derive(Debug, Default)]
pub(crate) struct History {
    counter: Counter,
    register: Register,
    /// For each write-once key, whether its write was acknowledged.
    once: Vec<bool>,
    /// One line for each consistency violation found.
    pub violations: Vec<String>,
}

/// A key that is only incremented.
#[derive(Debug, Default)]
struct Counter {
    acknowledged: u64,
    unknown: u64,
    /// Number of increments with unknown outcome that were observed to be applied.
    observed: u64,
}

/// A key that is set to 1, 2, 3, and so on.
#[derive(Debug, Default)]
struct Register {
    last: u64,
    acknowledged: u64,
    /// Writes with unknown outcome. Each may still take effect at any time.
    unknown: BTreeSet<u64>,
}

impl History {
    /// Returns the number of acknowledged writes and of writes with unknown outcome.
    pub(crate) fn writes(&self) -> (u64, u64) {
        let once = self.once.iter().filter(|acknowledged| **acknowledged).count() as u64;
        let once_unknown = self.once.len() as u64 - once;
        let register_unknown = self.register.unknown.len() as u64;
        let register = self.register.last - register_unknown;
        (
            self.counter.acknowledged + register + once,
            self.counter.unknown + register_unknown + once_unknown,
        )
    }

    /// Records an increment and its result, or `None` if the outcome is unknown.
    pub(crate) fn incremented(&mut self, value: Option<i64>) {
        let Some(value) = value else {
            self.counter.unknown += 1;
            return;
        };
        self.counter.acknowledged += 1;
        self.check_counter("an increment", value);
    }

    /// Records a read of the counter.
    pub(crate) fn counter_read(&mut self, value: i64) {
        self.check_counter("a read", value);
    }

    fn check_counter(&mut self, what: &str, value: i64) {
        let Counter { acknowledged, unknown, observed } = &mut self.counter;
        let least = *acknowledged + *observed;
        let most = *acknowledged + *unknown;
        match u64::try_from(value) {
            Ok(value) if value < least => self.violations.push(format!(
                "lost: {what} saw {value}, after {acknowledged} acknowledged increments and \
                 {observed} others that were seen"
            )),
            Ok(value) if most < value => self.violations.push(format!(
                "applied twice: {what} saw {value}, after {acknowledged} acknowledged increments and \
                 {unknown} with unknown outcome"
            )),
            Ok(value) => *observed = value - *acknowledged,
            Err(_) => self.violations.push(format!("{what} of a counter saw {value}")),
        }
    }

    /// Returns the next value to write to the register.
    pub(crate) fn next_register(&mut self) -> u64 {
        self.register.last += 1;
        self.register.last
    }

    pub(crate) fn register_set(&mut self, value: u64, acknowledged: bool) {
        if acknowledged {
            self.register.acknowledged = value;
        } else {
            self.register.unknown.insert(value);
        }
    }

    /// Records a read of the register. A missing key reads as 0.
    pub(crate) fn register_read(&mut self, value: u64) {
        let Register { acknowledged, unknown, .. } = &self.register;
        if value != *acknowledged && !unknown.contains(&value) {
            self.violations.push(format!(
                "stale: a read saw {value}, after {acknowledged} was acknowledged; writes with \
                 unknown outcome: {unknown:?}"
            ));
        }
    }

    /// Returns the number of the next write-once key.
    pub(crate) fn next_once(&self) -> u64 {
        self.once.len() as u64
    }

    pub(crate) fn once_set(&mut self, acknowledged: bool) {
        self.once.push(acknowledged);
    }

    /// Records a read of a write-once key: `None` if it is missing, and otherwise whether it has
    /// the expected value.
    pub(crate) fn once_read(&mut self, number: u64, holds: Option<bool>) {
        let acknowledged = self.once[usize::try_from(number).expect("the number indexes a Vec")];
        match holds {
            Some(true) => (),
            None if !acknowledged => (),
            None => self
                .violations
                .push(format!("lost: write {number} was acknowledged, its key is missing")),
            Some(false) => self
                .violations
                .push(format!("wrong: the key of write {number} holds another value")),
        }
    }
}

#[cfg(test)]
mod tests;
