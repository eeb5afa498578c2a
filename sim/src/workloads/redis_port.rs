//! The `redis-port` workload: a client changes the state of `listen.redis` through two nodes, and
//! reads it through a third.
//!
//! A node that cannot reach the stored scripts reports them as missing. So all scripts are in one
//! bucket, and each query also names the script that was loaded last.
//!
//! **Invariant.** A node that finds that script finds the earlier ones exactly if they were not flushed.

use std::net::SocketAddr;

use evenkeel_node::command::script::Source;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::named::NamedClient;
use super::push_session::PushSession;
use crate::environment::fault::NodeIndex;
use crate::environment::hosts::fills_a_disk;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{World, host_name, world};

const PORT: u16 = 6_379;

pub(crate) struct Client {
    script_count: u64,
    checked_count: u64,
    /// A flush or a setting was not acknowledged, and may take effect at any time.
    has_unknown_flush: bool,
    has_unknown_setting: bool,
}

pub(crate) fn address(node: NodeIndex) -> SocketAddr {
    SocketAddr::new(World::client_address(node).ip(), PORT)
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::RedisPort;
    const THINK_US: u64 = 200_000;

    fn new(_: &World, _: u32) -> Client {
        Client {
            script_count: 0,
            checked_count: 0,
            has_unknown_flush: false,
            has_unknown_setting: false,
        }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (
            *random.pick(&[
                "load", "load", "load", "flush", "notify", "master", "master", "master", "master",
                "master",
            ]),
            random.below(1_000),
        )
    }

    async fn act(
        &mut self,
        world: &World,
        _: &mut PushSession,
        (verb, number): (&str, u64),
    ) -> Option<()> {
        let count = Some(world.hosts.len()).filter(|count| 3 <= *count)?;
        let nodes = [0, 1, 2].map(|offset| (number as usize + offset) % count);
        match verb {
            "master" => super::sentinel::check_master(world, nodes[0]).await?,
            "notify" => self.set_notifications(world, nodes).await?,
            _ => self.load_scripts(world, nodes, verb == "flush").await?,
        }
        self.checked_count += 1;
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

impl Client {
    async fn load_scripts(
        &mut self,
        world: &World,
        [one, two, reader]: [NodeIndex; 3],
        flushes: bool,
    ) -> Option<()> {
        let [first, second] = [one, two].map(|node| runtime::spawn(self.load(node)));
        let first = first.await??;
        let second = second.await??;
        if flushes {
            change(two, "SCRIPT FLUSH", &mut self.has_unknown_flush).await?;
        }
        let query = format!("SCRIPT EXISTS {first} {second} {}", self.load(one).await?);
        let Reply::Array(found) = ask(reader, &query).await? else { return None };
        // On a full disk, a script is loaded only on its node.
        let may_be_lost =
            self.has_unknown_flush || fills_a_disk(world) || world.plan.knobs.log_size_max != 0;
        if found[2] == Reply::Integer(0) || may_be_lost && !flushes {
            return None;
        }
        if found[..2].contains(&Reply::Integer(flushes.into())) {
            let node = host_name(reader);
            let state = if flushes { "flushed" } else { "loaded" };
            Self::fail(
                world,
                format!("{node} returned {found:?} for `{query}`, but the first two were {state}"),
            );
        }
        Some(())
    }

    async fn set_notifications(
        &mut self,
        world: &World,
        [writer, reader, _]: [NodeIndex; 3],
    ) -> Option<()> {
        let letters = ["g", "l", "x"][self.checked_count as usize % 3];
        let command = format!("CONFIG SET notify-keyspace-events {letters}");
        change(writer, &command, &mut self.has_unknown_setting).await?;
        // After `SCRIPT LOAD`, the node's map is current.
        let mut session = connect(reader).await?;
        session.ask("SCRIPT LOAD return", 1).await?.into_result().ok()?;
        let Reply::Map(found) = session.ask("CONFIG GET notify-keyspace-events", 1).await? else {
            return None;
        };
        if !self.has_unknown_setting && found[0].1 != Reply::bulk(letters) {
            Self::fail(
                world,
                format!("{} has {:?} after `{command}`", host_name(reader), found[0].1),
            );
        }
        Some(())
    }

    /// Loads a new script, and returns its digest.
    fn load(&mut self, node: NodeIndex) -> impl Future<Output = Option<String>> + use<> {
        let text = loop {
            self.script_count += 1;
            let text = format!("return({})", self.script_count);
            if Source::new(text.as_bytes()).is_ok_and(|source| source.digest.starts_with(b"00")) {
                break text;
            }
        };
        async move {
            let Reply::Bulk(digest) = ask(node, &format!("SCRIPT LOAD {text}")).await? else {
                return None;
            };
            String::from_utf8(digest.into()).ok()
        }
    }
}

async fn change(node: NodeIndex, command: &str, is_unknown: &mut bool) -> Option<()> {
    let is_done = connect(node).await?.ask(command, 1).await == Some(Reply::OK);
    *is_unknown |= !is_done;
    is_done.then_some(())
}

async fn ask(node: NodeIndex, command: &str) -> Option<Reply> {
    connect(node).await?.ask(command, 1).await
}

async fn connect(node: NodeIndex) -> Option<PushSession> {
    PushSession::connect_to(&world(), (node, address(node)), &[]).await
}
