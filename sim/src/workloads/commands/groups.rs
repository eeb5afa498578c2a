//! The groups of keys that a workload is using, and the next pipeline on one of them.
//! A group ends after some pipelines. It is then read and deleted, or left untouched until the check phase.
//! A fault may leave one more untouched. Otherwise clients would overwrite what the fault has damaged.

use evenkeel_model::script::{self, Form};
use evenkeel_model::{Command, Generator, GeneratorOptions, Theme};

use super::client::{Client, PAUSE};
use super::detours;
use super::mix::Mix;
use super::{PREFIX, Shared};
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Replication};
use crate::simulation::World;
use crate::workloads::keyspaces::{splits, words};

/// The keys of `many-keys`. Together they take about twice the 256 KiB of index pages above which a
/// checkpoint writes a bucket in slices.
const MANY_KEYS_COUNT: usize = 1_000;
const MANY_KEYS_PADDING: usize = 500;
/// A client chooses among this many groups.
const CHOICE_COUNT: usize = 2;
/// With this many writes of unknown outcome, a group only gets reads, so that it can still be checked.
const UNKNOWN_COUNT_MAX: usize = 7;
/// A workload leaves no more groups untouched, and a quarter of that in little memory.
const UNTOUCHED_COUNT_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Groups {
    in_use: Vec<Group>,
    started_count: usize,
    untouched_count: usize,
    /// The number of faults when a pipeline was last drawn.
    fault_count: usize,
}

#[derive(Debug)]
struct Group {
    prefix: String,
    /// Its only client, unless it is shared.
    owner: Option<u32>,
    theme: Option<Theme>,
    generator: Generator,
    pipelines_left: u64,
}

/// Draws a client's next pipeline.
pub(super) fn draw(world: &World, client: &Client, mix: &Mix, random: &mut Random) -> Vec<Command> {
    let Shared { groups, histories, .. } = &mut *world.commands.borrow_mut();
    let groups = groups.entry(client.workload.clients().start).or_default();
    let has_new_fault =
        std::mem::replace(&mut groups.fault_count, world.fault_count()) < world.fault_count();
    let kept_max = UNTOUCHED_COUNT_MAX / if mix.has_collections { 1 } else { 4 };
    let can_leave = groups.untouched_count < kept_max && mix.pipeline_count_max != u64::MAX;
    if has_new_fault && can_leave && !groups.in_use.is_empty() && random.below(4) == 0 {
        groups.in_use.remove(0);
        groups.untouched_count += 1;
    }
    let is_usable = |(_, group): &(usize, &Group)| group.owner.is_none_or(|it| it == client.number);
    let usable = Vec::from_iter(groups.in_use.iter().enumerate().filter(is_usable).map(|it| it.0));
    let count = if client.workload == NamedWorkload::ManyKeys { 1 } else { CHOICE_COUNT };
    let index = usable.get(random.below(count as u64) as usize).copied().unwrap_or_else(|| {
        groups.started_count += 1;
        groups.in_use.push(Group::start(world, client, mix, groups.started_count, random));
        groups.in_use.len() - 1
    });
    let group = &mut groups.in_use[index];
    let history = histories.get(group.prefix.as_bytes()).map(|(_, history)| history);
    if group.pipelines_left == 0 {
        let mut commands = group.generator.read_back(group.theme);
        let keys = history.iter().flat_map(|history| history.keys());
        commands.extend(keys.map(|key| vec![b"DEL".to_vec(), key.to_vec()]));
        groups.in_use.remove(index);
        return commands;
    }
    if let Some(theme) = group.theme.filter(|_| group.owner.is_none() && client.only_reads()) {
        return group
            .draw_listing(world, client, random)
            .unwrap_or(group.generator.draw_reads(theme));
    }
    group.pipelines_left -= 1;
    let is_crowded = history.is_some_and(|it| UNKNOWN_COUNT_MAX <= it.unknown_count());
    let commands = if is_crowded && mix.pipeline_count_max != u64::MAX {
        group.pipelines_left /= 2;
        group.generator.read_back(group.theme)
    } else {
        group.draw(world, client, mix, random)
    };
    let stays =
        client.workload == NamedWorkload::UntouchedKeys || is_crowded || random.below(8) == 0;
    if group.pipelines_left == 0 && can_leave && stays {
        groups.in_use.remove(index);
        groups.untouched_count += 1;
    }
    commands
}

impl Group {
    fn start(
        world: &World,
        client: &Client,
        mix: &Mix,
        number: usize,
        random: &mut Random,
    ) -> Group {
        let knobs = &world.plan.knobs;
        let theme = *random.pick(&mix.themes);
        let has_many_keys = client.workload == NamedWorkload::ManyKeys;
        let is_private = has_many_keys || random.below(100) < mix.private_percent;
        let can_span = knobs.promises_one_redis();
        let (tag_count, keys_per_tag, key_padding) = match theme {
            _ if has_many_keys => (1, MANY_KEYS_COUNT, MANY_KEYS_PADDING),
            // In redirect mode, all keys of a command must be in one shard.
            None if is_private && !knobs.redirect => (3, 2, 0),
            None => (1, 2, 0),
            Some(Theme::Listings) if can_span => (6, 3, 0),
            Some(_) => (1, 3, 0),
        };
        let prefix = format!("{PREFIX}{}:{number}:", client.number);
        let database = client.keyspace.number;
        let options = GeneratorOptions {
            prefix: prefix.clone(),
            tag_count,
            keys_per_tag,
            key_padding,
            database,
        };
        let mut generator = Generator::new(random.next_u64(), options);
        generator.enable_unique_values(mix.padding_max);
        if theme.is_none() && mix.has_collections {
            generator.enable_streams();
            // Their sequences rely on finding the keys as they have left them.
            if is_private && client.keyspace.mode == Replication::Paxos && random.coin() {
                generator.enable_extras();
                if world.plan.knobs.has_workload(NamedWorkload::Refills) {
                    generator.enable_valkey_9();
                }
            }
        }
        if can_span && !has_many_keys && random.coin() {
            generator.remove_hash_tags();
        }
        let pipelines_left =
            random.between(mix.pipeline_count_max.div_ceil(3), mix.pipeline_count_max);
        Group {
            prefix,
            owner: is_private.then_some(client.number),
            theme,
            generator,
            pipelines_left,
        }
    }

    fn draw(
        &mut self,
        world: &World,
        client: &Client,
        mix: &Mix,
        random: &mut Random,
    ) -> Vec<Command> {
        if client.keyspace.has_ranges(world) && random.below(splits::PIPELINES_PER_SPLIT) == 0 {
            let name = client.keyspace.name();
            let prefix = &self.prefix;
            return vec![words(&format!(
                "EVENKEEL KEYSPACE SPLIT {name} {prefix}{}",
                random.below(10)
            ))];
        }
        let Some(theme) = self.theme else { return self.draw_any(world, client, random) };
        if let Some(listing) = self.draw_listing(world, client, random) {
            return listing;
        }
        let depth =
            if random.below(mix.depth_max) < 2 { 1 } else { random.between(1, mix.depth_max) };
        let mut commands = Vec::new();
        // With pauses, a command is sent while an earlier one is still waiting.
        if 1 < depth && random.below(3) == 0 {
            commands.push(words(&format!("{PAUSE} {}", random.pick(&[200, 1_000, 3_000, 40_000]))));
        }
        for _ in 0..depth {
            let mut drawn = self.generator.draw_theme(theme);
            let percent = random.below(100);
            if percent < mix.multi_percent + mix.script_percent && random.coin() {
                drawn.extend(self.generator.draw_theme(theme));
            }
            let detour = detours::draw(client.keyspace, &drawn, random);
            commands.extend(detour.filter(|_| !commands.is_empty()));
            if drawn.contains(&words("MULTI")) {
                // Transactions do not nest.
            } else if percent < mix.multi_percent {
                commands.extend((random.below(3) == 0).then(|| self.generator.draw_watch()));
                drawn = [vec![words("MULTI")], drawn, vec![words("EXEC")]].concat();
            } else if percent < mix.multi_percent + mix.script_percent {
                let forms = [Form::Declared, Form::Declared, Form::Stopped, Form::Undeclared];
                let form = *random.pick(&forms[..if world.plan.knobs.redirect { 3 } else { 4 }]);
                drawn = vec![script::wrap(&drawn, form)];
            }
            commands.extend(drawn);
        }
        commands
    }

    fn draw_listing(
        &mut self,
        world: &World,
        client: &Client,
        random: &mut Random,
    ) -> Option<Vec<Command>> {
        let is_drawn =
            self.theme == Some(Theme::Listings) && (client.only_reads() || random.coin());
        let listing = is_drawn.then(|| self.generator.draw_listing(is_ordered(world, client)))?;
        can_check(world, client, &listing).then(|| vec![listing])
    }

    /// Draws from all commands.
    fn draw_any(&mut self, world: &World, client: &Client, random: &mut Random) -> Vec<Command> {
        if client.workload == NamedWorkload::ManyKeys && random.coin() {
            return vec![self.generator.draw_bulk()];
        }
        loop {
            let commands = self.generator.draw();
            if !commands.is_empty() && commands.iter().all(|it| can_check(world, client, it)) {
                return commands;
            }
        }
    }
}

/// Returns whether the model describes the command in this run.
fn can_check(world: &World, client: &Client, command: &Command) -> bool {
    let knobs = &world.plan.knobs;
    let keyspace = client.keyspace;
    match &command[0].to_ascii_uppercase()[..] {
        // In redirect mode, such a command covers only the shards that the node leads.
        _ if knobs.redirect && evenkeel_model::covers_keyspace(command) => false,
        // They would delete the keys of the other clients.
        b"FLUSHDB" | b"FLUSHALL" => false,
        // Writes wait for `KEYS`, and the swaps in `default` are timed. With these points, it takes a round trip for each key.
        b"KEYS" if keyspace.number == 0 && knobs.has_workload(NamedWorkload::Swaps) => {
            !knobs.has_point("node/key-by-key") && !knobs.has_point("node/shelve-all")
        }
        b"KEYRANGE" => is_ordered(world, client),
        b"MULTI" | b"WATCH" => keyspace.mode != Replication::MultiMaster,
        _ => true,
    }
}

fn is_ordered(world: &World, client: &Client) -> bool {
    world.plan.knobs.ranges && client.keyspace.number == 0 || client.keyspace.has_ranges(world)
}
