//! The candidate addresses of a member, and the choice of the next one to dial.
//!
//! Dialling a dead address takes the full connect timeout, about as long as ten elections. A link
//! therefore keeps an address that has worked and tries another only after a failure.

use std::net::SocketAddr;

/// The outcome of a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dial {
    /// No connection was established.
    Failed,
    /// The connection ended soon. The network may have failed, or a foreign node has the address.
    Brief,
    /// The connection lasted, so it reached the intended member.
    Proven,
}

/// The candidate addresses of one member.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(super) struct Addresses {
    /// The address that the member advertised after moving.
    advertised: Option<SocketAddr>,
    /// The configured address, or the addresses that the configured host name resolves to.
    configured: Vec<SocketAddr>,
    /// The address in the placement map.
    mapped: Option<SocketAddr>,
    /// The address to dial, as long as it is still a candidate.
    selected: Option<SocketAddr>,
    /// The last connection to `selected` was brief.
    was_brief: bool,
    /// The last address that worked, unless another was selected for a new reason since.
    proven: Option<SocketAddr>,
}

impl Addresses {
    pub(super) fn new(configured: Option<SocketAddr>) -> Addresses {
        Addresses { configured: Vec::from_iter(configured), ..Addresses::default() }
    }

    /// Records the result of a DNS lookup. Returns whether a new address was selected for the next
    /// dial.
    pub(super) fn resolve(&mut self, found: Vec<SocketAddr>) -> bool {
        let known = self.all();
        let new_address = found.iter().copied().find(|address| !known.contains(address));
        // A new address next to the current one does not mean that the member has moved.
        let new_address =
            new_address.filter(|_| !self.next().is_some_and(|next| found.contains(&next)));
        // Keep the most recent address that disappeared. Otherwise two DNS servers with alternating
        // answers would yield a new address every time.
        let removed = self.configured.iter().rfind(|address| !found.contains(address)).copied();
        self.configured.retain(|address| found.contains(address) || Some(*address) == removed);
        for address in found {
            if !self.configured.contains(&address) {
                self.configured.push(address);
            }
        }
        new_address.inspect(|address| self.select(*address)).is_some()
    }

    /// Records the address in the placement map. Returns whether it changed. If so, it is dialled
    /// next and the advertised address is dropped; the member advertises it again if it is still
    /// valid.
    pub(super) fn set_mapped(&mut self, address: SocketAddr) -> bool {
        let has_moved = self.mapped.replace(address).is_some_and(|before| before != address);
        if has_moved {
            self.advertised = None;
            self.select(address);
        }
        has_moved
    }

    /// Records the address that the member advertises. Returns whether it changed; if so, it is
    /// dialled next.
    pub(super) fn set_advertised(&mut self, address: SocketAddr) -> bool {
        let has_changed = self.advertised.replace(address) != Some(address);
        if has_changed {
            self.select(address);
        }
        has_changed
    }

    /// Selects the last address that worked, because the member has connected to this node. This
    /// happens only once, since the member may have moved and keep connecting from elsewhere.
    pub(super) fn on_inbound_connection(&mut self) {
        if let Some(address) = self.proven {
            self.select(address);
        }
    }

    /// Returns the address to dial, or `None` if none is known yet.
    pub(super) fn next(&self) -> Option<SocketAddr> {
        let all = self.all();
        self.selected.filter(|selected| all.contains(selected)).or(all.first().copied())
    }

    /// Records the outcome of dialling `address`, after the resulting connection has ended.
    pub(super) fn record_dial(&mut self, address: SocketAddr, dial: Dial) {
        if Some(address) != self.next() {
            return; // Another address was selected in the meantime.
        }
        if dial == Dial::Proven {
            self.proven = Some(address);
        }
        let stays = dial == Dial::Proven || dial == Dial::Brief && !self.was_brief;
        let all = self.all();
        let at = all.iter().position(|known| *known == address).expect("`next` is a candidate");
        self.selected = Some(all[(at + usize::from(!stays)) % all.len()]);
        self.was_brief = stays && dial == Dial::Brief;
    }

    fn select(&mut self, address: SocketAddr) {
        (self.selected, self.was_brief, self.proven) = (Some(address), false, None);
    }

    /// Returns the distinct candidates, most trusted first.
    fn all(&self) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for &address in self.advertised.iter().chain(&self.configured).chain(&self.mapped) {
            if !all.contains(&address) && !address.ip().is_unspecified() {
                all.push(address);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Returns the ports that are dialled, given the outcome of each dial.
    fn dialled<const N: usize>(addresses: &mut Addresses, dials: [Dial; N]) -> [u16; N] {
        dials.map(|dial| {
            let next = addresses.next().expect("an address is known");
            addresses.record_dial(next, dial);
            next.port()
        })
    }

    #[test]
    fn advertised_and_mapped_addresses_are_tried_if_the_configured_one_fails() {
        let mut addresses = Addresses::new(Some(address(1)));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 2]), [1, 1]);
        addresses.set_mapped(address(2));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 3]), [1, 2, 1]);
        addresses.set_advertised(address(3));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 4]), [3, 1, 2, 3]);
        addresses.set_advertised(address(3)); // An unchanged address has no effect.
        assert_eq!(dialled(&mut addresses, [Dial::Brief; 5]), [1, 1, 2, 2, 3]);
        // The member has moved again, and the map has the new address first.
        assert!(addresses.set_mapped(address(4)) && !addresses.set_mapped(address(4)));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 3]), [4, 1, 4]);
    }

    /// A broken connection does not send the link back to the member's previous address.
    #[test]
    fn an_address_that_has_worked_is_dialled_again() {
        let mut addresses = Addresses::new(Some(address(1)));
        addresses.set_mapped(address(2));
        let dials = [Dial::Failed, Dial::Proven, Dial::Brief, Dial::Proven, Dial::Brief];
        assert_eq!(dialled(&mut addresses, dials), [1, 2, 2, 2, 2]);
        addresses.set_advertised(address(3));
        addresses.record_dial(address(2), Dial::Brief); // The connection to the member's previous process.
        assert_eq!(addresses.next(), Some(address(3)));
    }

    #[test]
    fn an_inbound_connection_selects_the_last_working_address_once() {
        let mut addresses = Addresses::new(Some(address(1)));
        addresses.set_mapped(address(2));
        assert_eq!(dialled(&mut addresses, [Dial::Failed, Dial::Proven, Dial::Failed]), [1, 2, 2]);
        addresses.on_inbound_connection();
        assert_eq!(dialled(&mut addresses, [Dial::Failed]), [2]);
        addresses.on_inbound_connection();
        assert_eq!(addresses.next(), Some(address(1)));
    }

    /// A newly resolved address is tried first, and a wrong one does not hide the map's address.
    #[test]
    fn resolved_addresses_are_additional_candidates() {
        let mut addresses = Addresses::new(None);
        addresses.set_mapped(SocketAddr::from(([0, 0, 0, 0], 9)));
        assert_eq!(addresses.next(), None, "the initial map has no address for a host name");
        assert!(addresses.resolve(vec![address(1), address(2)]));
        assert_eq!(dialled(&mut addresses, [Dial::Failed, Dial::Proven]), [1, 2]);
        assert!(!addresses.resolve(vec![address(3), address(2)]));
        addresses.set_mapped(address(2));
        assert!(addresses.resolve(vec![address(4)]) && !addresses.resolve(vec![address(4)]));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 4]), [4, 2, 3, 4]);
    }

    /// Two wrong DNS answers that alternate on each dial do not keep the right address from being
    /// tried.
    #[test]
    fn alternating_dns_answers_do_not_starve_other_addresses() {
        let mut addresses = Addresses::new(None);
        addresses.set_mapped(address(9));
        let ports = [1, 2, 1, 2, 1, 2].map(|port| {
            addresses.resolve(vec![address(port)]);
            dialled(&mut addresses, [Dial::Failed])[0]
        });
        assert_eq!(ports, [1, 2, 9, 1, 2, 9]);
    }
}
