//! Stored values as JSON, without the types of the program.

use serde::{
    de::{MapAccess, SeqAccess, Visitor},
    Deserialize, Deserializer,
};
use serde_json::Value;

use super::{address::Address, key_text, wire::from_stored};

pub(crate) fn json(stored: &[u8]) -> Option<Value> {
    from_stored(stored).map(|Json::<AS_NUMBERS>(value)| value).ok()
}

/// Whether all bytes within the values of this entity are stored values themselves. A run of a workflow keeps its input and results so.
pub(crate) fn nests_values(entity: &Address) -> bool {
    entity.class_name() == "actinic.Run"
}

pub(crate) fn json_of(entity: &Address, stored: &[u8]) -> Option<Value> {
    match nests_values(entity) {
        true => from_stored(stored).map(|Json::<AS_VALUES>(value)| value).ok(),
        false => json(stored),
    }
}

/// As [`json`], for a key.
pub(crate) fn readable_json(stored: &[u8]) -> Option<Value> {
    from_stored(stored).map(|Json::<AS_UUIDS>(value)| value).ok()
}

// The ways to show bytes.
const AS_NUMBERS: u8 = 0;
const AS_VALUES: u8 = 1;
const AS_UUIDS: u8 = 2;

/// Unlike `Value`, it reads bytes, and maps with other keys than texts.
struct Json<const BYTES: u8>(Value);

impl<'de, const BYTES: u8> Deserialize<'de> for Json<BYTES> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor::<BYTES>).map(Self)
    }
}

struct JsonVisitor<const BYTES: u8>;

macro_rules! visit_plain {
    ($($method:ident: $of:ty),+) => {
        $(fn $method<E>(self, value: $of) -> Result<Value, E> {
            Ok(value.into())
        })+
    };
}

impl<'de, const BYTES: u8> Visitor<'de> for JsonVisitor<BYTES> {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("any value")
    }

    visit_plain!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Value, E> {
        let shown = match BYTES {
            AS_VALUES => json(bytes),
            AS_UUIDS => bytes.try_into().ok().map(|uuid| key_text::uuid(uuid).into()),
            _ => None,
        };
        Ok(shown.unwrap_or_else(|| bytes.into()))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Value, D::Error> {
        inner.deserialize_any(self)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<Value, D::Error> {
        inner.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .map(|item| item.map(|Json::<BYTES>(item)| item))
            .collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let named = |(Json::<BYTES>(key), Json::<BYTES>(value))| {
            (key.as_str().map_or_else(|| key.to_string(), str::to_owned), value)
        };
        std::iter::from_fn(|| entries.next_entry().transpose()).map(|entry| entry.map(named)).collect()
    }
}
