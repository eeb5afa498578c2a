//! The `entries-read` counter and the lag of a consumer group.

use crate::state::{Evaluation, OldBehaviour};
use crate::value::stream::{Group, Id, Stream};

/// Moves a group to `id`, which is its next entry.
pub(super) fn advance(it: &mut Evaluation<'_>, stream: &Stream, group: &mut Group, id: Id) {
    let is_valid = if it.has_old(OldBehaviour::LagIgnoresTrimming) {
        !has_deletion_from(it, stream, id)
    } else {
        stream.first_id() <= group.last_id && !has_deletion_from(it, stream, group.last_id)
    };
    let count = group.read_count.filter(|_| is_valid).map(|count| count + 1);
    (group.read_count, group.last_id) = (count.or_else(|| position(it, stream, id)), id);
}

/// Returns the number of entries that a group has yet to read, if it is known.
pub(super) fn lag(it: &mut Evaluation<'_>, stream: &Stream, group: &Group) -> Option<i64> {
    if stream.added_count == 0 {
        return Some(0);
    }
    let count = group.read_count.filter(|_| !has_deletion_from(it, stream, group.last_id));
    Some(stream.added_count - count.or_else(|| position(it, stream, group.last_id))?)
}

fn has_deletion_from(it: &mut Evaluation<'_>, stream: &Stream, id: Id) -> bool {
    let deleted = stream.max_deleted_id;
    !stream.entries.is_empty()
        && deleted != Id::MIN
        && id <= deleted
        && (stream.first_id() <= deleted || !it.has_old(OldBehaviour::LagIgnoresTrimming))
}

/// Returns how many entries were added up to `id`, if the stream's counters determine that.
fn position(it: &mut Evaluation<'_>, stream: &Stream, id: Id) -> Option<i64> {
    if id == stream.last_id || id < stream.last_id && stream.entries.is_empty() {
        return Some(stream.added_count);
    }
    if id != Id::MIN && id < stream.max_deleted_id && !it.has_old(OldBehaviour::LagIgnoresTrimming)
    {
        return None;
    }
    let first = stream.first_id();
    let removed = stream.added_count - stream.entries.len() as i64;
    (id <= first && stream.max_deleted_id < first).then_some(removed + i64::from(id == first))
}
