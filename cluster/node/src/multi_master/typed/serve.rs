//! Evaluates commands on this node's replica of their key.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::version::VersionSet;
use evenkeel_engine::version::typed::Delta;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::multi_master::{Evaluate, Evaluated};
use evenkeel_wire::reply::Reply;

use super::evaluate::{Evaluator, Mutation};
use super::plan::{Plan, Scope};
use crate::api::keyspace_limits::{
    MULTI_MASTER_COLLECTION_SIZE_MAX, MULTI_MASTER_RESTORED_SIZE_MAX,
};
use crate::command::OwnedInvocation;
use crate::diagnostics::thresholds;
use crate::encoding;
use crate::evaluation::REPLY_SIZE_MAX;
use crate::multi_master::layout::Layout;
use crate::multi_master::replica::{Locked, Replica, yield_at};
use crate::multi_master::shard::{Shard, Ticket};
use crate::multi_master::{MultiMaster, Result, decode_set, digest, encode_set, malformed};
use crate::protocol_events::{VersionEvent, has_listener};
use crate::task::WriteClass;

/// A key with at most this many bytes of elements is sent whole, which needs no order and can be a hint.
const SENT_WHOLE_SIZE_MAX: usize = 512;
/// The pauses in which the writes that precede a delta may still arrive, in milliseconds.
const GAP_PAUSES_MS: [u64; 4] = [1, 2, 4, 8];
/// Several commands are evaluated together only if they project at most this many elements in all.
const PROJECTED_COUNT_MAX: usize = 64 * 1024;
/// The same for the bytes of their replies.
const REPLIES_SIZE_MAX: usize = REPLY_SIZE_MAX / 4;

/// Versions from another replica.
pub(in crate::multi_master) enum Received {
    Whole(VersionSet),
    Delta(Delta),
}

impl Received {
    pub(in crate::multi_master) fn decode(bytes: &Bytes) -> Result<Received> {
        if let Some(delta) = Delta::decode(bytes.clone()) {
            return Ok(Received::Delta(delta));
        }
        let versions = decode_set(bytes)?;
        Ok(match versions.is_abridged() {
            true => Received::Delta(Delta::unchanged(versions)),
            false => Received::Whole(versions),
        })
    }

    /// Returns the sender's versions, which may be abridged.
    pub(in crate::multi_master) fn versions(&self) -> &VersionSet {
        match self {
            Received::Whole(versions) => versions,
            Received::Delta(delta) => delta.later(),
        }
    }

    /// Locks a key, and returns it with the result of merging `all`. Returns `None` if the replica lacks a write
    /// that precedes a delta. Both may have unread pages.
    pub(in crate::multi_master) async fn lock_and_merge<'a>(
        all: &[Received],
        replica: &'a Replica,
        key: &'a Bytes,
    ) -> Result<Option<(Locked<'a>, VersionSet)>> {
        let mut pauses_ms = GAP_PAUSES_MS.into_iter();
        loop {
            let locked = replica.lock_unread(key).await?;
            let mut versions = locked.versions.clone();
            let mut is_merged = true;
            for received in all {
                if versions.has_unread_pages() {
                    locked.read_pages(received.pages_in(&versions), &mut [&mut versions]).await?;
                }
                is_merged = is_merged && received.merge_into(&mut versions);
            }
            if is_merged {
                return Ok(Some((locked, versions)));
            }
            drop((locked, versions));
            let Some(pause_ms) = pauses_ms.next() else { return Ok(None) };
            runtime::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Returns the unread pages that a merge into `versions` needs.
    fn pages_in(&self, versions: &VersionSet) -> Vec<u64> {
        match self {
            Received::Whole(_) => versions.unread_pages(),
            Received::Delta(delta) => versions.pages_to_merge(delta),
        }
    }

    fn merge_into(&self, versions: &mut VersionSet) -> bool {
        match self {
            Received::Whole(other) => versions.merge(other),
            Received::Delta(delta) => {
                if !versions.accepts(delta) && !PlantedBug::DeltaAfterGap.is_planted() {
                    return false;
                }
                versions.merge_delta(delta);
            }
        }
        true
    }
}

impl MultiMaster {
    /// Fails with `Conflict` if the commands must be sent one by one.
    pub(in crate::multi_master) async fn serve_commands(
        &self,
        replica: &Replica,
        shard: &Shard,
        layout: &Layout,
        request: Evaluate,
    ) -> Result<Evaluated> {
        let Evaluate { key, seen, commands } = request;
        let (commands, plans) =
            parse_commands(&key, commands.into_iter().map(|command| command.arguments))?;

        let seen: Vec<Received> = seen.iter().map(Received::decode).collect::<Result<_>>()?;
        let Some((mut locked, mut merged)) = Received::lock_and_merge(&seen, replica, &key).await?
        else {
            return Ok(Evaluated { is_behind: true, ..Evaluated::default() });
        };
        // A purge waits for this ticket, so it cannot miss a change of the TTL that is evaluated below.
        let ticket = shard.begin_write(layout)?;
        replica.emit(&key, VersionEvent::Merged { old: &locked.versions, new: &merged });

        let mut evaluator = Evaluator {
            key: &key,
            versions: merged.clone(),
            now_ms: self.now_ms(),
            ttls: self.ttls(replica.id),
            size_max: collection_size_max(layout),
            settled_ms: Self::settled_ms(shard),
            last_projection: &self.last_projection,
        };

        let mut result = Evaluated::default();
        let mut projected_count = 0;
        let mut replies_size = 0;
        for (index, (command, plan)) in commands.iter().zip(plans).enumerate() {
            let command = command.borrowed();
            if !command.is_write() && evaluator.versions.current(evaluator.now_ms).is_some() {
                result.hit_count += 1;
            }
            if plan.scope == Scope::All {
                projected_count += evaluator.versions.element_count();
            }

            let before = has_listener().then(|| evaluator.digest());
            let evaluated = evaluator.evaluate_stored(&locked, &mut merged, &command, plan).await?;
            let reply = match evaluated {
                Ok((reply, Some(mutation))) => {
                    self.apply_command(replica, &ticket, &mut evaluator, (reply, mutation), plan)
                        .await?
                }
                Ok((reply, None)) => reply,
                Err(error) => error.into(),
            };
            assert!(
                before.is_none_or(|it| !reply.is_error() || it == evaluator.digest()),
                "a command that fails leaves the versions as they were"
            );

            let reply = encoding::reply::encode_shared(&reply);
            replies_size += reply.len();
            result.replies.push(reply);
            let is_long = PROJECTED_COUNT_MAX < projected_count || REPLIES_SIZE_MAX < replies_size;
            if is_long && 1 < commands.len() {
                return Err(ErrorKind::Conflict.error(""));
            }
            yield_at(index + 1).await;
        }

        result.digest = evaluator.digest();
        let versions = evaluator.versions;
        result.is_changed = result.digest != digest(&key, &merged);
        if result.is_changed || !seen.is_empty() {
            result.is_delta = !is_sent_whole(&versions);
            result.versions = match result.is_delta {
                true => versions.delta_since(&merged).encode().into(),
                false => encode_set(&versions),
            };
        }

        let class = if result.is_changed { WriteClass::Put } else { WriteClass::Copy };
        locked.store(versions, class).await?;
        Ok(result)
    }

    fn settled_ms(shard: &Shard) -> u64 {
        if PlantedBug::WriteRemovesExpired.is_planted() { u64::MAX } else { shard.settled_ms.get() }
    }

    /// An error of the command itself is its reply.
    async fn apply_command(
        &self,
        replica: &Replica,
        ticket: &Ticket<'_>,
        evaluator: &mut Evaluator<'_>,
        result: (Reply, Mutation),
        plan: Plan,
    ) -> Result<Reply> {
        let dot = ticket.next_dot(&replica.store).await?;
        let latest = evaluator.versions.latest().map(|sibling| sibling.timestamp);
        let timestamp = self.clock.borrow_mut().tick(evaluator.now_ms, latest.unwrap_or_default());
        let replaced = evaluator.versions.context();
        replica.emit(evaluator.key, VersionEvent::Written { dot, replaced });
        Ok(evaluator.apply(result, plan.effect, dot, timestamp).unwrap_or_else(Reply::from))
    }
}

/// Encodes the response to a read, which is abridged unless the key is small.
pub(in crate::multi_master) fn encode_for_read(versions: &VersionSet) -> Bytes {
    if is_sent_whole(versions) { encode_set(versions) } else { encode_set(&versions.abridged()) }
}

fn is_sent_whole(versions: &VersionSet) -> bool {
    versions.is_plain()
        || versions.elements_size() <= thresholds::SENT_WHOLE.or(SENT_WHOLE_SIZE_MAX)
}

/// A merge cannot be refused, so what all replicas write on their own must fit in one frame together.
fn collection_size_max(layout: &Layout) -> usize {
    MULTI_MASTER_COLLECTION_SIZE_MAX.min(MULTI_MASTER_RESTORED_SIZE_MAX / layout.replicas.len())
}

/// Fails unless each command is for this key alone.
fn parse_commands(
    key: &[u8],
    commands: impl Iterator<Item = Vec<Bytes>>,
) -> Result<(Vec<OwnedInvocation>, Vec<Plan>)> {
    let commands: Vec<OwnedInvocation> =
        commands.map(OwnedInvocation::parse).collect::<Result<_>>()?;
    let plan_of = |command: &OwnedInvocation| {
        let command = command.borrowed();
        Plan::of(&command).filter(|_| command.keys().eq([key])).ok_or_else(malformed)
    };
    let plans = commands.iter().map(plan_of).collect::<Result<_>>()?;
    Ok((commands, plans))
}
