//! Spreads the reports of `leaders` and `settings` in a sparse cluster, where no node sends them to
//! every other. A report travels only when it changes. Each node repeats the reports of the responsive
//! members to itself, so they expire as if they had been sent directly.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::NodeInfo;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_wire::peer::membership::Message;
use evenkeel_wire::peer::messages::{Forward, StatusReply};
use prost::Message as _;

use super::report_table::{Packet, ReportTable};
use super::{LeaderReports, SettingsReports, next_report_us};
use crate::placement::Placement;
use crate::transport::{NodeMessage, Peers};

const EXCHANGE_INTERVAL_US: u64 = 200_000;

#[derive(Clone, PartialEq, prost::Message)]
struct Report {
    #[prost(message, optional, tag = "1")]
    leaders: Option<StatusReply>,
    #[prost(message, optional, tag = "2")]
    settings: Option<Forward>,
}

#[derive(evenkeel_derive::Tables)]
pub(crate) struct ReportGossip {
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    leaders: Rc<LeaderReports>,
    settings: Rc<SettingsReports>,
    /// `None` unless the cluster is sparse.
    table: RefCell<Option<ReportTable>>,
    /// This node's report, and when its `settings` part was created.
    own: RefCell<(Report, u64)>,
    next_exchange_us: Cell<u64>,
    next_repeat_us: Cell<u64>,
}

impl ReportGossip {
    pub(crate) fn new(
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        leaders: &Rc<LeaderReports>,
        settings: &Rc<SettingsReports>,
    ) -> ReportGossip {
        ReportGossip {
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            leaders: Rc::clone(leaders),
            settings: Rc::clone(settings),
            table: RefCell::default(),
            own: RefCell::default(),
            next_exchange_us: Cell::default(),
            next_repeat_us: Cell::default(),
        }
    }

    pub(crate) fn tick(&self) {
        let map = self.placement.map();
        let now_us = monotonic_us();
        let mut table = self.table.borrow_mut();
        if !map.is_sparse() {
            *table = None;
            return;
        }

        let table = table
            .get_or_insert_with(|| ReportTable::new(self.peers.replica().0, runtime::random_u64()));
        // A change goes to the voters, and half of the exchanges are with a voter, so two hops usually suffice.
        if let Some(packet) = self.publish(table, now_us) {
            map.voters().voters.into_iter().for_each(|to| self.send(to, &packet));
        }

        if self.next_exchange_us.get() <= now_us {
            self.next_exchange_us.set((now_us + 1).next_multiple_of(EXCHANGE_INTERVAL_US));
            let members = map.nodes().iter().map(|node| node.replica);
            table.set_members(members.clone().map(|it| it.0));
            let candidates = match (now_us / EXCHANGE_INTERVAL_US) % 2 {
                0 => map.voters().voters,
                _ => members.collect(),
            };
            let (before, after) =
                candidates.split_at(runtime::random_u64() as usize % candidates.len());
            if let Some(to) = after.iter().chain(before).find(|it| self.peers.is_responsive(**it)) {
                self.send(*to, &table.digest());
            }
        }

        if self.next_repeat_us.get() <= now_us {
            self.next_repeat_us.set(next_report_us(now_us));
            map.nodes().iter().for_each(|node| self.deliver(table, node));
        }
    }

    pub(crate) fn receive(&self, from: ReplicaId, packet: Bytes) {
        if let Some(table) = &mut *self.table.borrow_mut()
            && let Ok(packet) = Packet::decode(packet)
        {
            let (answer, changed) = table.receive(packet, monotonic_us());
            let map = self.placement.map();
            answer.inspect(|answer| self.send(from, answer));
            changed
                .into_iter()
                .filter_map(|it| map.node(ReplicaId(it)))
                .for_each(|node| self.deliver(table, node));
        }
    }

    fn publish(&self, table: &mut ReportTable, now_us: u64) -> Option<Packet> {
        let leaders = self.leaders.take_unsent();
        let settings = self.settings.take_unsent();
        let (own, made_us) = &mut *self.own.borrow_mut();
        if settings.is_some() {
            (own.settings, *made_us) = (settings, now_us);
        } else if leaders.is_none() {
            return None;
        }
        own.leaders = leaders.or(own.leaders.take());
        table.publish(own.encode_to_vec().into(), *made_us, now_us)
    }

    fn deliver(&self, table: &ReportTable, node: &NodeInfo) {
        if self.peers.is_responsive(node.replica)
            && let Some((report, age_us)) = table.get(node.replica.0, monotonic_us())
            && let Ok(Report { leaders, settings }) = Report::decode(report)
        {
            leaders.inspect(|it| self.leaders.on_report(node.replica, it));
            if let Some(NodeMessage::Settings(pairs)) =
                settings.as_ref().and_then(NodeMessage::decode)
            {
                self.settings.on_report(&node.name, pairs, age_us);
            }
        }
    }

    fn send(&self, to: ReplicaId, packet: &Packet) {
        self.peers.send_membership(to, &Message::Reports(packet.encode_to_vec().into()));
    }
}
