//! Helpers that configure local clusters and run commands on their nodes. The unit tests and the
//! integration tests both include this module.
#![allow(dead_code, reason = "each test binary uses a different subset")]

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_node::api::{Execution, KEYSPACE_DEFAULT, PipelineOrder};
use evenkeel_node::command::{OwnedInvocation, Statement};
use evenkeel_node::config::{
    ClusterConfig, ClusterMode, Endpoint, HISTORY_MAX, Member, NodeConfig, RETAINED_MAX,
};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::peer;
use evenkeel_wire::reply::Reply;

mod ports;
pub(crate) mod slow;

/// Returns a cluster configuration whose members have loopback ports that no other test gets.
pub(crate) fn cluster(members: usize, shard_count: u32) -> ClusterConfig {
    // The ports of the black-box tests follow these.
    const PORTS: std::ops::Range<u16> = 10_000..12_000;
    const BLOCK_SIZE: u16 = 20;
    assert!(members * 2 <= usize::from(BLOCK_SIZE));

    let first = ports::reserve(PORTS, BLOCK_SIZE, &Vec::from_iter(0..members as u16 * 2));
    let address = |index: usize| Endpoint::Address(([127, 0, 0, 1], first + index as u16).into());
    let member = |index: usize| Member {
        name: format!("node-{index}"),
        peer: address(index * 2),
        client: address(index * 2 + 1),
    };
    ClusterConfig { id: 7, members: (0..members).map(member).collect(), shard_count }
}

/// Returns the address on which a member listens for peers.
pub(crate) fn peer(member: &Member) -> SocketAddr {
    match member.peer {
        Endpoint::Address(address) => address,
        Endpoint::Name { port, .. } => SocketAddr::from(([127, 0, 0, 1], port)),
    }
}

/// Returns the default test configuration for member `index`.
pub(crate) fn config(cluster: &ClusterConfig, index: usize) -> NodeConfig {
    NodeConfig {
        name: cluster.members[index].name.clone(),
        cluster: cluster.clone(),
        listen_peer: peer(&cluster.members[index]),
        listen_client: SocketAddr::from(([127, 0, 0, 1], 0)),
        mode: ClusterMode::Proxy,
        default_memory_bytes: 64 << 20,
        default_eviction: Default::default(),
        default_ttl_jitter_percent: 0,
        default_ordered: false,
        cache_memory_bytes: 16 << 20,
        cache_eviction: Default::default(),
        cache_ttl_jitter_percent: 0,
        cache_ordered: false,
        timing: Default::default(),
        engine: evenkeel_engine::Options { segment_size: 1 << 20, ..Default::default() },
        scrub_interval: Duration::ZERO,
        request_timeout: Duration::from_secs(5),
        replica_staleness_max: Duration::ZERO,
        history_max: HISTORY_MAX,
        retained_max: RETAINED_MAX,
    }
}

/// Waits until all of `nodes` serve requests. Panics after 20 seconds.
pub(crate) async fn serving(nodes: &[&Rc<Node>]) {
    let served = async {
        while !nodes.iter().all(|node| node.is_serving()) {
            runtime::sleep(Duration::from_millis(5)).await;
        }
    };
    runtime::timeout(Duration::from_secs(20), served).await.expect("the cluster serves");
}

/// Runs a command in the `default` keyspace, as if on a new connection.
pub(crate) async fn run(node: &Rc<Node>, words: &[&str]) -> Reply {
    run_in(node, KEYSPACE_DEFAULT, words).await
}

/// Runs a command in `keyspace`, as if on a new connection.
pub(crate) async fn run_in(node: &Rc<Node>, keyspace: u8, words: &[&str]) -> Reply {
    begin(node, keyspace, words, &PipelineOrder::new()).await
}

/// Starts a command immediately in the pipeline `order` and returns a future for its reply.
pub(crate) fn begin(
    node: &Rc<Node>,
    keyspace: u8,
    words: &[&str],
    order: &PipelineOrder,
) -> impl Future<Output = Reply> + use<> {
    let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    reply(node.parse_and_invoke(keyspace, &words, order))
}

pub(crate) fn invocation(command: OwnedCommand) -> OwnedInvocation {
    OwnedInvocation::parse(command.arguments).unwrap()
}

pub(crate) fn statements(commands: impl IntoIterator<Item = OwnedCommand>) -> Vec<Statement> {
    commands.into_iter().map(invocation).map(Statement::Command).collect()
}

/// Waits for the reply of a started command.
pub(crate) async fn reply(execution: Execution) -> Reply {
    match execution {
        Execution::Done(reply) => reply,
        Execution::Pending(reply) => reply.await,
    }
}

/// Takes the next frame for a fake peer, which ignores gossip.
pub(crate) fn next_frame(buffer: &mut BytesMut) -> Option<peer::Message> {
    loop {
        if let peer::AnyMessage::Base(frame) = peer::decode_any(buffer).unwrap()? {
            return Some(frame);
        }
    }
}
