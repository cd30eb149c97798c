//! Computes the [`Fingerprint`]s of objects, and the outlines of values that contain references.
//!
//! | object | its fingerprint is a hash of |
//! |---|---|
//! | a result of a function | the function, its arguments, and the index of the result |
//! | a value of `put` | all its bytes |
//! | a result of a method | nothing: it depends on the state of the actor, so it has no fingerprint |
//!
//! A reference within an argument or a value contributes its own fingerprint to the hash. The bytes of hash maps and hash sets are
//! [sorted](in_key_order).
//!
//! Invariants:
//! - A hash covers all of its parts, or it is unknown.
//! - A call is hashed at its submission, so the hash does not depend on when or where it runs.

pub(super) mod pairing;

use std::{
    hash::{Hash, Hasher},
    num::NonZeroU64,
    sync::{atomic::Ordering, Arc},
};

use actinic_actors_base::{
    data::codec::{in_key_order, AnyRef, Encoded},
    store::checksum::Checksum,
};
use actinic_actors_engine::runtime::{
    context,
    engine::Engine,
    references::{BorrowedRef, OwnedRef},
    task::{Object, TaskHead, TaskKind},
    WireForm,
};
use actinic_actors_wire::protocol::{Fingerprint, WireRef};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::pairing::ValueOutline;
use super::ports::HandleRef;

/// A value of `put` has a fingerprint only if other values are nested in it to at most this depth.
const DEPTH_MAX: u32 = 32;

/// Tags in front of the parts of a hash, so that parts of different kinds are never equal.
const INLINE_TAG: u8 = 0;
const REMOTE_TAG: u8 = 1;
const OBJECT_TAG: u8 = 2;

/// Hashes the parts of a call or a value. Its methods return `None` for a part that cannot be identified, and can run user code.
#[derive(Default)]
pub struct FingerprintHasher {
    state: u64,
    depth: u32,
}

impl Hasher for FingerprintHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.state = xxh3_64_with_seed(bytes, self.state);
    }

    fn finish(&self) -> u64 {
        self.state
    }
}

impl FingerprintHasher {
    /// Whether the running code creates objects that can be recovered. The objects of drivers and actors cannot be recovered.
    #[inline]
    #[must_use]
    pub fn is_needed(engine: &Engine) -> bool {
        let is_worker = engine.config.cluster.as_ref().is_some_and(|cluster| !cluster.is_driver());
        is_worker && context::current_task().is_none_or(|task| task.head().kind() == TaskKind::Function)
    }

    /// The hash of the result with this index.
    #[inline]
    #[must_use]
    pub fn of_result(task: &TaskHead, index: u32) -> Option<NonZeroU64> {
        let call_hash = task.call_hash()?;
        Some(hash_of(("result", call_hash, index)))
    }

    pub fn add_value(&mut self, value: &WireForm) -> Option<()> {
        match value {
            WireForm::Inline(parts) => (INLINE_TAG, &parts.meta, &parts.buffers).hash(self),
            WireForm::Remote(remote) => {
                let content_hash = remote.content_hash.get()?;
                (REMOTE_TAG, content_hash).hash(self);
            }
        }
        for inner in refs_of(&[value]) {
            self.add_ref(inner)?;
        }
        Some(())
    }

    pub fn add_object(&mut self, object: &Arc<dyn Object>) -> Option<()> {
        let hash = hash_of_object(object, self.depth)?;
        (OBJECT_TAG, hash).hash(self);
        Some(())
    }

    fn add_ref(&mut self, inner: &AnyRef) -> Option<()> {
        let hash = if let Some(owned) = inner.downcast_ref::<OwnedRef>() {
            hash_of_object(&owned.object, self.depth)?
        } else if let Some(borrowed) = inner.downcast_ref::<BorrowedRef>() {
            hash_of_borrowed(borrowed.wire())
        } else {
            let HandleRef(actor) = inner.downcast_ref::<HandleRef>()?;
            hash_of(actor.wire().id)
        };
        hash.hash(self);
        Some(())
    }

    /// Returns the hash with its lowest bit set, since zero in [`Fingerprint::arguments`] means unknown.
    #[must_use]
    pub fn into_hash(self) -> NonZeroU64 {
        const LOWEST_BIT: NonZeroU64 = NonZeroU64::MIN;
        LOWEST_BIT | self.state
    }
}

fn hash_of(value: impl Hash) -> NonZeroU64 {
    let mut hasher = FingerprintHasher::default();
    value.hash(&mut hasher);
    hasher.into_hash()
}

/// The fingerprint of a borrowed object as one number. An object without a fingerprint gets the hash of its id, so it equals only itself.
fn hash_of_borrowed(reference: WireRef) -> NonZeroU64 {
    let WireRef { id, fingerprint, .. } = reference;
    let upper_half = u64::from(fingerprint.function) << 32;
    let hash = upper_half | u64::from(fingerprint.arguments);
    NonZeroU64::new(hash).unwrap_or_else(|| hash_of(id))
}

fn hash_of_object(object: &Arc<dyn Object>, depth: u32) -> Option<NonZeroU64> {
    if let Some(borrowed) = object.borrowed() {
        return Some(hash_of_borrowed(borrowed.wire()));
    }
    let Some(kept) = object.kept_hash() else {
        let producer = object.clone().producer()?;
        return FingerprintHasher::of_result(producer.head(), object.id().index);
    };
    let is_unknown = kept.load(Ordering::Relaxed) == 0;
    if is_unknown && depth < DEPTH_MAX {
        let mut hasher = FingerprintHasher { state: 0, depth: depth + 1 };
        let encoded = in_key_order(true, || object.encoded())?;
        let value = encoded.ok()?;
        hasher.add_value(&value)?;
        drop(value);
        kept.store(hasher.into_hash().get(), Ordering::Relaxed);
    }
    NonZeroU64::new(kept.load(Ordering::Relaxed))
}

/// The hash of the bytes of a large value.
pub(in crate::core_worker) fn of_content(value: &Encoded) -> u64 {
    let mut hasher = FingerprintHasher::default();
    let buffers = value.buffers.iter().map(|buffer| &buffer[..]);
    for part in buffers.chain([&value.meta[..]]) {
        let mut checksum = Checksum::new();
        checksum.add(part);
        (part.len(), checksum.sum()).hash(&mut hasher);
    }
    hasher.finish()
}

/// The fingerprint of an object of this process. This can run user code.
pub(in crate::core_worker) fn of_object(object: &Arc<dyn Object>) -> Fingerprint {
    let hash = hash_of_object(object, 0).map_or(0, NonZeroU64::get);
    Fingerprint { function: (hash >> 32) as u32, arguments: hash as u32 }
}

/// The references within these values, in order.
pub(super) fn refs_of<'a>(values: &'a [&'a WireForm]) -> impl Iterator<Item = &'a AnyRef> {
    values.iter().flat_map(|value| match value {
        WireForm::Inline(parts) => parts.refs.iter(),
        WireForm::Remote(remote) => remote.refs().iter(),
    })
}

pub(super) fn outline_of(values: &[&WireForm]) -> ValueOutline {
    let mut hasher = FingerprintHasher::default();
    for value in values {
        // Results without references, such as a duration, are left out, since they do not help to tell the references apart.
        let has_refs = refs_of(&[*value]).next().is_some();
        if !has_refs {
            continue;
        }
        match value {
            WireForm::Inline(parts) => (&parts.meta, &parts.buffers).hash(&mut hasher),
            WireForm::Remote(remote) => remote.size_bytes().hash(&mut hasher),
        }
    }
    ValueOutline { hash: hasher.finish(), refs: refs_of(values).map(complete_fingerprint).collect() }
}

/// The fingerprint of a borrowed object, if it is known.
fn complete_fingerprint(reference: &AnyRef) -> Option<Fingerprint> {
    let borrowed = reference.downcast_ref::<BorrowedRef>()?;
    let fingerprint = borrowed.wire().fingerprint;
    if fingerprint.is_complete() {
        Some(fingerprint)
    } else {
        None
    }
}
