//! Turns the events of the RDB reader into batches of writes, and decides which keys are skipped.

use std::ops::ControlFlow;
use std::sync::mpsc::SyncSender;

use evenkeel_node::command::STRING_SIZE_MAX;
use evenkeel_node::command::restore::{PartBuilder, StringParts};
use evenkeel_rdb::{Element, Event, Key, Kind, Skip, Visitor};
use evenkeel_runtime::clock;
use evenkeel_wire::backup::Entry;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::limits::KEY_SIZE_MAX;

use super::databases::Targets;
use super::writer::{Batch, Part, Work};
use crate::snapshot::writer::{Item, Outcome};

/// Approximate size of a batch, in bytes.
const BATCH_BYTES: usize = 512 * 1024;
/// What a key and each argument of a collection add to that.
const KEY_OVERHEAD: usize = 64;
const ARGUMENT_OVERHEAD: usize = 16;
/// A key that expires this soon might not be written.
const EXPIRY_MARGIN_MS: u64 = 600_000;
const STRING_TOO_LARGE: &str = "the string is larger than its keyspace allows";
const ELEMENT_TOO_LARGE: &str = "an element is larger than 1 MiB";

pub(super) struct Batcher {
    targets: Targets,
    if_absent: bool,
    /// `None` once the writer has stopped.
    sender: Option<SyncSender<Work>>,
    database: Option<u64>,
    batch: Batch,
    batch_size: usize,
    /// `None` while the events of a key are ignored.
    open: Option<OpenKey>,
    /// A key that is not written must be deleted.
    deletes: bool,
}

struct OpenKey {
    name: Vec<u8>,
    expires_at_ms: u64,
    string: Vec<u8>,
    builder: Option<PartBuilder>,
    has_sent_parts: bool,
    /// See `Targets::collection_limit`.
    limit: Option<(usize, &'static str)>,
}

impl Visitor for Batcher {
    fn visit(&mut self, event: Event) -> ControlFlow<()> {
        match event {
            Event::Begin(key, kind) => self.begin(key, kind),
            Event::Element(element) => match self.open.as_mut().map(|it| it.add(element)) {
                Some(Err(reason)) => self.skip(reason),
                _ => self.send_due_parts(),
            },
            Event::End => self.end(),
            Event::Function => (), // It was reported when the file was verified.
            Event::Skipped(Skip::Module(name)) => {
                self.skip(&format!("the module type `{name}` is not supported"))
            }
            Event::Skipped(Skip::TooLarge { .. }) => {
                let is_string = self.open.as_ref().is_some_and(|it| it.builder.is_none());
                self.skip(if is_string { STRING_TOO_LARGE } else { ELEMENT_TOO_LARGE });
            }
            _ => self.skip("the type is not supported"),
        }
        if self.sender.is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

impl Batcher {
    pub(super) fn new(targets: Targets, if_absent: bool, sender: SyncSender<Work>) -> Batcher {
        let batch = Batch::default();
        let sender = Some(sender);
        Batcher {
            targets,
            if_absent,
            sender,
            database: None,
            batch,
            batch_size: 0,
            open: None,
            deletes: false,
        }
    }

    /// Sends the last batch.
    pub(super) fn finish(mut self) {
        self.skip("the source failed while the key was read");
        self.flush();
    }

    /// Empties the keyspaces.
    pub(super) fn clear(&mut self) {
        self.send(Work::Clear(self.targets.clone()));
    }

    /// Empties the keyspaces. From now on, they follow the deletes of the source.
    pub(super) fn start_over(&mut self) {
        (self.open, self.database, self.batch, self.deletes) = (None, None, Batch::default(), true);
        self.clear();
    }

    /// Sends a message for the user after all earlier keys. Returns `false` if the writer has stopped.
    pub(super) fn tell(&mut self, message: Work) -> bool {
        self.flush();
        self.send(message);
        self.sender.is_some()
    }

    fn delete(&mut self, key: &[u8]) {
        if self.deletes && key.len() <= KEY_SIZE_MAX {
            self.batch.deletes.push(Part(OwnedCommand::of(&[b"DEL", key])));
        }
    }

    fn send_parts(&mut self, parts: Vec<OwnedCommand>) {
        if !parts.is_empty() && !self.batch.deletes.is_empty() {
            self.flush();
        }
        parts.into_iter().for_each(|it| self.send(Work::Part(Part(it))));
    }

    fn begin(&mut self, Key { database, name, expires_at_ms, .. }: Key, kind: Kind) {
        let Some(keyspace) = self.targets.by_database.get(&database) else { return };
        let limit = keyspace.as_ref().and_then(|it| self.targets.collection_limit(it, kind));
        if self.database.replace(database) != Some(database) {
            let select = Work::Select(database, keyspace.clone().map(Box::new));
            self.flush();
            self.send(select);
        } else if BATCH_BYTES <= self.batch_size {
            self.flush();
        }
        self.batch_size += KEY_OVERHEAD + name.len();
        if expires_at_ms.is_some_and(|it| it <= clock::wall_ms() + EXPIRY_MARGIN_MS) {
            self.delete(&name);
        }
        if expires_at_ms.is_some_and(|it| it <= clock::wall_ms()) {
            return self.batch.outcomes.push(Outcome::Expired);
        } else if KEY_SIZE_MAX < name.len() {
            return self
                .batch
                .outcomes
                .push(Outcome::refused(&name[..KEY_SIZE_MAX], "the key is longer than 4 KiB"));
        }
        let type_name = match kind {
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            _ => "string",
        };
        let expires_at_ms = expires_at_ms.unwrap_or(0);
        let builder = PartBuilder::new(&name, type_name, expires_at_ms, self.if_absent);
        self.open = Some(OpenKey {
            name,
            expires_at_ms,
            string: Vec::new(),
            builder,
            has_sent_parts: false,
            limit,
        });
    }

    fn send_due_parts(&mut self) {
        let Some(OpenKey { builder: Some(builder), has_sent_parts, .. }) = &mut self.open else {
            return;
        };
        let parts = builder.take(false);
        *has_sent_parts |= !parts.is_empty();
        self.send_parts(parts);
    }

    fn end(&mut self) {
        let Some(OpenKey { name, expires_at_ms, string, builder, has_sent_parts, .. }) =
            self.open.take()
        else {
            return;
        };
        if STRING_SIZE_MAX < string.len() {
            self.flush(); // The key may be among the deletes.
            let parts = StringParts::new(&name, string, expires_at_ms, self.if_absent);
            let cancellation = Part(parts.cancellation());
            parts.for_each(|part| self.send(Work::Part(Part(part))));
            return self.send(Work::EndOfParts { cancellation, skip: None });
        }
        let Some(mut builder) = builder else {
            let keyspace = self.database.and_then(|it| self.targets.by_database[&it].as_ref());
            let entry = Entry { key: &name, value: &string, expires_at_ms };

            self.batch_size += string.len();
            return self.batch.strings.push(Item::of(
                &entry,
                keyspace.map_or(self.targets.default_has_ttl, |it| it.default_ttl_ms != 0),
            ));
        };
        let mut parts = builder.take(true);
        if has_sent_parts || 1 < parts.len() {
            self.send_parts(parts);
            self.send(Work::EndOfParts { cancellation: Part(builder.cancellation()), skip: None });
        } else if let Some(only) = parts.pop() {
            self.batch_size +=
                only.arguments.iter().map(|it| ARGUMENT_OVERHEAD + it.len()).sum::<usize>();
            self.batch.collections.push(Part(only));
        } else {
            self.delete(&name);
            self.batch.outcomes.push(Outcome::Expired); // No element is left.
        }
    }

    fn skip(&mut self, reason: &str) {
        let Some(open) = self.open.take() else { return };
        let outcome = Outcome::refused(&open.name, reason);
        match open.builder.filter(|_| open.has_sent_parts) {
            Some(builder) => self.send(Work::EndOfParts {
                cancellation: Part(builder.cancellation()),
                skip: Some(outcome),
            }),
            None => self.batch.outcomes.push(outcome),
        }
    }

    fn flush(&mut self) {
        self.batch_size = 0;
        let batch = std::mem::take(&mut self.batch);
        self.send(Work::Batch(batch));
    }

    fn send(&mut self, work: Work) {
        self.sender.take_if(|it| it.send(work).is_err());
    }
}

impl OpenKey {
    /// Fails with the reason to skip the key.
    fn add(&mut self, element: Element) -> Result<(), &'static str> {
        let Some(builder) = &mut self.builder else {
            if let Element::Bytes(bytes) = element {
                self.string = bytes;
            }
            let size_max = self.limit.map_or(usize::MAX, |(size, _)| size.max(STRING_SIZE_MAX));
            return if self.string.len() <= size_max { Ok(()) } else { Err(STRING_TOO_LARGE) };
        };
        builder.add_decoded(element, clock::wall_ms());
        match self.limit {
            Some((size, reason)) if size <= builder.size() => Err(reason),
            _ if builder.is_too_large() => Err(ELEMENT_TOO_LARGE),
            _ => Ok(()),
        }
    }
}
