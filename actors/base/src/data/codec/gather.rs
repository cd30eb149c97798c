//! Decodes several encoded values as the elements of one vector.

use serde::{
    de::{DeserializeOwned, DeserializeSeed, Deserializer, SeqAccess, Visitor},
    forward_to_deserialize_any,
};

use super::{context, raw, reader::Reader, CodecError, Parts, HUMAN_READABLE};

type Error = rmp_serde::decode::Error;

/// Decodes `elements` into one vector. Each element gets the value that [`super::decode`] returns for it.
///
/// # Errors
///
/// Any [`CodecError`] other than `Encode`.
pub fn decode_all<T: DeserializeOwned + 'static>(elements: &[Parts]) -> Result<T, CodecError> {
    let mut reader = Reader::new(&[], HUMAN_READABLE);
    let vector = reader.run(|reader| T::deserialize(Elements { parts: elements.iter(), reader }))?;
    Ok(vector)
}

struct Elements<'r, 'de> {
    parts: std::slice::Iter<'de, Parts>,
    reader: &'r mut Reader<'de>,
}

impl<'de> Deserializer<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self)
    }

    // This deserializer is compiled for every argument type, but runs only for vectors. Failing here avoids compiling code for structs.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        Err(serde::de::Error::invalid_type(serde::de::Unexpected::Seq, &visitor))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(parts) = self.parts.next() else { return Ok(None) };
        if raw::is_raw(parts) {
            return seed.deserialize(RawElement(parts)).map(Some);
        }
        let _decoding = context::Decoding::begin(parts);
        self.reader.bytes = &parts.meta;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.parts.len())
    }
}

/// An element that is a text or a vector of numbers.
struct RawElement<'a>(&'a Parts);

impl<'de> Deserializer<'de> for RawElement<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        raw::visit(self.0, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::{super::encode, *};

    fn encode_each<T: serde::Serialize + 'static>(elements: &[T]) -> Vec<Parts> {
        elements.iter().map(|element| encode(element).unwrap().into()).collect()
    }

    #[test]
    fn a_vector_is_read_from_the_values_of_its_elements() {
        let texts = vec!["one".to_owned(), "x".repeat(1_000)];
        assert_eq!(decode_all::<Vec<String>>(&encode_each(&texts)).unwrap(), texts);
        let numbers = vec![vec![1.5_f64; 3], vec![2.5; 1_000]];
        assert_eq!(decode_all::<Vec<Vec<f64>>>(&encode_each(&numbers)).unwrap(), numbers);
        let truths = vec![vec![true, false], vec![]];
        assert_eq!(decode_all::<Vec<Vec<bool>>>(&encode_each(&truths)).unwrap(), truths);
        let pairs = vec![(1, "a".to_owned()), (2, "b".to_owned())];
        assert_eq!(decode_all::<Vec<(i32, String)>>(&encode_each(&pairs)).unwrap(), pairs);
        assert!(decode_all::<Vec<Vec<u8>>>(&encode_each(&["text".to_owned()])).is_err());
    }

    #[test]
    fn each_element_has_its_own_bulk_buffers() {
        let bulk = [crate::data::Bytes::from(vec![1; 1_000]), crate::data::Bytes::from(vec![2; 1_000])];
        let read = decode_all::<Vec<crate::data::Bytes>>(&encode_each(&bulk)).unwrap();
        assert_eq!(read, bulk);
    }
}
