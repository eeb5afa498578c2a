//! Where a member may be, and which of that is dialled next.
//!
//! An address that nobody has any more costs a dial its whole time-out, ten elections' worth: so a link stays with
//! one that has worked, and goes on to another only when that has failed.

use std::net::SocketAddr;

/// What became of a dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dial {
    /// Nobody took it.
    Failed,
    /// Somebody did, and the connection ended soon: the way may have broken, or a stranger is there.
    Brief,
    /// It has lasted, so it led to whom we meant.
    Proven,
}

/// See the module's text.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// Where the member says itself that it is, since it has moved.
    told: Option<SocketAddr>,
    /// Where the configuration says that it is, or a name server of the name that is there.
    configured: Vec<SocketAddr>,
    /// Where the map says that it is.
    mapped: Option<SocketAddr>,
    /// The one to dial, for as long as anybody names it.
    chosen: Option<SocketAddr>,
    /// The last connection to that one was brief.
    is_doubted: bool,
    /// Where it last was, unless it has moved since.
    proven: Option<SocketAddr>,
}

impl Addresses {
    pub(super) fn new(configured: Option<SocketAddr>) -> Addresses {
        Addresses { configured: Vec::from_iter(configured), ..Addresses::default() }
    }

    /// Its name has these now. Whether one is news: then the member is dialled there next.
    pub(super) fn resolve(&mut self, found: Vec<SocketAddr>) -> bool {
        let known = self.all();
        let news = found.iter().copied().find(|address| !known.contains(address));
        // Beside one that is known, another is no sign that the member has moved.
        let news = news.filter(|_| !self.next().is_some_and(|next| found.contains(&next)));
        // Name servers of two minds answer in turns, and would have news each time: the latest that has gone stays.
        let gone = self.configured.iter().rfind(|address| !found.contains(address)).copied();
        self.configured.retain(|address| found.contains(address) || Some(*address) == gone);
        for address in found {
            if !self.configured.contains(&address) {
                self.configured.push(address);
            }
        }
        news.inspect(|address| self.choose(*address)).is_some()
    }

    /// The map has this one. Whether it had another: then the member is dialled there next, and what it has said
    /// before is over, or it would say so again.
    pub(super) fn map(&mut self, address: SocketAddr) -> bool {
        let has_moved = self.mapped.replace(address).is_some_and(|before| before != address);
        if has_moved {
            self.told = None;
            self.choose(address);
        }
        has_moved
    }

    /// The member says where it is. Whether that is news: then it is dialled there next.
    pub(super) fn tell(&mut self, address: SocketAddr) -> bool {
        let has_changed_since = self.told.replace(address) != Some(address);
        if has_changed_since {
            self.choose(address);
        }
        has_changed_since
    }

    /// The member is back: it is dialled where it last was, wherever it was looked for meanwhile. Once: it may be
    /// elsewhere, and call again and again.
    pub(super) fn hear_call(&mut self) {
        if let Some(address) = self.proven {
            self.choose(address);
        }
    }

    fn choose(&mut self, address: SocketAddr) {
        (self.chosen, self.is_doubted, self.proven) = (Some(address), false, None);
    }

    /// The one to dial, if there is any yet.
    pub(super) fn next(&self) -> Option<SocketAddr> {
        let all = self.all();
        self.chosen.filter(|chosen| all.contains(chosen)).or(all.first().copied())
    }

    /// A dial of `address` is over, and so is the connection that came of it.
    pub(super) fn note(&mut self, address: SocketAddr, dial: Dial) {
        if Some(address) != self.next() {
            return; // Something newer is known.
        }
        if dial == Dial::Proven {
            self.proven = Some(address);
        }
        let stays = dial == Dial::Proven || dial == Dial::Brief && !self.is_doubted;
        let all = self.all();
        let at = all.iter().position(|known| *known == address).expect("it is the next one");
        self.chosen = Some(all[(at + usize::from(!stays)) % all.len()]);
        self.is_doubted = stays && dial == Dial::Brief;
    }

    /// Each once, by trust.
    fn all(&self) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for &address in self.told.iter().chain(&self.configured).chain(&self.mapped) {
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

    /// The ports that are dialled, if this becomes of each dial.
    fn dialled<const N: usize>(addresses: &mut Addresses, dials: [Dial; N]) -> [u16; N] {
        dials.map(|dial| {
            let next = addresses.next().expect("one is known");
            addresses.note(next, dial);
            next.port()
        })
    }

    #[test]
    fn what_it_says_and_what_the_map_says_is_tried_when_the_configuration_is_wrong() {
        let mut addresses = Addresses::new(Some(address(1)));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 2]), [1, 1]);
        addresses.map(address(2));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 3]), [1, 2, 1]);
        addresses.tell(address(3));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 4]), [3, 1, 2, 3]);
        addresses.tell(address(3)); // That is no news.
        assert_eq!(dialled(&mut addresses, [Dial::Brief; 5]), [1, 1, 2, 2, 3]);
        // It has moved again, and the map was the first to hear (seed 190007761).
        assert!(addresses.map(address(4)) && !addresses.map(address(4)));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 3]), [4, 1, 4]);
    }

    /// Goal: a connection that breaks does not send the link to where its member was before (seed 180004770).
    #[test]
    fn an_address_that_has_worked_is_dialled_again() {
        let mut addresses = Addresses::new(Some(address(1)));
        addresses.map(address(2));
        let dials = [Dial::Failed, Dial::Proven, Dial::Brief, Dial::Proven, Dial::Brief];
        assert_eq!(dialled(&mut addresses, dials), [1, 2, 2, 2, 2]);
        addresses.tell(address(3));
        addresses.note(address(2), Dial::Brief); // The connection to its earlier process.
        assert_eq!(addresses.next(), Some(address(3)));
    }

    #[test]
    fn who_calls_is_dialled_where_it_last_was_once() {
        let mut addresses = Addresses::new(Some(address(1)));
        addresses.map(address(2));
        assert_eq!(dialled(&mut addresses, [Dial::Failed, Dial::Proven, Dial::Failed]), [1, 2, 2]);
        addresses.hear_call();
        assert_eq!(dialled(&mut addresses, [Dial::Failed]), [2]);
        addresses.hear_call();
        assert_eq!(addresses.next(), Some(address(1)));
    }

    /// Goal: a name's new address is tried first, and a wrong one does not hide what the map knows.
    #[test]
    fn what_a_name_server_says_is_one_more_place_to_look() {
        let mut addresses = Addresses::new(None);
        addresses.map(SocketAddr::from(([0, 0, 0, 0], 9)));
        assert_eq!(addresses.next(), None, "the first map knows nothing of a name");
        assert!(addresses.resolve(vec![address(1), address(2)]));
        assert_eq!(dialled(&mut addresses, [Dial::Failed, Dial::Proven]), [1, 2]);
        assert!(!addresses.resolve(vec![address(3), address(2)]));
        addresses.map(address(2));
        assert!(addresses.resolve(vec![address(4)]) && !addresses.resolve(vec![address(4)]));
        assert_eq!(dialled(&mut addresses, [Dial::Failed; 4]), [4, 2, 3, 4]);
    }

    /// Goal: two wrong answers in turns, one for each dial, do not keep the right address from its turn.
    #[test]
    fn name_servers_of_two_minds_hide_nothing() {
        let mut addresses = Addresses::new(None);
        addresses.map(address(9));
        let ports = [1, 2, 1, 2, 1, 2].map(|port| {
            addresses.resolve(vec![address(port)]);
            dialled(&mut addresses, [Dial::Failed])[0]
        });
        assert_eq!(ports, [1, 2, 9, 1, 2, 9]);
    }
}
