//! `Node`: an encoded value as a tree, without its Rust type. The [unknown fields](super::unknown_fields) of a state are edited in this
//! form.

use rmp::{decode, encode, Marker};
use serde::de::IgnoredAny;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    reader::{Reader, DEPTH_MAX},
    COMPACT,
};

pub(super) struct Node<'a> {
    /// The bytes from which the node was parsed.
    pub(super) bytes: &'a [u8],
    /// The number of bytes from the start of the node to the end of the input.
    pub(super) place: usize,
    pub(super) content: Content<'a>,
}

pub(super) enum Content<'a> {
    Leaf,
    Array(Vec<Node<'a>>),
    /// Each entry is an encoded key and its value.
    Map(Vec<(&'a [u8], Node<'a>)>),
}

impl<'a> Node<'a> {
    /// A value that is written as it is.
    pub(super) fn leaf(bytes: &'a [u8]) -> Self {
        Self { bytes, place: 0, content: Content::Leaf }
    }

    /// `None` if the bytes are damaged.
    pub(super) fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        Self::take(&mut bytes, DEPTH_MAX)
    }

    fn take(rest: &mut &'a [u8], depth_left: u16) -> Option<Self> {
        let start = *rest;
        let depth_left = depth_left.checked_sub(1)?;
        let marker = *rest.first()?;
        let content = match Marker::from_u8(marker) {
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                let mut items = Vec::new();
                let len = decode::read_array_len(rest).ok()?;
                for _ in 0..len {
                    let item = Self::take(rest, depth_left)?;
                    items.push(item);
                }
                Content::Array(items)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                let mut entries = Vec::new();
                let len = decode::read_map_len(rest).ok()?;
                for _ in 0..len {
                    let key = Self::take(rest, depth_left)?;
                    let value = Self::take(rest, depth_left)?;
                    entries.push((key.bytes, value));
                }
                Content::Map(entries)
            }
            _ => {
                let mut reader = Reader::new(rest, COMPACT);
                reader.read::<IgnoredAny>().ok()?;
                *rest = reader.bytes;
                Content::Leaf
            }
        };
        let len_bytes = start.len() - rest.len();
        Some(Self { bytes: &start[..len_bytes], place: start.len(), content })
    }

    /// Appends the current content of the node to `into`.
    pub(super) fn write(&self, into: &mut Vec<u8>) {
        // A write to a vector cannot fail.
        match &self.content {
            Content::Leaf => into.extend(self.bytes),
            Content::Array(items) => {
                let _ = encode::write_array_len(into, items.len() as u32);
                for item in items {
                    item.write(into);
                }
            }
            Content::Map(entries) => {
                let _ = encode::write_map_len(into, entries.len() as u32);
                for (key, value) in entries {
                    into.extend(*key);
                    value.write(into);
                }
            }
        }
    }

    /// A hash of the node's current content. The hash ignores the order within maps, which a `HashMap` does not keep.
    pub(super) fn hash(&self) -> u64 {
        match &self.content {
            Content::Leaf => xxh3_64(self.bytes),
            Content::Array(items) => {
                let mut hash = 0_u64;
                for item in items {
                    hash = xxh3_64_with_seed(&hash.to_le_bytes(), item.hash());
                }
                hash
            }
            Content::Map(entries) => {
                // The start value differs from that of an array, so an empty map and an empty array have different hashes.
                let mut hash = 1_u64;
                for (key, value) in entries {
                    hash = hash.wrapping_add(xxh3_64_with_seed(key, value.hash()));
                }
                hash
            }
        }
    }

    /// Whether the value is `nil`, `false` or zero, or has no elements.
    pub(super) fn is_empty(&self) -> bool {
        let [marker, rest @ ..] = self.bytes else { return false };
        match Marker::from_u8(*marker) {
            Marker::Null | Marker::False | Marker::FixPos(0) => rest.is_empty(),
            Marker::FixMap(0) | Marker::FixArray(0) | Marker::FixStr(0) => rest.is_empty(),
            Marker::Bin8 => rest == [0],
            Marker::F32 | Marker::F64 => rest.iter().all(|byte| *byte == 0),
            _ => false,
        }
    }

    /// The entries of a map. Empty for any other node.
    pub(super) fn entries(&self) -> &[(&'a [u8], Self)] {
        match &self.content {
            Content::Map(entries) => entries,
            _ => &[],
        }
    }

    /// Calls `visit` with the entries and the depth of each map.
    pub(super) fn each_map(&mut self, depth: usize, visit: &mut impl FnMut(&mut Vec<(&'a [u8], Self)>, usize)) {
        match &mut self.content {
            Content::Leaf => {}
            Content::Array(items) => {
                for item in items.iter_mut() {
                    item.each_map(depth + 1, visit);
                }
            }
            Content::Map(entries) => {
                visit(entries, depth);
                for (_, value) in entries.iter_mut() {
                    value.each_map(depth + 1, visit);
                }
            }
        }
    }
}
