//! Fuzzes the RESP request parser. Its result must not depend on how the input is split, and
//! interpreting the result as a command must not panic.
#![no_main]

use evenkeel_node::command::Invocation;
use evenkeel_wire::command;
use evenkeel_wire::resp::{Limits, Parse, Parser, parse};
use libfuzzer_sys::fuzz_target;

const LIMITS: Limits = Limits {
    argument_count_max: 64,
    bulk_size_max: 4096,
    inline_size_max: 1024,
    command_size_max: 16 * 1024,
};

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Command(Vec<Vec<u8>>, usize),
    Nothing(usize),
    Error(String),
}

fn outcome(parsed: Parse<'_>) -> Option<Outcome> {
    match parsed {
        Parse::Incomplete => None,
        Parse::Nothing { consumed } => Some(Outcome::Nothing(consumed)),
        Parse::Error(error) => Some(Outcome::Error(error.to_string())),
        Parse::Command { arguments, consumed } => {
            assert!(0 < arguments.count() && arguments.count() <= LIMITS.argument_count_max);
            // Any result is fine as long as it does not panic.
            let _ = command::parse(&arguments).map_err(|error| error.to_string());
            let _ = Invocation::parse(arguments.list(0));
            let words = arguments.iter().map(<[u8]>::to_vec).collect();
            Some(Outcome::Command(words, consumed))
        }
    }
}

fuzz_target!(|bytes: &[u8]| {
    let whole = outcome(parse(bytes, &LIMITS));
    if let Some(Outcome::Command(_, consumed) | Outcome::Nothing(consumed)) = &whole {
        assert!(*consumed <= bytes.len());
    }
    // Feeding one byte at a time must give the same first outcome as parsing the whole input. An
    // error may be detected earlier, so any two errors count as equal.
    let mut parser = Parser::default();
    let first = (0..=bytes.len()).find_map(|size| outcome(parser.parse(&bytes[..size], &LIMITS)));
    match (&whole, &first) {
        (Some(Outcome::Error(_)), Some(Outcome::Error(_))) => {}
        _ => assert_eq!(whole, first),
    }
});
