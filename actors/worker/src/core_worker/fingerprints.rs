//! Computes the [`Fingerprint`]s of objects, and the outlines of values that contain references.
//!
//! | object | its fingerprint is a hash of |
//! |---|---|
//! | a result of a function | the function, its arguments, and the index of the result |
//! | a value of `put` | all its bytes |
//! | a result of a method | nothing: it depends on the state of the actor, so it has no fingerprint |
//!
//! A reference within an argument or a value counts with its own fingerprint. The bytes of hash maps and hash sets are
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

/// A value of `put` has a fingerprint if others are nested in it at most so deep.
const DEPTH_MAX: u32 = 32;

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
    /// Whether the running code creates objects that can be recovered. Those of drivers and actors cannot.
    #[inline]
    #[must_use]
    pub fn is_needed(engine: &Engine) -> bool {
        engine.config.cluster.as_ref().is_some_and(|cluster| !cluster.is_driver())
            && context::current_task().is_none_or(|task| task.head().kind() == TaskKind::Function)
    }

    /// The hash of the result with this index.
    #[inline]
    #[must_use]
    pub fn of_result(task: &TaskHead, index: u32) -> Option<NonZeroU64> {
        Some(hash_of(("result", task.call_hash()?, index)))
    }

    pub fn add_value(&mut self, value: &WireForm) -> Option<()> {
        match value {
            WireForm::Inline(parts) => (0_u8, &parts.meta, &parts.buffers).hash(self),
            WireForm::Remote(remote) => (1_u8, remote.content_hash.get()?).hash(self),
        }
        refs_of(&[value]).try_for_each(|inner| self.add_ref(inner))
    }

    pub fn add_object(&mut self, object: &Arc<dyn Object>) -> Option<()> {
        (2_u8, hash_of_object(object, self.depth)?).hash(self);
        Some(())
    }

    fn add_ref(&mut self, inner: &AnyRef) -> Option<()> {
        let hash = if let Some(owned) = inner.downcast_ref::<OwnedRef>() {
            hash_of_object(&owned.object, self.depth)?
        } else if let Some(borrowed) = inner.downcast_ref::<BorrowedRef>() {
            hash_of_borrowed(borrowed.wire())
        } else {
            hash_of(inner.downcast_ref::<HandleRef>()?.0.wire().id)
        };
        hash.hash(self);
        Some(())
    }

    /// The lowest bit is set, since zero in [`Fingerprint::arguments`] means unknown.
    #[must_use]
    pub fn into_hash(self) -> NonZeroU64 {
        NonZeroU64::MIN | self.state
    }
}

fn hash_of(value: impl Hash) -> NonZeroU64 {
    let mut hasher = FingerprintHasher::default();
    value.hash(&mut hasher);
    hasher.into_hash()
}

/// An object without a fingerprint equals only itself.
fn hash_of_borrowed(WireRef { id, fingerprint, .. }: WireRef) -> NonZeroU64 {
    let hash = u64::from(fingerprint.function) << 32 | u64::from(fingerprint.arguments);
    NonZeroU64::new(hash).unwrap_or_else(|| hash_of(id))
}

fn hash_of_object(object: &Arc<dyn Object>, depth: u32) -> Option<NonZeroU64> {
    if let Some(borrowed) = object.borrowed() {
        return Some(hash_of_borrowed(borrowed.wire()));
    }
    let Some(kept) = object.kept_hash() else {
        return FingerprintHasher::of_result(object.clone().producer()?.head(), object.id().index);
    };
    if kept.load(Ordering::Relaxed) == 0 && depth < DEPTH_MAX {
        let mut hasher = FingerprintHasher { state: 0, depth: depth + 1 };
        hasher.add_value(&in_key_order(true, || object.encoded())?.ok()?)?;
        kept.store(hasher.into_hash().get(), Ordering::Relaxed);
    }
    NonZeroU64::new(kept.load(Ordering::Relaxed))
}

/// The hash of the bytes of a large value.
pub(in crate::core_worker) fn of_content(value: &Encoded) -> u64 {
    let mut hasher = FingerprintHasher::default();
    for part in value.buffers.iter().map(|buffer| &buffer[..]).chain([&value.meta[..]]) {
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
    // Other results of the task, such as a duration, do not tell which reference is which.
    for value in values.iter().filter(|value| refs_of(&[**value]).next().is_some()) {
        match value {
            WireForm::Inline(parts) => (&parts.meta, &parts.buffers).hash(&mut hasher),
            WireForm::Remote(remote) => remote.size_bytes().hash(&mut hasher),
        }
    }
    let fingerprint = |inner: &AnyRef| {
        Some(inner.downcast_ref::<BorrowedRef>()?.wire().fingerprint).filter(|fingerprint| fingerprint.is_complete())
    };
    ValueOutline { hash: hasher.finish(), refs: refs_of(values).map(fingerprint).collect() }
}
