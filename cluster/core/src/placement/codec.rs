//! The binary encoding of maps and commands, used in the map's log, in snapshots and between peers.
//!
//! Integers are little-endian. A number after a field name is its size in bytes, except that
//! "tag N" is one byte with the value N.
//!
//! | map | bytes |
//! | --- | --- |
//! | version: 1; 2 with pending members; 3 from cluster version 2 on | 1 |
//! | epoch | 8 |
//! | nodes | count 2, then each: id 8, name, peer address, client address |
//! | shards | count 2, then each: voters |
//! | keyspaces | count 1, then each: number 1, name, replication 1, durability 1 |
//! | pending members (version 2 and 3) | count 2 (nonzero in version 2), then each: name |
//! | catalog (version 3) | the rest; see `catalog/codec.rs` |
//!
//! | part | bytes |
//! | --- | --- |
//! | name | size 1, then UTF-8 |
//! | address | IP version 1 (value 4 or 6), IP 4 or 16, port 2 |
//! | voters | count 1, then id 8 each |
//!
//! | command | bytes |
//! | --- | --- |
//! | version: 1 | 1 |
//! | `ReplaceNode` | tag 1, name, old 8, new 8, peer address, client address |
//! | `SetAddresses` of earlier releases | tag 2, node 8, peer address, client address |
//! | `SetVoters` | tag 3, epoch 8, count 2, then each: shard 2, voters |
//! | `Expect` | tag 4, epoch 8, name |
//! | `Admit` | tag 5, epoch 8, name, id 8, peer address, client address |
//! | `Remove` | tag 6, epoch 8, name |
//! | `SetAddresses` | tag 7, epoch 8, node 8, peer address, client address |

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::catalog::{self, Catalog};
use super::{
    Durability, Keyspace, MapCommand, MapError, NodeInfo, PlacementMap, Replication,
    ShardPlacement, VOTER_COUNT_MAX,
};
use crate::consensus::{Configuration, ReplicaId};

const VERSION: u8 = 1;
const VERSION_WITH_EXPECTED: u8 = 2;
const VERSION_WITH_CATALOG: u8 = 3;
const REPLACE_NODE: u8 = 1;
const SET_ADDRESSES: u8 = 2;
const SET_VOTERS: u8 = 3;
const EXPECT: u8 = 4;
const ADMIT: u8 = 5;
const REMOVE: u8 = 6;
const SET_ADDRESSES_AT: u8 = 7;

impl PlacementMap {
    /// Encodes the map.
    pub fn encode(&self) -> Vec<u8> {
        let version = match self.catalog.version() {
            catalog::VERSION_FIRST if self.expected.is_empty() => VERSION,
            catalog::VERSION_FIRST => VERSION_WITH_EXPECTED,
            _ => VERSION_WITH_CATALOG,
        };

        let mut out = Vec::from([version]);
        out.extend(self.epoch.to_le_bytes());

        out.extend((self.nodes.len() as u16).to_le_bytes());
        for node in &self.nodes {
            out.extend(node.replica.0.to_le_bytes());
            put_name(&mut out, &node.name);
            put_address(&mut out, node.peer_address);
            put_address(&mut out, node.client_address);
        }

        out.extend((self.shards.len() as u16).to_le_bytes());
        for shard in &self.shards {
            put_voters(&mut out, &shard.voters);
        }

        out.push(self.keyspaces.len() as u8);
        for keyspace in &self.keyspaces {
            out.push(keyspace.number);
            put_name(&mut out, &keyspace.name);
            out.push(match keyspace.replication {
                Replication::None => 0,
                Replication::Consensus => 1,
            });
            out.push(match keyspace.durability {
                Durability::None => 0,
                Durability::Group => 1,
            });
        }

        if version != VERSION {
            out.extend((self.expected.len() as u16).to_le_bytes());
            self.expected.iter().for_each(|name| put_name(&mut out, name));
        }
        if version == VERSION_WITH_CATALOG {
            out.extend(self.catalog.encode());
        }
        out
    }

    /// Decodes a map that occupies all of `bytes`. Invalid input returns an error; it never causes
    /// a panic or an unbounded allocation.
    pub fn decode(bytes: &[u8]) -> Result<PlacementMap, MapError> {
        let mut reader = Reader { bytes, offset: 0 };
        let version = reader.version(VERSION_WITH_CATALOG)?;
        let epoch = reader.u64("the epoch")?;

        let mut nodes = Vec::new();
        for _ in 0..reader.u16("the number of nodes")? {
            nodes.push(NodeInfo {
                replica: ReplicaId(reader.u64("a node id")?),
                name: reader.name()?,
                peer_address: reader.address()?,
                client_address: reader.address()?,
            });
        }

        let mut shards = Vec::new();
        for _ in 0..reader.u16("the number of shards")? {
            shards.push(ShardPlacement { voters: reader.voters()? });
        }

        let mut keyspaces = Vec::new();
        for _ in 0..reader.u8("the number of keyspaces")? {
            keyspaces.push(reader.keyspace()?);
        }

        let mut expected = Vec::new();
        if version != VERSION {
            for _ in 0..reader.u16("the number of pending members")? {
                expected.push(reader.name()?);
            }
            if expected.is_empty() && version == VERSION_WITH_EXPECTED {
                return Err(reader.expected("a pending member"));
            }
        }

        let catalog =
            if version == VERSION_WITH_CATALOG { reader.catalog()? } else { Catalog::default() };
        reader.end()?;
        PlacementMap { epoch, nodes, shards, keyspaces, expected, catalog }.validated()
    }
}

impl MapCommand {
    /// Encodes the command.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::from([VERSION]);

        match self {
            MapCommand::ReplaceNode { name, old, new, peer_address, client_address } => {
                out.push(REPLACE_NODE);
                put_name(&mut out, name);
                out.extend(old.0.to_le_bytes());
                out.extend(new.0.to_le_bytes());
                put_address(&mut out, *peer_address);
                put_address(&mut out, *client_address);
            }
            MapCommand::SetAddresses { at_epoch, node, peer_address, client_address } => {
                match at_epoch {
                    0 => out.push(SET_ADDRESSES),
                    _ => {
                        out.push(SET_ADDRESSES_AT);
                        out.extend(at_epoch.to_le_bytes());
                    }
                }
                out.extend(node.0.to_le_bytes());
                put_address(&mut out, *peer_address);
                put_address(&mut out, *client_address);
            }
            MapCommand::SetVoters { at_epoch, shards } => {
                let count = u16::try_from(shards.len()).unwrap_or(u16::MAX); // Clamped like names.
                out.push(SET_VOTERS);
                out.extend(at_epoch.to_le_bytes());
                out.extend(count.to_le_bytes());
                for (shard, voters) in &shards[..usize::from(count)] {
                    out.extend(shard.to_le_bytes());
                    put_voters(&mut out, voters);
                }
            }
            MapCommand::Expect { at_epoch, name } => {
                out.push(EXPECT);
                out.extend(at_epoch.to_le_bytes());
                put_name(&mut out, name);
            }
            MapCommand::Admit { at_epoch, name, replica, peer_address, client_address } => {
                out.push(ADMIT);
                out.extend(at_epoch.to_le_bytes());
                put_name(&mut out, name);
                out.extend(replica.0.to_le_bytes());
                put_address(&mut out, *peer_address);
                put_address(&mut out, *client_address);
            }
            MapCommand::Remove { at_epoch, name } => {
                out.push(REMOVE);
                out.extend(at_epoch.to_le_bytes());
                put_name(&mut out, name);
            }
        }

        out
    }

    /// Decodes a command that occupies all of `bytes`.
    pub fn decode(bytes: &[u8]) -> Result<MapCommand, MapError> {
        let mut reader = Reader { bytes, offset: 0 };
        reader.version(VERSION)?;

        let command = match reader.u8("a command tag")? {
            REPLACE_NODE => MapCommand::ReplaceNode {
                name: reader.name()?,
                old: ReplicaId(reader.u64("the old node id")?),
                new: ReplicaId(reader.u64("the new node id")?),
                peer_address: reader.address()?,
                client_address: reader.address()?,
            },
            SET_ADDRESSES => MapCommand::SetAddresses {
                at_epoch: 0,
                node: ReplicaId(reader.u64("a node id")?),
                peer_address: reader.address()?,
                client_address: reader.address()?,
            },
            SET_VOTERS => {
                let at_epoch = reader.u64("an epoch")?;
                let mut shards = Vec::new();
                for _ in 0..reader.u16("the number of shards")? {
                    shards.push((reader.u16("a shard")?, reader.voters()?));
                }
                MapCommand::SetVoters { at_epoch, shards }
            }
            EXPECT => {
                MapCommand::Expect { at_epoch: reader.u64("an epoch")?, name: reader.name()? }
            }
            SET_ADDRESSES_AT => MapCommand::SetAddresses {
                at_epoch: reader.epoch()?,
                node: ReplicaId(reader.u64("a node id")?),
                peer_address: reader.address()?,
                client_address: reader.address()?,
            },
            ADMIT => MapCommand::Admit {
                at_epoch: reader.u64("an epoch")?,
                name: reader.name()?,
                replica: ReplicaId(reader.u64("a node id")?),
                peer_address: reader.address()?,
                client_address: reader.address()?,
            },
            REMOVE => {
                MapCommand::Remove { at_epoch: reader.u64("an epoch")?, name: reader.name()? }
            }
            _ => return Err(reader.expected("a command tag")),
        };

        reader.end()?;
        Ok(command)
    }
}

fn put_name(out: &mut Vec<u8>, name: &str) {
    let size = u8::try_from(name.len()).unwrap_or(u8::MAX); // The receiver validates the length.
    out.push(size);
    out.extend(&name.as_bytes()[..usize::from(size)]);
}

fn put_address(out: &mut Vec<u8>, address: SocketAddr) {
    match address.ip() {
        IpAddr::V4(ip) => {
            out.push(4);
            out.extend(ip.octets());
        }
        IpAddr::V6(ip) => {
            out.push(6);
            out.extend(ip.octets());
        }
    }
    out.extend(address.port().to_le_bytes());
}

fn put_voters(out: &mut Vec<u8>, voters: &Configuration) {
    let count = voters.voters.len().min(usize::from(u8::MAX));
    out.push(count as u8); // The receiver validates the count.
    for voter in &voters.voters[..count] {
        out.extend(voter.0.to_le_bytes());
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl Reader<'_> {
    fn take<const SIZE: usize>(&mut self, what: &'static str) -> Result<[u8; SIZE], MapError> {
        let taken = self.bytes.get(self.offset..).and_then(<[u8]>::first_chunk::<SIZE>);
        let taken = *taken.ok_or(self.expected(what))?;
        self.offset += SIZE;
        Ok(taken)
    }

    fn u8(&mut self, what: &'static str) -> Result<u8, MapError> {
        Ok(u8::from_le_bytes(self.take(what)?))
    }

    fn u16(&mut self, what: &'static str) -> Result<u16, MapError> {
        Ok(u16::from_le_bytes(self.take(what)?))
    }

    fn u64(&mut self, what: &'static str) -> Result<u64, MapError> {
        Ok(u64::from_le_bytes(self.take(what)?))
    }

    /// Reads a nonzero epoch. 0 is reserved for commands that have no epoch.
    fn epoch(&mut self) -> Result<u64, MapError> {
        let epoch = self.u64("an epoch")?;
        if epoch == 0 { Err(self.expected("a nonzero epoch")) } else { Ok(epoch) }
    }

    /// Reads a format version and checks that it is between `VERSION` and `highest`.
    fn version(&mut self, highest: u8) -> Result<u8, MapError> {
        let expected =
            if highest == VERSION { "format version 1" } else { "format version 1, 2 or 3" };
        let version = self.u8(expected)?;
        let is_supported = (VERSION..=highest).contains(&version);
        if is_supported { Ok(version) } else { Err(self.expected(expected)) }
    }

    fn name(&mut self) -> Result<String, MapError> {
        let size = usize::from(self.u8("the size of a name")?);
        let end = self.offset + size;
        let bytes = self.bytes.get(self.offset..end).ok_or(self.expected("a name"))?;
        let name = core::str::from_utf8(bytes).map_err(|_| self.expected("a name in UTF-8"))?;
        self.offset = end;
        Ok(name.to_string())
    }

    fn address(&mut self) -> Result<SocketAddr, MapError> {
        let ip = match self.u8("an IP version")? {
            4 => IpAddr::V4(Ipv4Addr::from(self.take::<4>("an IPv4 address")?)),
            6 => IpAddr::V6(Ipv6Addr::from(self.take::<16>("an IPv6 address")?)),
            _ => return Err(self.expected("an IP version")),
        };
        Ok(SocketAddr::new(ip, self.u16("a port")?))
    }

    fn voters(&mut self) -> Result<Configuration, MapError> {
        let count = usize::from(self.u8("the number of voters")?);
        super::check_count("voters of a shard", count, VOTER_COUNT_MAX)?;
        let mut voters = Vec::with_capacity(count);
        for _ in 0..count {
            voters.push(ReplicaId(self.u64("a voter")?));
        }
        if !voters.is_sorted_by(|left, right| left < right) {
            return Err(self.expected("voters in order"));
        }
        Ok(Configuration { voters })
    }

    fn keyspace(&mut self) -> Result<Keyspace, MapError> {
        Ok(Keyspace {
            number: self.u8("a keyspace's number")?,
            name: self.name()?,
            replication: match self.u8("a replication mode")? {
                0 => Replication::None,
                1 => Replication::Consensus,
                _ => return Err(self.expected("a replication mode")),
            },
            durability: match self.u8("a durability mode")? {
                0 => Durability::None,
                1 => Durability::Group,
                _ => return Err(self.expected("a durability mode")),
            },
        })
    }

    fn catalog(&mut self) -> Result<Catalog, MapError> {
        let catalog = Catalog::decode(&self.bytes[self.offset..]);
        let catalog = catalog.filter(|catalog| catalog.version() != catalog::VERSION_FIRST);
        let catalog = catalog.ok_or(self.expected("a catalog"))?;
        self.offset = self.bytes.len();
        Ok(catalog)
    }

    fn end(&self) -> Result<(), MapError> {
        if self.offset == self.bytes.len() { Ok(()) } else { Err(self.expected("the end")) }
    }

    fn expected(&self, expected: &'static str) -> MapError {
        MapError::Malformed { expected, offset: self.offset }
    }
}
