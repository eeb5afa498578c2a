//! A value outside any store, on which commands can be evaluated.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_engine::ValueType;

use super::collection::{Element, Kind};
use crate::evaluation::{Chunking, EvalError, Evaluation, Seen, Update, Updates, View};

/// One key with its chunks, as a log would store them.
#[derive(Clone, Default)]
pub(crate) struct DetachedValue {
    entries: BTreeMap<Vec<u8>, DetachedEntry>,
}

#[derive(Clone)]
pub(crate) struct DetachedEntry {
    pub(crate) value: Bytes,
    pub(crate) value_type: ValueType,
    pub(crate) expires_at_ms: u64,
}

impl DetachedValue {
    pub(crate) fn new(key: &[u8], entry: DetachedEntry) -> DetachedValue {
        DetachedValue { entries: [(key.to_vec(), entry)].into() }
    }

    /// The key is absent if there are no elements. An error is the text of a reply.
    pub(crate) fn of_elements(
        key: &[u8],
        kind: Kind,
        elements: &[Element],
        expires_at_ms: u64,
    ) -> Result<DetachedValue, String> {
        let mut value = DetachedValue::default();
        let mut evaluation = Evaluation::new(&value, 0);
        evaluation.store(key, kind, elements, &[]).map_err(describe)?;
        let writes = evaluation.writes;
        value.apply(writes);
        if let Some(root) = value.entries.get_mut(key) {
            root.expires_at_ms = expires_at_ms;
        }
        Ok(value)
    }

    pub(crate) fn apply(&mut self, writes: Updates<'_>) {
        for Update { key, value, value_type, expires_at_ms, .. } in writes {
            let Some(value) = value else {
                self.entries.remove(&*key);
                continue;
            };
            let value = value.into_owned().into();
            self.entries
                .insert(key.into_owned(), DetachedEntry { value, value_type, expires_at_ms });
        }
    }

    pub(crate) fn entries(&self) -> &BTreeMap<Vec<u8>, DetachedEntry> {
        &self.entries
    }

    /// Returns the elements of the key, whatever its TTL.
    pub(crate) fn elements(&self, key: &[u8], kind: Kind) -> Result<Vec<Element>, String> {
        Evaluation::new(self, 0).open(key, kind).map_err(describe)?.all().map_err(describe)
    }
}

impl View for DetachedValue {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.get_typed(key).0
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        match self.entries.get(key) {
            Some(&DetachedEntry { ref value, value_type, expires_at_ms }) => {
                (Seen::Present { version: 1, expires_at_ms, value }, value_type)
            }
            None => (Seen::Absent, ValueType::STRING),
        }
    }

    fn chunking(&self) -> Chunking {
        Chunking { collections: true, compact: true, ..Chunking::default() }
    }
}

fn describe(error: EvalError<'_>) -> String {
    match error {
        EvalError::Rejected(text) | EvalError::PastLimit(text) => text.into_owned(),
        EvalError::NeedValues(_) => unreachable!("a detached value is in memory"),
    }
}
