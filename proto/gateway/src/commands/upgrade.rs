//! `EVENKEEL UPGRADE`, which raises the cluster version.

use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use super::multi_master::is;
use super::transaction::NOT_ALLOWED_IN_MULTI;
use super::{CommandContext, Outcome};
use crate::service::Service;

/// Executes the command if it is this module's, and otherwise returns `None`.
pub(super) fn execute<S: Service>(ctx: &CommandContext<'_, S>) -> Option<Outcome> {
    if !is(ctx.arguments, 0, "evenkeel") || !is(ctx.arguments, 1, "upgrade") {
        return None;
    } else if ctx.session.transaction.is_some() {
        return Some(Outcome::error(NOT_ALLOWED_IN_MULTI));
    } else if ctx.arguments.count() != 2 {
        let name = "evenkeel|upgrade".to_owned();
        return Some(Outcome::error(CommandError::ArgumentCount { name }.to_string()));
    }
    let node = ctx.shared.service.node()?;
    Some(Outcome::pending(async move {
        node.upgrade_cluster().await.map_or_else(Reply::from, |it| Reply::Integer(it.into()))
    }))
}
