//! The rules for the roots, owners and chunks of one shard's large values. The formats are those of
//! docs/internals/collections.md.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_engine::ValueType;

use super::Checked;
use super::entries::Write;

const PREFIX: &[u8] = b"\xff\x00\xc7\x1e\x93\xb5\x68\xd2";
/// The size of the hash tag that follows the prefix.
const TAG_SIZE: usize = 4;
/// Stands for the chunk without a number that a copy in progress has.
const SENTINEL: u64 = u64::MAX;
/// The root of a larger string names directories instead of chunks.
const DENSE_SIZE_MAX: u64 = 8 << 20;

#[derive(Default)]
pub(super) struct Chunks {
    /// The id that each root with chunks has.
    roots: BTreeMap<Vec<u8>, u64>,
    values: BTreeMap<u64, Value>,
}

#[derive(Default)]
struct Value {
    /// The keys that the owners name.
    owners: BTreeSet<Vec<u8>>,
    chunks: BTreeMap<u64, Vec<u8>>,
    /// The chunks that the root refers to.
    used: BTreeSet<u64>,
}

pub(super) fn is_hidden(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}

impl Chunks {
    pub(super) fn check(&mut self, writes: &[Write<'_>]) -> Checked {
        let mut touched = BTreeSet::new();
        let mut roots = BTreeMap::new();
        for write in writes {
            let value = write.value.map(|(bytes, _)| bytes);
            match write.key.strip_prefix(PREFIX).map(|rest| &rest[TAG_SIZE..]) {
                Some([0, _, _, rest @ ..]) => {
                    let (root, id) = rest.split_at(rest.len() - size_of::<u64>());
                    let owners = &mut self.values.entry(id_of(id)).or_default().owners;
                    _ = if value.is_some() {
                        owners.insert(root.to_vec())
                    } else {
                        owners.remove(root)
                    };
                    touched.insert(id_of(id));
                    touched.extend(self.roots.get(root));
                }
                Some([_, rest @ ..]) => {
                    let suffix = &mut &rest[size_of::<u64>()..];
                    let number = if suffix.is_empty() { SENTINEL } else { number(suffix) };
                    self.write_chunk(id_of(rest), number, value)?;
                    touched.insert(id_of(rest));
                }
                _ => _ = roots.insert(write.key, write.value.filter(|(_, it)| it.has_chunks())),
            }
        }
        for (key, root) in roots {
            self.roots.remove(key);
            let Some((root, value_type)) = root else { continue };
            let id = id_of(root);
            self.roots.insert(key.to_vec(), id);
            touched.insert(id);
            let value = self.values.entry(id).or_default();
            value.used = value.reachable(root, value_type);
        }
        touched.into_iter().try_for_each(|id| self.check_value(id))
    }

    fn write_chunk(&mut self, id: u64, number: u64, bytes: Option<&[u8]>) -> Checked {
        let value = self.values.entry(id).or_default();
        let Some(bytes) = bytes else {
            value.chunks.remove(&number);
            return Ok(());
        };
        let old = value.chunks.insert(number, bytes.to_vec());
        if old.is_some_and(|old| old != bytes) && value.used.contains(&number) {
            for (key, root_id) in &self.roots {
                require!(
                    "chunk-never-changes",
                    *root_id != id,
                    "overwrites chunk {number} of {}",
                    key.escape_ascii()
                );
            }
        }
        Ok(())
    }

    fn check_value(&self, id: u64) -> Checked {
        let value = &self.values[&id];
        require!(
            "chunks-have-an-owner",
            value.chunks.is_empty() || !value.owners.is_empty(),
            "leaves {} chunks without an owner, so they are never deleted",
            value.chunks.len()
        );
        for (key, _) in self.roots.iter().filter(|(_, of)| **of == id) {
            require!(
                "chunks-have-an-owner",
                value.owners.iter().eq([key]),
                "leaves the chunks of {} without an owner, or with that of another key",
                key.escape_ascii()
            );
            let is_marker = |other: &Value| other.chunks.is_empty() && other.owners.contains(key);
            if let Some(chunk) = value.chunks.keys().find(|chunk| !value.used.contains(chunk)) {
                require!(
                    "no-unused-chunk",
                    self.values.values().any(is_marker),
                    "keeps chunk {chunk} of {}, which has neither a link to it nor a marker",
                    key.escape_ascii()
                );
            }
            for chunk in &value.used {
                require!(
                    "root-has-its-chunks",
                    value.chunks.contains_key(chunk),
                    "leaves {} without its chunk {chunk}",
                    key.escape_ascii()
                );
            }
        }
        Ok(())
    }
}

impl Value {
    fn reachable(&self, root: &[u8], value_type: ValueType) -> BTreeSet<u64> {
        let rest = &mut &root[size_of::<u64>()..];
        let mut found = BTreeSet::new();
        let (field_count, tree_count) = match value_type.with_chunks(false).to_byte() {
            0 => (2, 0),
            1..=3 => (3, 1),
            _ => (3, 2),
        };
        let fields = Vec::from_iter((0..field_count).map(|_| number(rest)));
        while tree_count == 0 && !rest.is_empty() {
            if fields[1] <= DENSE_SIZE_MAX {
                found.insert(number(rest));
            } else {
                self.visit_subtree(rest, 1, &mut found);
            }
        }
        for _ in 0..tree_count {
            let height = number(rest);
            self.visit_subtree(rest, height, &mut found);
        }
        found
    }

    fn visit_subtree(&self, parent: &mut &[u8], height: u64, found: &mut BTreeSet<u64>) {
        let separator_size = number(parent) as usize;
        *parent = &parent[separator_size..];
        let [_count, link] = [(); 2].map(|()| number(parent));
        let node = if link & 1 == 1 {
            found.insert(link >> 1);
            self.chunks.get(&(link >> 1)).map(Vec::as_slice)
        } else {
            parent.split_off(..(link >> 1) as usize)
        };
        let mut node = without_index(node.unwrap_or_default());
        while height != 0 && !node.is_empty() {
            self.visit_subtree(&mut node, height - 1, found);
        }
    }
}

fn without_index(node: &[u8]) -> &[u8] {
    match node {
        [0x80, 0, size, rest @ ..] => &rest[usize::from(*size)..],
        _ => node,
    }
}

fn id_of(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*bytes.first_chunk().expect("an id has eight bytes"))
}

fn number(bytes: &mut &[u8]) -> u64 {
    prost::encoding::decode_varint(bytes).expect("a stored number is a varint")
}
