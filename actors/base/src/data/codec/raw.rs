//! Values that consist of one buffer: a `String`, or a vector of numbers or `bool`s.
//!
//! Serde would encode such a vector element by element, and a task that returns a `Vec<f64>` would spend most of its time there.
//! These types are recognised, and encoded as `[0xC1, kind, placement]`. MessagePack never uses the byte 0xC1.

use std::any::{Any, TypeId};

use bytes::Bytes;
use serde::de::{self, value::SeqDeserializer};

use super::{CodecError, Encoded, Parts};
use crate::data::payload::INLINE_BYTES_MAX;

/// The first byte of a value in the raw form. MessagePack reserves this byte.
pub(super) const RAW_MARKER: u8 = 0xC1;
const INLINE: u8 = 0;
const OUT_OF_BAND: u8 = 1;
/// The size of the marker, the kind and the placement.
pub(super) const HEADER_BYTES: usize = 3;

/// A value as one buffer.
pub(super) struct Raw<'a> {
    kind: u8,
    pub(super) bytes: &'a [u8],
}

/// A consumed value as one buffer, without a copy.
pub(super) struct OwnedRaw {
    kind: u8,
    bytes: Bytes,
}

/// Calls the macro `$apply` with each element type of a vector and its code. The codes must never change.
macro_rules! vectors {
    ($apply:ident) => {
        $apply! {
            f32 => 0, f64 => 1, i8 => 2, i16 => 3, i32 => 4, i64 => 5, u8 => 6, u16 => 7, u32 => 8, u64 => 9,
            usize => 18, isize => 19,
        }
    };
}
const BOOL: u8 = 16;
const TEXT: u8 = 17;
/// In an error, the kind of a value that has no raw form. It is never encoded.
pub(super) const STRUCTURED: u8 = u8::MAX - 1;
/// The `expected` kind of an error, if the header ends before its kind.
const MISSING_KIND: u8 = u8::MAX;

/// Names a kind for an error message.
pub(super) fn describe(kind: u8) -> String {
    macro_rules! describe_vector {
        ($($number:ty => $kind:literal),* $(,)?) => {$(
            if kind == $kind {
                return format!("a `Vec<{}>`", stringify!($number));
            }
        )*};
    }
    vectors!(describe_vector);
    match kind {
        BOOL => "a `Vec<bool>`".to_owned(),
        TEXT => "a `String`".to_owned(),
        STRUCTURED => "a structured value".to_owned(),
        _ => format!("a value of the unknown kind {kind}"),
    }
}

/// Makes a vector the owner of a `Bytes`.
pub(crate) struct AsBytes<V>(pub(in crate::data) V);

impl<T: bytemuck::NoUninit> AsRef<[u8]> for AsBytes<Vec<T>> {
    fn as_ref(&self) -> &[u8] {
        bytemuck::cast_slice(&self.0)
    }
}

/// Whether the type is `String`, or a vector of numbers or `bool`s.
#[inline]
pub(super) fn has_form(id: TypeId) -> bool {
    macro_rules! is_vector {
        ($($number:ty => $kind:literal),* $(,)?) => { $(id == TypeId::of::<Vec<$number>>())||* };
    }
    id == TypeId::of::<String>() || id == TypeId::of::<Vec<bool>>() || vectors!(is_vector)
}

/// The value as one buffer, if it is a `String`, or a vector of numbers or `bool`s.
pub(super) fn view(value: &dyn Any) -> Option<Raw<'_>> {
    if !has_form(value.type_id()) {
        return None;
    }
    if let Some(text) = value.downcast_ref::<String>() {
        return Some(Raw { kind: TEXT, bytes: text.as_bytes() });
    }
    if let Some(truths) = value.downcast_ref::<Vec<bool>>() {
        return Some(Raw { kind: BOOL, bytes: bytemuck::cast_slice(truths) });
    }
    macro_rules! view_as {
        ($($number:ty => $kind:literal),* $(,)?) => {$(
            if let Some(numbers) = value.downcast_ref::<Vec<$number>>() {
                return Some(Raw { kind: $kind, bytes: bytemuck::cast_slice(numbers) });
            }
        )*};
    }
    vectors!(view_as);
    None
}

/// Whether the type is a single number, `bool` or `()`. Such values have no buffers and no references.
#[inline]
pub(super) fn is_scalar(id: TypeId) -> bool {
    macro_rules! is_any_of {
        ($($scalar:ty),*) => { $(id == TypeId::of::<$scalar>())||* };
    }
    is_any_of!((), bool, i8, i16, i32, i64, isize, u8, u16, u32, u64, usize, f32, f64)
}

/// Takes the buffer out of the value, if it is a `String`, or a vector of numbers or `bool`s.
pub(super) fn take(any: &mut dyn Any) -> Option<OwnedRaw> {
    if let Some(text) = any.downcast_mut::<String>() {
        let text = std::mem::take(text);
        return Some(OwnedRaw { kind: TEXT, bytes: text.into() });
    }
    if let Some(truths) = any.downcast_mut::<Vec<bool>>() {
        let truths = std::mem::take(truths);
        return Some(OwnedRaw { kind: BOOL, bytes: Bytes::from_owner(AsBytes(truths)) });
    }
    macro_rules! take_as {
        ($($number:ty => $kind:literal),* $(,)?) => {$(
            if let Some(numbers) = any.downcast_mut::<Vec<$number>>() {
                let numbers = std::mem::take(numbers);
                return Some(OwnedRaw { kind: $kind, bytes: Bytes::from_owner(AsBytes(numbers)) });
            }
        )*};
    }
    vectors!(take_as);
    None
}

impl Raw<'_> {
    pub(super) fn size_bytes(&self) -> usize {
        HEADER_BYTES + self.bytes.len()
    }

    /// Encodes the value by copying its borrowed bytes.
    pub(super) fn encode(self) -> Encoded {
        if self.bytes.len() > INLINE_BYTES_MAX {
            let bytes = Bytes::copy_from_slice(self.bytes);
            return OwnedRaw { kind: self.kind, bytes }.encode();
        }
        encode_inline(self.kind, self.bytes)
    }
}

impl OwnedRaw {
    pub(super) fn encode(self) -> Encoded {
        if self.bytes.len() <= INLINE_BYTES_MAX {
            return encode_inline(self.kind, &self.bytes);
        }
        let meta = vec![RAW_MARKER, self.kind, OUT_OF_BAND];
        Encoded { meta, buffers: vec![self.bytes], refs: Vec::new() }
    }
}

fn encode_inline(kind: u8, bytes: &[u8]) -> Encoded {
    let mut meta = Vec::with_capacity(HEADER_BYTES + bytes.len());
    meta.extend_from_slice(&[RAW_MARKER, kind, INLINE]);
    meta.extend_from_slice(bytes);
    Encoded { meta, buffers: Vec::new(), refs: Vec::new() }
}

/// Decodes the result of [`view`] or [`take`] into `any`, which is an `Option` of a `String` or of a vector.
pub(super) fn decode(parts: &Parts, any: &mut dyn Any) -> Result<(), CodecError> {
    if let Some(slot) = any.downcast_mut::<Option<String>>() {
        let bytes = contents(parts, TEXT)?;
        let text = std::str::from_utf8(bytes).map_err(CodecError::Text)?;
        *slot = Some(text.to_owned());
        Ok(())
    } else if let Some(slot) = any.downcast_mut::<Option<Vec<bool>>>() {
        let bytes = contents(parts, BOOL)?;
        let truths = bytemuck::checked::try_cast_slice(bytes).map_err(|_| CodecError::NotATruthValue)?;
        *slot = Some(truths.to_vec());
        Ok(())
    } else {
        decode_numbers(parts, any).expect("invariant: the type has this form")
    }
}

fn decode_numbers(parts: &Parts, any: &mut dyn Any) -> Option<Result<(), CodecError>> {
    macro_rules! decode_as {
        ($($number:ty => $kind:literal),* $(,)?) => {$(
            if let Some(slot) = any.downcast_mut::<Option<Vec<$number>>>() {
                return Some(decode_vector(parts, $kind, slot));
            }
        )*};
    }
    vectors!(decode_as);
    None
}

fn decode_vector<T: bytemuck::Pod>(parts: &Parts, kind: u8, slot: &mut Option<Vec<T>>) -> Result<(), CodecError> {
    let bytes = contents(parts, kind)?;
    let numbers = to_numbers(bytes).ok_or(CodecError::PartialElement { len_bytes: bytes.len() })?;
    *slot = Some(numbers);
    Ok(())
}

/// Copies bytes into a vector of numbers. `None` if the length is not a multiple of the size of `T`.
pub(crate) fn to_numbers<T: bytemuck::Pod>(bytes: &[u8]) -> Option<Vec<T>> {
    if let Ok(numbers) = bytemuck::try_cast_slice(bytes) {
        return Some(numbers.to_vec());
    }
    if !bytes.len().is_multiple_of(size_of::<T>()) {
        return None;
    }
    // The bytes are not aligned for `T`, which happens with inline bytes, for example.
    let mut numbers = vec![T::zeroed(); bytes.len() / size_of::<T>()];
    bytemuck::cast_slice_mut::<T, u8>(&mut numbers).copy_from_slice(bytes);
    Some(numbers)
}

/// Whether the encoded value has the raw form of this module.
pub(super) fn is_raw(parts: &Parts) -> bool {
    parts.meta.first() == Some(&RAW_MARKER)
}

/// Passes the text, or the elements of the vector, to `visitor`.
pub(super) fn visit<'de, V: de::Visitor<'de>, E: de::Error>(parts: &Parts, visitor: V) -> Result<V::Value, E> {
    let kind = parts.meta.get(1).copied().unwrap_or(MISSING_KIND);
    let bytes = contents(parts, kind).map_err(E::custom)?;
    if kind == TEXT {
        let text = std::str::from_utf8(bytes).map_err(E::custom)?;
        return visitor.visit_str(text);
    }
    if kind == BOOL {
        return visitor.visit_seq(SeqDeserializer::new(bytes.iter().map(|byte| *byte != 0)));
    }
    macro_rules! visit_as {
        ($($number:ty => $kind:literal),* $(,)?) => {$(
            if kind == $kind {
                let partial = CodecError::PartialElement { len_bytes: bytes.len() };
                let numbers = to_numbers::<$number>(bytes).ok_or_else(|| E::custom(partial))?;
                return visitor.visit_seq(SeqDeserializer::new(numbers.into_iter()));
            }
        )*};
    }
    vectors!(visit_as);
    Err(E::custom(CodecError::Kind { expected: STRUCTURED, found: Some(kind) }))
}

fn contents(parts: &Parts, expected: u8) -> Result<&[u8], CodecError> {
    let [RAW_MARKER, kind, placement, inline @ ..] = &*parts.meta else {
        return Err(CodecError::Kind { expected, found: None });
    };
    if *kind != expected {
        return Err(CodecError::Kind { expected, found: Some(*kind) });
    }
    match *placement {
        INLINE => Ok(inline),
        OUT_OF_BAND if !inline.is_empty() => Err(CodecError::TrailingBytes),
        OUT_OF_BAND => Ok(parts.buffers.first().ok_or(CodecError::NoBuffer)?),
        _ => Err(CodecError::NoBuffer),
    }
}
