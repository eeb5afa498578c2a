use evenkeel_wire::error::Outcome;

use super::*;

#[test]
fn a_write_is_reported_as_not_applied_only_if_every_part_was_refused() {
    for kind in [
        ErrorKind::Rejected,
        ErrorKind::FailedPrecondition,
        ErrorKind::NoLeader,
        ErrorKind::DiskFull,
        ErrorKind::Busy,
        ErrorKind::Loading,
        ErrorKind::TryAgain,
    ] {
        let refused = || kind.reply("refused");
        for other in [Reply::OK, timed_out(true)] {
            let merged = merge_parts(&Plan::AllOk, vec![refused(), other], true);
            assert_eq!(merged.error_kind().unwrap().outcome(), Outcome::Unknown, "{kind:?}");
        }
        assert_eq!(merge_parts(&Plan::AllOk, vec![refused(), refused()], true), refused());
        assert_eq!(merge_parts(&Plan::Sum, vec![refused(), Reply::Integer(1)], false), refused());
    }
}
