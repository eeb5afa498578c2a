use super::*;

const KEY: Key = (2, 1);

fn now(checker: &mut StaleReadChecker) -> Sent {
    Sent { time: checker.tick(), position: 0 }
}

fn begin(checker: &mut StaleReadChecker, is_delete: bool) -> WriteId {
    let sent = now(checker);
    checker.begin_write(KEY, is_delete, sent)
}

fn write(checker: &mut StaleReadChecker, is_delete: bool) -> WriteId {
    let id = begin(checker, is_delete);
    checker.acknowledge(id);
    id
}

fn read(checker: &mut StaleReadChecker, id: WriteId) -> Result<(), String> {
    let sent = now(checker);
    checker.read(KEY, sent, id)
}

#[test]
fn an_overwritten_or_deleted_value_is_rejected() {
    for (is_delete, verb) in [(false, "overwritten"), (true, "deleted")] {
        let checker = &mut StaleReadChecker::default();
        let old = write(checker, false);
        let earlier_read = now(checker);
        write(checker, is_delete);
        assert_eq!(checker.read(KEY, earlier_read, old), Ok(()));
        assert!(read(checker, old).unwrap_err().ends_with(verb));
    }
}

#[test]
fn concurrent_writes_may_take_effect_in_either_order() {
    for winner in 0..2 {
        let checker = &mut StaleReadChecker::default();
        let ids = [begin(checker, false), begin(checker, false)];
        ids.iter().for_each(|id| checker.acknowledge(*id));
        assert_eq!(read(checker, ids[winner]), Ok(()));
    }
}

#[test]
fn a_write_with_an_unknown_outcome_counts_once_it_was_read() {
    let checker = &mut StaleReadChecker::default();
    let old = write(checker, false);
    let unknown = begin(checker, false);
    assert_eq!(read(checker, old), Ok(()));
    assert_eq!(read(checker, unknown), Ok(()));
    assert!(read(checker, old).is_err());
    write(checker, false);
    assert!(read(checker, unknown).is_err(), "it must not be applied twice");
}

#[test]
fn a_refused_or_foreign_value_is_rejected() {
    let checker = &mut StaleReadChecker::default();
    let refused = begin(checker, false);
    let seen = begin(checker, false);
    assert_eq!(checker.refuse(refused), Ok(()));
    assert!(read(checker, refused).is_err());
    assert_eq!(read(checker, seen), Ok(()));
    assert!(checker.refuse(seen).is_err());
    let sent = now(checker);
    assert!(checker.read((3, 1), sent, seen).is_err());
    assert!(read(checker, 99).is_err());
}

#[test]
fn a_pipeline_out_of_order_is_rejected() {
    let checker = &mut StaleReadChecker::default();
    let time = checker.tick();
    let at = |position| Sent { time, position };
    let ids = [0, 2].map(|position| checker.begin_write(KEY, false, at(position)));
    ids.iter().for_each(|id| checker.acknowledge(*id));
    assert_eq!(checker.read(KEY, at(1), ids[0]), Ok(()));
    assert!(checker.read(KEY, at(1), ids[1]).is_err());
    assert!(checker.read(KEY, at(3), ids[0]).is_err());
}

#[test]
fn a_miss_needs_a_delete_after_the_last_known_value() {
    let miss = |checker: &mut StaleReadChecker| {
        let sent = now(checker);
        checker.miss(KEY, sent)
    };
    let checker = &mut StaleReadChecker::default();
    begin(checker, false);
    assert_eq!(miss(checker), Ok(()), "the write may not have taken effect");
    write(checker, true);
    write(checker, false);
    assert!(miss(checker).unwrap_err().ends_with("since write 2"));
    let delete = begin(checker, true);
    assert_eq!(miss(checker), Ok(()), "the delete may have taken effect");
    checker.refuse(delete).unwrap();
    assert!(miss(checker).is_err());
}

#[test]
fn only_a_loss_or_an_expiry_explains_a_miss_in_a_cache() {
    let mut checker = StaleReadChecker::default();
    let key = (2, 0);
    let now = |checker: &mut StaleReadChecker| Sent { time: checker.tick(), position: 0 };
    let written = now(&mut checker);
    let id = checker.begin_write(key, false, written);
    checker.acknowledge(id);
    let read = now(&mut checker);
    assert!(checker.miss_since(key, read, written.time).is_err());
    assert!(checker.miss_since(key, read, written.time + 1).is_ok());
    checker.set_expires(id);
    assert!(checker.miss_since(key, read, written.time).is_ok());
}
