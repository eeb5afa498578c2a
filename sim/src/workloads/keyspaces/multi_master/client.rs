//! Sends one step of the `multi-master` workload, and passes the replies to the checkers.

use std::collections::BTreeMap;

use evenkeel_wire::error::Outcome;
use evenkeel_wire::reply::Reply;

use super::{WORKLOAD, plain};
use crate::checkers::stale_reads::{Key, WriteId};
use crate::reports::text::describe;
use crate::simulation::World;
use crate::workloads::keyspaces::client::write_id;
use crate::workloads::keyspaces::session::Session;
use crate::workloads::keyspaces::{fail, words};

#[derive(Debug, Default)]
pub(in crate::workloads::keyspaces) struct Client {
    /// The latest context of each key, and the values that were returned with it.
    contexts: BTreeMap<Key, (Vec<u8>, Vec<WriteId>)>,
}

/// One command of a step.
#[derive(Debug, Clone, Copy)]
struct Request<'a> {
    verb: &'a str,
    key: Key,
    is_quorum: bool,
}

/// The checker's verdict on a reply, or `None` if the connection has ended.
pub(super) type Checked = Option<Result<(), String>>;

impl Client {
    /// Runs a step, without its keyspace number. Returns `None` if the connection has ended.
    pub(in crate::workloads::keyspaces) async fn send(
        &mut self,
        world: &World,
        session: &mut Session,
        keyspace: u8,
        step: &str,
    ) -> Option<()> {
        let mut parts = step.split(' ');
        let level = parts.next()?;
        let key = (keyspace, parts.next()?.parse().ok()?);
        if ask(world, session, words(&format!("CONSISTENCY {level}"))).await? != Reply::OK {
            return None;
        }
        for verb in parts {
            let request = Request { verb, key, is_quorum: level != "one" };
            let checked = match verb {
                "VGET" => self.read_siblings(world, session, request).await?,
                "VSET" | "VDEL" => self.write_siblings(world, session, request).await?,
                _ => plain::send(world, session, verb, key).await?,
            };
            if let Err(claim) = checked {
                let claim = format!("{claim} (`{verb}` in `{keyspace} {step}`)");
                fail(world, WORKLOAD, claim, key);
            }
        }
        Some(())
    }

    async fn read_siblings(
        &mut self,
        world: &World,
        session: &mut Session,
        Request { key, is_quorum, .. }: Request<'_>,
    ) -> Checked {
        let began = world.keyspaces.borrow_mut().multi_master.checker.tick();
        let reply = ask(world, session, words(&format!("VGET key:{}", key.1))).await?;
        if reply.is_error() {
            return Some(Ok(()));
        }
        let parsed = split_siblings(&reply).and_then(|(context, siblings)| {
            Some((context, siblings.iter().map(write_id).collect::<Option<Vec<_>>>()?))
        });
        let Some((context, values)) = parsed else {
            return Some(Err(format!("unexpected reply {}", describe(&reply))));
        };
        let shared = &mut world.keyspaces.borrow_mut().multi_master;
        shared.conflict_count += u64::from(1 < values.len());
        let checked = match is_quorum {
            true => shared.checker.quorum_read(key, began, &values),
            false => shared.checker.read(key, &values),
        };
        self.contexts.insert(key, (context.to_vec(), values));
        Some(checked)
    }

    async fn write_siblings(
        &self,
        world: &World,
        session: &mut Session,
        Request { verb, key, is_quorum }: Request<'_>,
    ) -> Checked {
        let (context, seen) = self.contexts.get(&key).cloned().unwrap_or((b"-".to_vec(), vec![]));
        let is_delete = verb == "VDEL";
        let id =
            world.keyspaces.borrow_mut().multi_master.checker.begin_write(key, is_delete, &seen);
        let mut command = words(&format!("{verb} key:{}", key.1));
        command.extend((!is_delete).then(|| id.to_string().into_bytes()));
        command.push(context);
        let reply = ask(world, session, command).await?;
        let shared = &mut world.keyspaces.borrow_mut().multi_master;
        Some(match reply {
            _ if reply == Reply::OK => {
                shared.acknowledged_count += 1;
                shared.checker.acknowledge(id, is_quorum);
                Ok(())
            }
            _ if is_refusal(&reply) => shared.checker.refuse(id),
            Reply::Error(_) => Ok(()),
            _ => Err(format!("unexpected reply {}", describe(&reply))),
        })
    }
}

/// Returns the context and the siblings of a reply to `VGET`.
pub(super) fn split_siblings(reply: &Reply) -> Option<(&[u8], &[Reply])> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(context), Reply::Array(siblings)] = &parts[..] else { return None };
    Some((context, siblings))
}

pub(super) async fn ask(
    world: &World,
    session: &mut Session,
    command: Vec<Vec<u8>>,
) -> Option<Reply> {
    session.exchange(world, &[command]).await?.pop()
}

pub(super) fn is_refusal(reply: &Reply) -> bool {
    reply.error_kind().is_some_and(|kind| kind.outcome() == Outcome::NotApplied)
}
