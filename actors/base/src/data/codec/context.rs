//! Thread-local contexts of the codec.
//!
//! Serde cannot pass state to an implementation, so out-of-band buffers and object references are collected here while a value is
//! encoded, and found here while it is decoded. A nested encode or decode has its own context. The outer one is restored
//! afterwards, also after a panic.

use std::{cell::RefCell, mem::ManuallyDrop, sync::Arc};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{AnyRef, Parts};

/// The buffers and references of an encode.
#[derive(Default)]
pub(super) struct Collected {
    pub(super) buffers: Vec<Bytes>,
    pub(super) refs: Vec<AnyRef>,
}

/// The buffers and references of all encodes on this thread, the outermost first. The innermost encode starts at the `_base` offsets.
struct Collecting {
    active: bool,
    buffers_base: usize,
    refs_base: usize,
    buffers: Vec<Bytes>,
    refs: Vec<AnyRef>,
}

/// The buffers and references of a decode.
struct Referable {
    buffers: SmallVec<Bytes, 2>,
    refs: Arc<[AnyRef]>,
}

// These variables have no destructors, so that a thread can encode and decode while its other thread-local variables are destroyed.
// Both are empty between uses.
thread_local! {
    static ENCODING: RefCell<ManuallyDrop<Collecting>> = const {
        RefCell::new(ManuallyDrop::new(Collecting {
            active: false,
            buffers_base: 0,
            refs_base: 0,
            buffers: Vec::new(),
            refs: Vec::new(),
        }))
    };
    static DECODING: RefCell<ManuallyDrop<Option<Referable>>> = const { RefCell::new(ManuallyDrop::new(None)) };
}

/// An active encode. Dropping it restores the outer context.
pub(super) struct Encoding {
    outer_active: bool,
    outer_buffers_base: usize,
    outer_refs_base: usize,
}

impl Encoding {
    pub(super) fn begin() -> Self {
        ENCODING.with_borrow_mut(|context| {
            let outer = Self {
                outer_active: context.active,
                outer_buffers_base: context.buffers_base,
                outer_refs_base: context.refs_base,
            };
            context.active = true;
            context.buffers_base = context.buffers.len();
            context.refs_base = context.refs.len();
            outer
        })
    }

    /// The size of the buffers that were added since the start of this encode.
    pub(super) fn buffer_bytes(&self) -> usize {
        ENCODING.with_borrow(|context| context.buffers[context.buffers_base..].iter().map(Bytes::len).sum())
    }

    /// Ends the encode and returns its buffers and references.
    pub(super) fn finish(self) -> Collected {
        take_collected()
    }
}

impl Drop for Encoding {
    fn drop(&mut self) {
        // This value is dropped last, when nothing is borrowed, because dropping a reference may run user code.
        let _dropped_unless_finished = take_collected();
        ENCODING.with_borrow_mut(|context| {
            context.active = self.outer_active;
            context.buffers_base = self.outer_buffers_base;
            context.refs_base = self.outer_refs_base;
        });
    }
}

/// Removes the buffers and references of the innermost encode from the context.
fn take_collected() -> Collected {
    ENCODING.with_borrow_mut(|context| {
        let buffers_base = context.buffers_base;
        let refs_base = context.refs_base;
        Collected {
            buffers: split_off(&mut context.buffers, buffers_base),
            refs: split_off(&mut context.refs, refs_base),
        }
    })
}

fn split_off<T>(list: &mut Vec<T>, base: usize) -> Vec<T> {
    if list.len() == base {
        Vec::new()
    } else if base == 0 {
        std::mem::take(list)
    } else {
        list.split_off(base)
    }
}

/// An active decode. Dropping it restores the outer context.
pub(super) struct Decoding {
    outer: Option<Referable>,
}

impl Decoding {
    pub(super) fn begin(parts: &Parts) -> Self {
        let inner = Referable { buffers: parts.buffers.iter().cloned().collect(), refs: Arc::clone(&parts.refs) };
        let outer = replace_decoding(Some(inner));
        Self { outer }
    }
}

impl Drop for Decoding {
    fn drop(&mut self) {
        let inner = replace_decoding(self.outer.take());
        drop(inner);
    }
}

fn replace_decoding(context: Option<Referable>) -> Option<Referable> {
    DECODING.with_borrow_mut(|current| std::mem::replace(&mut **current, context))
}

/// Hides all contexts of this thread. Dropping it restores them.
pub(super) struct Outside {
    was_encoding: bool,
    hidden_decoding: Option<Referable>,
}

impl Outside {
    pub(super) fn begin() -> Self {
        let was_encoding = ENCODING.with_borrow_mut(|context| std::mem::replace(&mut context.active, false));
        let hidden_decoding = replace_decoding(None);
        Self { was_encoding, hidden_decoding }
    }
}

impl Drop for Outside {
    fn drop(&mut self) {
        ENCODING.with_borrow_mut(|context| context.active = self.was_encoding);
        replace_decoding(self.hidden_decoding.take());
    }
}

/// Whether a serializer with errors of type `E` belongs to the active encode. `false` for the serializer of another format, for
/// example if a `Serialize` implementation writes a field as a JSON text.
pub(crate) fn is_encoding_with<E>() -> bool {
    is_encoding() && std::any::type_name::<E>() == std::any::type_name::<rmp_serde::encode::Error>()
}

pub(crate) fn is_encoding() -> bool {
    ENCODING.with_borrow(|context| context.active)
}

pub(crate) fn is_decoding() -> bool {
    DECODING.with_borrow(|context| context.is_some())
}

/// Adds an out-of-band buffer and returns its index. `None` outside of an encode.
pub(crate) fn push_buffer(create_buffer: impl FnOnce() -> Bytes) -> Option<u32> {
    if !is_encoding() {
        return None;
    }
    // Creating the buffer may run user code, so it happens before the context is borrowed.
    let buffer = create_buffer();
    ENCODING.with_borrow_mut(|context| {
        let base = context.buffers_base;
        push(&mut context.buffers, base, buffer)
    })
}

/// The out-of-band buffer at `index`. `None` outside of a decode, or if it is missing.
pub(crate) fn buffer(index: u32) -> Option<Bytes> {
    DECODING.with_borrow(|context| {
        let referable = context.as_ref()?;
        referable.buffers.get(index as usize).cloned()
    })
}

pub(super) fn push_ref(object: AnyRef) -> Option<u32> {
    if !is_encoding() {
        return None;
    }
    ENCODING.with_borrow_mut(|context| {
        let base = context.refs_base;
        push(&mut context.refs, base, object)
    })
}

pub(super) fn find_ref(index: u32) -> Option<AnyRef> {
    DECODING.with_borrow(|context| {
        let referable = context.as_ref()?;
        referable.refs.get(index as usize).cloned()
    })
}

/// Appends `item`, and returns its index counted from `base`.
fn push<T>(list: &mut Vec<T>, base: usize, item: T) -> Option<u32> {
    let index = u32::try_from(list.len() - base).ok()?;
    list.push(item);
    Some(index)
}
