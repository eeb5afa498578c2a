//! Sends each key to the node that leads its hash slot, as a cluster client does.

use std::collections::VecDeque;

use evenkeel_client::ClientError;
use evenkeel_client::blocking::BlockingClient;
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_wire::reply::Reply;

use super::{Operation, Place, Source};
use crate::error::BenchError;
use crate::resp::Outcome;
use crate::workload::key;

/// Gives each connection those operations of a source that its node serves.
pub(super) struct Routed<S> {
    source: S,
    /// For each hash slot, the index of its node in `Place::addresses`.
    owners: Vec<usize>,
    /// For each node, the operations that were drawn for a connection to another one.
    drawn: Vec<VecDeque<Operation>>,
}

impl<S: Source> Routed<S> {
    /// Asks the first node for the leaders. A later change of leader shows as a `MOVED` error.
    pub(super) fn new(source: S, place: &Place) -> Result<Routed<S>, BenchError> {
        let what = "cannot read the hash slots";
        let ask = || -> Result<Reply, ClientError> {
            let mut client = BlockingClient::connect(place.addresses[0])?;
            client.ask(&[&b"SELECT"[..], place.keyspace.to_string().as_bytes()])?;
            client.ask(&[&b"CLUSTER"[..], b"SLOTS"])
        };
        let reply = ask().map_err(|error| BenchError::server(what, error))?;
        let ports: Vec<i64> = place.addresses.iter().map(|address| address.port().into()).collect();
        let owners = owners_in(&reply, &ports)
            .ok_or_else(|| BenchError::server(what, "a hash slot has no leader"))?;
        Ok(Routed { source, owners, drawn: vec![VecDeque::new(); ports.len()] })
    }
}

impl<S: Source> Source for Routed<S> {
    fn next(&mut self, connection: usize) -> Option<Operation> {
        let node = connection % self.drawn.len();
        while self.drawn[node].is_empty() {
            let operation = self.source.next(connection)?;
            let slot = slots::slot(&key(operation.verb, operation.key));
            let owner = self.owners[usize::from(slot)];
            if owner == node || !self.source.is_endless() {
                self.drawn[owner].push_back(operation);
            }
        }
        self.drawn[node].pop_front()
    }

    fn encode(&self, operation: Operation, output: &mut Vec<u8>) {
        self.source.encode(operation, output);
    }

    fn answered(&mut self, connection: usize, operation: Operation, outcome: Outcome) {
        self.source.answered(connection, operation, outcome);
    }
}

/// Reads the reply to `CLUSTER SLOTS`. Returns `None` unless each slot is on a node with one of the ports, and each
/// of those nodes has a slot.
fn owners_in(reply: &Reply, ports: &[i64]) -> Option<Vec<usize>> {
    let Reply::Array(ranges) = reply else { return None };
    let mut owners = vec![None; SLOT_COUNT.into()];
    for range in ranges {
        let Reply::Array(fields) = range else { return None };
        let [Reply::Integer(first), Reply::Integer(last), Reply::Array(leader), ..] = &fields[..]
        else {
            return None;
        };
        let node = ports.iter().position(|port| leader.get(1) == Some(&Reply::Integer(*port)));
        owners.get_mut(*first as usize..=*last as usize)?.fill(node);
    }
    let has_all_nodes = (0..ports.len()).all(|node| owners.contains(&Some(node)));
    owners.into_iter().collect::<Option<_>>().filter(|_| has_all_nodes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Verb;

    struct Numbers(std::ops::Range<u64>);

    impl Source for Numbers {
        fn next(&mut self, _connection: usize) -> Option<Operation> {
            self.0.next().map(|key| Operation { verb: Verb::Set, key })
        }

        fn encode(&self, _operation: Operation, _output: &mut Vec<u8>) {}

        fn answered(&mut self, _connection: usize, _operation: Operation, _outcome: Outcome) {}
    }

    #[test]
    fn each_key_of_a_finite_source_goes_once_to_its_leader() {
        let range = |first, last, port| {
            let leader = Reply::Array(vec![Reply::bulk("127.0.0.1"), Reply::Integer(port)]);
            Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), leader])
        };
        let reply = Reply::Array(vec![range(0, 9999, 8), range(10_000, 16_383, 7)]);
        assert_eq!(owners_in(&reply, &[8]), None);
        let owners = owners_in(&reply, &[7, 8]).unwrap();
        let mut routed =
            Routed { source: Numbers(0..100), owners, drawn: vec![VecDeque::new(); 2] };
        let mut keys = Vec::new();
        for connection in [2, 1] {
            while let Some(operation) = routed.next(connection) {
                let slot = slots::slot(&key(Verb::Set, operation.key));
                assert_eq!(slot < 10_000, connection == 1);
                keys.push(operation.key);
            }
        }
        keys.sort_unstable();
        assert_eq!(keys, Vec::from_iter(0..100));
    }
}
