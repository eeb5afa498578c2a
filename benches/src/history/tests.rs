use super::*;

/// Runs `operations` on a new history and checks which kind of violation it reports.
fn check(operations: impl FnOnce(&mut History), expected: Option<&str>) {
    let mut history = History::default();
    operations(&mut history);
    let found = history.violations.first().and_then(|line| line.split(':').next());
    assert_eq!(found, expected, "{:?}", history.violations);
    assert!(history.violations.len() <= 1, "{:?}", history.violations);
}

#[test]
fn increments_with_unknown_outcome_apply_at_most_once() {
    check(
        |history| {
            [Some(1), None, Some(2), None, Some(4)]
                .map(|value| history.incremented(value))
                .into_iter()
                .collect()
        },
        None,
    );
    check(
        |history| {
            [Some(1), None, Some(3), Some(4)]
                .map(|value| history.incremented(value))
                .into_iter()
                .collect()
        },
        None,
    );
}

#[test]
fn a_lost_increment_is_noticed() {
    check(
        |history| [Some(1), Some(1)].map(|value| history.incremented(value)).into_iter().collect(),
        Some("lost"),
    );
    // An increment with unknown outcome must not be undone once it has been observed.
    check(
        |history| {
            [Some(1), None, Some(3), Some(3)]
                .map(|value| history.incremented(value))
                .into_iter()
                .collect()
        },
        Some("lost"),
    );
    check(
        |history| {
            history.incremented(Some(1));
            history.counter_read(0);
        },
        Some("lost"),
    );
}

#[test]
fn a_write_that_happens_twice_is_noticed() {
    check(|history| history.incremented(Some(2)), Some("applied twice"));
    check(
        |history| [None, Some(3)].map(|value| history.incremented(value)).into_iter().collect(),
        Some("applied twice"),
    );
}

#[test]
fn a_stale_read_is_noticed() {
    let set = |history: &mut History, acknowledged: &[bool]| {
        for &acknowledged in acknowledged {
            let value = history.next_register();
            history.register_set(value, acknowledged);
        }
    };
    check(
        |history| {
            set(history, &[true, true, false]);
            history.register_read(2);
            history.register_read(3);
        },
        None,
    );
    check(
        |history| {
            set(history, &[true, true]);
            history.register_read(1);
        },
        Some("stale"),
    );
}

#[test]
fn write_once_keys_are_checked_for_presence_and_value() {
    check(
        |history| {
            history.once_set(true);
            history.once_set(false);
            history.once_read(0, Some(true));
            history.once_read(1, None);
            assert_eq!(history.writes(), (1, 1));
        },
        None,
    );
    check(
        |history| {
            history.once_set(true);
            history.once_read(0, None);
        },
        Some("lost"),
    );
    check(
        |history| {
            history.once_set(false);
            history.once_read(0, Some(false));
        },
        Some("wrong"),
    );
}
