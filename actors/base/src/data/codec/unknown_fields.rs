//! `UnknownFields`: the fields of a stored state that its type ignores. An older build preserves them when it writes the state.
//!
//! A field is unknown only if the type has ignored it during a read. So a field that the type has read is never restored from here.
//!
//! Invariants:
//! - A field stays with its struct. The struct is identified by the path of field names, map keys and variants that leads to it.
//! - An element of a sequence has no name. It is identified by its content, so a write that may have changed it is refused.
//! - If a written state no longer contains a struct, the unknown fields of that struct are lost for good.
//! - If an unknown field turns out to be an alias of a known field, the entry that is stored first is used. So empty fields are
//!   written last.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rmp_serde::decode::Error;
use serde::{de::DeserializeOwned, Serialize};

use super::{
    reader::{Places, Reader},
    stored::{self, StoredValueError},
    tree::{Content, Node},
    writer::{shape_of, Writer},
};

/// An extension that no ordinary type accepts.
const UNREADABLE: &[u8] = &[0xD4, b'?', 0];

/// The unknown fields of a state.
#[derive(Clone)]
pub struct UnknownFields {
    root: Kept,
    /// The version prefix of the stored state. The bytes of a field can be read only in the encoding in which they were written.
    prefix: &'static [u8],
}

/// The unknown fields within one value.
#[derive(Clone, Default)]
struct Kept {
    /// The unknown fields of this value itself, as encoded keys and values.
    fields: Vec<(Bytes, Bytes)>,
    /// The unknown fields within the values of a map or a struct, by their encoded keys.
    entries: BTreeMap<Bytes, Kept>,
    /// The unknown fields within the elements of a sequence, by the hash of each element's known content.
    items: BTreeMap<u64, Vec<Kept>>,
    /// The hashes of a sequence's other elements.
    plain_items: BTreeSet<u64>,
    /// The hash of the value's known content, if a program can remove the value and add another one in its place.
    removable: Option<u64>,
}

impl UnknownFields {
    /// As [`stored::read`], but also returns the unknown fields. `is_flattened` says that `T` has a field with `#[serde(flatten)]`.
    ///
    /// # Errors
    /// See [`stored::read`].
    pub fn read<T: Serialize + DeserializeOwned>(
        bytes: &[u8],
        is_flattened: bool,
    ) -> Result<(T, Option<Box<Self>>), StoredValueError> {
        let (value, loaded) = stored::load::<T>(bytes)?;
        // Serde reads a flattened type from its own buffer, so the reader does not record which fields the type ignores.
        let is_buffered = is_flattened && loaded.has_untyped;
        let unknown = if loaded.has_ignored || is_buffered {
            let bytes = loaded.mended.as_deref().unwrap_or(bytes);
            Self::find(&value, bytes, is_buffered)
        } else {
            None
        };
        Ok((value, unknown))
    }

    #[cold]
    fn find<T: Serialize + DeserializeOwned>(value: &T, bytes: &[u8], is_buffered: bool) -> Option<Box<Self>> {
        let (prefix, body) = stored::split(bytes).ok()?;
        let mut root = Node::parse(body)?;
        let notes_places = true;
        let (_, reader) = stored::read_with::<T>(bytes, notes_places).ok()?;
        let mut places = *reader.places?;
        if is_buffered {
            let ignored = ignored_in_buffer(value, prefix, &root)?;
            places.ignored.extend(ignored);
        }
        let kept = Kept::take(&mut root, &places);
        if kept.is_empty() {
            return None;
        }
        Some(Box::new(Self { root: kept, prefix }))
    }

    /// Adds the unknown fields to `written`, the stored form of `value`. Returns the new bytes, and the unknown fields that remain.
    /// `has_gap` says that the state has changed several times since the last write, so a removal may not be visible.
    ///
    /// `None` if the result would not load as the same value, or if it is unclear where an unknown field belongs.
    #[must_use]
    pub fn add_to<T: Serialize + DeserializeOwned>(
        &self,
        value: &T,
        written: &[u8],
        has_gap: bool,
    ) -> Option<(Vec<u8>, Option<Box<Self>>)> {
        let (prefix, body) = stored::split(written).ok()?;
        let converted;
        let body = if prefix == self.prefix {
            body
        } else {
            converted = body_of(value, self.prefix)?;
            &converted
        };
        let mut root = Node::parse(body)?;
        let kept = self.root.add_to(&mut root, has_gap)?;
        if kept.is_empty() {
            return Some((written.to_vec(), None));
        }
        let mut merged = self.prefix.to_vec();
        root.write(&mut merged);
        let merged_shape = loaded_shape::<T>(&merged)?;
        let written_shape = loaded_shape::<T>(written)?;
        if merged_shape != written_shape {
            return None;
        }
        let remaining = Box::new(Self { root: kept, prefix: self.prefix });
        Some((merged, Some(remaining)))
    }
}

impl Kept {
    fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.entries.is_empty() && self.items.is_empty()
    }

    /// Moves each hash from `items` to `plain_items` whose elements have no unknown fields.
    fn drop_empty_items(&mut self) {
        let plain = self.items.extract_if(.., |_, of_elements| of_elements.iter().all(Self::is_empty));
        self.plain_items.extend(plain.map(|(hash, _)| hash));
    }

    /// Removes the ignored fields from `node`, and returns them.
    fn take(node: &mut Node<'_>, places: &Places) -> Self {
        let mut kept = Self::default();
        // A place counts from the end of the input, so the last byte of the node has its lowest place.
        let last_byte_place = node.place + 1 - node.bytes.len();
        let contains_ignored = places.ignored.range(last_byte_place..node.place).next().is_some();
        if !contains_ignored {
            return kept;
        }
        match &mut node.content {
            Content::Leaf => {}
            Content::Array(items) => {
                for item in items {
                    let inner = Self::take(item, places);
                    kept.items.entry(item.hash()).or_default().push(inner);
                }
                kept.drop_empty_items();
            }
            Content::Map(entries) => {
                let ignored = entries.extract_if(.., |(_, value)| places.ignored.contains(&value.place));
                for (key, value) in ignored {
                    kept.fields.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value.bytes)));
                }
                for (key, value) in entries {
                    let inner = Self::take(value, places);
                    if !inner.is_empty() {
                        let is_removable = places.keyed.contains(&node.place) || places.optional.contains(&value.place);
                        let removable = if is_removable { Some(value.hash()) } else { None };
                        kept.entries.insert(Bytes::copy_from_slice(key), Self { removable, ..inner });
                    }
                }
            }
        }
        kept
    }

    /// Adds the unknown fields to `node`, if their struct still exists. Returns the fields that were added, or `None` if a struct may
    /// have been either changed or replaced.
    fn add_to<'a>(&'a self, node: &mut Node<'a>, has_gap: bool) -> Option<Self> {
        let mut kept = Self::default();
        if self.removable.is_some() {
            kept.removable = Some(node.hash());
        }
        let may_be_replaced = has_gap && kept.removable != self.removable;
        if may_be_replaced {
            return None;
        }
        match &mut node.content {
            Content::Leaf => {}
            Content::Array(items) => {
                let mut by_hash: BTreeMap<u64, Vec<&mut Node<'a>>> = BTreeMap::new();
                if !self.items.is_empty() {
                    for item in items {
                        by_hash.entry(item.hash()).or_default().push(item);
                    }
                }
                let is_new = |hash| !self.items.contains_key(hash) && !self.plain_items.contains(hash);
                let has_new_item = by_hash.keys().any(is_new);
                for (hash, unknown_by_item) in &self.items {
                    let equal_items = by_hash.remove(hash).unwrap_or_default();
                    // A missing element may have become a new one. Or it is one of several equal ones, and there is no telling which.
                    let is_missing = equal_items.len() < unknown_by_item.len();
                    if is_missing && (has_new_item || !equal_items.is_empty()) {
                        return None;
                    }
                    let mut added = Vec::with_capacity(equal_items.len());
                    for (at, item) in equal_items.into_iter().enumerate() {
                        match unknown_by_item.get(at) {
                            Some(unknown) => added.push(unknown.add_to(item, has_gap)?),
                            None => added.push(Self::default()),
                        }
                    }
                    if !added.is_empty() {
                        kept.items.insert(*hash, added);
                    }
                }
                kept.plain_items = by_hash.into_keys().collect();
                kept.drop_empty_items();
            }
            Content::Map(entries) => {
                for (key, value) in entries.iter_mut() {
                    let Some((key, unknown)) = self.entries.get_key_value(*key) else { continue };
                    let added = unknown.add_to(value, has_gap)?;
                    if !added.is_empty() {
                        kept.entries.insert(key.clone(), added);
                    }
                }
                // A field with `skip_deserializing` counts as unknown, but the type writes it. Such a field is not added again.
                let mut missing = Vec::new();
                for field in &self.fields {
                    let (key, _) = field;
                    let is_written = entries.iter().any(|(written_key, _)| key == written_key);
                    if !is_written {
                        missing.push(field);
                    }
                }
                if !missing.is_empty() {
                    // The empty fields move behind the unknown ones, since the first of two aliases is the one that loads.
                    let empty: Vec<_> = entries.extract_if(.., |(_, value)| value.is_empty()).collect();
                    let unknown = missing.iter().map(|(key, value)| (&key[..], Node::leaf(value)));
                    entries.extend(unknown.chain(empty));
                }
                kept.fields = missing.into_iter().cloned().collect();
            }
        }
        Some(kept)
    }
}

/// The shape of the value that loads from `bytes`: a hash of its types, fields and variants.
fn loaded_shape<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<u64> {
    let value = stored::read::<T>(bytes).ok()?;
    shape_of(&value)
}

/// The value in the encoding that begins with `prefix`, without the prefix itself.
fn body_of<T: Serialize>(value: &T, prefix: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    let is_human_readable = !prefix.is_empty();
    value.serialize(&mut Writer::new(&mut body, is_human_readable)).ok()?;
    Some(body)
}

/// The places of the unknown fields of a flattened type. Serde ignores these fields within its own buffer, unseen by the reader.
/// So each stored field that `value` does not write is tested: the field is unknown if its content does not affect the loaded value.
fn ignored_in_buffer<T: Serialize + DeserializeOwned>(value: &T, prefix: &[u8], root: &Node<'_>) -> Option<Vec<usize>> {
    let body = body_of(value, prefix)?;
    let written = Node::parse(&body)?;
    let written_keys: BTreeSet<&[u8]> = written.entries().iter().map(|(key, _)| *key).collect();
    let mut ignored = Vec::new();
    for (key, node) in root.entries() {
        if written_keys.contains(key) {
            continue;
        }
        let spoiled = with_unreadable_field(prefix, root, key);
        if let Ok(loaded) = stored::read::<T>(&spoiled)
            && shape_of(&loaded) == shape_of(value)
        {
            ignored.push(node.place);
        }
    }
    Some(ignored)
}

/// The stored form of `root`, with [`UNREADABLE`] as the value of the key `tested`.
fn with_unreadable_field(prefix: &[u8], root: &Node<'_>, tested: &[u8]) -> Vec<u8> {
    let mut entries = Vec::with_capacity(root.entries().len());
    for (key, node) in root.entries() {
        let value = if *key == tested { UNREADABLE } else { node.bytes };
        entries.push((*key, Node::leaf(value)));
    }
    let map = Node { bytes: &[], place: 0, content: Content::Map(entries) };
    let mut bytes = prefix.to_vec();
    map.write(&mut bytes);
    bytes
}

/// The position of the second entry of a field that is stored under two names.
struct Duplicate {
    /// The depth of the map that contains the entry.
    depth: usize,
    /// All keys of that map.
    keys: Vec<Vec<u8>>,
    /// The index of the entry in that map.
    at: usize,
}

/// If `reader` has failed at a field that is stored under two names, removes the second entry. `None` for any other error.
///
/// An older build treats a renamed field as an unknown field, so it stores both the old and the new name.
#[cold]
pub(super) fn without_duplicate(bytes: &[u8], error: &Error, reader: &Reader<'_>) -> Option<Vec<u8>> {
    let Error::Syntax(message) = error else { return None };
    let name = message.strip_prefix("duplicate field `")?.strip_suffix('`')?;
    let (prefix, body) = stored::split(bytes).ok()?;
    let mut root = Node::parse(body)?;
    // A flattened type fails only after its last field, so the reader's position does not show the entry. It is found by its name.
    let encoded_name = rmp_serde::to_vec(name).ok()?;
    let in_root = root.entries().iter().position(|(key, _)| *key == encoded_name);
    let mut found = in_root.map(|at| Duplicate { depth: 0, keys: keys_of(root.entries()), at });
    // An entry whose value starts at the reader's position takes precedence over the entry that was found by name.
    root.each_map(0, &mut |entries, depth| {
        if let Some(at) = entries.iter().position(|(_, value)| value.place == reader.bytes.len()) {
            found = Some(Duplicate { depth, keys: keys_of(entries), at });
        }
    });
    let duplicate = found?;
    // Mends all structs of a collection at once, since each failure costs a whole read.
    root.each_map(0, &mut |entries, depth| {
        let keys = entries.iter().map(|(key, _)| *key);
        if depth == duplicate.depth && keys.eq(duplicate.keys.iter().map(Vec::as_slice)) {
            entries.remove(duplicate.at);
        }
    });
    let mut mended = prefix.to_vec();
    root.write(&mut mended);
    Some(mended)
}

fn keys_of(entries: &[(&[u8], Node<'_>)]) -> Vec<Vec<u8>> {
    entries.iter().map(|(key, _)| key.to_vec()).collect()
}

#[cfg(test)]
mod tests;
