//! Refuses all scripts, in a build without the feature `interpreter`.

use bytes::Bytes;
use evenkeel_wire::reply::Reply;

use crate::{Budget, Host, Source, Stop};

const REFUSAL: &str = "ERR this build has no Lua interpreter";

/// Always fails.
pub fn check_syntax(_: &Source, _: &Budget) -> Result<(), Reply> {
    Err(Reply::error(REFUSAL))
}

/// Always returns an error reply.
pub fn run(
    _: &Source,
    _: [&[Bytes]; 2],
    _: u32,
    _: &mut dyn Host,
    _: &Budget,
) -> Result<Reply, Stop> {
    Ok(Reply::error(REFUSAL))
}
