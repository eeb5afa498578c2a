//! Checks that transactions are strictly serializable. Each write increments a version in its key's
//! value, so the order on every key is known and no search is needed.

use std::collections::BTreeSet;

use crate::reports::text::seconds;

/// The answered transactions. Those with an unknown outcome only leave gaps in the versions.
#[derive(Debug, Default)]
pub(crate) struct Transactions(Vec<Transaction>);

#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) sent_ns: u64,
    pub(crate) answered_ns: u64,
    /// At most one for each key.
    pub(crate) accesses: Vec<Access>,
}

/// The derived order is the order in which the accesses to a key must have happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Access {
    pub(crate) key: u64,
    pub(crate) version: u64,
    /// Otherwise the transaction wrote this version.
    pub(crate) is_read: bool,
}

impl Transactions {
    pub(crate) fn add(&mut self, transaction: Transaction) {
        self.0.push(transaction);
    }

    /// Keeps removing a transaction that no other must precede. If there is none, there is a cycle.
    pub(crate) fn check(&self, name: fn(u64) -> String) -> Result<(), String> {
        let all = || self.0.iter().zip(0_usize..);
        let mut by_start = BTreeSet::from_iter(all().map(|(it, index)| (it.sent_ns, index)));
        let mut by_end = BTreeSet::from_iter(all().map(|(it, index)| (it.answered_ns, index)));
        let mut accesses = BTreeSet::from_iter(
            all().flat_map(|(it, index)| it.accesses.iter().map(move |it| (*it, index))),
        );
        let mut neighbors = accesses.iter().zip(accesses.iter().skip(1));
        if let Some(((twice, one), (_, other))) =
            neighbors.find(|(one, next)| one.0 == next.0 && !one.0.is_read)
        {
            let [one, other] = [one, other].map(|it| seconds(self.0[*it].sent_ns));
            return Err(format!(
                "the transactions of {one} and {other} both made write number {} to {}",
                twice.version,
                name(twice.key)
            ));
        }
        while let Some(&(first_end_ns, first)) = by_end.first() {
            let is_first = |it: &Access| {
                accesses.range(..(*it, 0)).next_back().is_none_or(|(other, _)| other.key != it.key)
            };
            let started = by_start
                .range(..=(first_end_ns, usize::MAX))
                .map(|(_, index)| (&self.0[*index], *index));
            let Some((next, index)) =
                started.clone().find(|(it, _)| it.accesses.iter().all(is_first))
            else {
                return Err(self.describe_cycle(first, &accesses, name));
            };
            by_start.remove(&(next.sent_ns, index));
            by_end.remove(&(next.answered_ns, index));
            for access in &next.accesses {
                accesses.remove(&(*access, index));
            }
        }
        Ok(())
    }

    /// Follows predecessors from `first`, which ended first, until one repeats. Each has one.
    fn describe_cycle(
        &self,
        first: usize,
        accesses: &BTreeSet<(Access, usize)>,
        name: fn(u64) -> String,
    ) -> String {
        let mut path = Vec::<(usize, String)>::new();
        let mut index = first;
        while path.iter().all(|(visited, _)| *visited != index) {
            let transaction = &self.0[index];
            let on_key = transaction.accesses.iter().find_map(|it| {
                accesses.range((Access { version: 0, is_read: false, ..*it }, 0)..(*it, 0)).next()
            });
            let (earlier, reason) =
                match on_key.filter(|_| transaction.sent_ns <= self.0[first].answered_ns) {
                    Some((access, earlier)) => (*earlier, format!("on {}", name(access.key))),
                    None => (first, "in real time".to_owned()),
                };
            let [own, other] = [index, earlier].map(|it| seconds(self.0[it].sent_ns));
            path.push((index, format!("that of {own} follows that of {other} {reason}")));
            index = earlier;
        }
        let cycle = path.into_iter().skip_while(|(visited, _)| *visited != index).map(|it| it.1);
        format!("some transactions have no serial order: {}", Vec::from_iter(cycle).join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `09 wa1 rb0` lasts from 0 to 9, writes version 1 of `a` and reads version 0 of `b`.
    fn is_serializable(history: &str) -> bool {
        let mut all = Transactions::default();
        for text in history.split(", ") {
            let words: Vec<_> = text.split(' ').map(str::as_bytes).collect();
            let access = |it: &&[u8]| Access {
                is_read: it[0] == b'r',
                key: it[1].into(),
                version: it[2].into(),
            };
            let accesses = words[1..].iter().map(access).collect();
            all.add(Transaction {
                sent_ns: words[0][0].into(),
                answered_ns: words[0][1].into(),
                accesses,
            });
        }
        all.check(|key| key.to_string()).is_ok()
    }

    #[test]
    fn each_anomaly_is_found() {
        assert!(is_serializable("09 wa1 wb1, 12 ra0 rb0, 34 ra1, 34 ra1 rb1, 56 wa5"));
        assert!(!is_serializable("09 wa1, 09 wa1"), "lost update");
        assert!(!is_serializable("09 wa1 wb1, 09 ra1 rb0"), "fractured read");
        assert!(!is_serializable("09 ra0 wb1, 09 rb0 wa1"), "write skew");
        assert!(!is_serializable("01 wa1, 23 ra0"), "stale read");
        assert!(!is_serializable("09 wa1 wb1, 12 ra1, 34 rb0"), "commit at two instants");
    }
}
