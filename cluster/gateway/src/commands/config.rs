//! `CONFIG`.

use evenkeel_wire::command::ConfigCommand;
use evenkeel_wire::reply::Reply;

use super::{CommandContext, Outcome, redis_port};
use crate::service::Service;
use crate::settings::{self, Environment, Settings};
use crate::shared::Shared;

pub(super) fn execute<S: Service>(
    ctx: &CommandContext<'_, S>,
    command: &ConfigCommand<'_>,
) -> Outcome {
    let shared = ctx.shared;
    Outcome::Reply(match command {
        ConfigCommand::Get { patterns } => {
            let mut environment = shared.environment();
            if let Some(number) = shared.cluster_database(ctx.client, ctx.session.keyspace) {
                let keyspaces = shared.service.keyspaces();
                environment.policy_name =
                    redis_port::policy_name(keyspaces.iter().find(|it| it.number == number));
            }
            get(&shared.settings.borrow(), &environment, &Vec::from_iter(patterns.iter()))
        }
        ConfigCommand::Set { pairs } => set(shared, &Vec::from_iter(pairs.iter())),
        ConfigCommand::ResetStat => {
            shared.metrics.reset();
            Reply::OK
        }
    })
}

pub(super) fn get(settings: &Settings, environment: &Environment, patterns: &[&[u8]]) -> Reply {
    let rows = settings::get(settings, environment, patterns).into_iter();
    Reply::Map(rows.map(|(name, value)| (Reply::text(name), Reply::bulk(value))).collect())
}

pub(super) fn set<S: Service>(shared: &Shared<S>, pairs: &[(&[u8], &[u8])]) -> Reply {
    if let Err(error) = settings::set(&mut shared.settings.borrow_mut(), pairs) {
        return Reply::error(format!("ERR {error}"));
    }
    shared.slowlog.borrow_mut().set_count_max(shared.settings.borrow().slowlog_count_max);
    shared.update_change_subscription();
    Reply::OK
}
