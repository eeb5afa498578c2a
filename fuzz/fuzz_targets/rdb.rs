//! Fuzzes the reader of RDB files and `DUMP` payloads. It must not panic, and every key must give
//! `Begin`, elements, and one of `End` and `Skipped`.
#![no_main]

use std::io::Read;
use std::ops::ControlFlow;

use evenkeel_rdb::{Event, Key, Visitor, read_dump, read_file};
use libfuzzer_sys::fuzz_target;

#[derive(Default)]
struct OrderCheck {
    is_in_key: bool,
}

impl Visitor for OrderCheck {
    fn visit(&mut self, event: Event) -> ControlFlow<()> {
        assert_ne!(self.is_in_key, matches!(event, Event::Begin(..) | Event::Function));
        self.is_in_key = matches!(event, Event::Begin(..) | Event::Element(_));
        ControlFlow::Continue(())
    }
}

fuzz_target!(|bytes: &[u8]| {
    for header in ["", "REDIS0014", "VALKEY080"] {
        let mut check = OrderCheck::default();
        let result = read_file(header.as_bytes().chain(bytes), &mut check);
        assert!(result.is_err() || !check.is_in_key);
    }
    let mut check = OrderCheck::default();
    let result = read_dump(bytes, Key::new(0, Vec::new(), None), &mut check);
    assert!(result.is_err() || !check.is_in_key);
});
