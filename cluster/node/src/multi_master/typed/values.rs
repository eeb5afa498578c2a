//! Turns the versions of a key into a *projection*: the ordinary value, or the part of it that a command needs.
//!
//! Increments are counted in the fixed-point unit of `INCRBYFLOAT`, and a score is stored as text. Sums are
//! therefore exact, and do not depend on their order.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_engine::ValueType;
use evenkeel_engine::version::typed::{Current, Kind, Reading};
use evenkeel_engine::version::{Sibling, VersionSet};
use evenkeel_wire::error::RequestError;

use crate::command::number::{add_float, fixed_to_string};
use crate::multi_master::{Result, digest};
use crate::types::collection::{self, Element};
use crate::types::detached::{DetachedEntry, DetachedValue};

const KINDS: [(Kind, collection::Kind); 3] = [
    (Kind::Hash, collection::Kind::Hash),
    (Kind::Set, collection::Kind::Set),
    (Kind::SortedSet, collection::Kind::SortedSet),
];

/// A smaller collection is projected for each command.
const KEPT_LENGTH_MIN: usize = 256;

/// The latest projection of a large collection, so that a scan builds it only once.
#[derive(Default, evenkeel_derive::Tables)]
pub(in crate::multi_master) struct LastProjection(RefCell<Option<KeptProjection>>);

#[derive(evenkeel_derive::Tables)]
struct KeptProjection {
    digest: u64,
    current: Current,
    value: Rc<DetachedValue>,
}

impl LastProjection {
    pub(in crate::multi_master) fn clear(&self) {
        self.0.take();
    }

    pub(super) fn get(
        &self,
        key: &[u8],
        versions: &VersionSet,
        current: &Current,
    ) -> Result<Rc<DetachedValue>> {
        let wanted = digest(key, versions);
        if let Some(kept) = &*self.0.borrow()
            && (kept.digest, kept.current) == (wanted, *current)
        {
            return Ok(Rc::clone(&kept.value));
        }
        let value = Rc::new(collection_of(key, versions, current)?);
        if KEPT_LENGTH_MIN <= versions.element_count() {
            self.0.replace(Some(KeptProjection {
                digest: wanted,
                current: *current,
                value: Rc::clone(&value),
            }));
        }
        Ok(value)
    }
}

pub(super) fn ordinary_kind(kind: Kind) -> Option<collection::Kind> {
    KINDS.into_iter().find(|pair| pair.0 == kind).map(|pair| pair.1)
}

pub(super) fn merging_kind(kind: collection::Kind) -> Option<Kind> {
    KINDS.into_iter().find(|pair| pair.1 == kind).map(|pair| pair.0)
}

/// Projects a string, or only the type and the TTL of a collection. `versions` may be abridged.
pub(in crate::multi_master) fn outline(
    key: &[u8],
    versions: &VersionSet,
    now_ms: u64,
) -> DetachedValue {
    let Some(current) = versions.current(now_ms) else { return DetachedValue::default() };
    let (value, value_type) = match ordinary_kind(current.kind) {
        Some(kind) => (Bytes::new(), kind.value_type()),
        None => (text_of(versions, &current, &[]).unwrap_or_default(), ValueType::STRING),
    };
    DetachedValue::new(
        key,
        DetachedEntry { value, value_type, expires_at_ms: current.expires_at_ms },
    )
}

/// Projects all elements of a collection.
pub(crate) fn collection_of(
    key: &[u8],
    versions: &VersionSet,
    current: &Current,
) -> Result<DetachedValue> {
    project(key, current, versions.read_all(current).collect())
}

pub(super) fn project(
    key: &[u8],
    current: &Current,
    mut readings: Vec<(Bytes, Reading)>,
) -> Result<DetachedValue> {
    readings.sort_by_key(|(_, reading)| reading.position);
    let to_element = |(name, reading)| match (current.kind, text(current.kind, reading)) {
        (Kind::SortedSet, text) => Element { name, value: Bytes::new(), score: score_of(&text) },
        (_, value) => Element { name, value, score: 0.0 },
    };
    let elements: Vec<Element> = readings.into_iter().map(to_element).collect();
    let kind = ordinary_kind(current.kind).expect("the key is a collection");
    DetachedValue::of_elements(key, kind, &elements, current.expires_at_ms)
        .map_err(RequestError::decode)
}

/// Returns the siblings that `VGET` shows, of which a counter has one. Fails if the key is a collection.
pub(crate) fn string_siblings(
    versions: &VersionSet,
    now_ms: u64,
) -> std::result::Result<Vec<Sibling>, Current> {
    if !versions.has_edits() {
        return Ok(versions.siblings().to_vec());
    }
    let Some(current) = versions.current(now_ms) else { return Ok(Vec::new()) };
    if current.kind != Kind::String {
        return Err(current);
    }
    let mut siblings: Vec<Sibling> = match versions.read(&current, &[]) {
        Some(Reading { sum: None, .. }) => versions.plain_siblings().cloned().collect(),
        _ => versions.latest().into_iter().cloned().collect(),
    };
    if let Some(latest) = siblings.iter_mut().max_by_key(|sibling| (sibling.timestamp, sibling.dot))
    {
        latest.value = text_of(versions, &current, &[]);
        latest.expires_at_ms = current.expires_at_ms;
    }
    Ok(siblings)
}

/// Returns a string, the value of a field, or a score.
pub(super) fn text_of(versions: &VersionSet, current: &Current, name: &[u8]) -> Option<Bytes> {
    versions.read(current, name).map(|reading| text(current.kind, reading))
}

/// Reverses `project` for one element.
pub(super) fn element_text(kind: Kind, element: &Element) -> Bytes {
    if kind == Kind::SortedSet {
        format!("{:e}", element.score).into()
    } else {
        element.value.clone()
    }
}

pub(super) fn score_of(text: &[u8]) -> f64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn text(kind: Kind, Reading { value, sum, .. }: Reading) -> Bytes {
    let Some(sum) = sum else { return value.map(|value| value.content).unwrap_or_default() };
    let amount = fixed_to_string(sum.content);
    let Some(value) = value else { return amount.into() };
    match add_float(&value.content, amount.as_bytes()) {
        Ok(total) => total.into(),
        // An infinite score absorbs any amount. Otherwise a text conflicts with a number, and the later one wins.
        Err(_) if kind == Kind::SortedSet || sum.time_ms < value.time_ms => value.content,
        Err(_) => amount.into(),
    }
}
