//! Runs a command's ordinary handler on a projection of its key, and turns the result into an edit.
//!
//! **Invariant.** A command that fails leaves the versions as they were.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::version::typed::{Change, Current, Edit, Kind};
use evenkeel_engine::version::{Dot, Sibling, Timestamp, VersionSet};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use super::plan::{Effect, Plan, Scope};
use super::values::{
    LastProjection, element_text, merging_kind, ordinary_kind, outline, project, score_of, text_of,
};
use crate::api::keyspace_limits::MULTI_MASTER_RESTORED_SIZE_MAX;
use crate::command::Invocation;
use crate::command::number::{ONE, parse_fixed};
use crate::context::TtlSettings;
use crate::evaluation::{Chunking, Done, Seen, View};
use crate::multi_master::commands::check;
use crate::multi_master::replica::Locked;
use crate::multi_master::{Result, digest, is_deleted};
use crate::types::collection;
use crate::types::detached::{DetachedEntry, DetachedValue};

/// The largest result of an increment. It exceeds any integer, and leaves room for the sum of all replicas.
const RESULT_MAX: u128 = 10_u128.pow(19) * ONE as u128;
/// The index of the offset among the arguments of `RESTOREPART`.
const OFFSET_INDEX: usize = 3;
/// An upper bound on the bytes that a changed element takes besides its name and its value.
const ENTRY_OVERHEAD_MAX: usize = 64;

/// Evaluates commands on the versions of one key.
pub(super) struct Evaluator<'a> {
    pub(super) key: &'a [u8],
    pub(super) versions: VersionSet,
    pub(super) now_ms: u64,
    pub(super) ttls: TtlSettings,
    /// A write may not grow the elements beyond this many bytes.
    pub(super) size_max: usize,
    /// See `Edit::settled_ms`.
    pub(super) settled_ms: u64,
    pub(super) last_projection: &'a LastProjection,
}

/// What a command writes, before it has a dot.
pub(super) enum Mutation {
    /// A string, or a delete.
    Replace(Option<DetachedEntry>),
    Edit(Edit),
}

/// A projection with the settings of its keyspace.
struct KeyView<'a> {
    value: &'a DetachedValue,
    ttls: TtlSettings,
}

impl Evaluator<'_> {
    pub(super) fn digest(&self) -> u64 {
        digest(self.key, &self.versions)
    }

    /// Like `evaluate`, but reads the pages that it and `apply` need. They also go into `earlier`, the state from which
    /// the delta is computed. The inner error is that of the command.
    pub(super) async fn evaluate_stored(
        &mut self,
        locked: &Locked<'_>,
        earlier: &mut VersionSet,
        command: &Invocation<'_>,
        plan: Plan,
    ) -> Result<Result<(Reply, Option<Mutation>)>> {
        if !self.versions.has_unread_pages() {
            return Ok(self.evaluate(command, plan));
        }

        let read = match (self.versions.current(self.now_ms), plan.scope) {
            (None, _) | (_, Scope::None) => Vec::new(),
            (Some(current), Scope::Length) => self.versions.pages_to_count(&current),
            (Some(current), Scope::Named { first, step }) => {
                let names = command.arguments.iter().skip(first).step_by(step);
                self.versions.pages_to_read(current.kind, names)
            }
            (Some(_), Scope::All) => self.versions.unread_pages(),
        };
        locked.read_pages(read, &mut [&mut self.versions, earlier]).await?;
        let result = self.evaluate(command, plan);

        let changed = match &result {
            Ok((_, Some(Mutation::Edit(edit)))) => self.versions.pages_to_edit(edit, self.now_ms),
            Ok((_, Some(Mutation::Replace(_)))) => self.versions.unread_pages(),
            Ok((_, None)) | Err(_) => Vec::new(),
        };
        locked.read_pages(changed, &mut [&mut self.versions, earlier]).await?;
        Ok(result)
    }

    fn evaluate(&self, command: &Invocation<'_>, plan: Plan) -> Result<(Reply, Option<Mutation>)> {
        let current = self.versions.current(self.now_ms);
        // `ZUNION` and its like also read a set.
        let wanted = command.row.kind.and_then(merging_kind).filter(|_| plan.scope != Scope::All);
        let is_read = |current: &Current| {
            current.kind != Kind::String && wanted.is_none_or(|kind| kind == current.kind)
        };

        let before = match (current.filter(is_read), plan.scope) {
            (Some(current), Scope::Length) => {
                return Ok((Reply::Integer(self.versions.length(&current) as i64), None));
            }
            (Some(current), Scope::Named { first, step }) => {
                let names = BTreeSet::from_iter(command.arguments.iter().skip(first).step_by(step));
                let read = |name| {
                    Some((Bytes::copy_from_slice(name), self.versions.read(&current, name)?))
                };
                Rc::new(project(self.key, &current, names.into_iter().filter_map(read).collect())?)
            }
            (Some(current), Scope::All) => {
                self.last_projection.get(self.key, &self.versions, &current)?
            }
            _ => Rc::new(outline(self.key, &self.versions, self.now_ms)),
        };

        let view = KeyView { value: &before, ttls: self.ttls };
        let Ok(Done { reply, writes, .. }) = command.evaluate(&view, self.now_ms) else {
            unreachable!("the view has all values");
        };

        let is_written = match plan.effect {
            Effect::Replace => !writes.is_empty() || !is_deleted(&self.versions),
            Effect::Assign if PlantedBug::RepeatedAddIgnored.is_planted() => !writes.is_empty(),
            Effect::Assign | Effect::Add => true,
            Effect::None | Effect::Renew | Effect::Remove | Effect::Restore => !writes.is_empty(),
        };
        if reply.is_error() || !is_written {
            return Ok((reply, None));
        }

        let mut after = DetachedValue::clone(&before);
        after.apply(writes);
        let mutation = match (plan.effect, after.entries().get(self.key)) {
            (Effect::Replace, root) | (Effect::Renew | Effect::Restore, root @ None) => {
                check(self.key, root.map_or(0, |root| root.value.len()))?;
                Mutation::Replace(root.cloned())
            }
            _ => Mutation::Edit(self.edit_between(command, plan.effect, &before, &after)?),
        };
        Ok((reply, Some(mutation)))
    }

    /// Applies the result of `evaluate`, and returns the final reply.
    pub(super) fn apply(
        &mut self,
        (reply, mutation): (Reply, Mutation),
        effect: Effect,
        dot: Dot,
        timestamp: Timestamp,
    ) -> Result<Reply> {
        let edit = match mutation {
            // An edit would pass the TTL on to a concurrent `SET`.
            Mutation::Edit(edit) if effect == Effect::Renew && self.versions.is_plain() => {
                self.versions.renew(self.now_ms, edit.expires_at_ms, timestamp);
                return Ok(reply);
            }
            Mutation::Edit(edit) => edit,
            Mutation::Replace(entry) => {
                let expires_at_ms = entry.as_ref().map_or(0, |entry| entry.expires_at_ms);
                let value = entry.map(|entry| entry.value);
                let seen = self.versions.context().clone();
                self.versions.write(&seen, Sibling { dot, timestamp, value, expires_at_ms });
                return Ok(reply);
            }
        };

        let first_name = edit.changes.first().map(|(name, _)| name.clone());
        let mut versions = self.versions.clone();
        versions.edit(edit, dot, timestamp, self.now_ms);
        let size_max = match effect {
            Effect::Assign | Effect::Add => self.size_max,
            // A backup may have a collection that merges have grown.
            Effect::Restore => MULTI_MASTER_RESTORED_SIZE_MAX,
            _ => usize::MAX,
        };
        if size_max.max(self.versions.elements_size()) < versions.elements_size() {
            return Err(too_large(versions.elements_size(), size_max));
        }

        self.versions = versions;
        // The stored score is rounded to the unit of increments.
        if let (Reply::Double(_), Effect::Add, Some(name)) = (&reply, effect, first_name)
            && let Some(current) = self.versions.current(self.now_ms)
            && let Some(score) = text_of(&self.versions, &current, &name)
        {
            return Ok(Reply::Double(score_of(&score)));
        }
        Ok(reply)
    }

    fn edit_between(
        &self,
        command: &Invocation<'_>,
        effect: Effect,
        before: &DetachedValue,
        after: &DetachedValue,
    ) -> Result<Edit> {
        let root = after.entries().get(self.key).or(before.entries().get(self.key));
        let root = root.expect("a write has found its key or has created it");
        let kind = kind_of(root.value_type)?;
        let replaces = effect == Effect::Restore
            && command.arguments.get(OFFSET_INDEX).and_then(parse_integer) == Some(0);
        let expires_at_ms = match (effect, self.versions.current(self.now_ms)) {
            (Effect::Renew | Effect::Restore, _) | (_, None) => root.expires_at_ms,
            // The projection was absent if it had none of the named elements.
            (_, Some(current)) => current.expires_at_ms,
        };
        let settled_ms = self.settled_ms;
        let mut edit = Edit { kind, replaces, changes: Vec::new(), expires_at_ms, settled_ms };
        if effect == Effect::Renew {
            return Ok(edit);
        }
        let mut old_texts = BTreeMap::new();
        if !replaces {
            old_texts.extend(self.texts(before, kind)?);
        }
        for (name, new) in self.texts(after, kind)? {
            let old = old_texts.remove(&name);
            let is_assigned = kind != Kind::String && PlantedBug::IncrementAssigns.is_planted();
            if effect == Effect::Add && !is_assigned {
                check(self.key, name.len())?;
                let amount = amount_between(old.as_deref().unwrap_or(b"0"), &new)?;
                edit.changes.push((name, Change::Add(amount)));
            } else if effect == Effect::Assign || old.as_ref() != Some(&new) {
                check(self.key, name.len() + new.len())?;
                edit.changes.push((name, Change::Assign(new)));
            }
        }
        edit.changes.extend(old_texts.into_keys().map(|name| (name, Change::Remove)));

        // Expired content gives way before a write is refused for its size.
        let growth: usize = edit.changes.iter().map(growth_max).sum();
        if self.size_max < self.versions.elements_size() + growth {
            edit.settled_ms = u64::MAX;
        }
        Ok(edit)
    }

    /// Returns each element's name with its value or score.
    fn texts(&self, value: &DetachedValue, kind: Kind) -> Result<Vec<(Bytes, Bytes)>> {
        let Some(ordinary) = ordinary_kind(kind) else {
            let string = value.entries().get(self.key);
            return Ok(Vec::from_iter(string.map(|string| (Bytes::new(), string.value.clone()))));
        };
        let elements = value.elements(self.key, ordinary).map_err(RequestError::decode)?;
        Ok(elements
            .iter()
            .map(|element| (element.name.clone(), element_text(kind, element)))
            .collect())
    }
}

impl View for KeyView<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.value.get(key)
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        self.value.get_typed(key)
    }

    fn chunking(&self) -> Chunking {
        self.value.chunking()
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.ttls.jitter_percent
    }

    fn default_ttl_ms(&self) -> u64 {
        self.ttls.default_ms
    }
}

pub(super) fn too_large(size: usize, size_max: usize) -> RequestError {
    ErrorKind::Rejected.error(format_args!(
        "the collection would take {size} bytes or more, at most {size_max} are allowed in this \
         multi-master keyspace: divide it among several keys"
    ))
}

fn growth_max((name, change): &(Bytes, Change)) -> usize {
    let value_size = if let Change::Assign(value) = change { value.len() } else { 0 };
    name.len() + value_size + ENTRY_OVERHEAD_MAX
}

fn kind_of(value_type: ValueType) -> Result<Kind> {
    let Some(kind) = collection::Kind::of(value_type) else { return Ok(Kind::String) };
    merging_kind(kind).filter(|_| !value_type.has_timer()).ok_or_else(|| {
        ErrorKind::Rejected.error(
            "lists, streams and fields with a TTL cannot be merged, so a multi-master keyspace does \
             not hold them",
        )
    })
}

fn amount_between(old: &[u8], new: &[u8]) -> Result<i128> {
    if old == new {
        return Ok(0);
    }
    let parse = |text: &[u8]| {
        let text = std::str::from_utf8(text).ok().filter(|_| score_of(text).is_finite())?;
        parse_fixed(text)
    };
    let new = parse(new).filter(|new| new.unsigned_abs() <= RESULT_MAX);
    new.zip(parse(old)).and_then(|(new, old)| new.checked_sub(old)).ok_or_else(|| {
        ErrorKind::Rejected.error(
            "the result of an increment must be between -1e19 and 1e19 in a multi-master keyspace",
        )
    })
}
