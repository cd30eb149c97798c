//! Reads what the [writer](super::writer) or `rmp_serde` has written.
//!
//! A *mark* is the encoded form of a `nil` within one or more `Some`s, such as `Some(None)`.
//!
//! Invariant: the reader accepts the same conversions as `rmp_serde`, such as bytes for a sequence. A stored value needs these
//! conversions if its type has changed.

use std::{any::type_name, collections::BTreeSet, io::ErrorKind::UnexpectedEof};

use rmp::{decode, Marker};
use rmp_serde::decode::Error;
use serde::{
    de::{self, value::SeqDeserializer, DeserializeSeed, IntoDeserializer, Visitor},
    forward_to_deserialize_any, Deserialize,
};

use super::writer::{Container, MARK, NIL};

/// The depth at which arrays and maps are refused.
pub(super) const DEPTH_MAX: u16 = 1_024;

/// Whether at least `depth` bytes look like the start of an array or a map. If not, the value cannot be nested `depth` levels deep.
#[inline]
pub(super) fn may_reach_depth(bytes: &[u8], depth: u16) -> bool {
    let mut openings = bytes.iter().filter(|byte| matches!(byte, 0x80..=0x9f | 0xdc..=0xdf));
    openings.nth(usize::from(depth) - 1).is_some()
}

/// Takes a value from the start of the bytes and returns it as text. `None` if the value is to be read in the ordinary way.
type TakeAsText = fn(&mut &[u8]) -> Option<String>;

/// Records how a type has read its values. A place is the number of bytes from the start of a value to the end of the input.
#[derive(Default)]
pub(super) struct Places {
    pub(super) ignored: BTreeSet<usize>,
    /// The places of values within a `Some`.
    pub(super) optional: BTreeSet<usize>,
    /// The places of maps and enums. Unlike the fields of a struct, their keys can change between writes.
    pub(super) keyed: BTreeSet<usize>,
}

pub(super) struct Reader<'de> {
    /// The bytes that are not read yet.
    pub(super) bytes: &'de [u8],
    pub(super) depth_left: u16,
    /// Tried on each value that is requested without a type.
    pub(super) take_as_text: Option<TakeAsText>,
    /// Whether a mark was read, or a value was requested without a type. Tagged, untagged and flattened types make such requests.
    pub(super) has_untyped: bool,
    /// Whether the type has ignored a value.
    pub(super) has_ignored: bool,
    /// If this is `Some`, the reader records places in it.
    pub(super) places: Option<Box<Places>>,
    is_human_readable: bool,
    /// The type names of the visitors that add a `Some` themselves. They get one `Some` less than a mark encodes; see [`Reader::run`].
    adding_some: Vec<&'static str>,
    /// The type name of the last visitor that may have failed because of a mark.
    suspect: Option<&'static str>,
}

impl<'de> Reader<'de> {
    #[inline]
    pub(super) fn new(bytes: &'de [u8], is_human_readable: bool) -> Self {
        Self {
            bytes,
            depth_left: DEPTH_MAX,
            take_as_text: None,
            has_untyped: false,
            has_ignored: false,
            places: None,
            is_human_readable,
            adding_some: Vec::new(),
            suspect: None,
        }
    }

    #[inline]
    pub(super) fn read<T: Deserialize<'de>>(&mut self) -> Result<T, Error> {
        self.run(|reader| T::deserialize(reader))
    }

    /// Runs `read`, and retries if a visitor fails at a mark. A common `deserialize_with` for `Option<Option<T>>` reads the inner option
    /// and adds the outer `Some` itself, so it fails at a mark. In the retry, that visitor gets one `Some` less.
    #[inline]
    pub(super) fn run<T>(&mut self, read: impl Fn(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let bytes = self.bytes;
        loop {
            let result = read(self);
            let Some(suspect) = self.suspect.take() else { return result };
            if result.is_ok() || self.adding_some.contains(&suspect) {
                return result;
            }
            self.adding_some.push(suspect);
            self.bytes = bytes;
        }
    }

    #[inline]
    fn record_place(&mut self, set_of: fn(&mut Places) -> &mut BTreeSet<usize>) {
        if let Some(places) = &mut self.places {
            set_of(places).insert(self.bytes.len());
        }
    }

    #[inline]
    fn peek(&self) -> Result<Marker, Error> {
        self.bytes
            .first()
            .map(|byte| Marker::from_u8(*byte))
            .ok_or_else(|| Error::InvalidMarkerRead(UnexpectedEof.into()))
    }

    #[inline]
    fn take(&mut self, len: u32) -> Result<&'de [u8], Error> {
        self.bytes.split_off(..len as usize).ok_or_else(|| Error::InvalidDataRead(UnexpectedEof.into()))
    }

    #[inline]
    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (taken, rest) =
            self.bytes.split_first_chunk().ok_or_else(|| Error::InvalidDataRead(UnexpectedEof.into()))?;
        self.bytes = rest;
        Ok(*taken)
    }

    /// Skips `prefix` if the unread bytes start with it, and returns whether they did.
    #[inline]
    fn take_prefix<const N: usize>(&mut self, prefix: [u8; N]) -> bool {
        let Some(rest) = self.bytes.strip_prefix(&prefix) else { return false };
        self.bytes = rest;
        true
    }

    #[inline]
    fn take_mark(&mut self, visitor: &'static str) -> Result<Option<Somes>, Error> {
        if !self.take_prefix(MARK) {
            return Ok(None);
        }
        self.has_untyped = true;
        let [mut somes] = self.take_array()?;
        if self.adding_some.contains(&visitor) {
            somes = somes.saturating_sub(1);
        }
        Ok(Some(Somes(somes)))
    }

    fn binary(&mut self) -> Result<&'de [u8], Error> {
        let len = decode::read_bin_len(&mut self.bytes)?;
        self.take(len)
    }

    /// Reads an integer of up to 128 bits. The writer stores an `i128` or a `u128` as 16 bytes.
    fn wide_integer(&mut self) -> Result<i128, Error> {
        match self.peek()? {
            Marker::Bin8 => {
                let bytes = self.binary()?;
                let bytes = bytes.try_into().map_err(|_| Error::LengthMismatch(16))?;
                Ok(i128::from_be_bytes(bytes))
            }
            _ => Ok(decode::read_int(&mut self.bytes)?),
        }
    }

    #[inline]
    fn take_scalar(&mut self) -> Result<Scalar, Error> {
        let [marker] = self.take_array()?;
        Ok(match Marker::from_u8(marker) {
            Marker::Null => Scalar::Unit,
            Marker::True => Scalar::Bool(true),
            Marker::False => Scalar::Bool(false),
            Marker::FixPos(value) => Scalar::U8(value),
            Marker::FixNeg(value) => Scalar::I8(value),
            Marker::U8 => Scalar::U8(u8::from_be_bytes(self.take_array()?)),
            Marker::U16 => Scalar::U16(u16::from_be_bytes(self.take_array()?)),
            Marker::U32 => Scalar::U32(u32::from_be_bytes(self.take_array()?)),
            Marker::U64 => Scalar::U64(u64::from_be_bytes(self.take_array()?)),
            Marker::I8 => Scalar::I8(i8::from_be_bytes(self.take_array()?)),
            Marker::I16 => Scalar::I16(i16::from_be_bytes(self.take_array()?)),
            Marker::I32 => Scalar::I32(i32::from_be_bytes(self.take_array()?)),
            Marker::I64 => Scalar::I64(i64::from_be_bytes(self.take_array()?)),
            Marker::F32 => Scalar::F32(f32::from_be_bytes(self.take_array()?)),
            Marker::F64 => Scalar::F64(f64::from_be_bytes(self.take_array()?)),
            other => return Err(Error::TypeMismatch(other)),
        })
    }

    fn scalar<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        match self.take_scalar()? {
            Scalar::Unit => visitor.visit_unit(),
            Scalar::Bool(value) => visitor.visit_bool(value),
            Scalar::U8(value) => visitor.visit_u8(value),
            Scalar::U16(value) => visitor.visit_u16(value),
            Scalar::U32(value) => visitor.visit_u32(value),
            Scalar::U64(value) => visitor.visit_u64(value),
            Scalar::I8(value) => visitor.visit_i8(value),
            Scalar::I16(value) => visitor.visit_i16(value),
            Scalar::I32(value) => visitor.visit_i32(value),
            Scalar::I64(value) => visitor.visit_i64(value),
            Scalar::F32(value) => visitor.visit_f32(value),
            Scalar::F64(value) => visitor.visit_f64(value),
        }
    }

    /// Reads the header of an array or a map, or a whole text, binary or extension. A scalar stays unread.
    #[inline]
    fn header(&mut self) -> Result<ValueHeader<'de>, Error> {
        use Marker as M;
        let header = match self.peek()? {
            M::FixStr(len) => {
                let with_marker = self.take(1 + u32::from(len))?;
                let text = std::str::from_utf8(&with_marker[1..])?;
                ValueHeader::Text(text)
            }
            M::Str8 | M::Str16 | M::Str32 => {
                let len = decode::read_str_len(&mut self.bytes)?;
                let bytes = self.take(len)?;
                let text = std::str::from_utf8(bytes)?;
                ValueHeader::Text(text)
            }
            M::Bin8 | M::Bin16 | M::Bin32 => ValueHeader::Binary(self.binary()?),
            M::FixArray(_) | M::Array16 | M::Array32 => ValueHeader::Array(decode::read_array_len(&mut self.bytes)?),
            M::FixMap(_) | M::Map16 | M::Map32 => ValueHeader::Map(decode::read_map_len(&mut self.bytes)?),
            M::FixExt1 | M::FixExt2 | M::FixExt4 | M::FixExt8 | M::FixExt16 | M::Ext8 | M::Ext16 | M::Ext32 => {
                let meta = decode::read_ext_meta(&mut self.bytes)?;
                let data = self.take(meta.size)?;
                ValueHeader::Extension(meta.typeid, data)
            }
            _ => ValueHeader::Scalar,
        };
        Ok(header)
    }

    fn value<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        match self.header()? {
            ValueHeader::Scalar => self.scalar(visitor),
            ValueHeader::Text(text) => visitor.visit_borrowed_str(text),
            ValueHeader::Binary(bytes) => visitor.visit_borrowed_bytes(bytes),
            ValueHeader::Array(len) => self.nested(Container::Array, len, visitor),
            ValueHeader::Map(len) => self.nested(Container::Map, len, visitor),
            ValueHeader::Extension(kind, data) => visit_extension(kind, data, visitor),
        }
    }

    fn sequence<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Error> {
        match self.peek()? {
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
                let bytes = self.binary()?;
                visitor.visit_seq(SeqDeserializer::new(bytes.iter().copied()))
            }
            _ => self.value(visitor),
        }
    }

    #[inline]
    fn nested<V: Visitor<'de>>(&mut self, container: Container, len: u32, visitor: V) -> Result<V::Value, Error> {
        if self.depth_left <= 1 {
            return Err(Error::DepthLimitExceeded);
        }
        self.depth_left -= 1;
        let mut entries = Entries { reader: self, left: len };
        let result = match container {
            Container::Array => visitor.visit_seq(&mut entries),
            Container::Map => visitor.visit_map(&mut entries),
        };
        let left = entries.left;
        self.depth_left += 1;
        if left > 0 && result.is_ok() {
            return Err(Error::LengthMismatch(len - left));
        }
        result
    }
}

enum Scalar {
    Unit,
    Bool(bool),
    U8(u8),
    U16(u16),
    U32(u32),
    U64(u64),
    I8(i8),
    I16(i16),
    I32(i32),
    I64(i64),
    F32(f32),
    F64(f64),
}

enum ValueHeader<'de> {
    Scalar,
    Text(&'de str),
    Binary(&'de [u8]),
    Array(u32),
    Map(u32),
    Extension(i8, &'de [u8]),
}

/// Implements each listed method of `Deserializer` as a call of `$read`. The types in parentheses are those of unused parameters.
macro_rules! read_by {
    ($read:ident: $($method:ident($($unused:ty),*))+) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value, Error> {
            self.$read(visitor)
        })+
    };
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        self.is_human_readable
    }

    read_by! { scalar:
        deserialize_bool() deserialize_f32() deserialize_f64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
    }
    read_by! { value:
        deserialize_char() deserialize_str() deserialize_string() deserialize_identifier()
        deserialize_bytes() deserialize_byte_buf() deserialize_unit()
    }
    read_by! { sequence:
        deserialize_seq() deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize)
        deserialize_struct(&'static str, &'static [&'static str])
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.has_untyped = true;
        if let Some(somes) = self.take_mark(type_name::<V>())? {
            // Serde buffers such a value and would fail only later, so the visitor becomes the suspect in advance.
            self.suspect = Some(type_name::<V>());
            return somes.deserialize_any(visitor);
        }
        if let Some(take_as_text) = self.take_as_text
            && let Some(text) = take_as_text(&mut self.bytes)
        {
            return visitor.visit_string(text);
        }
        self.value(visitor)
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.record_place(|places| &mut places.keyed);
        self.value(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.record_place(|places| &mut places.ignored);
        self.has_ignored = true;
        self.value(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_prefix([NIL]) {
            return visitor.visit_none();
        }
        self.record_place(|places| &mut places.optional);
        let Some(somes) = self.take_mark(type_name::<V>())? else { return visitor.visit_some(self) };
        let result = somes.deserialize_option(visitor);
        if result.is_err() {
            self.suspect = Some(type_name::<V>());
        }
        result
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.wide_integer()?;
        visitor.visit_i128(number)
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.wide_integer()?;
        visitor.visit_u128(number as u128)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        let is_empty_array = self.take_prefix([Marker::FixArray(0).to_u8()]);
        if is_empty_array {
            visitor.visit_unit()
        } else {
            self.value(visitor)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        if name != rmp_serde::MSGPACK_EXT_STRUCT_NAME {
            return visitor.visit_newtype_struct(self);
        }
        let marker = self.peek()?;
        let ValueHeader::Extension(kind, data) = self.header()? else { return Err(Error::TypeMismatch(marker)) };
        visit_extension(kind, data, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.record_place(|places| &mut places.keyed);
        let has_content = self.take_prefix([Marker::FixMap(1).to_u8()]);
        visitor.visit_enum(Variant { reader: self, has_content })
    }
}

/// The rest of an array or a map.
struct Entries<'r, 'de> {
    reader: &'r mut Reader<'de>,
    left: u32,
}

impl<'de> de::SeqAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        // The claimed length is not trusted: each entry takes at least one byte of the input.
        Some(self.reader.bytes.len().min(self.left as usize))
    }
}

impl<'de> de::MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        de::SeqAccess::size_hint(self)
    }
}

struct Variant<'r, 'de> {
    reader: &'r mut Reader<'de>,
    has_content: bool,
}

impl<'r, 'de> Variant<'r, 'de> {
    #[inline]
    fn content(self) -> Result<&'r mut Reader<'de>, Error> {
        if !self.has_content {
            return Err(de::Error::invalid_type(de::Unexpected::UnitVariant, &"a variant with content"));
        }
        Ok(self.reader)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant = seed.deserialize(&mut *self.reader)?;
        Ok((variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    #[inline]
    fn unit_variant(self) -> Result<(), Error> {
        if self.has_content {
            decode::read_nil(&mut self.reader.bytes)?;
        }
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        let content = self.content()?;
        seed.deserialize(content)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.sequence(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.content()?.sequence(visitor)
    }
}

/// A `nil` wrapped in the given number of `Some`s.
struct Somes(u8);

impl<'de> de::Deserializer<'de> for Somes {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            0 => visitor.visit_unit(),
            somes => visitor.visit_some(Self(somes - 1)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            0 => visitor.visit_none(),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

/// Serde's form of an extension is a newtype around a pair.
fn visit_extension<'de, V: Visitor<'de>>(kind: i8, data: &'de [u8], visitor: V) -> Result<V::Value, Error> {
    let pair = [ExtensionPart::Kind(kind), ExtensionPart::Data(data)];
    visitor.visit_newtype_struct(SeqDeserializer::new(pair.into_iter()))
}

enum ExtensionPart<'de> {
    Kind(i8),
    Data(&'de [u8]),
}

impl<'de> IntoDeserializer<'de, Error> for ExtensionPart<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> de::Deserializer<'de> for ExtensionPart<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Kind(kind) => visitor.visit_i8(kind),
            Self::Data(data) => visitor.visit_borrowed_bytes(data),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
