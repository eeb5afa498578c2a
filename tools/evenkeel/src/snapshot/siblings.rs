//! Restores one key of a multi-master keyspace with its siblings.
//!
//! `VSET` is not idempotent, so the key is read first, and again after every error. If its siblings
//! are the first ones of the backup, only the others are written. The oldest is written first, so
//! that the latest in the backup is also the latest afterwards.

use evenkeel_runtime::clock;
use evenkeel_wire::backup::{Entry, Sibling};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::multi_master::{parse_siblings, read_command};
use super::writer::{Outcome, Restorable};

/// The causal context with which a write replaces nothing.
const EMPTY_CONTEXT: &[u8] = b"-";

/// A key to restore.
pub(super) struct SiblingsItem {
    key: Vec<u8>,
    /// Oldest first.
    siblings: Vec<Sibling>,
    /// The expiry time of each sibling, as text.
    deadlines: Vec<String>,
    stage: Stage,
}

/// The next command for a key.
#[derive(Debug, PartialEq, Eq)]
enum Stage {
    Read,
    /// The key is a collection, which has no causal context.
    Delete,
    /// Write the sibling with this index, replacing the siblings that the context covers.
    Write {
        index: usize,
        context: Vec<u8>,
    },
}

impl SiblingsItem {
    /// Returns `None` if the entry's value is not a list of siblings.
    pub(super) fn of(entry: &Entry<'_>) -> Option<SiblingsItem> {
        let siblings = Sibling::visible(Sibling::decode_all(entry.value)?, clock::wall_ms());
        Some(SiblingsItem {
            key: entry.key.to_vec(),
            deadlines: siblings.iter().map(|it| it.expires_at_ms.to_string()).collect(),
            siblings,
            stage: Stage::Read,
        })
    }

    /// Continues after the first `count` siblings, which the cluster has.
    fn continue_after(&mut self, count: usize) -> Option<Outcome> {
        if self.siblings.len() <= count {
            return Some(Outcome::Restored);
        }
        self.stage = Stage::Write { index: count, context: EMPTY_CONTEXT.to_vec() };
        None
    }
}

impl Restorable for SiblingsItem {
    fn key(&self) -> &[u8] {
        &self.key
    }

    fn is_expired(&self, now_ms: u64) -> bool {
        !self.siblings.iter().any(|sibling| sibling.is_live(now_ms))
    }

    fn work(&self) -> usize {
        match self.stage {
            Stage::Read | Stage::Delete => self.siblings.len() + 2,
            Stage::Write { index, .. } => self.siblings.len() + 1 - index,
        }
    }

    fn command(&self, _if_absent: bool) -> Vec<&[u8]> {
        let (index, context) = match &self.stage {
            Stage::Read => return read_command(&self.key).to_vec(),
            Stage::Delete => return vec![b"DEL", &self.key],
            Stage::Write { index, context } => (*index, context),
        };
        let mut words: Vec<&[u8]> = match &self.siblings[index] {
            sibling if *sibling == Sibling::DELETED => vec![b"VDEL", &self.key, context],
            Sibling { value, expires_at_ms: 0 } => vec![b"VSET", &self.key, value, context],
            Sibling { value, .. } => {
                vec![b"VSET", &self.key, value, context, b"PXAT", self.deadlines[index].as_bytes()]
            }
        };
        words.push(b"RESTORE");
        words
    }

    fn advance(&mut self, reply: &Reply, if_absent: bool) -> Option<Outcome> {
        match self.stage {
            Stage::Write { index, .. } => return self.continue_after(index + 1),
            Stage::Delete => return self.continue_after(0),
            Stage::Read if reply.is_error() => {
                self.stage = Stage::Delete;
                return if_absent.then_some(Outcome::Kept);
            }
            Stage::Read => (),
        }
        let Some((context, found)) = parse_siblings(reply) else {
            return Some(Outcome::refused(self.key(), "cannot parse the reply to VGET"));
        };
        let found = Sibling::visible(found, clock::wall_ms());
        if !found.is_empty() && self.siblings.starts_with(&found) {
            return self.continue_after(found.len());
        }
        if !found.is_empty() && if_absent {
            return Some(Outcome::Kept);
        }
        self.stage = Stage::Write { index: 0, context };
        None
    }

    fn expects(&self, error: ErrorKind) -> bool {
        self.stage == Stage::Read && error == ErrorKind::WrongType
    }

    fn restart(&mut self) {
        self.stage = Stage::Read;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sibling(value: &str) -> Sibling {
        Sibling { value: value.into(), expires_at_ms: 0 }
    }

    /// Returns the writes that restore `siblings` over a key with the values `found`, latest first.
    fn writes(siblings: &[Sibling], found: &[&str], if_absent: bool) -> Vec<String> {
        let value = Sibling::encode_all(siblings);
        let entry = Entry { key: b"k", value: &value, expires_at_ms: 0 };
        let mut item = SiblingsItem::of(&entry).unwrap();
        let details =
            |value| Reply::Array(vec![Reply::bulk(value), Reply::Integer(5), Reply::Integer(-1)]);
        let found = Reply::Array(found.iter().map(details).collect());
        let mut reply = Reply::Array(vec![Reply::bulk("seen"), found]);
        let mut writes = Vec::new();
        while item.advance(&reply, if_absent).is_none() {
            writes.push(String::from_utf8(item.command(if_absent).join(&b' ')).unwrap());
            reply = Reply::OK;
        }
        writes
    }

    #[test]
    fn only_the_missing_siblings_are_written() {
        let siblings = [sibling("a"), sibling("b")];
        for if_absent in [false, true] {
            assert_eq!(
                writes(&siblings, &[], if_absent),
                ["VSET k a seen RESTORE", "VSET k b - RESTORE"]
            );
            assert_eq!(writes(&siblings, &["a"], if_absent), ["VSET k b - RESTORE"]);
            assert!(writes(&siblings, &["b", "a"], if_absent).is_empty());
        }
    }

    #[test]
    fn another_value_is_replaced_unless_the_restore_merges() {
        assert_eq!(writes(&[sibling("a")], &["x"], false), ["VSET k a seen RESTORE"]);
        assert!(writes(&[sibling("a")], &["x"], true).is_empty());
    }

    #[test]
    fn an_expired_latest_sibling_still_hides_the_others_from_get() {
        let expired = Sibling { expires_at_ms: 2, ..sibling("x") };
        let siblings = [expired.clone(), sibling("a"), expired];
        assert_eq!(writes(&siblings, &[], false), ["VSET k a seen RESTORE", "VDEL k - RESTORE"]);
    }
}
