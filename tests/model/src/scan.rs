//! Joins the pages of a `SCAN`. Cursors and page sizes differ between servers, so the model checks
//! only a complete iteration, as if one call had returned every key.

use crate::{Command, Reply};

/// Returns the next call if `command` is a `SCAN` and `reply` does not end the iteration.
pub fn next_call(command: &[Vec<u8>], reply: &Reply) -> Option<Command> {
    let [Reply::Bulk(cursor), _] = reply.elements() else { return None };
    let is_unfinished = command[0].eq_ignore_ascii_case(b"SCAN") && cursor != b"0";
    is_unfinished.then(|| [&command[..1], std::slice::from_ref(cursor), &command[2..]].concat())
}

/// Returns `page` with the keys of `earlier` added, each key once. An error is returned unchanged.
pub fn join(earlier: &Reply, page: Reply) -> Reply {
    let ([_, earlier], [cursor, Reply::Array(new)]) = (earlier.elements(), page.elements()) else {
        return page;
    };
    let earlier = earlier.elements();
    let keys = earlier.iter().chain(new.iter().filter(|key| !earlier.contains(key)));
    Reply::Array(vec![cursor.clone(), Reply::Array(keys.cloned().collect())])
}
