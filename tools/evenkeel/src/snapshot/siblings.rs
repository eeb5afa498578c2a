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
use super::writer::{Outcome, PROVISIONAL_EXPIRY_MS, Restorable};

/// The causal context with which a write replaces nothing.
const EMPTY_CONTEXT: &[u8] = b"-";

/// A key to restore.
pub(super) struct SiblingsItem {
    key: Vec<u8>,
    /// Oldest first.
    siblings: Vec<Sibling>,
    /// The expiry time of each sibling, as text.
    deadlines: Vec<String>,
    has_default_ttl: bool,
    /// Whether writes have the option `RESTORE`, which earlier releases refuse.
    uses_restore: bool,
    /// The only sibling has `PROVISIONAL_EXPIRY_MS` in place of no expiry time.
    needs_persist: bool,
    stage: Stage,
    /// Number of nodes that have refused a sibling.
    refusal_count: usize,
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
    Persist,
}

impl SiblingsItem {
    /// Returns `None` if the entry's value is not a list of siblings.
    pub(super) fn of(entry: &Entry<'_>, has_default_ttl: bool) -> Option<SiblingsItem> {
        let siblings = Sibling::visible(Sibling::decode_all(entry.value)?, clock::wall_ms());
        let mut item = SiblingsItem {
            key: entry.key.to_vec(),
            deadlines: siblings.iter().map(|it| it.expires_at_ms.to_string()).collect(),
            siblings,
            has_default_ttl,
            uses_restore: true,
            needs_persist: false,
            stage: Stage::Read,
            refusal_count: 0,
        };
        if item.siblings.len() == 1 {
            item.use_plain_writes();
        }
        Some(item)
    }

    fn use_plain_writes(&mut self) {
        self.uses_restore = false;
        // `PERSIST` would apply to all siblings, so several of them keep the provisional time.
        let is_alone = self.siblings.len() == 1;
        for (sibling, deadline) in self.siblings.iter_mut().zip(&mut self.deadlines) {
            if self.has_default_ttl && sibling.expires_at_ms == 0 {
                (sibling.expires_at_ms, self.needs_persist) = (PROVISIONAL_EXPIRY_MS, is_alone);
                *deadline = PROVISIONAL_EXPIRY_MS.to_string();
            }
        }
    }

    /// Continues after the first `count` siblings, which the cluster has.
    fn continue_after(&mut self, count: usize) -> Option<Outcome> {
        self.stage = match (count < self.siblings.len(), self.needs_persist) {
            (true, _) => Stage::Write { index: count, context: EMPTY_CONTEXT.to_vec() },
            (false, true) => Stage::Persist,
            (false, false) => return Some(Outcome::Restored),
        };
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
            Stage::Persist => 1,
        }
    }

    fn command(&self, _if_absent: bool) -> Vec<&[u8]> {
        let (index, context) = match &self.stage {
            Stage::Read => return read_command(&self.key).to_vec(),
            Stage::Delete => return vec![b"DEL", &self.key],
            Stage::Persist => return vec![b"PERSIST", &self.key],
            Stage::Write { index, context } => (*index, context),
        };
        let mut words: Vec<&[u8]> = match &self.siblings[index] {
            sibling if *sibling == Sibling::DELETED => vec![b"VDEL", &self.key, context],
            Sibling { value, expires_at_ms: 0 } => vec![b"VSET", &self.key, value, context],
            Sibling { value, .. } => {
                vec![b"VSET", &self.key, value, context, b"PXAT", self.deadlines[index].as_bytes()]
            }
        };
        words.extend(self.uses_restore.then_some(&b"RESTORE"[..]));
        words
    }

    fn advance(&mut self, reply: &Reply, if_absent: bool) -> Option<Outcome> {
        match self.stage {
            Stage::Write { index, .. } => return self.continue_after(index + 1),
            Stage::Persist => return Some(Outcome::Restored),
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
        let is_persisted =
            |it: &Sibling| it.expires_at_ms == 0 && it.value == self.siblings[0].value;
        if self.needs_persist && matches!(&found[..], [only] if is_persisted(only)) {
            return Some(Outcome::Restored);
        }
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

    /// Without `RESTORE`, the siblings that one node writes to a key are limited, and those of a
    /// backup may come from several nodes.
    fn try_next_node(&mut self, node_count: usize) -> bool {
        if self.uses_restore {
            self.use_plain_writes();
            return true;
        }
        self.refusal_count += 1;
        1 < self.siblings.len() && self.refusal_count < node_count
    }

    fn node_offset(&self) -> usize {
        self.refusal_count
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
        let mut item = SiblingsItem::of(&entry, false).unwrap();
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
        assert_eq!(writes(&[sibling("a")], &["x"], false), ["VSET k a seen"]);
        assert!(writes(&[sibling("a")], &["x"], true).is_empty());
    }

    #[test]
    fn an_expired_latest_sibling_still_hides_the_others_from_get() {
        let expired = Sibling { expires_at_ms: 2, ..sibling("x") };
        let siblings = [expired.clone(), sibling("a"), expired];
        assert_eq!(writes(&siblings, &[], false), ["VSET k a seen RESTORE", "VDEL k - RESTORE"]);
    }
}
