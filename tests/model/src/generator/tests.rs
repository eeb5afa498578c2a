use std::collections::BTreeSet;
use std::fs;

use super::*;
use crate::commands::{info_of, keys_of};
use crate::text;

const SEED: u64 = 1;

fn generator(seed: u64) -> Generator {
    let options = GeneratorOptions {
        prefix: "p:".to_owned(),
        tag_count: 4,
        keys_per_tag: 3,
        key_padding: 0,
        database: 0,
    };
    let mut generator = Generator::new(seed, options);
    generator.enable_streams();
    generator.enable_all_extras();
    generator.enable_valkey_9();
    generator
}

fn commands(seed: u64, sequence_count: usize) -> Vec<Command> {
    println!("seed {seed}");
    let mut generator = generator(seed);
    (0..sequence_count).flat_map(|_| generator.draw()).collect()
}

#[test]
fn every_data_command_has_a_model() {
    let missing = data_commands().filter(|info| model_of(info).is_none());
    let missing: Vec<&str> = missing.map(|info| info.name).collect();
    assert!(missing.is_empty(), "add {missing:?} to a file in tests/model/src/commands");
}

#[test]
fn every_data_command_is_drawn_with_each_of_its_options() {
    let mut drawn = BTreeSet::new();
    for command in commands(SEED, 20_000) {
        let name = info_of(&command).unwrap().name;
        drawn.insert((name, Vec::new()));
        drawn.extend(command.into_iter().map(|word| (name, word)));
    }
    for info in data_commands() {
        let options = model_of(info).unwrap().options.iter();
        let options = options.filter(|option| option.starts_with(char::is_uppercase));
        for keyword in options.map(|option| option.split(' ').next().unwrap()).chain([""]) {
            assert!(drawn.contains(&(info.name, keyword.into())), "{} {keyword}", info.name);
        }
    }
}

/// The command table does not list options, so this reads the parsers of the data commands.
#[test]
fn every_keyword_of_the_parser_is_an_option_of_a_model() {
    let options = data_commands().filter_map(model_of).flat_map(|model| model.options);
    // `valkey_9_command` draws `IFEQ`.
    let known: BTreeSet<&str> =
        options.filter_map(|option| option.split(' ').next()).chain(["IFEQ"]).collect();
    let source = fs::read_to_string("../../proto/wire/src/command/options.rs").unwrap();
    let calls = source.split("is_keyword(").skip(1);
    let mut parsed =
        BTreeSet::from_iter(calls.filter_map(|call| call.split('"').nth(1)).map(str::to_uppercase));
    assert!(parsed.contains("KEEPTTL"), "the parser's keywords were not found");
    parsed.retain(|keyword| !known.contains(keyword.as_str()));
    assert!(parsed.is_empty(), "no model has the options {parsed:?}");
}

#[test]
fn the_seed_determines_the_commands() {
    assert_eq!(commands(SEED, 100), commands(SEED, 100));
    assert_ne!(commands(SEED, 100), commands(SEED + 1, 100));
}

#[test]
fn multi_key_commands_interleave_hash_tags() {
    let tag = |key: &[u8]| key.split(|byte| *byte == b'}').next().unwrap().to_vec();
    let is_interleaved = |command: &&Command| {
        let tags: Vec<_> = keys_of(command).into_iter().map(tag).collect();
        tags.windows(3).any(|three| three[0] == three[2] && three[0] != three[1])
    };
    let all = commands(SEED, 5_000);
    let names = all.iter().filter(is_interleaved).map(|command| info_of(command).unwrap().name);
    let expected = BTreeSet::from(["del", "exists", "mget", "mset", "touch", "unlink"]);
    assert_eq!(names.collect::<BTreeSet<_>>(), expected);
}

#[test]
fn collections_are_drawn_only_if_enabled() {
    let mut generator = Generator::new(SEED, generator(SEED).options);
    for command in (0..1_000).flat_map(|_| generator.draw()) {
        assert!(matches!(info_of(&command).and_then(type_of), None | Some(Type::String)));
    }
}

#[test]
fn streams_are_drawn_only_if_enabled() {
    let mut generator = Generator::new(SEED, generator(SEED).options);
    generator.enable_collections();
    for command in (0..1_000).flat_map(|_| generator.draw()) {
        assert_ne!(info_of(&command).and_then(type_of), Some(Type::Stream));
    }
}

#[test]
fn extras_are_drawn_only_if_enabled() {
    let mut generator = Generator::new(SEED, generator(SEED).options);
    generator.enable_streams();
    for command in (0..1_000).flat_map(|_| generator.draw()) {
        assert!(!info_of(&command).is_some_and(is_extra));
    }
}

#[test]
fn no_other_argument_of_a_collection_command_is_taken_as_a_key() {
    for command in commands(SEED, 5_000) {
        if info_of(&command).and_then(type_of).is_some_and(|kind| kind != Type::String) {
            let are_own = keys_of(&command).iter().all(|key| key.starts_with(b"p:"));
            assert!(are_own, "{}", text::print_command(&command));
        }
    }
}
