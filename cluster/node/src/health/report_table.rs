//! The latest report of every member, and the anti-entropy that reconciles two such tables. No I/O.
//!
//! A node sends a digest. If it differs, the peer answers with its versions, and each side then sends
//! the reports that the other lacks. Equal tables therefore cost one small packet at any cluster size.
//!
//! **Invariant.** Only a member itself creates versions of its report, and its current process ends up
//! with the highest one.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

/// A version is a counter times this, plus a random number that tells a node's processes apart.
const VERSION_STEP: u64 = 1 << 24;
/// A packet takes no further reports at this size. The next exchange continues.
const PACKET_BYTES: usize = 64 * 1024;

/// Members are named by replica id.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Packet {
    #[prost(fixed64, optional, tag = "1")]
    digest: Option<u64>,
    /// The sender's versions of the reports that it wants compared, with 0 for a missing one.
    #[prost(btree_map = "fixed64, uint64", tag = "2")]
    versions: BTreeMap<u64, u64>,
    #[prost(btree_map = "fixed64, message", tag = "3")]
    reports: BTreeMap<u64, Entry>,
}

#[derive(Clone, PartialEq, Message, evenkeel_derive::Tables)]
struct Entry {
    #[prost(uint64, tag = "1")]
    version: u64,
    /// When the report was made: in a table on this node's clock, in a packet relative to its sending.
    #[prost(sint64, tag = "2")]
    made_us: i64,
    #[prost(bytes = "bytes", tag = "3")]
    report: Bytes,
}

#[derive(evenkeel_derive::Tables)]
pub(super) struct ReportTable {
    own: u64,
    /// One for each member.
    entries: BTreeMap<u64, Entry>,
}

impl ReportTable {
    pub(super) fn new(own: u64, random: u64) -> ReportTable {
        ReportTable {
            own,
            entries: [(own, Entry { version: random % VERSION_STEP, ..Entry::default() })].into(),
        }
    }

    pub(super) fn set_members(&mut self, members: impl Iterator<Item = u64>) {
        let mut known = std::mem::take(&mut self.entries);
        self.entries = members.map(|it| (it, known.remove(&it).unwrap_or_default())).collect();
    }

    /// Returns another member's report and its age.
    pub(super) fn get(&self, member: u64, now_us: u64) -> Option<(Bytes, u64)> {
        let entry =
            self.entries.get(&member).filter(|it| member != self.own && !it.report.is_empty())?;
        Some((entry.report.clone(), now_us.saturating_add_signed(entry.made_us.saturating_neg())))
    }

    /// Replaces this node's report. Returns a packet with it, if it has changed.
    pub(super) fn publish(&mut self, report: Bytes, made_us: u64, now_us: u64) -> Option<Packet> {
        let entry = self.entries.get_mut(&self.own).filter(|it| it.report != report)?;
        *entry = Entry {
            version: entry.version.saturating_add(VERSION_STEP),
            made_us: made_us as i64,
            report,
        };
        Some(Packet {
            reports: [(self.own, entry.shifted(-(now_us as i64)))].into(),
            ..Packet::default()
        })
    }

    /// Returns the packet that starts an exchange.
    pub(super) fn digest(&self) -> Packet {
        let terms =
            self.entries.iter().map(|(member, it)| (member << 1 | 1).wrapping_mul(it.version));
        Packet { digest: Some(terms.fold(0, u64::wrapping_add)), ..Packet::default() }
    }

    /// Returns the answer, if there is one, and the members whose reports have changed.
    pub(super) fn receive(&mut self, packet: Packet, now_us: u64) -> (Option<Packet>, Vec<u64>) {
        let mut answer = Packet::default();
        let mut changed = Vec::new();
        let mut size = 0;

        if packet.digest.is_some() && packet.digest != self.digest().digest {
            answer.versions =
                self.entries.iter().map(|(member, it)| (*member, it.version)).collect();
        }

        for (member, theirs) in packet.reports {
            let Some(ours) = self.entries.get_mut(&member).filter(|it| it.version < theirs.version)
            else {
                continue;
            };
            if member == self.own {
                // It is from an earlier process of this node.
                let counted = theirs.version - theirs.version % VERSION_STEP;
                ours.version = counted.saturating_add(VERSION_STEP + ours.version % VERSION_STEP);
                answer.reports.insert(member, ours.shifted(-(now_us as i64)));
            } else {
                // The copy does not keep the connection's read buffer allocated.
                *ours = Entry {
                    report: Bytes::copy_from_slice(&theirs.report),
                    ..theirs.shifted(now_us as i64)
                };
                changed.push(member);
            }
        }

        for (member, version) in packet.versions {
            let Some(ours) = self.entries.get(&member) else { continue };
            if ours.version < version {
                answer.versions.insert(member, ours.version);
            } else if version < ours.version && size < PACKET_BYTES {
                size += ours.report.len();
                answer.reports.insert(member, ours.shifted(-(now_us as i64)));
            }
        }

        (Some(answer).filter(|it| *it != Packet::default()), changed)
    }
}

impl Entry {
    fn shifted(&self, by_us: i64) -> Entry {
        Entry { made_us: self.made_us.saturating_add(by_us), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(own: u64, random: u64, reports: &[&'static str]) -> ReportTable {
        let mut table = ReportTable::new(own, random);
        table.set_members(1..=3);
        reports.iter().for_each(|it| _ = table.publish(Bytes::from(*it), 10, 10));
        table
    }

    /// Returns the number of packets.
    fn exchange(mut pair: [&mut ReportTable; 2]) -> usize {
        std::iter::successors(Some(pair[0].digest()), |packet| {
            pair.reverse();
            pair[0].receive(packet.clone(), 50).0
        })
        .count()
    }

    #[test]
    fn reports_pass_through_a_third_node_and_equal_tables_cost_one_packet() {
        let [a, b, c] = &mut [table(1, 7, &["a"]), table(2, 8, &["b"]), table(3, 9, &["c"])];
        assert_eq!([exchange([a, b]), exchange([c, b]), exchange([b, c])], [4, 4, 1]);
        assert_eq!(c.get(1, 60), Some(("a".into(), 50)));
        c.set_members(2..=3);
        exchange([b, c]);
        assert_eq!(c.get(1, 60), None);
    }

    #[test]
    fn a_restarted_node_replaces_its_earlier_report() {
        for (earlier, random) in [(&["x"][..], 4), (&["x"], 6), (&["x", "y", "z"], 6)] {
            let peer = &mut table(2, 1, &[]);
            exchange([&mut table(1, 5, earlier), peer]);
            exchange([&mut table(1, random, &["new"]), peer]);
            assert_eq!(peer.get(1, 50).unwrap().0, "new");
        }
    }
}
