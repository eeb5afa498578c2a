//! Drives the clock probes and feeds their readings to the `MajorityClock`. In a sparse cluster,
//! only the clocks of the placement voters are read.

use evenkeel_wire::peer::messages::ForwardReply;

use crate::context::Offset;
use crate::state_machine::Moment;
use crate::transport::link::Peers;

impl Peers {
    /// Returns how far each peer's wall clock is at least ahead of this node's, or behind it if
    /// negative. Omits the peers without a recent reading.
    pub(crate) fn clock_offsets_ms(&self) -> Vec<(String, i64)> {
        let now = Moment::now();
        let own_ms = now.wall_ms as i64 - (now.monotonic_us / 1000) as i64;
        let difference = |(name, offset): (String, Offset)| {
            (name, own_ms.clamp(offset.min_ms, offset.max_ms) - own_ms)
        };
        self.member_offsets().into_iter().map(difference).collect()
    }

    /// Schedules the reply to a peer's probe.
    pub(crate) fn on_clock_probe(&self, name: &str, id: u64) {
        if let Some(link) = self.link(name) {
            link.clock_probe.borrow_mut().on_probe(id);
            link.wakeup.notify();
        }
    }

    /// Handles a reply that belongs to no forwarded request, and so may answer a probe.
    pub(crate) fn on_clock_reply(&self, name: &str, reply: &ForwardReply) {
        if self.link(name).is_some_and(|link| link.clock_probe.borrow_mut().on_reply(reply)) {
            self.update_majority_clock();
        }
    }

    /// Sends the probes that are due. Probes more often while this node's clock is overridden,
    /// because all clocks may have been set at once.
    pub(super) fn probe_clocks(&self) {
        self.update_majority_clock();
        let now = Moment::now();
        let is_overridden = now.corrected(&self.majority_clock) != now;
        for link in &*self.reference_links.borrow() {
            if link.clock_probe.borrow_mut().tick(is_overridden) {
                link.wakeup.notify();
            }
        }
    }

    fn update_majority_clock(&self) {
        let offsets = self.member_offsets().into_iter().map(|(_, offset)| offset).collect();
        self.majority_clock.update(self.reference_links.borrow().len() + 1, offsets);
    }

    fn member_offsets(&self) -> Vec<(String, Offset)> {
        let links = self.reference_links.borrow();
        let offsets = links.iter().filter_map(|link| {
            link.clock_probe.borrow().offset().map(|offset| (link.name.clone(), offset))
        });
        offsets.collect()
    }
}
