//! Counters, hashes, sets and sorted sets. See docs/internals/merging-types.md.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `plan` | which commands merge, and what each reads and changes |
//! | `coordinate` | has one replica evaluate commands, and sends the change to the others |
//! | `queues` | joins the writes that wait for one key |
//! | `serve` | that replica's side |
//! | `evaluate` | turns the result of a command's ordinary handler into an edit |
//! | `values` | turns versions into the values that handlers read |

pub(super) use self::plan::{Plan, Scope};
pub(super) use self::queues::Queues;
pub(super) use self::serve::{Received, encode_for_read};
pub(super) use self::values::{LastProjection, outline};
pub(crate) use self::values::{collection_of, string_siblings};

mod coordinate;
mod evaluate;
mod plan;
mod queues;
mod serve;
mod values;
