//! Finds the names of the fields of a state, for the [schema](crate::entity::store::schema) of its class.

use actinic_actors::panics;
use serde::{
    de::{self, value::Error, DeserializeOwned, Visitor},
    forward_to_deserialize_any,
};

/// The field names that a struct's `Deserialize` accepts, including aliases. Empty for other types.
pub(super) fn fields_of<A: DeserializeOwned>() -> &'static [&'static str] {
    let mut probe = FieldProbe(&[]);
    // The result does not matter: the probe records the names, and then returns an error.
    let _ = panics::catch(|| drop(A::deserialize(&mut probe)));
    probe.0
}

struct FieldProbe(&'static [&'static str]);

impl<'de> de::Deserializer<'de> for &mut FieldProbe {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(de::Error::custom("only the names of fields are read"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0 = fields;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }
}
