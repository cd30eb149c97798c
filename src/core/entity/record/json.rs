//! Stored values as JSON, without the types of the program.

use serde::{
    de::{MapAccess, SeqAccess, Visitor},
    Deserialize, Deserializer,
};
use serde_json::Value;

use super::{address::Address, key_text, wire::from_stored};

pub(crate) fn json(stored: &[u8]) -> Option<Value> {
    let Json::<AS_NUMBERS>(value) = from_stored(stored).ok()?;
    Some(value)
}

/// Whether all byte strings within the values of this entity are themselves stored values. A run of a workflow keeps its input and its
/// results that way.
pub(crate) fn nests_values(entity: &Address) -> bool {
    entity.class_name() == "actinic.Run"
}

pub(crate) fn json_of(entity: &Address, stored: &[u8]) -> Option<Value> {
    if !nests_values(entity) {
        return json(stored);
    }
    let Json::<AS_VALUES>(value) = from_stored(stored).ok()?;
    Some(value)
}

/// Like [`json`], but for a key: 16 bytes are shown as a UUID.
pub(crate) fn readable_json(stored: &[u8]) -> Option<Value> {
    let Json::<AS_UUIDS>(value) = from_stored(stored).ok()?;
    Some(value)
}

// The ways to show bytes.
const AS_NUMBERS: u8 = 0;
const AS_VALUES: u8 = 1;
const AS_UUIDS: u8 = 2;

/// Unlike `Value`, this type also reads byte strings, and maps with keys that are not strings.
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
        let mut array = Vec::new();
        while let Some(Json::<BYTES>(item)) = items.next_element()? {
            array.push(item);
        }
        Ok(Value::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut object = serde_json::Map::new();
        while let Some((Json::<BYTES>(key), Json::<BYTES>(value))) = entries.next_entry()? {
            object.insert(key_text::unquoted(key), value);
        }
        Ok(Value::Object(object))
    }
}
