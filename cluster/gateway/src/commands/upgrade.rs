//! `EVENKEEL UPGRADE`, which raises the cluster version.

use evenkeel_wire::reply::Reply;

use super::registry::Row;
use super::{CommandContext, NEEDS_NODE, Outcome, admin_spec};
use crate::security::rules;
use crate::service::Service;

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let summary = "Raises the cluster version once every member supports it.";
    vec![Row::new(admin_spec("evenkeel|upgrade", 2, summary), rules::admin, upgrade).grouped()]
}

fn upgrade<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let Some(node) = ctx.shared.service.node() else { return Outcome::error(NEEDS_NODE) };
    Outcome::pending(async move {
        node.upgrade_cluster().await.map_or_else(Reply::from, |it| Reply::Integer(it.into()))
    })
}
