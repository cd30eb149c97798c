//! `Shape`: what the type of a state shows of itself through its `Deserialize`, without a value.
//!
//! A *probe* follows a route into the type, notes the parts that it finds there, and ends with an error. Each part gives a longer route.
//! A probe cannot see into an untagged or flattened type, or into a field with `deserialize_with`.

use std::{any::type_name, collections::VecDeque};

use actinic_actors::{panics, sorted::SortedSet};
use serde::{
    de::{self, value::Error, DeserializeOwned, DeserializeSeed, IntoDeserializer, Visitor},
    forward_to_deserialize_any,
};

const PROBES_MAX: usize = 10_000;
/// The number of collections and options around a part. Without a limit, the probe of a recursive type would not end.
const DEPTH_MAX: usize = 64;
/// The names of the types that change through a shared reference.
const LOCKS: [&str; 6] = ["::Mutex<", "::RwLock<", "::atomic::Atomic", "::cell::", "dashmap::", "arc_swap::"];

#[derive(Default)]
pub(crate) struct Shape {
    /// The path of each field, such as `address.street`. An alias counts as a field.
    pub(crate) fields: SortedSet<String>,
    /// Whether a stored part of the state can change through `&self`.
    pub(crate) has_locks: bool,
}

/// The index of the part that a probe enters within each struct, tuple and enum.
type Route = Vec<usize>;

impl Shape {
    /// Runs user code.
    pub(super) fn of<A: DeserializeOwned>() -> Self {
        Self::explore(|probe| drop(A::deserialize(probe)))
    }

    fn explore(deserialize: fn(&mut Probe)) -> Self {
        let mut shape = Self::default();
        let mut routes = VecDeque::from([Route::new()]);
        for _ in 0..PROBES_MAX {
            let Some(route) = routes.pop_front() else { break };
            let mut probe = Probe { ahead: route.iter().copied().collect(), shape, ..Probe::default() };
            let _ = panics::catch(|| deserialize(&mut probe));
            routes.extend((0..probe.parts_found).map(|part| [&route[..], &[part]].concat()));
            shape = probe.shape;
        }
        shape
    }
}

#[derive(Default)]
struct Probe {
    ahead: VecDeque<usize>,
    /// The names of the fields and variants that the probe has entered, each with a dot after it.
    path: String,
    /// The visitors of the structs and enums that the probe has entered.
    types: Vec<&'static str>,
    depth: usize,
    /// The number of parts of the type at the end of the route.
    parts_found: usize,
    shape: Shape,
}

fn end() -> Error {
    de::Error::custom("a probe reads no value")
}

impl Probe {
    /// The part of a type with `len` parts in which the route continues. It fails at the end of the route.
    fn turn(&mut self, len: usize) -> Result<usize, Error> {
        self.ahead.pop_front().ok_or_else(|| {
            self.parts_found = len;
            end()
        })
    }

    /// As [`Probe::turn`], for a struct or an enum. A type within itself is not entered again.
    fn turn_by_name(&mut self, visitor: &'static str, names: &'static [&'static str]) -> Result<&'static str, Error> {
        if self.types.contains(&visitor) {
            return Err(end());
        }
        self.types.push(visitor);
        let name = names.get(self.turn(names.len())?).ok_or_else(end)?;
        self.path = format!("{}{name}.", self.path);
        Ok(name)
    }

    fn enter_field(&mut self, visitor: &'static str, fields: &'static [&'static str]) -> Result<Part<'_>, Error> {
        let name = self.turn_by_name(visitor, fields)?;
        self.shape.fields.insert(self.path.trim_end_matches('.').to_owned());
        Ok(Part { probe: self, name: Some(name), skipped: 0 })
    }

    /// `seed` is the name of the part's seed, which contains the name of its type.
    fn enter(&mut self, seed: &str) -> Result<&mut Self, Error> {
        self.shape.has_locks |= LOCKS.iter().any(|lock| seed.contains(lock));
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(end());
        }
        Ok(self)
    }

    fn element(&mut self, skipped: usize) -> Part<'_> {
        Part { probe: self, name: None, skipped }
    }
}

impl<'de> de::Deserializer<'de> for &mut Probe {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(end())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self.enter("")?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        // As a sequence, it shows the type of its content.
        self.deserialize_seq(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.element(0))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.element(0))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        let index = self.turn(len)?;
        visitor.visit_seq(self.element(index))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.enter_field(type_name::<V>(), fields)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = self.turn_by_name(type_name::<V>(), variants)?;
        visitor.visit_enum(Part { probe: self, name: Some(name), skipped: 0 })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct identifier ignored_any
    }
}

/// The part of a collection, struct or enum that a probe enters.
struct Part<'a> {
    probe: &'a mut Probe,
    /// The name of a field or a variant.
    name: Option<&'static str>,
    /// The number of a tuple's elements that come before the part.
    skipped: usize,
}

impl<'de> de::SeqAccess<'de> for Part<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.skipped > 0 {
            self.skipped -= 1;
            return seed.deserialize(Blank("")).map(Some);
        }
        seed.deserialize(self.probe.enter(type_name::<S>())?).and(Err(end()))
    }
}

impl<'de> de::MapAccess<'de> for Part<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        seed.deserialize(Blank(self.name.unwrap_or_default())).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.probe.enter(type_name::<S>())?).and(Err(end()))
    }
}

impl<'de> de::EnumAccess<'de> for Part<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(Blank(self.name.unwrap_or_default()))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Part<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Err(end())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.probe.enter(type_name::<S>())?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_tuple(self.probe, len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        // Each variant of an enum has a visitor of the same name, so this one must not count as a recursion.
        self.probe.types.retain(|visitor| *visitor != type_name::<V>());
        de::Deserializer::deserialize_struct(self.probe, "", fields, visitor)
    }
}

/// A simple value that lets a probe get past a key or an element. As a text, it is this text.
struct Blank(&'static str);

macro_rules! as_zero {
    ($($method:ident)+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_u8(0)
        })+
    };
}

impl<'de> de::Deserializer<'de> for Blank {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.0)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(false)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // The size of a UUID.
        visitor.visit_bytes(&[0; 16])
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_none()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(variants.first().copied().unwrap_or_default().into_deserializer())
    }

    as_zero! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32 deserialize_f64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    forward_to_deserialize_any! {
        char str string byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
#[expect(dead_code, reason = "no value of these types is built")]
mod tests {
    use std::{collections::HashMap, sync::Mutex};

    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    struct Order {
        #[serde(alias = "to")]
        address: Option<Address>,
        lines: HashMap<u64, Vec<(String, Line)>>,
        replaces: Option<Box<Order>>,
        #[serde(skip)]
        cache: Mutex<u64>,
    }

    #[derive(Deserialize)]
    struct Address {
        street: String,
    }

    #[derive(Deserialize)]
    enum Line {
        Gift,
        Paid { cents: u64 },
    }

    #[derive(Deserialize)]
    struct Counter(Mutex<u64>);

    #[derive(Deserialize)]
    struct Counters {
        all: Vec<Counter>,
    }

    #[test]
    fn a_shape_has_the_nested_fields_and_the_stored_locks() {
        let Shape { fields, has_locks } = Shape::of::<Order>();
        let expected = ["address", "address.street", "lines", "lines.Paid.cents", "replaces", "to", "to.street"];
        assert_eq!(fields.iter().collect::<Vec<_>>(), expected);
        assert!(!has_locks);
        assert!(Shape::of::<Counters>().has_locks);
    }
}
