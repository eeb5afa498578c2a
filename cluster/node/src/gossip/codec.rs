//! The identity of a member in gossip, and the protobuf encoding of the packets.

use std::io::{Error, ErrorKind};

use bytes::{Buf, BufMut, Bytes};
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use foca::{Header, Member, Message, State};
use prost::Message as _;

/// The states by their number on the wire.
const STATES: [State; 3] = [State::Alive, State::Suspect, State::Down];

/// SWIM never revives an identity, so a member that was declared dead takes the next generation.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Identity {
    #[prost(fixed64, tag = "1")]
    pub(super) replica: u64,
    #[prost(uint64, tag = "2")]
    pub(super) generation: u64,
}

/// Either a SWIM message or the sender's table of members.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Packet {
    /// As `foca` frames it: a header, and optionally a big-endian 16-bit count and that many entries.
    /// The header and each entry have a length prefix.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) swim: Bytes,
    #[prost(message, repeated, tag = "2")]
    pub(super) table: Vec<Entry>,
    /// The receiver should answer with its own table.
    #[prost(bool, tag = "3")]
    pub(super) wants_table: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Entry {
    #[prost(message, required, tag = "1")]
    identity: Identity,
    #[prost(uint32, tag = "2")]
    incarnation: u32,
    #[prost(uint32, tag = "3")]
    state: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HeaderProto {
    #[prost(message, required, tag = "1")]
    from: Identity,
    #[prost(uint32, tag = "2")]
    incarnation: u32,
    #[prost(message, required, tag = "3")]
    to: Identity,
    #[prost(uint32, tag = "4")]
    kind: u32,
    #[prost(uint32, tag = "5")]
    probe_number: u32,
    /// The third member of an indirect probe.
    #[prost(message, optional, tag = "6")]
    other: Option<Identity>,
}

pub(super) struct Codec;

impl foca::Identity for Identity {
    type Addr = ReplicaId;

    fn renew(&self) -> Option<Identity> {
        let next = Identity { generation: self.generation.checked_add(1)?, ..*self };
        (!PlantedBug::GenerationNotRenewed.is_planted()).then_some(next)
    }

    fn addr(&self) -> ReplicaId {
        ReplicaId(self.replica)
    }

    fn win_addr_conflict(&self, other: &Identity) -> bool {
        other.generation < self.generation
    }
}

impl Entry {
    pub(super) fn of(member: &Member<Identity>) -> Entry {
        let state = STATES.iter().take_while(|state| **state != member.state()).count() as u32;
        Entry { identity: *member.id(), incarnation: member.incarnation().into(), state }
    }

    pub(super) fn parse(&self) -> Option<Member<Identity>> {
        let state = *STATES.get(self.state as usize)?;
        Some(Member::new(self.identity, self.incarnation.try_into().ok()?, state))
    }
}

impl HeaderProto {
    /// Returns `None` for the messages with which `foca` discovers members, which the map does here.
    fn of(header: &Header<Identity>) -> Option<HeaderProto> {
        let (kind, probe_number, other) = match header.message {
            Message::Gossip => (0, 0, None),
            Message::Ping(number) => (1, number, None),
            Message::Ack(number) => (2, number, None),
            Message::PingReq { target, probe_number } => (3, probe_number, Some(target)),
            Message::IndirectPing { origin, probe_number } => (4, probe_number, Some(origin)),
            Message::IndirectAck { target, probe_number } => (5, probe_number, Some(target)),
            Message::ForwardedAck { origin, probe_number } => (6, probe_number, Some(origin)),
            _ => return None,
        };
        let incarnation = header.src_incarnation.into();
        let probe_number = probe_number.into();
        Some(HeaderProto {
            from: header.src,
            incarnation,
            to: header.dst,
            kind,
            probe_number,
            other,
        })
    }

    fn parse(self) -> Option<Header<Identity>> {
        let probe_number = self.probe_number.try_into().ok()?;
        let message = match self.kind {
            0 => Message::Gossip,
            1 => Message::Ping(probe_number),
            2 => Message::Ack(probe_number),
            3 => Message::PingReq { target: self.other?, probe_number },
            4 => Message::IndirectPing { origin: self.other?, probe_number },
            5 => Message::IndirectAck { target: self.other?, probe_number },
            6 => Message::ForwardedAck { origin: self.other?, probe_number },
            _ => return None,
        };
        let src_incarnation = self.incarnation.try_into().ok()?;
        Some(Header { src: self.from, src_incarnation, dst: self.to, message })
    }
}

impl foca::Codec<Identity> for Codec {
    type Error = Error;

    fn encode_header(
        &mut self,
        header: &Header<Identity>,
        mut to: impl BufMut,
    ) -> Result<(), Error> {
        valid(HeaderProto::of(header).and_then(|it| it.encode_length_delimited(&mut to).ok()))
    }

    fn decode_header(&mut self, from: impl Buf) -> Result<Header<Identity>, Error> {
        valid(HeaderProto::decode_length_delimited(from).ok().and_then(HeaderProto::parse))
    }

    fn encode_member(
        &mut self,
        member: &Member<Identity>,
        mut to: impl BufMut,
    ) -> Result<(), Error> {
        valid(Entry::of(member).encode_length_delimited(&mut to).ok())
    }

    fn decode_member(&mut self, from: impl Buf) -> Result<Member<Identity>, Error> {
        valid(Entry::decode_length_delimited(from).ok().and_then(|entry| entry.parse()))
    }
}

fn valid<T>(value: Option<T>) -> Result<T, Error> {
    value.ok_or(ErrorKind::InvalidData.into())
}
