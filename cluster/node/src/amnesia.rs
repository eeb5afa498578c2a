//! A replica whose log is damaged has what it lost from its peers, under its own name, and keeps the rest: protocol-aware
//! recovery (Alagappan et al., FAST 2018; [0057](../../../docs/decisions/0057-a-damaged-log-is-repaired.md)).
//!
//! It does not know what was in a hole: any promise, any entry, of any group. So it goes back to the first hole, and
//!
//! ```text
//! deaf ──a leader names its ballot──▶ fenced ──one behind the fence names its slot──▶ short ──has that──▶ whole
//! takes nothing                       takes entries of ballots behind the fence only   see `leftovers`
//! ```
//!
//! The first answer has been confirmed by a quorum since, so no ballot is far above it, and the fence is above all that
//! was promised. Whoever leads behind the fence was elected without this replica, and has all that was ever chosen.
//!
//! **Invariant.** Until it is short, it promises nobody and does not stand: it never says that it has not accepted what it
//! may have. And nothing on its disk is given up before each of its groups has had a leader that can do without it.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Input, Slot};
use evenkeel_engine::DamagedRange;
use evenkeel_runtime as runtime;

use crate::group::Group;
use crate::node::Node;
use crate::observe::{Fact, observe};
use crate::recovery::Recovery;
use crate::replica::Told;
use crate::request::Task;

/// As `Machine::given_up`: nobody knows how much.
pub(crate) const UNKNOWN: Slot = Slot(u64::MAX);
/// A fence is so many rounds above a leader's at least: each candidacy adds one, and days of them would have to fail
/// without a quorum hearing of any.
const FENCE_ROUNDS: u64 = 1 << 20;
/// Another node's fence is the one thing that jumps further. So fences grow with the wall clock, too, by this much a
/// millisecond, up to the year 6400.
const ROUNDS_PER_MS: u64 = 1 << 14;
const WALL_MS_MAX: u64 = 1 << 47;
/// Between two questions about one group.
const ASK_PAUSE: Duration = Duration::from_millis(100);
/// So often it is said what a repair waits for.
const TELLS_EVERY_US: u64 = 10_000_000;

/// How far a group has come in this life.
#[derive(Default)]
pub(crate) struct Repair {
    /// No promise that it has forgotten was of so high a round.
    fence: Option<u64>,
    /// Its leader is being asked.
    is_asking: bool,
}

/// Says what is damaged, and has every group begin as one that may have forgotten.
pub(crate) fn take_stock(recovery: &mut Recovery<'_>, damaged: &[DamagedRange]) {
    for range in damaged {
        tracing::warn!("the log is damaged, and will be repaired from other nodes: {range}");
    }
    recovery.forget(damaged);
}

impl Group {
    /// Whether this replica does not know what it has lost.
    pub(crate) fn has_amnesia(&self) -> bool {
        self.machine.given_up == UNKNOWN
    }

    /// Whether a leader may be one to whom it must not listen any more.
    pub(crate) fn is_deaf(&self) -> bool {
        self.has_amnesia() && self.repair.fence.is_none()
    }
}

impl Node {
    /// How many groups lack this replica's vote until it has from others what it has lost.
    pub fn repair_count(&self) -> usize {
        let asleep =
            self.sleepers.with_amnesia().into_iter().filter(|number| self.is_voter(*number));
        self.count_votes(Group::is_short_of_what_it_had) + asleep.count()
    }

    /// Those groups in which this replica has a vote, and of which something is true.
    fn count_votes(&self, is_so: fn(&Group) -> bool) -> usize {
        let votes = (0..).zip(&self.groups).filter(|(number, _)| self.is_voter(*number));
        votes.filter(|(_, group)| is_so(&group.borrow())).count()
    }

    /// Asks leaders, where that can bring a group a step further.
    pub(crate) fn remember(self: &Rc<Node>) {
        for (number, group) in (0..).zip(&self.groups) {
            let mut group = group.borrow_mut();
            // Where it has no vote nobody comes behind the fence, until it gets one.
            let is_passed =
                group.repair.fence.is_none_or(|fence| fence < group.core.promised().round);
            if !group.has_amnesia() || !is_passed || group.repair.is_asking {
                continue;
            }
            group.repair.is_asking = true;
            let node = Rc::clone(self);
            drop(runtime::spawn(async move {
                let answer = node.ask(number, Task::Progress).await;
                match answer.ok().and_then(|reply| Told::read(&reply)) {
                    Some(told) => node.hear_leader(number, told),
                    None => runtime::sleep(ASK_PAUSE).await,
                }
                node.groups[number as usize].borrow_mut().repair.is_asking = false;
            }));
        }
    }

    fn hear_leader(self: &Rc<Node>, number: u32, told: Told) {
        let mut group = self.groups[number as usize].borrow_mut();
        if group.installing || self.closing.get() || !group.has_amnesia() {
            return;
        }
        match group.repair.fence {
            None => {
                let by_time = runtime::clock::wall_ms().min(WALL_MS_MAX) * ROUNDS_PER_MS;
                let fence = told.ballot.round.saturating_add(FENCE_ROUNDS).max(by_time);
                let fence = fence.max(group.core.promised().round + 1);
                group.repair.fence = Some(fence);
                self.step_group(&mut group, Input::Fence(fence));
            }
            Some(fence) if fence < told.ballot.round => {
                group.machine.given_up = told.chosen;
                observe(self.replica, number, || Fact::Reminded);
                // Until a checkpoint says so, a restart would begin all this anew.
                self.scrub.wants_checkpoint.set(true);
            }
            Some(_) => (),
        }
    }

    /// Ends when what lies behind the holes is needed no more: all of it has come again, or it needs the room for that, or the memory.
    pub(crate) async fn wait_for_repair(&self) {
        let mut told_us = runtime::clock::monotonic_us();
        while !self.closing.get() {
            let count = self.count_votes(Group::is_deaf);
            let needs_room = self.is_low_on_room()
                || self.crowding.is_making_way()
                || self.store.borrow().wants_pages();
            if self.repair_count() == 0 {
                return tracing::info!("the log is repaired: this node votes again");
            } else if count == 0 && needs_room {
                return;
            }
            if count != 0 && told_us + TELLS_EVERY_US < runtime::clock::monotonic_us() {
                told_us = runtime::clock::monotonic_us();
                tracing::error!(
                    groups = count,
                    "the repair of this node's log waits for leaders that are elected without it: bring the other \
                     nodes back; if they are lost or damaged too, see \"Losing a node\" in docs/operations.md"
                );
            }
            runtime::sleep(ASK_PAUSE).await;
        }
    }
}
