//! `COPY` and `RENAME` of a value with chunks, and the result of a `BITOP` that a coordinator has computed.

use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;

use super::chunks::{put_marker, put_owner};
use super::elements::ELEMENT_OVERHEAD;
use super::sparse_string::SparseString;
use super::{Collection, Kind, Result, damaged, each, id_of, large_string};
use crate::diagnostics::thresholds;
use crate::evaluation::hidden_keys::{self, CombineRequest, CopyRequest};
use crate::evaluation::{EvalError, Evaluation, LiveKey, Seen, Update, announce};

/// A coordinator copies a collection in steps if it may have more bytes than this.
const DIRECT_SIZE_MAX: usize = 1024 * 1024;

impl<'v, 'a> Evaluation<'v, 'a> {
    /// Returns the id under which a coordinator has copied the chunks, unless that is used already.
    fn copied_id(&self, request: CopyRequest<'_>) -> Result<Option<u64>> {
        let key = request.encode();
        let is_unused =
            |id: &u64| self.view.get(&hidden_keys::sentinel(request.to, *id)) != Seen::Absent;
        match self.view.get(&key) {
            Seen::PresentElsewhere { .. } => Err(EvalError::NeedValues(vec![key.into()])),
            Seen::Present { value, .. } => Ok(id_of(value).filter(is_unused)),
            Seen::Absent => Ok(None),
        }
    }

    /// Copies a value with chunks. If `from` is deleted next, `to` takes them over where it can.
    pub(crate) fn copy_chunked(
        &mut self,
        from: &'a [u8],
        to: &'a [u8],
        found: &LiveKey<'v>,
        is_move: bool,
    ) -> std::result::Result<(), EvalError<'a>> {
        let root = found.load(from)?;
        let chunking = self.view.chunking();
        let layout = slots::SlotLayout::equal(chunking.shard_count.max(1).into());
        let shard_of = |key: &[u8]| layout.shard_of(slots::slot(key));

        if is_move && chunking.tables && shard_of(from) == shard_of(to) {
            self.put_typed(to, (root.to_vec(), found.value_type), found.expires_at_ms);
            return Ok(());
        } else if is_move && slots::slot(from) == slots::slot(to) {
            let id = id_of(root).ok_or_else(damaged)?;
            Probe::OwnerRenamed.reach();
            // The old name may have markers.
            let old_owner = Update::delete(hidden_keys::owner(from, id));
            self.writes.extend([old_owner, put_owner(to, id), put_marker(to)]);
            self.put_typed(to, (root.to_vec(), found.value_type), found.expires_at_ms);
            return Ok(());
        }

        let Some(kind) = Kind::of(found.value_type) else {
            if large_string::is_sparse(root) {
                return self.copy_sparse([from, to], root, found);
            }
            let bytes = self.load_string(from, found)?.all()?;
            return self.put(to, bytes.into_owned(), found.expires_at_ms);
        };

        let mut source = self.open(from, kind)?;
        self.writes.extend(source.has_stale_members().then(|| put_marker(to)));
        let count = source.len() + source.members.len();
        if chunking.copies
            && thresholds::DIRECT_COPY.or(DIRECT_SIZE_MAX)
                < count * (source.element_size_max + ELEMENT_OVERHEAD)
            && self.adopt_copy([from, to], root, found)?
        {
            return Ok(());
        }

        each([&mut source.ordered, &mut source.members], |tree| tree.detach(&mut source.chunks))?;
        let Collection { chunks, key_exists, .. } = self.create(to, kind);
        self.save(Collection { chunks, key_exists, is_changed: true, ..source }, &[])
    }

    fn copy_sparse(
        &mut self,
        [from, to]: [&'a [u8]; 2],
        root: &[u8],
        found: &LiveKey<'v>,
    ) -> Result<()> {
        if self.view.chunking().copies && self.adopt_copy([from, to], root, found)? {
            return Ok(());
        }
        let source = SparseString::open(self, from, root)?;
        let mut copy = SparseString::new(self, to);
        copy.write(source.size(), &source.parts()?).map(|()| copy.save(self, found.expires_at_ms))
    }

    /// Has a coordinator combine bitmaps, and writes the result. Returns `false` if it cannot, because this transaction
    /// has changed a source, or has used that result already.
    pub(crate) fn adopt_combination(
        &mut self,
        to: &'a [u8],
        request: &CombineRequest,
    ) -> std::result::Result<bool, EvalError<'a>> {
        let key = request.to_key();
        let view = self.view;
        let value = match view.get(&key) {
            Seen::PresentElsewhere { .. } => return Err(EvalError::NeedValues(vec![key.into()])),
            Seen::Present { value, .. } => value,
            Seen::Absent => return Ok(false),
        };

        let expires_at_ms = self.default_expiry(to);
        if !request.is_staged {
            // The result becomes chunks, which are copied for its shard.
            announce(2 * value.len())?;
            return self.put_copy(to, value, expires_at_ms).map(|()| true);
        }

        let id = id_of(value).ok_or_else(damaged)?;
        let sentinel = hidden_keys::sentinel(to, id);
        if view.get(&sentinel) == Seen::Absent {
            return Ok(false);
        }
        self.writes.extend([Update::delete(sentinel), put_owner(to, id)]);
        self.put_typed(to, (value.to_vec(), large_string::VALUE_TYPE), expires_at_ms);
        Ok(true)
    }

    /// Has a coordinator copy the chunks, and gives them to `to`. Returns `false` if that copy is used already.
    fn adopt_copy(
        &mut self,
        [from, to]: [&'a [u8]; 2],
        root: &[u8],
        found: &LiveKey<'v>,
    ) -> Result<bool> {
        let Some(id) = self.copied_id(CopyRequest { from, to, root })? else { return Ok(false) };
        self.writes.extend([Update::delete(hidden_keys::sentinel(to, id)), put_owner(to, id)]);
        let root = [&id.to_le_bytes(), &root[size_of::<u64>()..]].concat();
        self.put_typed(to, (root, found.value_type), found.expires_at_ms);
        Ok(true)
    }
}
