//! Keeps the stores of all keyspaces within the node's memory limit. `division` decides.
//!
//! Each store has a *ceiling* in place of its budget: the pool without what the others cannot give up. So a
//! store that was idle takes a burst or a large value at once, and a task then evicts from the
//! stores with the oldest items, in the order of `turns`. `steering` lowers the pool while the rest of the process needs more than its reserve.
//!
//! **Invariant.** After `shrink_step`, the stores exceed the pool by at most its slack, unless none can evict.

use std::cell::{OnceCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;

use self::division::{Claim, Division};
use self::passes::Passes;
use self::steering::Steering;
use crate::cache::{LocalCache, MemoryKeyspaces};
use crate::config::ProcessMemory;
use crate::context::{NodeContext, StoreId};
use crate::storage::Storage;
use crate::work_memory::Stores;

mod division;
mod passes;
mod steering;
mod turns;

/// Requests run between two steps of eviction while the excess is below one part in this many of the pool.
const SLACK_PARTS: u64 = 64;
/// The pause between two steps while a nearly full pool is written to. Clients can write a few MiB in it.
const BUSY_PAUSE: Duration = Duration::from_millis(3);
const RELOCATION_PAUSE: Duration = Duration::from_millis(1);
/// A pass does at most this many steps without a pause, which take about 30 ms.
const URGENT_STEP_COUNT_MAX: usize = 24;
const IDLE_PAUSE: Duration = Duration::from_millis(50);
/// After this many turns without a pause, keys in use may be evicted, which bounds the time.
const PATIENT_TURN_COUNT: usize = 16;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct MemoryPool {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    memory_keyspaces: Rc<MemoryKeyspaces>,
    steering: OnceCell<Steering>,
}

/// A store of the pool.
enum Member {
    Durable(StoreId),
    InMemory(Rc<LocalCache>),
}

impl MemoryPool {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        memory_keyspaces: &Rc<MemoryKeyspaces>,
    ) -> Rc<MemoryPool> {
        Rc::new(MemoryPool {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            memory_keyspaces: Rc::clone(memory_keyspaces),
            steering: OnceCell::new(),
        })
    }

    /// Makes the pool follow the memory of the process.
    pub(crate) fn steer_by(&self, process: Box<dyn ProcessMemory>) {
        let steering = Steering::new(process.into(), self.context.work_memory());
        assert!(self.steering.set(steering).is_ok(), "a node has one process");
    }

    /// Gives the durable stores equal parts, for loading before the periodic task runs.
    pub(crate) fn divide_evenly(&self) {
        let Some(pool_bytes) = self.context.settings().pool_bytes() else { return };
        let stores = self.storage.stores();
        let part =
            pool_bytes / u64::from(self.context.member_count()) / stores.ids().count() as u64;
        for id in stores.ids() {
            let budget = self.context.settings().of(id.keyspace).budget;
            stores.get_mut(id).resize(part.min(budget.unwrap_or(u64::MAX)));
        }
    }

    /// Updates the ceilings. Called periodically.
    pub(crate) fn tick(&self) {
        let Some((members, division)) = self.survey() else { return };
        for (member, claim) in members.iter().zip(&division.claims) {
            let mut store = self.store(member);
            store.set_must_spill(division.must_spill(claim));
            let shares_budget = match member {
                Member::Durable(id) => {
                    id.range.is_some() && self.storage.budget_of_ranges(id.keyspace).is_some()
                }
                Member::InMemory(cache) => {
                    cache.set_pool_short(division.is_short());
                    false
                }
            };
            let ceiling = division.ceiling(claim);
            if !shares_budget && ceiling != store.memory_bytes_max() {
                store.resize(ceiling);
            }
        }
    }

    /// Does the work of `tick` and of the task, for a node that is loading keys and has no tasks yet.
    pub(crate) fn enforce(&self) {
        self.tick();
        if let Some((members, division)) = self.measure() {
            self.shrink_step(members, division);
        }
    }

    /// Starts the task that evicts, if the node has a limit.
    pub(crate) fn start_task(self: &Rc<Self>) {
        if self.context.settings().pool_bytes().is_some() {
            drop(runtime::spawn(Rc::clone(self).run_eviction()));
        }
    }

    async fn run_eviction(self: Rc<Self>) {
        let mut last_bytes = 0;
        let mut busy_until_us = 0;
        let mut passes = Passes::default();
        while !self.context.is_closing()
            && let Some((members, before)) = self.measure()
        {
            let now_us = runtime::clock::monotonic_us();
            if last_bytes < before.used_bytes && before.is_nearly_full() {
                busy_until_us = now_us + IDLE_PAUSE.as_micros() as u64;
            }

            // The cause of a lower pool may be pages that hold only a few values.
            if self.lowered_bytes().is_some() && before.is_nearly_full() {
                passes.request(before.pool_bytes);
            }
            let before = self.relocate(&mut passes, &members, before);

            let used_bytes = before.used_bytes;
            let after = self.shrink_step(members, before);
            passes.count_evicted(used_bytes.saturating_sub(after.used_bytes));
            last_bytes = after.used_bytes;

            let is_claimed = self.context.work_memory().claimed_bytes() != 0;
            let is_busy = now_us < busy_until_us || after.must_evict() || is_claimed;
            match self.steering.get().map_or(IDLE_PAUSE, |it| it.pause(IDLE_PAUSE)) {
                _ if passes.is_running() => runtime::sleep(RELOCATION_PAUSE).await,
                _ if is_busy => runtime::sleep(BUSY_PAUSE).await,
                pause if pause < IDLE_PAUSE => runtime::sleep(pause.max(BUSY_PAUSE)).await,
                _ => runtime::next_tick(IDLE_PAUSE).await,
            }
        }
    }

    /// Does a step of the running pass, and more while the process is above its target. Returns the new division.
    fn relocate(
        &self,
        passes: &mut Passes,
        members: &[Member],
        mut division: Division,
    ) -> Division {
        for _ in 0..URGENT_STEP_COUNT_MAX {
            passes.step(members.len(), |index, position| {
                self.store(&members[index]).relocate_some(position)
            });
            if !passes.is_running()
                || !self.steering.get().is_some_and(Steering::has_reached_target)
            {
                break;
            }
            division = self.steer(division);
        }
        division
    }

    /// Evicts a batch if the stores exceed the pool, and more while they exceed its slack.
    fn shrink_step(&self, members: Vec<Member>, mut division: Division) -> Division {
        let mut turn_count = 0;
        while division.must_evict() {
            turn_count += 1;
            let can_evict =
                self.evict_turn(&members, &mut division, PATIENT_TURN_COUNT < turn_count);
            division = Division::new(division.pool_bytes, division.claims);
            if can_evict && division.excess() <= division.pool_bytes / SLACK_PARTS {
                break;
            }
        }
        division
    }

    /// Lets one store evict, and updates the claims. Returns whether it can evict more.
    fn evict_turn(&self, members: &[Member], division: &mut Division, is_urgent: bool) -> bool {
        let victims = division.victims();
        let usages = Vec::from_iter(victims.iter().map(|index| &division.claims[*index].usage));
        let now_us = runtime::clock::monotonic_us();
        let turn = turns::next_turn(&usages, now_us).filter(|_| 1 < victims.len());

        if turn.is_some_and(|(_, turn)| turn.miss_count.is_some()) {
            for &index in &victims {
                self.store(&members[index]).forget_open_misses();
                division.claims[index].usage.open_miss_count = 0;
            }
        }

        let index = victims[turn.map_or(0, |(position, _)| position)];
        let bytes = division.bytes_to_evict(index);
        let mut store = self.store(&members[index]);
        let can_evict = match turn {
            Some((_, turn)) => store.evict_in_turn(bytes, turn, is_urgent),
            None => store.evict_some(bytes),
        };

        let usage = &mut division.claims[index].usage;
        *usage = store.usage();
        if !can_evict {
            usage.evictable_bytes = 0;
        }
        can_evict
    }

    /// Returns by how many bytes the stores exceed the pool or `bytes_max`, if one of them can still evict.
    pub(crate) fn avoidable_excess(&self, bytes_max: u64) -> Option<u64> {
        let (_, division) = self.survey()?;
        let division = Division::new(division.pool_bytes.min(bytes_max), division.claims);
        division.must_evict().then(|| division.excess())
    }

    /// Returns the size of the pool while that is less than its setting.
    fn lowered_bytes(&self) -> Option<u64> {
        self.steering.get()?.allowed_bytes()
    }

    /// Like `survey`, with a new measurement of the process.
    fn measure(&self) -> Option<(Vec<Member>, Division)> {
        let (members, division) = self.survey()?;
        Some((members, self.steer(division)))
    }

    /// Measures the process, and divides the resulting pool among the same claims.
    fn steer(&self, division: Division) -> Division {
        let Some((steering, pool_bytes)) =
            self.steering.get().zip(self.context.settings().pool_bytes())
        else {
            return division;
        };

        let stores = Stores { bytes: division.used_bytes, evictable_bytes: division.surplus_bytes };
        steering.measure(stores, pool_bytes);
        Division::new(steering.allowed_bytes().unwrap_or(pool_bytes), division.claims)
    }

    /// Gives the stores the time, and returns them with their claims in the same order. Returns `None` if the node has no limit.
    fn survey(&self) -> Option<(Vec<Member>, Division)> {
        let pool_bytes = self.lowered_bytes().or(self.context.settings().pool_bytes())?;
        let mut members = Vec::from_iter(self.storage.stores().ids().map(Member::Durable));
        for (_, cache) in self.memory_keyspaces.all() {
            members.push(Member::InMemory(cache));
        }

        let now_us = runtime::clock::monotonic_us();
        let claim = |member: &Member| {
            let settings = match member {
                Member::Durable(id) => self.context.settings().of(id.keyspace),
                Member::InMemory(cache) => cache.settings(),
            };
            let mut store = self.store(member);
            store.set_time(now_us);
            Claim { usage: store.usage(), budget: settings.budget }
        };
        let division = Division::new(pool_bytes, members.iter().map(claim).collect());
        Some((members, division))
    }

    fn store<'a>(&'a self, member: &'a Member) -> RefMut<'a, Store> {
        match member {
            Member::Durable(id) => self.storage.stores().get_mut(*id),
            Member::InMemory(cache) => cache.store_mut(),
        }
    }
}
