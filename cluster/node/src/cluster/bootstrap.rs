//! Who am I? Answered once, when a node finds an empty directory.
//!
//! A founder has an identity that every member can work out from the cluster's id and the node's name,
//! so that a cluster can form without anybody in charge. It may be claimed only by a node that never
//! was: a life that has voted and lost its disk must not vote again. So every member remembers,
//! durably and before it listens to it, each life of each other member; and an empty node claims to be
//! a founder only when *all* others have answered that they never met it. Otherwise it takes a new
//! identity and asks to replace the old one.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::TcpStream;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{Join, JoinReply, KnownMember};

use crate::config::{ClusterConfig, Endpoint, Lookup, Member, NodeConfig};
use crate::diagnostics::bugs::{Bug, planted};
use crate::error::NodeError;
use crate::placement::{bootstrap_token, initial_map, initial_replica_id};
use crate::transport::{NodeIdentity, REFUSED_AS_KNOWN, encode, next_frame};

/// How long one member may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to wait before asking everybody again.
const ASK_PAUSE: Duration = Duration::from_millis(100);

/// A map that nothing has changed yet has this epoch.
const FOUNDING_EPOCH: u64 = 1;

/// The life with which an empty node begins.
pub(crate) struct Bootstrap {
    pub(crate) replica: ReplicaId,
    pub(crate) is_initial_member: bool,
    pub(crate) map: PlacementMap,
    /// Lives that others have met, and told of: who comes later must not know less than who goes.
    pub(crate) met: Vec<(String, ReplicaId)>,
}

/// Where a node says that it is.
#[derive(Clone, Copy)]
struct Here {
    peer: SocketAddr,
    client: SocketAddr,
}

/// A member that is asked.
struct Other {
    /// Who has to answer, if any is found by a host name: that may lead to another member for a while, whose "never met"
    /// would count twice. Else empty.
    name: String,
    lookup: Lookup,
}

/// What the others said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Everybody answered, nobody has met this node.
    Founder,
    /// Somebody has met an earlier life, or expects this name.
    Newcomer,
    /// A running cluster has no such node, and expects none.
    Stranger,
    /// A member that begins as well has another list of members, or of shards.
    AtOdds,
    /// Not everybody answered.
    Unknown,
}

/// The same members, where a map has them. A founder that comes late and elsewhere sees by that that it has moved.
fn as_in(cluster: &ClusterConfig, map: &PlacementMap) -> ClusterConfig {
    let mut cluster = cluster.clone();
    for member in &mut cluster.members {
        if let Some(node) = map.node_named(&member.name) {
            member.peer = Endpoint::Address(node.peer_address);
            member.client = Endpoint::Address(node.client_address);
        }
    }
    cluster
}

/// Finds out, by asking the others, who this empty node is. Takes as long as it takes.
pub(crate) async fn bootstrap_node(config: &NodeConfig) -> Result<Bootstrap, NodeError> {
    let cluster = &config.cluster;
    let others = cluster.members.iter().filter(|member| member.name != config.name);
    let has_names = others.clone().any(|member| member.peer.address().is_none());
    let other = |member: &Member| Other {
        name: if has_names { member.name.clone() } else { String::new() },
        lookup: Lookup::new(&member.peer),
    };
    let mut others: Vec<Other> = others.map(other).collect();
    let mut told = None;
    loop {
        let (to_response, theirs) = ask_all(config, &mut others).await;
        let to_response = match to_response {
            Verdict::Newcomer if planted(Bug::OldIdentityReused) => Verdict::Founder,
            to_response => to_response,
        };
        match to_response {
            Verdict::Founder => {
                let replica = initial_replica_id(cluster.id, &config.name);
                // All must begin with the same addresses, too; who has moved since says so through the log.
                let map = match theirs {
                    Some(first) if first.epoch() == FOUNDING_EPOCH => first,
                    Some(later) => initial_map(&as_in(cluster, &later))?,
                    None => initial_map(cluster)?,
                };
                let met = vec![bootstrap_token::draw(&config.name)];
                return Ok(Bootstrap { replica, is_initial_member: true, map, met });
            }
            Verdict::Newcomer => break,
            Verdict::AtOdds => {
                return Err(NodeError::Config {
                    problem: "another member of `cluster.nodes` begins with other nodes in its own \
                              `cluster.nodes`, or another number of shards: make them the same on all"
                        .to_string(),
                });
            }
            Verdict::Unknown | Verdict::Stranger => {
                tell_once(&mut told, to_response, &config.name);
                runtime::sleep(ASK_PAUSE).await;
            }
        }
    }
    let here = locate(config).await;
    check_name(config, here).await?;
    join(config, here, &mut others).await
}

/// A newcomer may be in nobody's configuration: it does not ask to be let in before it can say where it is.
async fn locate(config: &NodeConfig) -> Here {
    let first = async |endpoint, listen| {
        let mut lookup = Lookup::own(endpoint, listen);
        loop {
            match lookup.addresses().await.first() {
                Some(address) => return *address,
                None => runtime::sleep(ASK_PAUSE).await,
            }
        }
    };
    let own = own(config);
    let peer = first(&own.peer, config.listen_peer).await;
    Here { peer, client: first(&own.client, config.listen_client).await }
}

/// A configuration that was copied from another node may still have its name. To take that node's place would end it.
async fn check_name(config: &NodeConfig, here: Here) -> Result<(), NodeError> {
    let name = &config.name;
    let answer = ask(config, ("", here.peer), question(config, ReplicaId(0), here)).await;
    // Who answers names itself last; this node, which has no life yet, names nobody.
    if answer.is_some_and(|answer| answer.met.last().is_some_and(|life| life.name == *name)) {
        let problem = format!(
            "another process runs as `{name}` at {}: give this one a `node.name` of its own, or stop that one",
            here.peer
        );
        return Err(NodeError::Config { problem });
    }
    Ok(())
}

/// Becomes a node of a cluster that runs, as a replica that never was.
async fn join(
    config: &NodeConfig,
    here: Here,
    others: &mut [Other],
) -> Result<Bootstrap, NodeError> {
    let replica = ReplicaId(runtime::random_u64().max(1));
    tracing::info!(replica = replica.0, "this disk is empty: joining the cluster as a new node");
    let (mut told, mut met) = (None, Vec::new());
    loop {
        for other in &mut *others {
            let Some(reply) = other.ask(config, question(config, replica, here)).await else {
                continue;
            };
            // Who answers may be of another founding: birthmarks count only from who lets this node in.
            let lives = reply
                .met
                .into_iter()
                .map(|KnownMember { name, replica }| (name, ReplicaId(replica)));
            let (marks, lives): (Vec<_>, Vec<_>) =
                lives.partition(|(name, _)| bootstrap_token::is_one(name));
            for life in lives {
                if !met.contains(&life) {
                    met.push(life);
                }
            }
            let Ok(map) = PlacementMap::decode(&reply.placement) else { continue };
            let (there, here) = (map.shards().len(), config.cluster.shard_count);
            if there != here as usize {
                let problem = format!(
                    "the cluster has {there} shards, the configuration says {here}: the number is fixed"
                );
                return Err(NodeError::Config { problem });
            }
            if !reply.refused.is_empty() && told.is_none() {
                tracing::error!(
                    reason = reply.refused,
                    "this node cannot begin with an empty disk"
                );
                told = Some(Verdict::Unknown);
            }
            if map.node(replica).is_some() {
                met.retain(|(name, _)| *name != config.name);
                met.extend(marks);
                return Ok(Bootstrap { replica, is_initial_member: false, map, met });
            }
            if is_strange(&map, &config.name) {
                tell_once(&mut told, Verdict::Stranger, &config.name);
            }
        }
        runtime::sleep(ASK_PAUSE).await;
    }
}

/// Says what is waited for, when that changes.
fn tell_once(told: &mut Option<Verdict>, now: Verdict, name: &str) {
    if *told == Some(now) {
        return;
    }
    match now {
        Verdict::Stranger => tracing::warn!(
            "the cluster has no node `{name}` and expects none: let it in with `evenkeel cluster join \
             {name}`, sent to a node that is in it"
        ),
        _ => tracing::info!("waiting for the other members: a new node must hear from each once"),
    }
    *told = Some(now);
}

fn is_strange(map: &PlacementMap, name: &str) -> bool {
    map.node_named(name).is_none() && !map.expects(name)
}

/// Who this node is, by what all others say; and the earliest map of those who run. Who is not born yet has epoch 0, and
/// tells only what its configuration says: if nobody runs, all take the same of those.
async fn ask_all(config: &NodeConfig, others: &mut [Other]) -> (Verdict, Option<PlacementMap>) {
    let mut to_response = Verdict::Founder;
    let mut first = initial_map(&config.cluster).ok().map(|own| (true, own));
    let here = Here { peer: own(config).peer.at_first(), client: own(config).client.at_first() };
    for other in others {
        let said = other.ask(config, question(config, ReplicaId(0), here)).await;
        let map = said.as_ref().and_then(|reply| {
            Some((reply.epoch == 0, PlacementMap::decode(&reply.placement).ok()?))
        });
        first = first
            .into_iter()
            .chain(map)
            .min_by_key(|(is_unborn, map)| (*is_unborn, map.epoch(), map.encode()));
        match said.map_or(Verdict::Unknown, |reply| judge(config, &reply)) {
            to_response @ (Verdict::Newcomer | Verdict::AtOdds) => return (to_response, None),
            // Whoever does not answer may have met it; a stranger is one in any case.
            Verdict::Stranger => to_response = Verdict::Stranger,
            Verdict::Unknown if to_response == Verdict::Founder => to_response = Verdict::Unknown,
            Verdict::Unknown | Verdict::Founder => (),
        }
    }
    (to_response, first.map(|(_, map)| map))
}

/// What one member's answer means. Without a map it has just been set up itself, by an earlier release.
fn judge(config: &NodeConfig, reply: &JoinReply) -> Verdict {
    if reply.refused == REFUSED_AS_KNOWN {
        return Verdict::Newcomer;
    }
    if reply.placement.is_empty() {
        return Verdict::Founder;
    }
    let Ok(map) = PlacementMap::decode(&reply.placement) else { return Verdict::Unknown };
    match map.node_named(&config.name) {
        Some(node) if node.replica == initial_replica_id(config.cluster.id, &config.name) => {
            let ours = initial_map(&config.cluster).ok();
            let agrees = ours.is_none_or(|ours| may_come_of(&map, &ours, config.cluster.id));
            if agrees { Verdict::Founder } else { Verdict::AtOdds }
        }
        // It was admitted, and never got so far as to write that down.
        Some(_) => Verdict::Newcomer,
        None if is_strange(&map, &config.name) => Verdict::Stranger,
        None => Verdict::Newcomer,
    }
}

/// Whether a map may be a founding map, or a later form of it. Addresses may differ: only who is meant counts, and how
/// many shards. A founder may have been removed since (seed 205003021).
fn may_come_of(map: &PlacementMap, founding: &PlacementMap, cluster: u64) -> bool {
    let mut founders =
        map.nodes().iter().filter(|node| node.replica == initial_replica_id(cluster, &node.name));
    founders.all(|node| founding.node(node.replica).is_some())
        && map.shards().len() == founding.shards().len()
        && (FOUNDING_EPOCH < map.epoch() || map.nodes().len() == founding.nodes().len())
}

fn own(config: &NodeConfig) -> &Member {
    config.cluster.member(&config.name).expect("a node that is no member does not start")
}

/// `replica` zero: only what a member knows; else to be put into the map.
fn question(config: &NodeConfig, replica: ReplicaId, here: Here) -> Join {
    Join {
        id: 1,
        node: replica.0,
        name: config.name.clone(),
        peer_address: here.peer.to_string(),
        client_address: here.client.to_string(),
    }
}

impl Other {
    async fn ask(&mut self, config: &NodeConfig, join: Join) -> Option<JoinReply> {
        for address in self.lookup.addresses().await {
            if let Some(reply) = ask(config, (&self.name, address), join.clone()).await {
                return Some(reply);
            }
        }
        None
    }
}

/// Asks the member of this name at this address; without a name, whoever is there.
async fn ask(
    config: &NodeConfig,
    (name, address): (&str, SocketAddr),
    join: Join,
) -> Option<JoinReply> {
    let conversation = async {
        let stream = TcpStream::connect(address).await.ok()?;
        let (mut reader, mut writer) = stream.into_split();
        let me = NodeIdentity {
            cluster: config.cluster.id,
            replica: ReplicaId(0),
            name: config.name.clone(),
        };
        let mut bytes = BytesMut::new();
        encode(&Frame::Hello(me.hello(name, 0)), &mut bytes);
        encode(&Frame::Join(join), &mut bytes);
        writer.write_all(&bytes).await.ok()?;
        let mut buffer = BytesMut::new();
        loop {
            match next_frame(&mut reader, &mut buffer).await.ok()?? {
                Frame::JoinReply(reply) => return Some(reply),
                _ => continue,
            }
        }
    };
    runtime::timeout(ASK_TIMEOUT, conversation).await.ok().flatten()
}
