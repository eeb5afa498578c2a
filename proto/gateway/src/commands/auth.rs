//! `ACL` and `EVENKEEL AUTH`.

use evenkeel_wire::command::AclCommand;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table;

use super::{CommandContext, Outcome};
use crate::service::Service;

/// Executes the subcommands of `ACL` that the parser knows.
pub(super) fn acl<S: Service>(ctx: &CommandContext<'_, S>, command: &AclCommand<'_>) -> Outcome {
    match command {
        AclCommand::WhoAmI => Outcome::Reply(Reply::bulk(ctx.client.identity.user_name())),
        AclCommand::Users => Outcome::Reply(Reply::Array(vec![Reply::text("default")])),
        AclCommand::List => {
            Outcome::Reply(Reply::Array(vec![Reply::text("user default on nopass ~* &* +@all")]))
        }
        AclCommand::Cat { category } => Outcome::Reply(table::categories(*category)),
    }
}

/// Executes the command if it is one of this module's, and otherwise returns `None`.
pub(super) fn execute<S: Service>(_ctx: &mut CommandContext<'_, S>) -> Option<Outcome> {
    None
}
