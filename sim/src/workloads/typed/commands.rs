//! Runs RESP commands over gRPC or REST, so that the keyspace workloads and their checkers cover
//! those protocols too. A pipeline becomes a batch, and `SCAN key` reads the key with a scan.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::session::{Condition, Failure, Operation, Response, Session, Target};
use crate::environment::fault::NodeIndex;
use crate::simulation::World;
use crate::workloads::requests::Command;

/// A typed connection with the state that a RESP connection would have.
pub(crate) struct TypedConnection {
    session: Session,
    keyspace: u8,
    level: Option<String>,
}

impl TypedConnection {
    pub(crate) async fn connect(world: &World, client: u32, node: NodeIndex) -> Option<Self> {
        let session = Session::connect(world, client, node).await?;
        Some(TypedConnection { session, keyspace: 0, level: None })
    }

    /// Returns the replies that the commands would have got over RESP. Returns `None` if the
    /// connection has ended, or if the typed API lacks one of the commands.
    pub(crate) async fn exchange(
        &mut self,
        world: &World,
        commands: &[Command],
    ) -> Option<Vec<Reply>> {
        let commands = commands.iter().map(|it| it.iter().map(|word| str::from_utf8(word).ok()));
        let commands: Vec<Vec<&str>> = commands.map(Iterator::collect).collect::<Option<_>>()?;
        match commands.first()?[..] {
            ["SELECT", number] => self.keyspace = number.parse().ok()?,
            ["CONSISTENCY", level] => self.level = Some(level.to_owned()),
            ["SCAN", key] => {
                let target = Target { keyspace: self.keyspace, level: self.level.as_deref() };
                return Some(vec![reply("GET", self.session.scan_for(world, target, key).await)?]);
            }
            _ => {
                let operations = commands.iter().map(|it| operation(it)).collect::<Option<_>>()?;
                let target = Target { keyspace: self.keyspace, level: self.level.as_deref() };
                let results = self.session.call(world, target, operations).await;
                return commands
                    .iter()
                    .zip(results)
                    .map(|(it, result)| reply(it[0], result))
                    .collect();
            }
        }
        Some(vec![Reply::OK])
    }
}

fn operation(words: &[&str]) -> Option<Operation> {
    let key = (*words.get(1)?).to_owned();
    let (value, condition) = match *words {
        ["GET" | "VGET", _] => return Some(Operation::Get { key }),
        ["DEL", _] => return Some(Operation::Delete { key, condition: Condition::Always }),
        ["VDEL", _, context] => {
            return Some(Operation::Delete { key, condition: Condition::Context(context.into()) });
        }
        ["SET", _, value] | ["SET", _, value, "PX", _] => (value, Condition::Always),
        ["SET", _, value, "XX"] => (value, Condition::Present),
        ["SETNX", _, value] => (value, Condition::Absent),
        ["VSET", _, value, context] => (value, Condition::Context(context.into())),
        _ => return None,
    };
    let ttl_ms = if let [.., "PX", ms] = words { ms.parse().ok()? } else { 0 };
    Some(Operation::Put { key, value: value.to_owned(), ttl_ms, condition })
}

fn reply(verb: &str, result: Result<Response, Failure>) -> Option<Reply> {
    Some(match (verb, result) {
        ("VGET", Ok(Response::Get { context, siblings, .. })) => {
            let siblings = Reply::Array(siblings.iter().map(Reply::bulk).collect());
            Reply::Array(vec![Reply::bulk(context), siblings])
        }
        (_, Ok(Response::Get { item, .. })) => item.map_or(Reply::Null, |it| Reply::bulk(it.0)),
        ("SETNX", Ok(_)) => Reply::Integer(1),
        ("DEL", Ok(Response::Delete { existed })) => Reply::Integer(existed.into()),
        (_, Ok(_)) => Reply::OK,
        ("SETNX", Err(Failure::ConditionFailed)) => Reply::Integer(0),
        (_, Err(Failure::ConditionFailed)) => Reply::Null,
        (_, Err(Failure::NotApplied(reason))) => ErrorKind::TryAgain.reply(reason),
        (_, Err(Failure::Unknown(reason))) => ErrorKind::Timeout.reply(reason),
        (_, Err(Failure::Disconnected(_))) => return None,
    })
}
