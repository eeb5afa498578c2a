//! Bootstrap: determines the identity of a node that starts with an empty data directory.
//!
//! An initial member's replica id is derived from the cluster id and the node name, so a cluster
//! can form without a coordinator. Every member durably records each incarnation of every other
//! member before it processes that incarnation's messages. An empty node takes its initial replica
//! id only after *all* other members have answered that they have never seen it. Otherwise it takes
//! a random replica id and asks to join, replacing its earlier incarnation if there is one.
//!
//! **Invariant.** A replica that has voted and then lost its disk never votes again under the same
//! replica id.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::TcpStream;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{Join, JoinReply, KnownMember};

use crate::cluster::membership::{ADMISSION_NEEDS_QUORUM, is_unknown_node};
use crate::config::{ClusterConfig, Endpoint, Lookup, Member, NodeConfig};
use crate::diagnostics::conditions::{ConditionKind, ConditionTracker, Finding, quoted};
use crate::error::NodeError;
use crate::placement::{bootstrap_token, initial_map, initial_map_at, initial_replica_id};
use crate::transport::{
    Callers, NodeIdentity, READ_BYTES, REFUSED_AS_KNOWN, Security, encode, next_frame,
};

mod by_address;

/// Timeout of a request to one member.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Pause between two rounds of requests.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The epoch of the initial placement map.
const INITIAL_EPOCH: u64 = 1;

/// The identity and placement map with which an empty node starts.
pub(crate) struct Bootstrap {
    pub(crate) replica: ReplicaId,
    pub(crate) is_initial_member: bool,
    pub(crate) map: PlacementMap,
    /// The incarnations that other members have seen. A joining node inherits them, so that the
    /// cluster still knows them after those members leave.
    pub(crate) known_members: Vec<(String, ReplicaId)>,
}

/// This node's advertised addresses.
#[derive(Clone, Copy)]
struct OwnAddresses {
    peer: SocketAddr,
    client: SocketAddr,
}

/// Another configured member. Its name is empty if only its address is known.
struct OtherMember {
    /// The member that must answer; empty if no member has a host name. A host name can temporarily
    /// resolve to a different member, whose "never seen" answer would then count twice.
    responder: String,
    member: Member,
    lookup: Lookup,
    security: Security,
    /// Whether the member answered the latest request.
    has_answered: bool,
    /// `JoinReply::first_version` of its latest answer.
    first_version: u32,
}

/// The node to which a `Join` is sent.
struct Recipient<'a> {
    /// The name that its certificate must have, if the connection uses TLS. Empty means any node.
    name: &'a str,
    /// Unless this is empty, only the member with this name answers.
    responder: &'a str,
    address: SocketAddr,
}

/// Logs why an empty node waits. The node serves no clients yet, so only its log can show that.
struct WaitLog<'a> {
    security: &'a Security,
    tracker: ConditionTracker,
}

/// The conclusion from the other members' answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// All members answered, and none has seen this node.
    InitialMember,
    /// A member has seen an earlier incarnation of this node, or this node is a pending member.
    MustJoin,
    /// A running cluster has this name neither as a member nor as a pending member.
    NotAMember,
    /// Another bootstrapping member has a different member list or shard count.
    ConfigMismatch,
    /// Not all members have answered.
    Unknown,
}

/// How an empty node finds a cluster, besides through its configured members.
pub(crate) struct Contacts<'a> {
    /// See `StartOptions::join`.
    pub(crate) join: &'a [Endpoint],
    /// See `StartOptions::added_nodes`.
    pub(crate) added_nodes: &'a [Endpoint],
    pub(crate) callers: &'a Callers,
    /// Before this time on the monotonic clock, a caller may not have dialled yet.
    pub(crate) listening_end_us: u64,
}

/// Determines the identity of an empty node by querying the other members. Retries without a time
/// limit. Fails if the configuration conflicts with the cluster's.
pub(crate) async fn bootstrap_node(
    config: &NodeConfig,
    contacts: Contacts<'_>,
    security: &Security,
) -> Result<Bootstrap, NodeError> {
    let mut log = WaitLog { security, tracker: ConditionTracker::default() };
    let bootstrap = match contacts.join {
        [] => determine_identity(config, &contacts, &mut log).await?,
        addresses => by_address::join_at(config, addresses, &mut log).await?,
    };
    log.tracker.update(runtime::clock::monotonic_us(), []);
    Ok(bootstrap)
}

async fn determine_identity(
    config: &NodeConfig,
    contacts: &Contacts<'_>,
    log: &mut WaitLog<'_>,
) -> Result<Bootstrap, NodeError> {
    let cluster = &config.cluster;
    let others = cluster.members.iter().filter(|member| member.name != config.name);
    let has_host_names = others.clone().any(|member| member.peer.address().is_none());

    let other = |member: &Member| OtherMember {
        responder: if has_host_names { member.name.clone() } else { String::new() },
        member: member.clone(),
        lookup: Lookup::new(&member.peer),
        security: log.security.clone(),
        has_answered: false,
        first_version: 0,
    };
    let added = contacts
        .added_nodes
        .iter()
        .filter(|peer| cluster.members.iter().all(|it| it.peer != **peer))
        .map(|peer| OtherMember::at(peer, log.security));
    let mut others: Vec<OtherMember> = others.map(other).chain(added).collect();

    loop {
        let (verdict, earliest_map) = query_all(config, &mut others).await;
        let verdict = match verdict {
            Verdict::MustJoin if PlantedBug::OldIdentityReused.is_planted() => {
                Verdict::InitialMember
            }
            verdict => verdict,
        };

        let callers = contacts.callers.endpoints();
        let is_listening = runtime::clock::monotonic_us() < contacts.listening_end_us;
        let is_first = earliest_map.as_ref().is_none_or(|(is_forming, _)| *is_forming);
        match verdict {
            Verdict::InitialMember if is_first && !callers.is_empty() => {
                return Box::pin(by_address::join_at(config, &callers, log)).await;
            }
            Verdict::InitialMember if is_first && is_listening => (),
            Verdict::InitialMember => {
                return as_initial_member(config, earliest_map.map(|(_, map)| map), &others);
            }
            Verdict::MustJoin => break,
            Verdict::ConfigMismatch => {
                return Err(NodeError::Config {
                    problem: "another member has a different `cluster.nodes` or another number of \
                              shards: use the same settings on all nodes"
                        .to_string(),
                });
            }
            Verdict::NotAMember => log.update([not_a_member(&config.name)]),
            Verdict::Unknown => log.update(others.iter().filter_map(OtherMember::finding)),
        }

        // In each round, every member sends its whole map.
        runtime::sleep(RETRY_PAUSE * (1 + others.len() as u32 / 8)).await;
    }

    let addresses = resolve_own_addresses(config).await;
    check_name_is_unused(config, log.security, addresses).await?;
    join(config, addresses, &mut others, log).await
}

fn as_initial_member(
    config: &NodeConfig,
    earliest_map: Option<PlacementMap>,
    others: &[OtherMember],
) -> Result<Bootstrap, NodeError> {
    let cluster = &config.cluster;
    // All initial members must start with the same addresses. A member that has moved
    // updates its address through the placement group.
    let map = match earliest_map {
        Some(first) if first.epoch() == INITIAL_EPOCH => first,
        Some(later) => {
            // A quorum may have raised an old map without this node.
            let reported = others.iter().map(|other| other.first_version).filter(|it| *it != 0);
            let version = reported.fold(later.catalog().version(), u32::min);
            initial_map_at(&with_addresses_from(cluster, &later), version)?
        }
        None => initial_map(cluster)?,
    };

    let replica = initial_replica_id(cluster.id, &config.name);
    let known_members = vec![bootstrap_token::generate(&config.name)];
    Ok(Bootstrap { replica, is_initial_member: true, map, known_members })
}

/// Returns `cluster` with the addresses from `map`. An initial member that starts late at a
/// different address can then detect that it has moved.
fn with_addresses_from(cluster: &ClusterConfig, map: &PlacementMap) -> ClusterConfig {
    let mut cluster = cluster.clone();
    for member in &mut cluster.members {
        if let Some(node) = map.node_named(&member.name) {
            member.peer = Endpoint::Address(node.peer_address);
            member.client = Endpoint::Address(node.client_address);
        }
    }
    cluster
}

/// Resolves this node's own addresses, retrying until that succeeds. A joining node may be in no
/// other node's configuration, so its request must include them.
async fn resolve_own_addresses(config: &NodeConfig) -> OwnAddresses {
    let first = async |endpoint, listen| {
        let mut lookup = Lookup::own(endpoint, listen);
        loop {
            match lookup.addresses().await.first() {
                Some(address) => return *address,
                None => runtime::sleep(RETRY_PAUSE).await,
            }
        }
    };
    let member = own_member(config);
    let peer = first(&member.peer, config.listen_peer).await;
    OwnAddresses { peer, client: first(&member.client, config.listen_client).await }
}

/// Fails if another process runs under this node's name, as happens with a copied configuration.
/// Joining would replace that node and make it exit.
async fn check_name_is_unused(
    config: &NodeConfig,
    security: &Security,
    addresses: OwnAddresses,
) -> Result<(), NodeError> {
    let name = &config.name;
    let recipient = Recipient { name, responder: "", address: addresses.peer };
    let answer =
        send_join(config, security, recipient, join_request(config, ReplicaId(0), addresses)).await;
    // A responder lists itself last. This node has no replica id yet, so its own listener returns
    // an empty list.
    if answer.is_some_and(|answer| {
        answer.known_members.last().is_some_and(|member| member.name == *name)
    }) {
        let problem = format!(
            "another process runs as `{name}` at {}: stop it, or give this node a different \
             `node.name`",
            addresses.peer
        );
        return Err(NodeError::Config { problem });
    }
    Ok(())
}

/// Joins a running cluster under a new replica id.
async fn join(
    config: &NodeConfig,
    addresses: OwnAddresses,
    others: &mut [OtherMember],
    log: &mut WaitLog<'_>,
) -> Result<Bootstrap, NodeError> {
    let replica = ReplicaId(runtime::random_u64().max(1));
    tracing::info!(
        replica = replica.0,
        "the data directory is empty: joining the cluster as a new node"
    );
    let mut known_members = Vec::new();

    loop {
        let mut refusal = None;
        for other in &mut *others {
            let Some(reply) =
                other.send_join(config, join_request(config, replica, addresses)).await
            else {
                continue;
            };

            // The responder may belong to another bootstrap, so keep tokens only from the member
            // that admits this node.
            let members = reply
                .known_members
                .into_iter()
                .map(|KnownMember { name, replica }| (name, ReplicaId(replica)));
            let (tokens, members): (Vec<_>, Vec<_>) =
                members.partition(|(name, _)| bootstrap_token::is_token(name));
            for member in members {
                if !known_members.contains(&member) {
                    known_members.push(member);
                }
            }

            let Ok(map) = PlacementMap::decode(&reply.placement) else { continue };
            check_shard_count(config, &map)?;
            if !reply.refused.is_empty() {
                let message = format!(
                    "this node cannot join with an empty data directory: {}",
                    reply.refused
                );
                refusal = Some(Finding::new(ConditionKind::JoinBlocked, message).immediate());
            }
            if map.node(replica).is_some() {
                known_members.retain(|(name, _)| *name != config.name);
                known_members.extend(tokens);
                return Ok(Bootstrap { replica, is_initial_member: false, map, known_members });
            }
            if is_unknown_node(&map, &config.name) {
                refusal = Some(not_a_member(&config.name));
            }
        }

        log.update([refusal.unwrap_or_else(|| not_admitted(others))]);
        runtime::sleep(RETRY_PAUSE).await;
    }
}

fn check_shard_count(config: &NodeConfig, map: &PlacementMap) -> Result<(), NodeError> {
    let actual = map.shards().len();
    let configured = config.cluster.shard_count;
    if actual != configured as usize {
        let problem = format!(
            "the cluster has {actual} shards, but `cluster.shards` is {configured}: the \
             shard count cannot be changed"
        );
        return Err(NodeError::Config { problem });
    }
    Ok(())
}

fn not_a_member(name: &str) -> Finding {
    let message = format!(
        "the cluster has no node `{name}` and expects none: run `evenkeel cluster join {name}` \
         against a member"
    );
    Finding::new(ConditionKind::JoinBlocked, message).immediate()
}

fn not_admitted(others: &[OtherMember]) -> Finding {
    let silent = others.iter().filter(|other| !other.has_answered);
    let silent = match quoted(silent.map(OtherMember::label)) {
        names if names.is_empty() => names,
        names => format!("; no answer from {names}"),
    };
    let message = format!("this node is not admitted: {ADMISSION_NEEDS_QUORUM}{silent}");
    Finding::new(ConditionKind::JoinBlocked, message)
}

/// Queries all other members. Returns the combined verdict and the earliest map of any running
/// member.
///
/// A member that is still bootstrapping replies with epoch 0 and the map from its configuration. If
/// no member is running, all of them pick the same one of those maps, which comes with `true`.
async fn query_all(
    config: &NodeConfig,
    others: &mut [OtherMember],
) -> (Verdict, Option<(bool, PlacementMap)>) {
    let mut verdict = Verdict::InitialMember;
    let ours = initial_map(&config.cluster).ok();
    let mut earliest = ours.clone().map(|map| (true, map));
    let addresses = OwnAddresses {
        peer: own_member(config).peer.initial_address(),
        client: own_member(config).client.initial_address(),
    };

    for other in others {
        let answer = other.send_join(config, join_request(config, ReplicaId(0), addresses)).await;
        let map = answer.as_ref().and_then(|reply| {
            Some((reply.epoch == 0, PlacementMap::decode(&reply.placement).ok()?))
        });

        if let (true, Some((true, theirs))) = (other.member.name.is_empty(), &map) {
            // An empty added node knows no cluster, and lists itself. Otherwise a stale host name
            // has led to an initial member.
            let is_added =
                theirs.nodes().iter().any(|it| config.cluster.member(&it.name).is_none());
            other.has_answered = is_added;
            if !is_added && verdict == Verdict::InitialMember {
                verdict = Verdict::Unknown;
            }
            continue;
        }

        earliest = earliest
            .into_iter()
            .chain(map.filter(|it| !it.0 || Some(&it.1) != ours.as_ref()))
            .min_by(|a, b| {
                (a.0, a.1.epoch())
                    .cmp(&(b.0, b.1.epoch()))
                    .then_with(|| a.1.encode().cmp(&b.1.encode()))
            });

        match answer
            .map_or(Verdict::Unknown, |reply| interpret_reply(config, ours.as_ref(), &reply))
        {
            verdict @ (Verdict::MustJoin | Verdict::ConfigMismatch) => return (verdict, None),
            // A member that does not answer may have seen this node. `NotAMember` holds regardless.
            Verdict::NotAMember => verdict = Verdict::NotAMember,
            Verdict::Unknown if verdict == Verdict::InitialMember => verdict = Verdict::Unknown,
            Verdict::Unknown | Verdict::InitialMember => (),
        }
    }

    (verdict, earliest)
}

/// Interprets one member's answer. An answer without a map comes from a bootstrapping member of an
/// earlier release.
fn interpret_reply(config: &NodeConfig, ours: Option<&PlacementMap>, reply: &JoinReply) -> Verdict {
    if reply.refused == REFUSED_AS_KNOWN {
        return Verdict::MustJoin;
    }
    if reply.placement.is_empty() {
        return Verdict::InitialMember;
    }
    let Ok(map) = PlacementMap::decode(&reply.placement) else { return Verdict::Unknown };
    match map.node_named(&config.name) {
        Some(node) if node.replica == initial_replica_id(config.cluster.id, &config.name) => {
            let agrees = ours.is_none_or(|ours| may_derive_from(&map, ours, config.cluster.id));
            if agrees { Verdict::InitialMember } else { Verdict::ConfigMismatch }
        }
        // This node was admitted earlier but did not persist its identity.
        Some(_) => Verdict::MustJoin,
        None if is_unknown_node(&map, &config.name) => Verdict::NotAMember,
        None => Verdict::MustJoin,
    }
}

/// Returns whether `map` can be `initial` or a successor of it. Compares the initial members and
/// the shard count, but not addresses. A successor may lack initial members that were removed.
fn may_derive_from(map: &PlacementMap, initial: &PlacementMap, cluster: u64) -> bool {
    let mut initial_members =
        map.nodes().iter().filter(|node| node.replica == initial_replica_id(cluster, &node.name));
    initial_members.all(|node| initial.node(node.replica).is_some())
        && map.shards().len() == initial.shards().len()
        && (INITIAL_EPOCH < map.epoch() || map.nodes().len() == initial.nodes().len())
}

fn own_member(config: &NodeConfig) -> &Member {
    config.cluster.member(&config.name).expect("startup validated that this node is a member")
}

/// Builds a `Join` request. With `replica` zero it is only a query; otherwise it asks to be added
/// to the map.
fn join_request(config: &NodeConfig, replica: ReplicaId, addresses: OwnAddresses) -> Join {
    Join {
        id: 1,
        node: replica.0,
        name: config.name.clone(),
        peer_address: addresses.peer.to_string(),
        client_address: addresses.client.to_string(),
    }
}

impl OtherMember {
    fn at(peer: &Endpoint, security: &Security) -> OtherMember {
        OtherMember {
            responder: String::new(),
            member: Member { name: String::new(), peer: peer.clone(), client: peer.clone() },
            lookup: Lookup::new(peer),
            security: security.clone(),
            has_answered: false,
            first_version: 0,
        }
    }

    async fn send_join(&mut self, config: &NodeConfig, join: Join) -> Option<JoinReply> {
        self.has_answered = false;
        for address in self.lookup.addresses().await {
            let recipient =
                Recipient { name: &self.member.name, responder: &self.responder, address };
            if let Some(reply) = send_join(config, &self.security, recipient, join.clone()).await {
                (self.has_answered, self.first_version) = (true, reply.first_version);
                return Some(reply);
            }
        }
        None
    }

    fn label(&self) -> String {
        let Member { name, peer, .. } = &self.member;
        if name.is_empty() { peer.to_string() } else { name.clone() }
    }

    /// Returns a finding if the member did not answer the latest request.
    fn finding(&self) -> Option<Finding> {
        let name = &self.label();
        let peer = &self.member.peer;
        let message = format!(
            "waiting for `{name}`, which does not answer at {peer}: a node with an empty data \
             directory needs an answer from every member; start it, or check its log messages"
        );
        let finding = Finding::new(ConditionKind::WaitingForMember, message).about(name);
        (!self.has_answered).then_some(finding)
    }
}

impl WaitLog<'_> {
    /// Records why the latest round of requests did not succeed.
    fn update(&mut self, findings: impl IntoIterator<Item = Finding>) {
        let now_us = runtime::clock::monotonic_us();
        self.tracker
            .update(now_us, findings.into_iter().chain(self.security.refusals().findings(now_us)));
    }
}

/// Sends `join` and returns the reply, or `None` after an error or timeout.
async fn send_join(
    config: &NodeConfig,
    security: &Security,
    Recipient { name, responder, address }: Recipient<'_>,
    join: Join,
) -> Option<JoinReply> {
    let exchange = async {
        // A node looks for another process with its own name, which is no sibling.
        let sibling = security.connect_sibling(name, Some(address)).filter(|_| name != config.name);
        let (stream, channel) = match sibling {
            Some(opened) => opened.ok()?,
            None => security.connect(name, TcpStream::connect(address).await.ok()?).await.ok()?,
        };
        let (mut reader, mut writer) = stream.into_split();
        let me = NodeIdentity {
            cluster: config.cluster.id,
            replica: ReplicaId(0),
            name: config.name.clone(),
        };
        let mut bytes = BytesMut::new();
        encode(&Frame::Hello(me.hello(responder, 0)), &mut bytes);
        encode(&Frame::Join(join), &mut bytes);
        writer.write_all(&bytes).await.ok()?;
        // With TLS 1.3, the first read reports that the recipient has rejected the certificate.
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let first = reader.read(&mut buffer).await;
        let first =
            first.inspect_err(|error| security.record_outbound_error(name, &channel, error));
        first.ok().filter(|size| 0 < *size)?;
        loop {
            match next_frame(&mut reader, &mut buffer).await.ok()?? {
                Frame::JoinReply(reply) => return Some(reply),
                _ => continue,
            }
        }
    };
    runtime::timeout(REQUEST_TIMEOUT + security.connect_time_max(), exchange).await.ok().flatten()
}

#[cfg(test)]
mod tests;
