//! Reads and writes records and messages, in the compact MessagePack form of `rmp_serde`.
//!
//! The reader of `rmp_serde` accepts any marker for any type, and compiles its whole match for every type and field. Its writer
//! compiles each type several times. Here the type decides which markers are valid, and a field of each type has one function to
//! read it and one to write it. These are never inlined, so the crates above share them.
//!
//! Invariants of the reader:
//! - It reads every record that `rmp_serde` wrote without field names.
//! - No input causes a panic, a recursion deeper than [`DEPTH_MAX`], or an allocation larger than the input.

mod writer;

use std::{fmt, marker::PhantomData};

use rmp::{decode, Marker};
use rmp_serde::decode::Error;
use serde::{
    de::{self, DeserializeSeed, Visitor},
    Deserialize,
};

pub use self::writer::{to_vec, write};

/// An error of one word, so that the code for each field stays small.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Boxed<E>(Box<E>);

type Failure = Boxed<Error>;

impl<E: Into<Error>> From<E> for Failure {
    #[cold]
    #[inline(never)]
    fn from(error: E) -> Self {
        Self(Box::new(error.into()))
    }
}

impl de::Error for Failure {
    #[cold]
    #[inline(never)]
    fn custom<T: fmt::Display>(message: T) -> Self {
        Error::custom(message).into()
    }
}

impl<E: serde::ser::Error> serde::ser::Error for Boxed<E> {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(Box::new(E::custom(message)))
    }
}

/// The maximum depth of nested arrays, maps and enums.
const DEPTH_MAX: u16 = 256;

/// Reads one value, which must fill `bytes` and may borrow from them.
///
/// # Errors
/// If the bytes are not the compact MessagePack form of a `T`, or if bytes follow it.
pub fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    take(bytes).and_then(whole)
}

fn whole<T>((value, rest): (T, &[u8])) -> Result<T, Error> {
    if rest.is_empty() {
        Ok(value)
    } else {
        Err(Error::Syntax(format!("{} bytes follow the end of the value", rest.len())))
    }
}

/// Reads one value from the start of `bytes`, and returns it with the remaining bytes.
///
/// # Errors
/// If the bytes do not start with the compact MessagePack form of a `T`.
pub fn take<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<(T, &'de [u8]), Error> {
    read(Reader { bytes, depth: DEPTH_MAX })
}

fn read<'de, T: Deserialize<'de>>(mut reader: Reader<'de>) -> Result<(T, &'de [u8]), Error> {
    let value = reader.value(PhantomData).map_err(|error| *error.0)?;
    Ok((value, reader.bytes))
}

struct Reader<'de> {
    bytes: &'de [u8],
    depth: u16,
}

/// An integer with the width and sign of its marker.
enum Integer {
    Unsigned(u64),
    Signed(i64),
}

impl<'de> Reader<'de> {
    #[inline(never)]
    fn value<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Failure> {
        seed.deserialize(self)
    }

    fn peek(&self) -> Result<Marker, Failure> {
        self.bytes
            .first()
            .map(|byte| Marker::from_u8(*byte))
            .ok_or_else(|| Error::InvalidMarkerRead(end_of_input()).into())
    }

    fn take_bytes(&mut self, length: u32) -> Result<&'de [u8], Failure> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let (taken, rest) =
            self.bytes.split_at_checked(length).ok_or_else(|| Error::InvalidDataRead(end_of_input()))?;
        self.bytes = rest;
        Ok(taken)
    }

    fn text(&mut self) -> Result<&'de str, Failure> {
        let length = decode::read_str_len(&mut self.bytes)?;
        Ok(std::str::from_utf8(self.take_bytes(length)?)?)
    }

    fn binary(&mut self) -> Result<&'de [u8], Failure> {
        let length = decode::read_bin_len(&mut self.bytes)?;
        self.take_bytes(length)
    }

    /// Reads an integer of 128 bits. MessagePack has no marker for it: it is written as big-endian bytes.
    fn wide(&mut self) -> Result<[u8; 16], Failure> {
        self.binary()?.try_into().map_err(|_| Error::LengthMismatch(16).into())
    }

    fn integer(&mut self) -> Result<Integer, Failure> {
        Ok(match self.peek()? {
            Marker::FixNeg(_) | Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 => {
                Integer::Signed(decode::read_int(&mut self.bytes)?)
            }
            _ => Integer::Unsigned(decode::read_int(&mut self.bytes)?),
        })
    }

    fn float(&mut self) -> Result<f64, Failure> {
        Ok(match self.peek()? {
            Marker::F32 => decode::read_f32(&mut self.bytes)?.into(),
            _ => decode::read_f64(&mut self.bytes)?,
        })
    }

    fn enter(&mut self) -> Result<(), Failure> {
        self.depth = self.depth.checked_sub(1).ok_or(Error::DepthLimitExceeded)?;
        Ok(())
    }

    fn enter_array(&mut self) -> Result<u32, Failure> {
        let length = decode::read_array_len(&mut self.bytes)?;
        self.enter().map(|()| length)
    }

    /// Returns whether the variant has content.
    fn enter_variant(&mut self) -> Result<bool, Failure> {
        let has_content = matches!(self.peek()?, Marker::FixMap(_) | Marker::Map16 | Marker::Map32);
        if has_content {
            let length = decode::read_map_len(&mut self.bytes)?;
            if length != 1 {
                return Err(Error::LengthMismatch(length).into());
            }
        }
        self.enter()?;
        Ok(has_content)
    }

    /// Skips one value of any kind, without recursion.
    fn skip(&mut self) -> Result<(), Failure> {
        let mut left = 1_u64;
        while left > 0 {
            left -= 1;
            match self.peek()? {
                Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => drop(self.text()?),
                Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => drop(self.binary()?),
                Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                    left += u64::from(decode::read_array_len(&mut self.bytes)?);
                }
                Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                    left += 2 * u64::from(decode::read_map_len(&mut self.bytes)?);
                }
                Marker::Null => decode::read_nil(&mut self.bytes)?,
                Marker::True | Marker::False => drop(decode::read_bool(&mut self.bytes)?),
                Marker::F32 | Marker::F64 => drop(self.float()?),
                _ => {
                    self.integer()?;
                }
            }
        }
        Ok(())
    }

    fn elements<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, Failure> {
        let length = self.enter_array()?;
        let mut items = Items { reader: self, left: length };
        let value = visitor.visit_seq(&mut items)?;
        let left = items.left;
        self.leave(length, left)?;
        Ok(value)
    }

    fn leave(&mut self, length: u32, left: u32) -> Result<(), Failure> {
        self.depth += 1;
        if left == 0 {
            Ok(())
        } else {
            Err(Error::LengthMismatch(length - left).into())
        }
    }
}

fn end_of_input() -> std::io::Error {
    std::io::ErrorKind::UnexpectedEof.into()
}

/// Generates the methods for types that one function reads.
macro_rules! read_as {
    ($($method:ident: $visit:ident($read:ident);)+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
            visitor.$visit(self.$read()?)
        })+
    };
}

macro_rules! read_integers {
    ($($method:ident)+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
            match self.integer()? {
                Integer::Unsigned(value) => visitor.visit_u64(value),
                Integer::Signed(value) => visitor.visit_i64(value),
            }
        })+
    };
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = Failure;

    fn is_human_readable(&self) -> bool {
        false
    }

    /// Only untagged enums and similar types call this method. Records and messages contain none.
    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Failure> {
        Err(Error::Syntax("records and messages have no values of unknown type".to_owned()).into())
    }

    read_integers! {
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
    }

    read_as! {
        deserialize_f32: visit_f64(float);
        deserialize_f64: visit_f64(float);
        deserialize_str: visit_borrowed_str(text);
        deserialize_string: visit_borrowed_str(text);
        deserialize_char: visit_borrowed_str(text);
        deserialize_identifier: visit_borrowed_str(text);
        deserialize_bytes: visit_borrowed_bytes(binary);
        deserialize_byte_buf: visit_borrowed_bytes(binary);
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        visitor.visit_bool(decode::read_bool(&mut self.bytes)?)
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        visitor.visit_u128(u128::from_be_bytes(self.wide()?))
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        visitor.visit_i128(i128::from_be_bytes(self.wide()?))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        if self.peek()? == Marker::Null {
            self.bytes = &self.bytes[1..];
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        decode::read_nil(&mut self.bytes)?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Failure> {
        match decode::read_array_len(&mut self.bytes)? {
            0 => visitor.visit_unit(),
            length => Err(Error::LengthMismatch(length).into()),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Failure> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.elements(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.elements(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.elements(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Failure> {
        self.elements(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let length = decode::read_map_len(&mut self.bytes)?;
        self.enter()?;
        let mut items = Items { reader: self, left: length };
        let value = visitor.visit_map(&mut items)?;
        let left = items.left;
        self.leave(length, left)?;
        Ok(value)
    }

    /// A variant without content is encoded as its name, any other as a map with one entry from its name to the content.
    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Failure> {
        let has_content = self.enter_variant()?;
        let value = visitor.visit_enum(Variant { reader: self, has_content })?;
        self.depth += 1;
        Ok(value)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.skip()?;
        visitor.visit_unit()
    }
}

/// The remaining items of an array or a map.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: u32,
}

impl Items<'_, '_> {
    /// Each item takes at least one byte, so a false length cannot reserve more than the length of the input.
    fn hint(&self) -> usize {
        usize::try_from(self.left).unwrap_or(usize::MAX).min(self.reader.bytes.len())
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Failure;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Failure> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        self.reader.value(seed).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.hint())
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Failure;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Failure> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Failure> {
        self.reader.value(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.hint())
    }
}

struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_content: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn content(self) -> Result<&'a mut Reader<'de>, Failure> {
        if self.has_content {
            Ok(self.reader)
        } else {
            Err(Error::Syntax("a variant lacks its content".to_owned()).into())
        }
    }
}

impl<'a, 'de> de::EnumAccess<'de> for Variant<'a, 'de> {
    type Error = Failure;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Failure> {
        Ok((self.reader.value(seed)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Failure;

    fn unit_variant(self) -> Result<(), Failure> {
        if self.has_content {
            decode::read_nil(&mut self.reader.bytes)?;
        }
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Failure> {
        self.content()?.value(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Failure> {
        self.content()?.elements(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value, Failure> {
        self.content()?.elements(visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde::Serialize;

    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Unit;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Tree {
        Leaf,
        Number(i64),
        Pair(u8, f64),
        Node { children: Vec<Tree>, label: Option<String> },
        Rest(BTreeMap<u32, (bool, char, Unit)>, u128, i128, (), f32, bytes::Bytes),
    }

    fn tree() -> impl Strategy<Value = Tree> {
        let leaf = prop_oneof![
            Just(Tree::Leaf),
            any::<i64>().prop_map(Tree::Number),
            (any::<u8>(), -1e300..1e300).prop_map(|(a, b)| Tree::Pair(a, b)),
            (any::<BTreeMap<u32, (bool, char)>>(), any::<u128>(), any::<i128>(), -1e30_f32..1e30, any::<Vec<u8>>())
                .prop_map(|(map, a, b, c, bytes)| {
                    let map = map.into_iter().map(|(key, (x, y))| (key, (x, y, Unit))).collect();
                    Tree::Rest(map, a, b, (), c, bytes.into())
                }),
        ];
        leaf.prop_recursive(4, 64, 8, |inner| {
            (proptest::collection::vec(inner, 0..8), any::<Option<String>>())
                .prop_map(|(children, label)| Tree::Node { children, label })
        })
    }

    proptest! {
        #[test]
        fn reads_what_rmp_serde_writes(tree in tree()) {
            let bytes = rmp_serde::to_vec(&tree).unwrap();
            prop_assert_eq!(&to_vec(&tree).unwrap(), &bytes);
            prop_assert_eq!(&from_slice::<Tree>(&bytes).unwrap(), &tree);
            prop_assert!(from_slice::<de::IgnoredAny>(&bytes).is_ok());
            prop_assert!(from_slice::<Tree>(&bytes[..bytes.len() - 1]).is_err());
        }

        #[test]
        fn no_input_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = from_slice::<Tree>(&bytes);
            let _ = from_slice::<de::IgnoredAny>(&bytes);
        }
    }

    #[test]
    fn deep_nesting_is_an_error() {
        #[derive(Debug, Deserialize)]
        struct Deep(#[expect(dead_code, reason = "its depth is all that counts")] Vec<Deep>);
        let bytes = vec![0x91; 1 << 20];
        assert!(matches!(from_slice::<Deep>(&bytes), Err(Error::DepthLimitExceeded)));
    }

    #[test]
    fn rare_shapes_have_the_bytes_of_rmp_serde() {
        struct Uncounted(u32);
        impl Serialize for Uncounted {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq((0..self.0).filter(|number| number % 2 == 0))
            }
        }
        #[derive(Serialize)]
        struct Unit;
        #[derive(Serialize)]
        struct Flat {
            first: Uncounted,
            #[serde(flatten)]
            rest: BTreeMap<&'static str, Unit>,
        }
        let flat = Flat { first: Uncounted(99), rest: [("a", Unit)].into() };
        let value =
            (flat, Uncounted(0), 'é', i128::MIN, u128::MAX, -40_i16, 0.5_f32, (), std::net::Ipv4Addr::LOCALHOST);
        assert_eq!(to_vec(&value).unwrap(), rmp_serde::to_vec(&value).unwrap());
    }
}
