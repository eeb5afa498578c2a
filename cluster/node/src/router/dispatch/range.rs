//! HEADER

use evenkeel_wire::error::ErrorKind;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, KeyRange, OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

use crate::command::{Request, Task};
use crate::pipeline::Caller;
use crate::router::dispatch::{Router, gone};
use crate::router::group_client::retry::RetryLoop;
use crate::state_machine::{Part, range_from};

/// So many questions about one range are under way at a time.
const ASKED_COUNT_MAX: usize = 16;

impl Router {
    /// The asked node's side: the beginning of a range in all shards.
    pub(crate) async fn range(self: Rc<Self>, mut command: OwnedCommand, caller: Caller) -> Reply {
        loop {
            let next = {
                let arguments = command.arguments();
                let Ok(Command::KeyRange(range)) = parse(&arguments) else {
                    return Reply::error("ERR this is no range of keys");
                };
                let part = match self.ask_all(&command, &range, &caller).await {
                    Ok(part) => part,
                    Err(error) => return error,
                };
                match part.continuation() {
                    Some(rest) => range_from(&range, rest),
                    None => return part.reply(&range),
                }
            };
            command = next;
        }
    }

    async fn ask_all(
        &self,
        command: &OwnedCommand,
        range: &KeyRange<'_>,
        caller: &Caller,
    ) -> Result<Part, Reply> {
        let mut whole = Part::default();
        let mut left: BTreeSet<u32> = (1..=self.context.config().cluster.shard_count).collect();
        let mut parties = self.by_leader(&left);
        while !left.is_empty() {
            for some in parties.chunks(ASKED_COUNT_MAX) {
                let ask = |groups: &Vec<u32>| {
                    let task = Task::Range { command: command.clone(), groups: groups.clone() };
                    let request = Request::new(groups[0], task);
                    let retry_loop =
                        RetryLoop::new(&self.client, request, false).of(caller.clone());
                    runtime::spawn(retry_loop.run())
                };
                for answer in some.iter().map(ask).collect::<Vec<_>>() {
                    let reply = answer.await.unwrap_or_else(gone);
                    if reply.is_error() {
                        return Err(reply);
                    }
                    let (groups, part) = Part::decode(reply, range)
                        .ok_or_else(|| ErrorKind::InvalidPeerReply.reply("a strange range"))?;
                    whole.merge(part, range);
                    left.retain(|group| !groups.contains(group));
                }
            }
            // Who was asked did not lead these, or may not have been sure of it: a leader answers at least
            // for the one that it was asked about first.
            parties = left.iter().map(|group| vec![*group]).collect();
        }
        Ok(whole)
    }

    /// The groups that the same node is thought to lead, together; those of which nobody knows, each alone.
    fn by_leader(&self, groups: &BTreeSet<u32>) -> Vec<Vec<u32>> {
        let (mut led, mut others) = (BTreeMap::<ReplicaId, Vec<u32>>::new(), Vec::new());
        for number in groups {
            let group = self.groups.get(*number);
            let leader =
                if group.is_leader() { Some(self.context.replica()) } else { group.leader() };
            match leader.or(self.client.last_leader(*number)) {
                Some(leader) => led.entry(leader).or_default().push(*number),
                None => others.push(vec![*number]),
            }
        }
        led.into_values().chain(others).collect()
    }
}
