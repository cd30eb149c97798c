//! Writes the values of users as MessagePack with named fields.
//!
//! MessagePack has one `nil` for `None`, `Some(None)` and `Some(())`. So a `nil` within `Some` becomes a *mark*: the extension `S`, with
//! the number of `Some`s around it.
//!
//! Invariant: a value without a mark has the bytes that `rmp_serde` writes. The keys of stored entities depend on that.

use std::any::type_name;

use rmp::encode;
use rmp_serde::encode::Error;
use serde::{ser, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{key_order, COMPACT};

pub(super) const NIL: u8 = 0xC0;
/// A mark without its last byte, which is the number of `Some`s.
pub(super) const MARK: [u8; 2] = [0xD4, b'S'];

/// The two kinds of collections in MessagePack.
#[derive(Clone, Copy)]
pub(super) enum Container {
    Array,
    Map,
}

pub(super) struct Writer<'a> {
    bytes: &'a mut Vec<u8>,
    is_human_readable: bool,
    pub(super) has_marks: bool,
    /// The hash that [`shape_of`] computes. `None` in any other writer.
    shape: Option<u64>,
}

/// A hash of the types, fields and variants within a value. It ignores their order, which a `HashMap` does not keep.
pub(super) fn shape_of<T: Serialize>(value: &T) -> Option<u64> {
    let mut bytes = Vec::new();
    let mut writer = Writer { shape: Some(0), ..Writer::new(&mut bytes, COMPACT) };
    value.serialize(&mut writer).ok()?;
    writer.shape
}

impl<'a> Writer<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a mut Vec<u8>, is_human_readable: bool) -> Self {
        Self { bytes, is_human_readable, has_marks: false, shape: None }
    }

    #[inline]
    fn add_to_shape(&mut self, name: &str) {
        #[cold]
        fn add(shape: &mut u64, name: &str) {
            *shape = shape.wrapping_add(xxh3_64(name.as_bytes()));
        }
        if let Some(shape) = &mut self.shape {
            add(shape, name);
        }
    }

    #[inline]
    fn name(&mut self, name: &str) -> Result<(), Error> {
        self.add_to_shape(name);
        Ok(encode::write_str(self.bytes, name)?)
    }

    #[inline]
    fn variant(&mut self, name: &str) -> Result<(), Error> {
        encode::write_map_len(self.bytes, 1)?;
        self.name(name)
    }

    #[inline]
    fn begin(&mut self, name: &str, container: Container, len: Option<usize>) -> Result<Collection<'_, 'a>, Error> {
        self.add_to_shape(name);
        let header_at = match len {
            Some(len) => {
                write_header(self.bytes, container, len)?;
                None
            }
            None => Some(self.bytes.len()),
        };
        Ok(Collection { writer: self, container, header_at, len: 0 })
    }

    /// The indices of `len` keys, in the order of their bytes. The keys are written for the comparison, and removed again.
    fn order_of(&mut self, len: usize, write_key: WriteKey<'_, 'a>) -> Result<Vec<usize>, Error> {
        let len_before = self.bytes.len();
        let mut starts = Vec::with_capacity(len);
        for at in 0..len {
            starts.push(self.bytes.len());
            write_key(at, self)?;
        }
        let order = key_order::order_of(self.bytes, &starts);
        self.bytes.truncate(len_before);
        Ok(order)
    }

    /// Replaces the content of a `Some` with a mark, if that content is a `nil` or a mark. The content is the bytes from `start` on.
    #[inline]
    fn mark_if_nil(&mut self, start: usize) -> Result<(), Error> {
        let somes = match self.bytes[start..] {
            [NIL] => 1,
            [marker, kind, somes] if [marker, kind] == MARK => somes.checked_add(1).ok_or(Error::DepthLimitExceeded)?,
            _ => return Ok(()),
        };
        self.bytes.truncate(start);
        self.bytes.extend([MARK[0], MARK[1], somes]);
        self.has_marks = true;
        Ok(())
    }

    /// Rewrites the bytes from `start` on as an extension. They must be serde's form of an extension: a pair of a type and data.
    fn convert_to_extension(&mut self, start: usize) -> Result<(), Error> {
        let mut pair = &self.bytes[start..];
        let array_len = rmp::decode::read_array_len(&mut pair);
        let kind = rmp::decode::read_int(&mut pair);
        let len = rmp::decode::read_bin_len(&mut pair);
        let (Ok(2), Ok(kind), Ok(len)) = (array_len, kind, len) else {
            return Err(Error::InvalidDataModel("expected i8 and bytes"));
        };
        let data_end = self.bytes.len();
        let data_start = data_end - pair.len();
        // The extension is appended after the pair, and then the pair is removed.
        encode::write_ext_meta(self.bytes, len, kind)?;
        self.bytes.extend_from_within(data_start..data_end);
        self.bytes.drain(start..data_end);
        Ok(())
    }
}

/// Writes the key with this index.
type WriteKey<'f, 'a> = &'f dyn Fn(usize, &mut Writer<'a>) -> Result<(), Error>;

#[inline]
fn exact_len((least, most): (usize, Option<usize>)) -> Option<usize> {
    if most == Some(least) {
        most
    } else {
        None
    }
}

#[inline]
fn checked_len(len: usize) -> Result<u32, Error> {
    u32::try_from(len).map_err(|_| Error::InvalidDataModel("a length exceeds 32 bits"))
}

/// Passes a text or bytes through, if MessagePack can express their length.
#[inline]
fn within_len_max<T: AsRef<[u8]> + ?Sized>(value: &T) -> Result<&T, Error> {
    checked_len(value.as_ref().len())?;
    Ok(value)
}

#[inline]
fn write_header(bytes: &mut Vec<u8>, container: Container, len: usize) -> Result<(), Error> {
    let len = checked_len(len)?;
    match container {
        Container::Array => encode::write_array_len(bytes, len)?,
        Container::Map => encode::write_map_len(bytes, len)?,
    };
    Ok(())
}

macro_rules! write_scalars {
    ($($method:ident($value:ident: $type:ty) => $write:ident($written:expr);)+) => {
        $(#[inline]
        fn $method(self, $value: $type) -> Result<(), Error> {
            self.add_to_shape(stringify!($method));
            encode::$write(self.bytes, $written)?;
            Ok(())
        })+
    };
}

impl<'w, 'a> ser::Serializer for &'w mut Writer<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Collection<'w, 'a>;
    type SerializeTuple = Collection<'w, 'a>;
    type SerializeTupleStruct = Collection<'w, 'a>;
    type SerializeTupleVariant = Collection<'w, 'a>;
    type SerializeMap = Collection<'w, 'a>;
    type SerializeStruct = Collection<'w, 'a>;
    type SerializeStructVariant = Collection<'w, 'a>;

    fn is_human_readable(&self) -> bool {
        self.is_human_readable
    }

    write_scalars! {
        serialize_i8(value: i8) => write_sint(value.into());
        serialize_i16(value: i16) => write_sint(value.into());
        serialize_i32(value: i32) => write_sint(value.into());
        serialize_i64(value: i64) => write_sint(value);
        serialize_i128(value: i128) => write_bin(&value.to_be_bytes());
        serialize_u8(value: u8) => write_uint(value.into());
        serialize_u16(value: u16) => write_uint(value.into());
        serialize_u32(value: u32) => write_uint(value.into());
        serialize_u64(value: u64) => write_uint(value);
        serialize_u128(value: u128) => write_bin(&value.to_be_bytes());
        serialize_f32(value: f32) => write_f32(value);
        serialize_f64(value: f64) => write_f64(value);
        serialize_char(value: char) => write_str(value.encode_utf8(&mut [0; 4]));
        serialize_str(value: &str) => write_str(within_len_max(value)?);
        serialize_bytes(value: &[u8]) => write_bin(within_len_max(value)?);
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.add_to_shape("bool");
        let marker = if value { rmp::Marker::True } else { rmp::Marker::False };
        self.bytes.push(marker.to_u8());
        Ok(())
    }

    #[inline]
    fn serialize_unit(self) -> Result<(), Error> {
        self.add_to_shape("nil");
        self.bytes.push(NIL);
        Ok(())
    }

    #[inline]
    fn serialize_none(self) -> Result<(), Error> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.add_to_shape("Some");
        let start = self.bytes.len();
        value.serialize(&mut *self)?;
        self.mark_if_nil(start)
    }

    #[inline]
    fn serialize_unit_struct(self, name: &'static str) -> Result<(), Error> {
        self.begin(name, Container::Array, Some(0))?.finish()
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.name(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<(), Error> {
        self.add_to_shape(name);
        let start = self.bytes.len();
        value.serialize(&mut *self)?;
        if name == rmp_serde::MSGPACK_EXT_STRUCT_NAME {
            self.convert_to_extension(start)?;
        }
        Ok(())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(variant)?;
        value.serialize(self)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Collection<'w, 'a>, Error> {
        self.begin("sequence", Container::Array, len)
    }

    #[inline]
    fn serialize_tuple(self, len: usize) -> Result<Collection<'w, 'a>, Error> {
        self.begin("tuple", Container::Array, Some(len))
    }

    #[inline]
    fn serialize_tuple_struct(self, name: &'static str, len: usize) -> Result<Collection<'w, 'a>, Error> {
        self.begin(name, Container::Array, Some(len))
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Collection<'w, 'a>, Error> {
        self.variant(variant)?;
        self.begin(name, Container::Array, Some(len))
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Collection<'w, 'a>, Error> {
        self.begin("map", Container::Map, len)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<(), Error> {
        let must_sort = key_order::applies_to(type_name::<I>());
        let mut starts = Vec::new();
        let items = items.into_iter();
        let mut sequence = self.serialize_seq(exact_len(items.size_hint()))?;
        for item in items {
            if must_sort {
                starts.push(sequence.writer.bytes.len());
            }
            ser::SerializeSeq::serialize_element(&mut sequence, &item)?;
        }
        if must_sort {
            key_order::sort_items(sequence.writer.bytes, &starts);
        }
        sequence.finish()
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Result<(), Error> {
        let entries = entries.into_iter();
        let mut map = self.serialize_map(exact_len(entries.size_hint()))?;
        if key_order::applies_to(type_name::<I>()) {
            let entries: Vec<(K, V)> = entries.collect();
            let order = map.writer.order_of(entries.len(), &|at, writer| {
                let (key, _) = &entries[at];
                key.serialize(writer)
            })?;
            // The values are also serialized in key order, since their buffers and references are numbered as they are written.
            for at in order {
                let (key, value) = &entries[at];
                ser::SerializeMap::serialize_entry(&mut map, key, value)?;
            }
        } else {
            for (key, value) in entries {
                ser::SerializeMap::serialize_entry(&mut map, &key, &value)?;
            }
        }
        map.finish()
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, len: usize) -> Result<Collection<'w, 'a>, Error> {
        self.begin(name, Container::Map, Some(len))
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Collection<'w, 'a>, Error> {
        self.variant(variant)?;
        self.begin(name, Container::Map, Some(len))
    }
}

/// An array or a map that is being written.
pub(super) struct Collection<'w, 'a> {
    writer: &'w mut Writer<'a>,
    container: Container,
    /// The offset at which `finish` inserts the header. `None` if the length was known in advance, and the header is written.
    header_at: Option<usize>,
    len: usize,
}

impl Collection<'_, '_> {
    #[inline]
    fn finish(self) -> Result<(), Error> {
        let Some(at) = self.header_at else { return Ok(()) };
        let bytes = &mut *self.writer.bytes;
        let content_len = bytes.len() - at;
        // The header is appended, and then rotated in front of the content.
        write_header(bytes, self.container, self.len)?;
        bytes[at..].rotate_left(content_len);
        Ok(())
    }
}

/// Implements serde's traits for collections. `$name` is the parameter for a field's name, and `$other` is a further method.
macro_rules! collections {
    ($($kind:ident::$method:ident($($name:ident)?) $({ $other:item })?;)+) => {
        $(impl ser::$kind for Collection<'_, '_> {
            type Ok = ();
            type Error = Error;

            $($other)?

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.writer.name($name)?;)?
                self.len += 1;
                value.serialize(&mut *self.writer)
            }

            #[inline]
            fn end(self) -> Result<(), Error> {
                self.finish()
            }
        })+
    };
}

collections! {
    SerializeSeq::serialize_element();
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStruct::serialize_field(name);
    SerializeStructVariant::serialize_field(name);
    SerializeMap::serialize_value() {
        fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
            key.serialize(&mut *self.writer)
        }
    };
}
