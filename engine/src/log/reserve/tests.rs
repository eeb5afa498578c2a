use super::*;

const MIB: u64 = 1 << 20;

#[test]
fn a_restart_keeps_the_segment_size_unless_it_is_far_too_large() {
    let size = |log, newest| Reserve::new(log * MIB, newest * MIB).segment_size() / MIB;
    assert_eq!([size(0, 0), size(1_024, 4), size(1_024, 8), size(300, 8)], [4, 4, 8, 8]);
    assert_eq!([size(448, 64), size(1_024, 64), size(1 << 20, 64)], [4, 8, 64]);
}

#[test]
fn the_segment_size_doubles_only_when_its_reserve_exists() {
    let mut reserve = Reserve::new(0, 0);
    for _ in 0..100 {
        reserve.adjust(1_024 * MIB, 48 * MIB);
    }
    assert_eq!(reserve.segment_size(), 4 * MIB, "no file could be created");
    let mut preallocated = 0;
    while reserve.segment_size() == 4 * MIB {
        preallocated = reserve.target();
        reserve.adjust(1_024 * MIB, preallocated);
    }
    assert_eq!((reserve.segment_size(), reserve.target()), (8 * MIB, preallocated));
}

#[test]
fn restart_space_is_granted_only_as_needed_and_until_the_checkpoint() {
    let mut reserve = Reserve::new(0, 0);
    reserve.grant(40 * MIB, 0);
    assert_eq!(reserve.withheld(), 20 * MIB, "there is enough free space");
    reserve.grant(24 * MIB, 0);
    assert_eq!(reserve.withheld(), 12 * MIB);
    reserve.grant(24 * MIB, 5 * MIB);
    assert_eq!(reserve.withheld(), 7 * MIB);
    reserve.end_grant();
    assert_eq!(reserve.withheld(), 12 * MIB);
    reserve.reduce_grant(40 * MIB, 0);
    assert_eq!((reserve.withheld(), reserve.granted()), (20 * MIB, 0));
}
