//! Whether a read that had to wait tells of what was there when it was asked.
//!
//! Reads of one pipeline run side by side, and a later one must not tell of an older state. One whose value has to come
//! from the disk is answered after those behind it: that does no harm, unless one of its keys was written meanwhile.

use evenkeel_core::placement::slots;
use evenkeel_wire::command::parse;

use crate::command;
use crate::driver::now;
use crate::lead::Attempt;
use crate::machine::{ABSENT, token_of};
use crate::node::Node;
use crate::request::{Request, Task};

/// What a read saw at its first look.
#[derive(Debug)]
pub(crate) enum Sight {
    /// Its answer.
    Enough,
    /// Somebody else may have led by then, or nobody knows what it is about: only its last look counts.
    Unsure,
    /// The versions of its keys, as `WATCH` has them: one that came and went is not as it was.
    Versions(Box<[Version]>),
}

/// What is known of a key without asking the disk.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Version {
    Is(u64),
    /// It may be shelved: it is as it was when this slot was applied.
    AsOf(u64),
}

impl Version {
    fn may_differ_from(self, earlier: Version) -> bool {
        match (earlier, self) {
            (Version::Is(then), Version::Is(now)) => then != now,
            (Version::AsOf(slot), Version::Is(now) | Version::AsOf(now)) => slot < now & !ABSENT,
            (Version::Is(_), Version::AsOf(_)) => true,
        }
    }
}

impl Node {
    /// What the first try at a request saw, which came to `attempt` just now.
    pub(crate) fn sight(&self, request: &Request, attempt: &Attempt) -> Sight {
        match attempt {
            Attempt::Confirming(_) => Sight::Unsure,
            Attempt::Fetch(_) | Attempt::Proposed { .. } if request.stamp.is_none() => {
                match self.groups[request.group as usize].borrow().lease_holds(now()) {
                    true => self.look(request),
                    false => Sight::Unsure,
                }
            }
            _ => Sight::Enough,
        }
    }

    /// What a command would be told of now. A key that is over counts as gone once the log says so: it may be there
    /// a little longer.
    pub(crate) fn look(&self, request: &Request) -> Sight {
        let Task::Command(owned) = &request.task else { return Sight::Unsure };
        let arguments = owned.arguments();
        let Ok(command) = parse(&arguments) else { return Sight::Unsure };
        let (group, store) = (self.groups[request.group as usize].borrow(), self.store.borrow());
        let machine = &group.machine;
        let is_unknown =
            |slot, key| store.may_be_shelved(slot, key) && store.peek_named(slot, key).is_none();
        let version = |key| match is_unknown(slots::slot(key), key) {
            true => Version::AsOf(machine.applied.0),
            false => Version::Is(token_of(&store, &machine.vanished, key, machine.time_ms)),
        };
        let versions: Box<[Version]> = command::keys(&command).map(version).collect();
        // Whoever asks for all keys names none.
        if versions.is_empty() { Sight::Unsure } else { Sight::Versions(versions) }
    }

    /// Whether an answer of this very moment may be news to whoever asked at that time.
    pub(crate) fn is_news(&self, request: &Request, sight: &Sight) -> bool {
        match sight {
            Sight::Enough => false,
            Sight::Unsure => true,
            Sight::Versions(then) => match self.look(request) {
                Sight::Versions(now) => {
                    now.iter().zip(then).any(|(now, then)| now.may_differ_from(*then))
                }
                Sight::Enough | Sight::Unsure => false,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_engine::disk::memory::MemoryDisk;
    use evenkeel_runtime as runtime;
    use evenkeel_wire::command::OwnedCommand;
    use evenkeel_wire::reply::Reply;

    use super::*;
    use crate::common;

    /// Goal: of a key that was shelved at the first look, only a later write or deletion is news.
    #[test]
    fn what_was_shelved_is_news_if_it_was_written_since() {
        let now = [10, 11, ABSENT | 10, ABSENT | 11].map(Version::Is);
        assert_eq!(
            now.map(|now| now.may_differ_from(Version::AsOf(10))),
            [false, true, false, true]
        );
        let earlier = [Version::AsOf(10), Version::AsOf(9), Version::Is(3)];
        assert_eq!(
            earlier.map(|then| Version::AsOf(10).may_differ_from(then)),
            [false, true, true]
        );
    }

    /// Goal: an answer is news if a key was written meanwhile, or is over, though it is still there; and always if it
    /// is about all keys. Method: what was seen before is held against a node that has gone on.
    #[test]
    fn what_has_changed_is_news() {
        runtime::block_on(async {
            let config = common::config(&common::cluster(1, 1), 0);
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            let read = |words: &[&str]| {
                let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
                Request::new(1, Task::Command(OwnedCommand::of(&words)))
            };
            common::run(&node, &["MSET", "a", "1", "b", "1"]).await;
            let (both, all) = (read(&["MGET", "a", "b"]), read(&["DBSIZE"]));
            let (seen, of_all) = (node.look(&both), node.look(&all));
            assert!(!node.is_news(&both, &seen) && node.is_news(&all, &of_all));
            common::run(&node, &["SET", "b", "2"]).await;
            assert!(node.is_news(&both, &seen));

            common::run(&node, &["SET", "b", "3", "PX", "20"]).await;
            let seen = node.look(&both);
            assert!(!node.is_news(&both, &seen));
            while common::run(&node, &["GET", "b"]).await != Reply::Null {}
            assert!(node.is_news(&both, &seen), "it need not be deleted yet");

            let absent = read(&["GET", "c"]);
            let seen = node.look(&absent);
            common::run(&node, &["SET", "c", "1"]).await;
            common::run(&node, &["DEL", "c"]).await;
            assert!(node.is_news(&absent, &seen), "a read behind it may have seen it in between");
        });
    }
}
