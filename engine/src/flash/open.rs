//! How a process takes the ring, and how it leaves it.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;

use super::claim::{self, Claim, Standing};
use super::known::Known;
use super::notes::{self, Notes};
use super::rate::Rate;
use super::segment::Author;
use super::work::Busy;
use super::{Flash, Options, Reads, Slot, State, Status};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Disk, Operation};
use crate::error::EngineError;
use crate::keys::{DirectoryKey, Encryption, Salt};
use crate::log::conversation::Conversation;
use crate::store::policy::ghost::Ghost;

/// The ring in the hands of this process, void for any other, and not looked into yet.
pub struct Taken {
    conversation: Conversation,
    options: Options,
    /// What was valid until now, and what opens it.
    found: Option<(Claim, Option<DirectoryKey>)>,
    areas: Vec<(Area, u64)>,
    /// Why there can be no ring.
    refused: Option<io::Error>,
}

pub(super) async fn take(disk: Box<dyn Disk>, options: Options) -> Result<Taken, EngineError> {
    options.check()?;
    let mut conversation = Conversation::new(disk);
    let areas = conversation.disk.areas();
    let mut areas =
        areas.map_err(|error| EngineError::disk("list the files beside", Area::Super, error))?;
    let (mut found, mut refused, mut is_sealed) = (None, None, false);
    if areas.contains(&(Area::Super, BLOCK_SIZE as u64)) {
        let block = conversation.read(Area::Super, 0, BLOCK_SIZE).await;
        let claim = Claim::decode(&block);
        is_sealed = claim.as_ref().is_some_and(|claim| claim.wrap.is_some());
        found = claim.filter(|claim| claim.is_valid_in(options.boot)).and_then(|claim| {
            let directory = open_directory(&claim, options.encryption.as_ref())?;
            (claim.segment_size == options.segment_size).then_some((claim, directory))
        });
        make_void(&mut conversation, &options).await?;
    } else {
        if areas.iter().any(|(area, _)| *area == Area::Super) {
            remove(&mut conversation, Area::Super).await?; // It was cut short when it was made.
        }
        refused = conversation.create(Area::Super, BLOCK_SIZE as u64).await.err();
    }
    if options.encryption.is_some() && !is_sealed {
        // What was written without a key would lie there to be read, until the ring has gone round.
        for (area, _) in areas.drain(..).filter(|(area, _)| *area != Area::Super) {
            remove(&mut conversation, area).await?;
        }
    }
    Ok(Taken { conversation, options, found, areas, refused })
}

/// Removes a ring that is not wanted any more: what it says would not be true for long. Its key, if it has one, is
/// written over first.
///
/// # Errors
/// `Disk`: remove its folder.
pub async fn discard(disk: Box<dyn Disk>) -> Result<(), EngineError> {
    let mut conversation = Conversation::new(disk);
    let areas = conversation.disk.areas();
    let areas =
        areas.map_err(|error| EngineError::disk("list the files beside", Area::Super, error))?;
    if areas.contains(&(Area::Super, BLOCK_SIZE as u64)) {
        let (area, buffer) = (Area::Super, Buffer::zeroed(BLOCK_SIZE));
        // A full disk that copies on write refuses, and would have kept the old block anyway.
        let _refused = conversation.ask(Operation::Commit { area, offset: 0, buffer }).await;
    }
    for (area, _) in areas {
        remove(&mut conversation, area).await?; // The claim comes first.
    }
    Ok(())
}

/// The outer `None`: it does not open with what was given.
fn open_directory(claim: &Claim, given: Option<&Encryption>) -> Option<Option<DirectoryKey>> {
    match (&claim.wrap, given) {
        (None, None) => Some(None),
        (Some(wrap), Some(Encryption { root, .. })) => {
            root.unwrap(wrap, &claim::identity(claim.ring)).map(Some)
        }
        (None, Some(_)) | (Some(_), None) => None,
    }
}

/// Whatever happens to this process, or to the power: the claim that was there is not valid any more.
async fn make_void(conversation: &mut Conversation, options: &Options) -> Result<(), EngineError> {
    let Options { ring, boot, segment_size, .. } = *options;
    let void = Claim { standing: Standing::Void, ring, boot, segment_size, wrap: None };
    let (area, buffer) = (Area::Super, void.encode());
    match conversation.ask(Operation::Commit { area, offset: 0, buffer }).await.result {
        Ok(()) => Ok(()),
        Err(_) => remove(conversation, area).await,
    }
}

async fn remove(conversation: &mut Conversation, area: Area) -> Result<(), EngineError> {
    let removed = conversation.ask(Operation::Remove { area }).await.result;
    removed.map_err(|error| EngineError::disk("remove", area, error))
}

impl Taken {
    /// Looks through what was taken, in small steps, and gives what can be used: all of it, or an empty
    /// ring. Keys whose values change meanwhile must be forgotten before anybody asks for them.
    pub async fn load(self) -> Flash {
        let Taken { mut conversation, options, found, areas, refused } = self;
        let (slots, is_regular) = arrange(&mut conversation, &options, &areas).await;
        let mut flash = match found.filter(|_| is_regular) {
            Some((claim, directory)) => {
                let is_flushed = claim.standing == Standing::Clean;
                let mut flash =
                    Flash::new(conversation, options, claim, directory.as_ref(), slots.clone());
                if (is_flushed || flash.are_notes_safe().await)
                    && flash.load(directory.as_ref()).await.is_ok()
                {
                    flash.status.keys_at_start = flash.known.len() as u64;
                    return flash;
                }
                tracing::warn!("what the keyspace `cache` had on disk is damaged: it begins anew");
                let Flash { conversation, options, .. } = flash;
                Flash::begin(conversation, options, slots)
            }
            None => Flash::begin(conversation, options, slots),
        };
        let begun = flash.begin_notes().await;
        if let Some(error) = refused.or(begun.err()) {
            flash.fail(&error);
        }
        flash
    }
}

/// The segments that have both their files, in full. Others are removed, and then the rest is not what it was;
/// but new notes without a segment are what a process leaves that dies while the ring grows.
async fn arrange(
    conversation: &mut Conversation,
    options: &Options,
    areas: &[(Area, u64)],
) -> (BTreeMap<u16, Slot>, bool) {
    let has = |area, size| areas.contains(&(area, size));
    let numbers = 1..=options.segment_count_max() as u16;
    let whole = numbers.filter(|&number| {
        has(Area::Segment(number.into()), options.segment_size)
            && has(Area::Notes(number.into()), options.notes_size())
    });
    let slots: BTreeMap<u16, Slot> = whole.map(|number| (number, Slot::default())).collect();
    let mut is_regular = true;
    for &(area, size) in areas {
        let (Area::Segment(number) | Area::Notes(number)) = area else { continue };
        if !u16::try_from(number).is_ok_and(|number| slots.contains_key(&number)) {
            let is_new = matches!(area, Area::Notes(_))
                && BLOCK_SIZE as u64 <= size
                && notes::is_new(&conversation.read(area, 0, BLOCK_SIZE).await);
            is_regular &= is_new;
            if let Err(error) = remove(conversation, area).await {
                tracing::warn!(%error, "a file of the keyspace `cache` that is not needed stays");
            }
        }
    }
    (slots, is_regular)
}

impl Flash {
    /// An empty ring in the files that are there.
    fn begin(conversation: Conversation, options: Options, slots: BTreeMap<u16, Slot>) -> Flash {
        let Options { ring, boot, segment_size, .. } = options;
        let encryption = options.encryption.as_ref();
        let directory = encryption.map(|Encryption { seed, .. }| DirectoryKey::draw(seed));
        let wrap = encryption
            .zip(directory.as_ref())
            .map(|(Encryption { root, seed }, key)| root.wrap(key, &claim::identity(ring), seed));
        let claim = Claim { standing: Standing::Void, ring, boot, segment_size, wrap };
        let mut flash = Flash::new(conversation, options, claim, directory.as_ref(), slots);
        flash.free = flash.slots.keys().copied().collect();
        flash
    }

    fn new(
        conversation: Conversation,
        options: Options,
        claim: Claim,
        directory: Option<&DirectoryKey>,
        slots: BTreeMap<u16, Slot>,
    ) -> Flash {
        let salt: Salt = match &options.encryption {
            Some(Encryption { seed, .. }) => seed.draw("salt", 0, 0),
            None => Salt::default(),
        };
        let author = Author {
            ring: claim.ring,
            salt,
            key: directory.map(|directory| Rc::new(directory.data_key(PAGES, &salt))),
            page_count: (options.segment_size / BLOCK_SIZE as u64) as u32,
        };
        Flash {
            conversation,
            claim: Claim { boot: options.boot, ..claim },
            author,
            notes_key: directory.map(|directory| directory.data_key(NOTES, &salt)),
            state: State::Unclaimed,
            known: Known::new(),
            slots,
            free: VecDeque::new(),
            newest: 0,
            filling: VecDeque::new(),
            notes: Notes::default(),
            reads: Reads::default(),
            eviction: None,
            rate: Rate::new(options.write_rate_max),
            refused: Ghost::new(),
            pauses: 0,
            is_closing: false,
            moves: false,
            purposes: BTreeMap::new(),
            busy: Busy::default(),
            full_until_us: None,
            now_us: 0,
            events: Vec::new(),
            waker: None,
            status: Status::default(),
            options,
        }
    }

    /// The files for notes are there: nothing has died.
    async fn begin_notes(&mut self) -> io::Result<()> {
        let segments: Vec<u16> = self.slots.keys().copied().collect();
        for segment in segments {
            let first = self.first_notes(segment);
            self.conversation.ask(first).await.result?;
        }
        Ok(())
    }

    /// Writes and flushes everything, so that the next process finds it even after a power cut. Reads that
    /// have not ended are given up.
    pub async fn close(mut self) {
        self.is_closing = true;
        if let Some(filling) = self.filling.back_mut() {
            filling.finish();
        }
        let mut events = Vec::new();
        poll_fn(|context| {
            while self.poll(context, &mut events).is_ready() {}
            let is_over = self.filling.is_empty() && self.notes.is_quiet();
            if is_over || self.state == State::Off { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        if self.state != State::Claimed {
            return;
        }
        let segments: Vec<u16> = self.slots.keys().copied().collect();
        for segment in segments {
            for area in [Area::Notes(segment.into()), Area::Segment(segment.into())] {
                if let Err(error) = self.conversation.flush(area).await {
                    return self.give_up(&error).await;
                }
            }
        }
        self.claim.standing = Standing::Clean;
        let (area, buffer) = (Area::Super, self.claim.encode());
        let ended = self.conversation.ask(Operation::Commit { area, offset: 0, buffer }).await;
        if let Err(error) = ended.result {
            tracing::warn!(%error, "what the keyspace `cache` has on disk will not outlive a power cut");
        }
    }

    /// After a flush has failed the system may show deaths that it will never write, and forget them at any time.
    async fn give_up(mut self, error: &EngineError) {
        tracing::warn!(%error, "what the keyspace `cache` has on disk is given up");
        if let Err(error) = make_void(&mut self.conversation, &self.options).await {
            tracing::error!(%error, "remove the folder `cache` before the node starts again");
        }
    }

    /// Has the notes flushed that a process has left to the system. That may have failed to write some since, and tells
    /// only whoever asks.
    async fn are_notes_safe(&mut self) -> bool {
        for &segment in self.slots.keys() {
            if self.conversation.flush(Area::Notes(segment.into())).await.is_err() {
                return false;
            }
        }
        true
    }
}

/// What keys are for, so that pages and notes, which count their nonces apart, have keys of their own.
pub(super) const PAGES: u64 = 1;
pub(super) const NOTES: u64 = 2;
