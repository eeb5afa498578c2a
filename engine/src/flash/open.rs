//! Startup and clean shutdown of the disk tier.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;

use super::key_index::KeyIndex;
use super::rate::Rate;
use super::segment::WriterInfo;
use super::superblock::{self, Superblock, Validity};
use super::tombstones::{self, TombstoneWriter};
use super::work::Busy;
use super::{Flash, Options, Reads, SegmentState, State, Status};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Disk, Operation};
use crate::error::EngineError;
use crate::keys::{DirectoryKey, Encryption, Salt};
use crate::log::disk_io::DiskIo;
use crate::store::policy::ghost::Ghost;

/// A disk tier that this process has acquired and marked invalid on disk, but not yet loaded.
pub struct Taken {
    disk_io: DiskIo,
    options: Options,
    /// The previous superblock and its directory key, if they were valid.
    found: Option<(Superblock, Option<DirectoryKey>)>,
    areas: Vec<(Area, u64)>,
    /// The error that prevented creating the superblock.
    refused: Option<io::Error>,
}

pub(super) async fn take(disk: Box<dyn Disk>, options: Options) -> Result<Taken, EngineError> {
    options.check()?;
    let mut disk_io = DiskIo::new(disk);
    let areas = disk_io.disk.areas();
    let mut areas =
        areas.map_err(|error| EngineError::disk("list the directory of", Area::Super, error))?;

    let mut found = None;
    let mut refused = None;
    let mut is_encrypted = false;
    if areas.contains(&(Area::Super, BLOCK_SIZE as u64)) {
        let block = disk_io.read(Area::Super, 0, BLOCK_SIZE).await;
        let superblock = Superblock::decode(&block);
        is_encrypted = superblock.as_ref().is_some_and(|superblock| superblock.wrap.is_some());
        found = superblock.filter(|superblock| superblock.is_valid_in(options.boot)).and_then(
            |superblock| {
                let directory = open_directory(&superblock, options.encryption.as_ref())?;
                (superblock.segment_size == options.segment_size).then_some((superblock, directory))
            },
        );
        invalidate_superblock(&mut disk_io, &options).await?;
    } else {
        if areas.iter().any(|(area, _)| *area == Area::Super) {
            remove(&mut disk_io, Area::Super).await?; // Its creation was interrupted.
        }
        refused = disk_io.create(Area::Super, BLOCK_SIZE as u64).await.err();
    }

    if options.encryption.is_some() && !is_encrypted {
        // Remove unencrypted data, which would otherwise stay readable until its segments are
        // reused.
        for (area, _) in areas.drain(..).filter(|(area, _)| *area != Area::Super) {
            remove(&mut disk_io, area).await?;
        }
    }

    Ok(Taken { disk_io, options, found, areas, refused })
}

/// Removes a disk tier that is no longer used, because its content would become stale. Overwrites
/// its wrapped key first.
///
/// # Errors
/// `Disk`. In that case, remove the directory.
pub async fn discard(disk: Box<dyn Disk>) -> Result<(), EngineError> {
    let mut disk_io = DiskIo::new(disk);
    let areas = disk_io.disk.areas();
    let areas =
        areas.map_err(|error| EngineError::disk("list the directory of", Area::Super, error))?;
    if areas.contains(&(Area::Super, BLOCK_SIZE as u64)) {
        let area = Area::Super;
        let buffer = Buffer::zeroed(BLOCK_SIZE);
        // Ignore errors: a full copy-on-write file system fails here and would keep the old block
        // anyway.
        let _ignored = disk_io.run(Operation::Commit { area, offset: 0, buffer }).await;
    }
    for (area, _) in areas {
        remove(&mut disk_io, area).await?; // The superblock is listed and removed first.
    }
    Ok(())
}

/// Returns the directory key, if any. The outer `None` means that the encryption settings do not
/// match.
fn open_directory(
    superblock: &Superblock,
    given: Option<&Encryption>,
) -> Option<Option<DirectoryKey>> {
    match (&superblock.wrap, given) {
        (None, None) => Some(None),
        (Some(wrap), Some(Encryption { root, .. })) => {
            root.unwrap(wrap, &superblock::identity(superblock.tier_id)).map(Some)
        }
        (None, Some(_)) | (Some(_), None) => None,
    }
}

/// Durably invalidates the superblock, by overwriting it or else removing it.
async fn invalidate_superblock(disk_io: &mut DiskIo, options: &Options) -> Result<(), EngineError> {
    let Options { ring: tier_id, boot, segment_size, .. } = *options;
    let invalid =
        Superblock { validity: Validity::Invalid, tier_id, boot, segment_size, wrap: None };
    let area = Area::Super;
    let buffer = invalid.encode();
    match disk_io.run(Operation::Commit { area, offset: 0, buffer }).await.result {
        Ok(()) => Ok(()),
        Err(_) => remove(disk_io, area).await,
    }
}

async fn remove(disk_io: &mut DiskIo, area: Area) -> Result<(), EngineError> {
    let removed = disk_io.run(Operation::Remove { area }).await.result;
    removed.map_err(|error| EngineError::disk("remove", area, error))
}

impl Taken {
    /// Loads the index in small steps and returns the tier, with all of its previous content or
    /// empty. Keys that change during loading must be invalidated before any read.
    pub async fn load(self) -> Flash {
        let Taken { mut disk_io, options, found, areas, refused } = self;
        let (segment_states, is_complete) = collect_segments(&mut disk_io, &options, &areas).await;
        let mut flash = match found.filter(|_| is_complete) {
            Some((superblock, directory)) => {
                let is_flushed = superblock.validity == Validity::Clean;
                let mut flash = Flash::new(
                    disk_io,
                    options,
                    superblock,
                    directory.as_ref(),
                    segment_states.clone(),
                );
                if (is_flushed || flash.flush_tombstones().await)
                    && flash.load(directory.as_ref()).await.is_ok()
                {
                    flash.status.keys_at_start = flash.key_index.len() as u64;
                    return flash;
                }
                tracing::warn!("the cache's disk tier is damaged; starting it empty");
                let Flash { disk_io, options, .. } = flash;
                Flash::begin(disk_io, options, segment_states)
            }
            None => Flash::begin(disk_io, options, segment_states),
        };
        let initialized = flash.init_tombstone_files().await;
        if let Some(error) = refused.or(initialized.err()) {
            flash.fail(&error);
        }
        flash
    }
}

/// Returns the segments whose two files have the right sizes, and removes all other files. The flag
/// is `false` if that removed data. A new tombstone file without a segment is harmless: a crash
/// while the tier grows leaves one.
async fn collect_segments(
    disk_io: &mut DiskIo,
    options: &Options,
    areas: &[(Area, u64)],
) -> (BTreeMap<u16, SegmentState>, bool) {
    let has = |area, size| areas.contains(&(area, size));
    let numbers = 1..=options.segment_count_max() as u16;
    let complete = numbers.filter(|&number| {
        has(Area::Segment(number.into()), options.segment_size)
            && has(Area::Notes(number.into()), options.tombstone_file_size())
    });
    let segment_states: BTreeMap<u16, SegmentState> =
        complete.map(|number| (number, SegmentState::default())).collect();
    let mut is_complete = true;
    for &(area, size) in areas {
        let (Area::Segment(number) | Area::Notes(number)) = area else { continue };
        if !u16::try_from(number).is_ok_and(|number| segment_states.contains_key(&number)) {
            let is_new = matches!(area, Area::Notes(_))
                && BLOCK_SIZE as u64 <= size
                && tombstones::is_new(&disk_io.read(area, 0, BLOCK_SIZE).await);
            is_complete &= is_new;
            if let Err(error) = remove(disk_io, area).await {
                tracing::warn!(%error, "cannot remove an unused file of the cache's disk tier");
            }
        }
    }
    (segment_states, is_complete)
}

impl Flash {
    /// Creates an empty tier in the existing files.
    fn begin(
        disk_io: DiskIo,
        options: Options,
        segment_states: BTreeMap<u16, SegmentState>,
    ) -> Flash {
        let Options { ring: tier_id, boot, segment_size, .. } = options;
        let encryption = options.encryption.as_ref();
        let directory = encryption.map(|Encryption { seed, .. }| DirectoryKey::draw(seed));
        let wrap = encryption.zip(directory.as_ref()).map(|(Encryption { root, seed }, key)| {
            root.wrap(key, &superblock::identity(tier_id), seed)
        });
        let superblock =
            Superblock { validity: Validity::Invalid, tier_id, boot, segment_size, wrap };
        let mut flash =
            Flash::new(disk_io, options, superblock, directory.as_ref(), segment_states);
        flash.free = flash.segment_states.keys().copied().collect();
        flash
    }

    fn new(
        disk_io: DiskIo,
        options: Options,
        superblock: Superblock,
        directory: Option<&DirectoryKey>,
        segment_states: BTreeMap<u16, SegmentState>,
    ) -> Flash {
        let salt: Salt = match &options.encryption {
            Some(Encryption { seed, .. }) => seed.draw("salt", 0, 0),
            None => Salt::default(),
        };

        let writer = WriterInfo {
            tier_id: superblock.tier_id,
            salt,
            key: directory.map(|directory| Rc::new(directory.data_key(PAGES, &salt))),
            page_count: (options.segment_size / BLOCK_SIZE as u64) as u32,
        };

        Flash {
            disk_io,
            superblock: Superblock { boot: options.boot, ..superblock },
            writer,
            tombstone_key: directory.map(|directory| directory.data_key(TOMBSTONES, &salt)),
            state: State::NotYetValid,
            key_index: KeyIndex::new(),
            in_memory: BTreeSet::new(),
            segment_states,
            free: VecDeque::new(),
            newest: 0,
            filling: VecDeque::new(),
            tombstones: TombstoneWriter::default(),
            reads: Reads::default(),
            eviction: None,
            rate: Rate::new(options.write_rate_max),
            refused: Ghost::new(),
            has_room: false,
            pauses: 0,
            is_closing: false,
            made_progress: false,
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

    /// Writes an empty first block to every tombstone file.
    async fn init_tombstone_files(&mut self) -> io::Result<()> {
        let segments: Vec<u16> = self.segment_states.keys().copied().collect();
        for segment in segments {
            let first = self.first_tombstone_block(segment);
            self.disk_io.run(first).await.result?;
        }
        Ok(())
    }

    /// Writes and flushes everything, so that the next process can reuse the tier even after a
    /// power loss. Unfinished reads are dropped.
    pub async fn close(mut self) {
        self.is_closing = true;
        if let Some(filling) = self.filling.back_mut() {
            filling.finish();
        }
        let mut events = Vec::new();
        poll_fn(|context| {
            while self.poll(context, &mut events).is_ready() {}
            let is_drained = self.filling.is_empty() && self.tombstones.is_idle();
            if is_drained || self.state == State::Off { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        if self.state != State::Valid {
            return;
        }
        let segments: Vec<u16> = self.segment_states.keys().copied().collect();
        for segment in segments {
            for area in [Area::Notes(segment.into()), Area::Segment(segment.into())] {
                if let Err(error) = self.disk_io.flush(area).await {
                    return self.abandon(&error).await;
                }
            }
        }
        self.superblock.validity = Validity::Clean;
        let area = Area::Super;
        let buffer = self.superblock.encode();
        let committed = self.disk_io.run(Operation::Commit { area, offset: 0, buffer }).await;
        if let Err(error) = committed.result {
            tracing::warn!(%error, "cannot mark the cache's disk tier clean; a reboot will discard it");
        }
    }

    /// Invalidates the tier after a failed flush. The page cache may then show tombstones that it
    /// never writes and can drop at any time.
    async fn abandon(mut self, error: &EngineError) {
        tracing::warn!(%error, "cannot flush the cache's disk tier; discarding it");
        if let Err(error) = invalidate_superblock(&mut self.disk_io, &self.options).await {
            tracing::error!(%error, "cannot invalidate the cache's disk tier; remove the `cache` directory before restarting");
        }
    }

    /// Flushes the tombstones that the previous process left in the page cache. The kernel may have
    /// failed to write some, and reports that only on a flush.
    async fn flush_tombstones(&mut self) -> bool {
        for &segment in self.segment_states.keys() {
            if self.disk_io.flush(Area::Notes(segment.into())).await.is_err() {
                return false;
            }
        }
        true
    }
}

/// Key derivation inputs. Pages and tombstones count their nonces independently, so they need
/// separate keys.
pub(super) const PAGES: u64 = 1;
pub(super) const TOMBSTONES: u64 = 2;
