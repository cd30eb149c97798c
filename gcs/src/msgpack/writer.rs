//! Writes records and messages.
//!
//! Invariant: the output is the same as with `rmp_serde::to_vec`.

use rmp::encode;
use rmp_serde::encode::Error;
use serde::{ser, Serialize};

use super::Boxed;

type Written<T = ()> = Result<T, Boxed<Error>>;

/// # Errors
/// As [`write()`].
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::with_capacity(128);
    write(&mut bytes, value)?;
    Ok(bytes)
}

/// Appends a value to `bytes`.
///
/// # Errors
/// If the value refuses to be serialised, such as a path that is not UTF-8.
pub fn write<T: Serialize + ?Sized>(bytes: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    Writer(bytes).value(value).map_err(|error| *error.0)
}

/// The kind of a MessagePack collection.
#[derive(Clone, Copy)]
enum Shape {
    Array,
    Map,
}

/// A serializer that appends to a `Vec`. Appending cannot fail, so the results of `rmp` are ignored.
struct Writer<'a>(&'a mut Vec<u8>);

impl<'a> Writer<'a> {
    #[inline(never)]
    fn value<T: Serialize + ?Sized>(self, value: &T) -> Written {
        value.serialize(self)
    }

    fn variant(self, name: &str) -> Self {
        let _ = encode::write_map_len(self.0, 1);
        let _ = encode::write_str(self.0, name);
        self
    }

    fn header(self, len: usize, shape: Shape) -> Self {
        let _ = match shape {
            Shape::Map => encode::write_map_len(self.0, len as u32),
            Shape::Array => encode::write_array_len(self.0, len as u32),
        };
        self
    }

    fn collection(self, len: Option<usize>, shape: Shape) -> Collection<'a> {
        match len {
            Some(len) => {
                let Writer(bytes) = self.header(len, shape);
                Collection { bytes, header_at: None, len: 0 }
            }
            None => Collection { header_at: Some(self.0.len()), bytes: self.0, len: 0 },
        }
    }
}

macro_rules! write_by {
    ($($write:ident: $($method:ident($kind:ty))+;)+) => {
        $($(fn $method(self, value: $kind) -> Written {
            let _ = encode::$write(self.0, value.into());
            Ok(())
        })+)+
    };
}

impl<'a> ser::Serializer for Writer<'a> {
    type Ok = ();
    type Error = Boxed<Error>;
    type SerializeSeq = Collection<'a>;
    type SerializeMap = Collection<'a>;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn is_human_readable(&self) -> bool {
        false
    }

    write_by! {
        write_uint: serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64);
        write_sint: serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64);
        write_bool: serialize_bool(bool);
        write_f32: serialize_f32(f32);
        write_f64: serialize_f64(f64);
        write_str: serialize_str(&str);
        write_bin: serialize_bytes(&[u8]);
    }

    fn serialize_u128(self, value: u128) -> Written {
        self.serialize_bytes(&value.to_be_bytes())
    }

    fn serialize_i128(self, value: i128) -> Written {
        self.serialize_bytes(&value.to_be_bytes())
    }

    fn serialize_char(self, value: char) -> Written {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_unit(self) -> Written {
        let _ = encode::write_nil(self.0);
        Ok(())
    }

    fn serialize_none(self) -> Written {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        self.value(value)
    }

    fn serialize_unit_struct(self, _: &str) -> Written {
        self.header(0, Shape::Array);
        Ok(())
    }

    fn serialize_unit_variant(self, _: &str, _: u32, name: &str) -> Written {
        self.serialize_str(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Written {
        self.value(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &str, _: u32, name: &str, value: &T) -> Written {
        self.variant(name).value(value)
    }

    fn serialize_seq(self, len: Option<usize>) -> Written<Collection<'a>> {
        Ok(self.collection(len, Shape::Array))
    }

    fn serialize_map(self, len: Option<usize>) -> Written<Collection<'a>> {
        Ok(self.collection(len, Shape::Map))
    }

    #[inline]
    fn serialize_tuple(self, len: usize) -> Written<Self> {
        Ok(self.header(len, Shape::Array))
    }

    #[inline]
    fn serialize_tuple_struct(self, _: &str, len: usize) -> Written<Self> {
        self.serialize_tuple(len)
    }

    #[inline]
    fn serialize_struct(self, _: &str, len: usize) -> Written<Self> {
        self.serialize_tuple(len)
    }

    #[inline]
    fn serialize_tuple_variant(self, _: &str, _: u32, name: &str, len: usize) -> Written<Self> {
        self.variant(name).serialize_tuple(len)
    }

    #[inline]
    fn serialize_struct_variant(self, _: &str, _: u32, name: &str, len: usize) -> Written<Self> {
        self.variant(name).serialize_tuple(len)
    }
}

macro_rules! fields_in_order {
    ($($kind:ident::$method:ident($($name:ty)?))+) => {
        $(impl ser::$kind for Writer<'_> {
            type Ok = ();
            type Error = Boxed<Error>;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Written {
                Writer(self.0).value(value)
            }

            fn end(self) -> Written {
                Ok(())
            }
        })+
    };
}

fields_in_order! {
    SerializeTuple::serialize_element()
    SerializeTupleStruct::serialize_field()
    SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(&str)
    SerializeStructVariant::serialize_field(&str)
}

/// A sequence or a map that is being written.
struct Collection<'a> {
    bytes: &'a mut Vec<u8>,
    /// Where the header belongs, if the length is known only at the end.
    header_at: Option<usize>,
    /// The number of elements or keys that are written so far.
    len: usize,
}

impl Collection<'_> {
    fn finish(self, shape: Shape) -> Written {
        if let Some(at) = self.header_at {
            let items = self.bytes.split_off(at);
            let Writer(bytes) = Writer(self.bytes).header(self.len, shape);
            bytes.extend_from_slice(&items);
        }
        Ok(())
    }
}

impl ser::SerializeSeq for Collection<'_> {
    type Ok = ();
    type Error = Boxed<Error>;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.len += 1;
        Writer(self.bytes).value(value)
    }

    fn end(self) -> Written {
        self.finish(Shape::Array)
    }
}

impl ser::SerializeMap for Collection<'_> {
    type Ok = ();
    type Error = Boxed<Error>;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        self.len += 1;
        Writer(self.bytes).value(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        Writer(self.bytes).value(value)
    }

    fn end(self) -> Written {
        self.finish(Shape::Map)
    }
}
