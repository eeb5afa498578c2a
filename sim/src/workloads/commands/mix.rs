//! What each workload of the command model sends.

use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_model::Theme::{
    self, Appends, Counters, Expiries, FieldTtls, Lifetimes, Listings, Renewals, SortedSets,
    Strings,
};

use super::client::clock_error_ms;
use super::keyspace::Keyspace;
use crate::random::Random;
use crate::scenarios::plan::{Knobs, NamedWorkload, Replication};
use crate::simulation::World;

/// Memory budget in bytes that holds the collections of all groups.
const COLLECTIONS_BYTES_MIN: u64 = 16 << 20;
/// The same, if every key that can be spilled is.
const SPILLED_BYTES_MIN: u64 = 64 << 10;
/// Bytes that a value may grow by before it is set again.
const SLACK: usize = 16 << 10;
/// Stands for `Generator::draw`, which has every command and option.
const ALL: Option<Theme> = None;

pub(super) struct Mix {
    /// Each group gets one of these.
    pub(super) themes: Vec<Option<Theme>>,
    /// The share of the groups that have only one client, in percent.
    pub(super) private_percent: u64,
    /// The share of a theme's commands that run in a transaction, and that in a script.
    pub(super) multi_percent: u64,
    pub(super) script_percent: u64,
    /// The most draws of a theme in one pipeline.
    pub(super) depth_max: u64,
    /// The most pipelines on a group.
    pub(super) pipeline_count_max: u64,
    pub(super) padding_max: usize,
    pub(super) has_collections: bool,
    /// Maximum pause between two pipelines of a client.
    pub(super) think_us: u64,
}

impl Mix {
    pub(super) fn of(world: &World, workload: NamedWorkload) -> Mix {
        let knobs = &world.plan.knobs;
        let mut random = Random::new(world.plan.seed, workload.name());
        let usual = Mix {
            themes: vec![ALL, Some(*random.pick(&THEMES)), Some(*random.pick(&THEMES))],
            private_percent: 30,
            multi_percent: *random.pick(&[5, 20, 50]),
            script_percent: *random.pick(&[0, 10, 30]),
            depth_max: *random.pick(&[1, 4, 4, 12]),
            pipeline_count_max: 60,
            padding_max: *random.pick(&[0, 2_000, 40_000]),
            has_collections: has_room(knobs),
            think_us: 60_000,
        };
        let only = |theme| Mix {
            themes: vec![Some(theme)],
            private_percent: 0,
            multi_percent: 15,
            script_percent: 10,
            depth_max: 4,
            think_us: 30_000,
            ..usual
        };
        let mix = match workload {
            NamedWorkload::Appends => Mix { depth_max: 1, ..only(Appends) },
            NamedWorkload::CachedCollections => {
                Mix { depth_max: 2, think_us: 60_000, ..only(SortedSets) }
            }
            NamedWorkload::Counters => {
                Mix { script_percent: 0, think_us: 16_000, ..only(Counters) }
            }
            NamedWorkload::FieldTtls => Mix { think_us: 60_000, ..only(FieldTtls) },
            NamedWorkload::Renewals => {
                Mix { script_percent: 0, depth_max: 2, think_us: 8_000, ..only(Renewals) }
            }
            NamedWorkload::Expiries => Mix { depth_max: 1, think_us: 100_000, ..only(Expiries) },
            NamedWorkload::Listings => Mix {
                themes: vec![ALL, Some(Listings), Some(Listings)],
                think_us: 100_000,
                ..usual
            },
            NamedWorkload::Scripts => {
                Mix { script_percent: 90, multi_percent: 0, ..only(Counters) }
            }
            NamedWorkload::Pipelines => Mix {
                private_percent: 30,
                multi_percent: 0,
                script_percent: 0,
                depth_max: 12,
                padding_max: VALUE_SIZE_MAX - SLACK,
                ..only(Strings)
            },
            NamedWorkload::ManyKeys => Mix {
                themes: vec![ALL],
                pipeline_count_max: u64::MAX,
                has_collections: false,
                think_us: 40_000,
                ..usual
            },
            NamedWorkload::UntouchedKeys => Mix {
                themes: [&THEMES.map(Some)[..], &[Some(Lifetimes); 6], &[ALL; 3]].concat(),
                private_percent: 100,
                depth_max: 6,
                pipeline_count_max: 3,
                padding_max: 2_000,
                think_us: 120_000,
                ..usual
            },
            _ => usual,
        };
        mix.limited(world, Keyspace::of(world, workload))
    }

    /// Leaves out what the run cannot hold, or the keyspace does not have.
    fn limited(mut self, world: &World, keyspace: Keyspace) -> Mix {
        let knobs = &world.plan.knobs;
        // A few large values would fill a small log.
        let share = if knobs.log_size_max == 0 { 8 } else { 64 };
        self.padding_max = self.padding_max.min(knobs.segment_size as usize / share);
        if keyspace.mode == Replication::MultiMaster {
            (self.private_percent, self.multi_percent, self.padding_max) = (100, 0, 2_000);
            self.script_percent = 0;
        }
        for theme in &mut self.themes {
            let needs_collections =
                matches!(theme, Some(Appends | SortedSets | FieldTtls | Lifetimes));
            // Each field that may or may not have expired doubles the states of the model.
            if needs_collections && !self.has_collections
                || *theme == Some(FieldTtls) && clock_error_ms(&world.plan) != 0
                || matches!(theme, Some(Appends | FieldTtls))
                    && keyspace.mode == Replication::MultiMaster
            {
                *theme = Some(Strings);
            }
        }
        self
    }
}

/// Returns whether the memory and the log hold the collections of all groups. Spilled keys need little memory, and
/// an evicting keyspace makes room in its log.
fn has_room(knobs: &Knobs) -> bool {
    let has_memory = COLLECTIONS_BYTES_MIN <= knobs.memory_bytes
        || knobs.has_point("node/shelve-all") && SPILLED_BYTES_MIN <= knobs.memory_bytes;
    has_memory && (knobs.log_size_max == 0 || knobs.has_workload(NamedWorkload::Eviction))
}

const THEMES: [Theme; 9] =
    [Strings, Counters, Renewals, Expiries, Listings, Appends, SortedSets, FieldTtls, Lifetimes];
