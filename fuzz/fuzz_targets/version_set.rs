//! Fuzzes the decoders of multi-master versions. Whatever decodes must survive a round trip, and must be safe to
//! read and to merge.
#![no_main]

use evenkeel_engine::version::typed::{Delta, Increments};
use evenkeel_engine::version::{Dot, VersionSet, VersionVector};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let none = VersionVector::default();
    let mut own = VersionSet::default();
    if let Some(set) = VersionSet::decode(input.to_vec().into(), &none) {
        assert_eq!(VersionSet::decode(set.encode(&none).into(), &none).as_ref(), Some(&set));
        set.ends_at_ms();
        if !set.is_abridged() {
            own.merge(&set);
        }
    }
    if let Some(delta) = Delta::decode(input.to_vec().into()) {
        assert_eq!(Delta::decode(delta.encode().into()).as_ref(), Some(&delta));
        own.merge_delta(&delta);
    }
    if let Some(increments) = Increments::decode(input.to_vec().into()) {
        own.reset_seen(&increments, Dot { actor: 1, counter: 1 });
    }
    if let Some(current) = own.current(0) {
        assert_eq!(own.read_all(&current).count(), own.length(&current));
    }
});
