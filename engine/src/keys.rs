//! Encryption at rest: the key hierarchy, and the argument that no nonce is reused.
//!
//! ```text
//! root key        supplied by the operator, 32 bytes in a file; never encrypts data
//!   └─ wraps ──► directory key    random, one per data directory; stored wrapped in SUPER
//!                  └─ HKDF ──► data key    one per process run, derived from the run's salt
//!                                └─ AES-256-GCM, nonce = address ──► the payload of one record
//! ```
//!
//! Rotating the root key only rewraps the directory key; no data is rewritten.
//!
//! **Invariant: each nonce is used at most once per data key.** The nonce is the record's segment
//! and offset. A process that opens a directory draws a random 128-bit salt, stores it in the
//! header of every chunk that it writes, and derives its data key from it. A data key thus belongs
//! to one process run, and it suffices that one run never encrypts twice for the same address:
//!
//! - A record is encrypted once, when it is appended. A disk that retries or splits a write repeats
//!   the same bytes. The engine never writes a chunk twice, because a failed write stops it.
//! - Records within a chunk do not overlap, and a chunk starts after the previous one or at the
//!   start of a newly allocated segment (`log::write_buffer`).
//! - A segment number is allocated once (`log::segments`), to one of the two write streams. The
//!   streams never share a segment, and a recycled file gets a new number.
//! - A power loss, a kill or a clean stop ends the run and the use of its key. With encryption, a
//!   run never continues a segment of the previous run, even after a clean stop.
//!
//! The last point does not depend on persistent state. A directory restored from a backup, or a
//! disk that lost flushed data, can repeat an incarnation number or any other counter in SUPER, but
//! not a salt.
//!
//! The record's address, incarnation and header fields are authenticated along with the payload.
//! The header fields (kind, shard, log position, ballot, sizes), chunk headers and SUPER are *not*
//! encrypted.
//!
//! The engine generates no randomness and reads no key files; the caller passes both in
//! `Encryption`.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Prk, Salt as HkdfSalt};
use zeroize::Zeroizing;

use crate::Identity;
use crate::bugs::{Bug, planted};
use crate::format::DiskAddress;
use crate::limits::SEAL_TAG_SIZE;

#[cfg(test)]
mod tests;

/// Size of every key, in bytes.
pub const KEY_SIZE: usize = 32;
/// Size of a `Salt`, in bytes.
pub(crate) const SALT_SIZE: usize = 16;
/// Encoded size of a record's address and incarnation, in bytes.
const ADDRESS_SIZE: usize = 16;
/// Maximum size of a record's header fields, in bytes.
const FIELDS_SIZE_MAX: usize = 80;

/// A random value drawn by each process run and stored in the header of each chunk that it writes.
pub(crate) type Salt = [u8; SALT_SIZE];

/// The operator's key. It is never printed and is zeroed on drop.
#[derive(Clone)]
pub struct RootKey(Zeroizing<[u8; KEY_SIZE]>);

/// An identifier of a root key that does not reveal the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub [u8; 8]);

/// The inputs that the engine needs for encryption.
#[derive(Clone, PartialEq, Eq)]
pub struct Encryption {
    /// The key that wraps the directory key, for a new or an existing directory.
    pub root: RootKey,
    /// Unpredictable bytes drawn for this process only. All random values are derived from them, so
    /// a seed must never be reused.
    pub seed: Seed,
}

/// See `Encryption::seed` and `Options::secret_seed`. It is never printed and is zeroed on drop.
#[derive(Clone)]
pub struct Seed(Zeroizing<[u8; KEY_SIZE]>);

/// The wrapped directory key, as stored in SUPER.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wrap {
    /// ID of the root key that unwraps it.
    pub(crate) root: KeyId,
    pub(crate) nonce: [u8; NONCE_LEN],
    pub(crate) sealed: [u8; KEY_SIZE],
    pub(crate) tag: [u8; SEAL_TAG_SIZE],
}

/// The key from which all data keys of a directory are derived.
pub(crate) struct DirectoryKey(Zeroizing<[u8; KEY_SIZE]>);

/// The key that encrypts the records of one process run.
pub(crate) struct DataKey(LessSafeKey);

impl RootKey {
    /// Creates a key from bytes, which should be random.
    pub fn new(bytes: [u8; KEY_SIZE]) -> RootKey {
        RootKey(Zeroizing::new(bytes))
    }

    /// Returns the key's ID, which is safe to print.
    pub fn id(&self) -> KeyId {
        KeyId(derive(&*self.0, &[], &[b"evenkeel key id 1"]))
    }

    /// Wraps a directory key. `seed` must not have been used for another wrap.
    pub(crate) fn wrap(&self, key: &DirectoryKey, identity: &Identity, seed: &Seed) -> Wrap {
        let nonce: [u8; NONCE_LEN] = seed.draw("wrap", 0, 0);
        let root = self.id();
        let mut sealed = *key.0;
        let tag = self
            .wrapping_key()
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(wrap_context(identity, root)),
                &mut sealed,
            )
            .expect("a key is within the GCM length limit");
        let tag = *tag.as_ref().first_chunk().expect("a GCM tag has 16 bytes");
        Wrap { root, nonce, sealed, tag }
    }

    /// Unwraps a directory key. Returns `None` if this is the wrong root key or the wrap was
    /// modified.
    pub(crate) fn unwrap(&self, wrap: &Wrap, identity: &Identity) -> Option<DirectoryKey> {
        let mut key = DirectoryKey(Zeroizing::new([0; KEY_SIZE]));
        let opened = self.wrapping_key().open_separate_gather(
            Nonce::assume_unique_for_key(wrap.nonce),
            Aad::from(wrap_context(identity, wrap.root)),
            &wrap.sealed,
            &wrap.tag,
            &mut *key.0,
        );
        opened.is_ok().then_some(key)
    }

    /// Derives the key of the save file with this salt.
    pub(crate) fn save_file_key(&self, salt: &Salt) -> DataKey {
        DataKey(aes(&derive::<KEY_SIZE>(&*self.0, salt, &[b"evenkeel save file key 1"])))
    }

    fn wrapping_key(&self) -> LessSafeKey {
        aes(&derive::<KEY_SIZE>(&*self.0, &[], &[b"evenkeel wrapping key 1"]))
    }
}

impl Encryption {
    /// Returns the same root key with an independent seed, for another directory of the same
    /// process.
    pub fn for_purpose(&self, purpose: &str) -> Encryption {
        let seed = derive(&*self.seed.0, &[], &[b"evenkeel seed apart 1 ", purpose.as_bytes()]);
        Encryption { root: self.root.clone(), seed: Seed::new(seed) }
    }
}

impl Seed {
    /// Creates a seed from bytes, which must be unpredictable and never reused.
    pub fn new(bytes: [u8; KEY_SIZE]) -> Seed {
        Seed(Zeroizing::new(bytes))
    }

    /// Derives bytes for one purpose. `generation` and `incarnation` add protection in case a seed
    /// is reused by mistake.
    pub(crate) fn draw<const SIZE: usize>(
        &self,
        purpose: &str,
        generation: u64,
        incarnation: u64,
    ) -> [u8; SIZE] {
        let [generation, incarnation] = [generation, incarnation].map(u64::to_le_bytes);
        derive(&*self.0, &[], &[b"evenkeel seed 1 ", purpose.as_bytes(), &generation, &incarnation])
    }
}

impl DirectoryKey {
    pub(crate) fn draw(seed: &Seed) -> DirectoryKey {
        DirectoryKey(Zeroizing::new(seed.draw("directory key", 0, 0)))
    }

    /// Derives the data key of the process run with this incarnation and salt.
    pub(crate) fn data_key(&self, incarnation: u64, salt: &Salt) -> DataKey {
        let incarnation = incarnation.to_le_bytes();
        let salt: &[u8] = if planted(Bug::DataKeyOutlivesProcess) { &[] } else { salt };
        DataKey(aes(&derive::<KEY_SIZE>(&*self.0, salt, &[b"evenkeel data key 1", &incarnation])))
    }
}

/// Test hook, called for every encryption with a value that depends only on the key and the nonce.
#[cfg(feature = "planted-bugs")]
pub static NONCE_OBSERVER: std::sync::OnceLock<fn(u128)> = std::sync::OnceLock::new();

impl DataKey {
    /// Encrypts `body` in place and returns the tag. `fields` is the record's header, which is
    /// authenticated.
    pub(crate) fn seal(
        &self,
        address: DiskAddress,
        fields: &[u8],
        body: &mut [u8],
    ) -> [u8; SEAL_TAG_SIZE] {
        #[cfg(feature = "planted-bugs")]
        if let Some(observer) = NONCE_OBSERVER.get() {
            // The tag of an empty message is the encrypted nonce (NIST SP 800-38D, 7.1).
            observer(u128::from_le_bytes(self.encrypt(address, &[], &mut [])));
        }
        let (context, size) = record_context(address, fields);
        self.encrypt(address, &context[..size], body)
    }

    fn encrypt(
        &self,
        address: DiskAddress,
        context: &[u8],
        body: &mut [u8],
    ) -> [u8; SEAL_TAG_SIZE] {
        let sealed = self.0.seal_in_place_separate_tag(nonce(address), Aad::from(context), body);
        let tag = sealed.expect("a record is within the GCM length limit");
        *tag.as_ref().first_chunk().expect("a GCM tag has 16 bytes")
    }

    /// Decrypts `body`. Returns `None` if it was not encrypted with this key for this address.
    pub(crate) fn open(
        &self,
        address: DiskAddress,
        fields: &[u8],
        body: &[u8],
        tag: &[u8],
    ) -> Option<Vec<u8>> {
        let (context, size) = record_context(address, fields);
        let mut plain = vec![0; body.len()];
        let context = Aad::from(&context[..size]);
        let opened = self.0.open_separate_gather(nonce(address), context, body, tag, &mut plain);
        opened.is_ok().then_some(plain)
    }
}

/// Returns the nonce for an address. The module documentation explains why it is unique per data
/// key.
fn nonce(address: DiskAddress) -> Nonce {
    let block = |offset: u32| offset / 4096 * 4096;
    let offset = if planted(Bug::ReusedNonce) { block(address.offset) } else { address.offset };
    let mut nonce = [0; NONCE_LEN];
    if !planted(Bug::WrongPlaceDecrypted) {
        nonce[..4].copy_from_slice(&address.segment.to_le_bytes());
        nonce[4..8].copy_from_slice(&offset.to_le_bytes());
    }
    Nonce::assume_unique_for_key(nonce)
}

/// Returns the associated data of a record and its length.
fn record_context(
    address: DiskAddress,
    fields: &[u8],
) -> ([u8; ADDRESS_SIZE + FIELDS_SIZE_MAX], usize) {
    let mut context = [0; ADDRESS_SIZE + FIELDS_SIZE_MAX];
    if !planted(Bug::WrongPlaceDecrypted) {
        context[..8].copy_from_slice(&address.incarnation.to_le_bytes());
        context[8..12].copy_from_slice(&address.segment.to_le_bytes());
        context[12..16].copy_from_slice(&address.offset.to_le_bytes());
    }
    let size = ADDRESS_SIZE + fields.len();
    if !planted(Bug::FieldsNotAuthenticated) {
        context[ADDRESS_SIZE..size].copy_from_slice(fields);
    }
    (context, size)
}

fn wrap_context(identity: &Identity, root: KeyId) -> [u8; 48] {
    let mut context = [0; 48];
    context[..20].copy_from_slice(b"evenkeel directory 1");
    context[24..32].copy_from_slice(&identity.cluster.to_le_bytes());
    context[32..40].copy_from_slice(&identity.node.to_le_bytes());
    context[40..].copy_from_slice(&root.0);
    context
}

fn aes(key: &[u8; KEY_SIZE]) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, key).expect("AES-256 takes 32 bytes");
    LessSafeKey::new(key)
}

/// HKDF-SHA256 (RFC 5869).
fn derive<const SIZE: usize>(secret: &[u8], salt: &[u8], purpose: &[&[u8]]) -> [u8; SIZE] {
    let key: Prk = HkdfSalt::new(HKDF_SHA256, salt).extract(secret);
    let expanded =
        key.expand(purpose, Size(SIZE)).expect("the output is within the HKDF length limit");
    let mut bytes = [0; SIZE];
    expanded.fill(&mut bytes).expect("the buffer has the requested length");
    bytes
}

struct Size(usize);

impl KeyType for Size {
    fn len(&self) -> usize {
        self.0
    }
}

impl PartialEq for RootKey {
    fn eq(&self, other: &RootKey) -> bool {
        verify_slices_are_equal(&*self.0, &*other.0).is_ok()
    }
}

impl Eq for RootKey {}

impl PartialEq for Seed {
    fn eq(&self, other: &Seed) -> bool {
        verify_slices_are_equal(&*self.0, &*other.0).is_ok()
    }
}

impl Eq for Seed {}

impl fmt::Display for KeyId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for RootKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RootKey({})", self.id())
    }
}

impl fmt::Debug for Encryption {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Encryption({})", self.root.id())
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Seed(…)")
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DataKey(…)")
    }
}

impl fmt::Debug for DirectoryKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DirectoryKey(…)")
    }
}
