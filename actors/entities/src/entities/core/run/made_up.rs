//! Makes up values of any type, for the rehearsal of a changed workflow. Each value follows from a list of choices.

use serde::de::{self, value::Error, DeserializeSeed, IntoDeserializer, Visitor};

/// The maximum number of parts in a value. Without a limit, a value of a recursive type might never end.
const PARTS_MAX: usize = 256;
/// Texts in several formats, since some types parse their text.
const TEXTS: [&str; 4] = ["1", "", "2000-01-01T00:00:00Z", "http://localhost/"];
/// The numbers are small, since a function may use one as a size or a loop count.
const NUMBERS: [u8; 3] = [1, 0, 200];

/// The choices of one rehearsal.
#[derive(Default)]
pub struct Choices {
    /// The first choices. All later ones are zero.
    pub given: Vec<usize>,
    /// The number of alternatives at each choice so far.
    pub met: Vec<usize>,
}

impl Choices {
    /// Makes the next choice, and records it in `met`. Returns a number below `alternatives`.
    pub fn next(&mut self, alternatives: usize) -> usize {
        let choice = self.given.get(self.met.len()).copied().filter(|&choice| choice < alternatives);
        self.met.push(alternatives);
        choice.unwrap_or(0)
    }

    /// Makes up a value from the next choices. Returns `None` if the type refuses the value.
    pub fn value<T: de::DeserializeOwned>(&mut self) -> Option<T> {
        T::deserialize(&mut MadeUp { choices: self, parts: 0 }).ok()
    }
}

struct MadeUp<'a> {
    choices: &'a mut Choices,
    parts: usize,
}

impl<'a> MadeUp<'a> {
    fn one_of<T: Copy>(&mut self, alternatives: &[T]) -> Result<T, Error> {
        let choice = self.choices.next(alternatives.len());
        alternatives.get(choice).copied().ok_or_else(|| de::Error::custom("the type has no value"))
    }

    fn count_part(&mut self) -> Result<&mut Self, Error> {
        self.parts += 1;
        if self.parts > PARTS_MAX {
            return Err(de::Error::custom("the value is too large"));
        }
        Ok(self)
    }

    fn parts(&mut self, left: usize) -> Parts<'_, 'a> {
        Parts { source: self, left, names: &[] }
    }
}

macro_rules! make {
    ($($($method:ident)+ => |$this:ident, $visitor:ident| $value:expr;)+) => {
        $($(fn $method<V: Visitor<'de>>(self, $visitor: V) -> Result<V::Value, Error> {
            let $this = self;
            $value
        })+)+
    };
}

impl<'de> de::Deserializer<'de> for &mut MadeUp<'_> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    make! {
        deserialize_bool => |this, visitor| {
            let value = this.one_of(&[true, false])?;
            visitor.visit_bool(value)
        };
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_f32 deserialize_f64 => |this, visitor| {
            let number = this.one_of(&NUMBERS)?;
            visitor.visit_u8(number)
        };
        deserialize_char deserialize_str deserialize_string deserialize_identifier => |this, visitor| {
            let text = this.one_of(&TEXTS)?;
            visitor.visit_str(text)
        };
        deserialize_bytes deserialize_byte_buf => |_this, visitor| visitor.visit_bytes(&[0; 16]);
        deserialize_unit deserialize_ignored_any => |_this, visitor| visitor.visit_unit();
        deserialize_option => |this, visitor| match this.choices.next(2) {
            0 => visitor.visit_none(),
            _ => {
                let part = this.count_part()?;
                visitor.visit_some(part)
            }
        };
        deserialize_seq => |this, visitor| {
            let len = this.choices.next(2);
            visitor.visit_seq(this.parts(len))
        };
        deserialize_map => |this, visitor| {
            let len = this.choices.next(2);
            visitor.visit_map(this.parts(len))
        };
        deserialize_any => |this, visitor| match this.choices.next(5) {
            0 => this.deserialize_unit(visitor),
            1 => this.deserialize_bool(visitor),
            2 => this.deserialize_u8(visitor),
            3 => this.deserialize_str(visitor),
            _ => this.deserialize_map(visitor),
        };
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        let part = self.count_part()?;
        visitor.visit_newtype_struct(part)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.parts(len))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(Parts { names, ..self.parts(0) })
    }
}

/// The elements of a collection, or a variant.
struct Parts<'s, 'a> {
    source: &'s mut MadeUp<'a>,
    left: usize,
    /// The names of the variants of an enum.
    names: &'static [&'static str],
}

impl<'de> de::SeqAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        let part = self.source.count_part()?;
        seed.deserialize(part).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let part = self.source.count_part()?;
        seed.deserialize(part)
    }
}

impl<'de> de::EnumAccess<'de> for Parts<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let name = self.source.one_of(self.names)?;
        let name: de::value::StrDeserializer<'_, Error> = name.into_deserializer();
        let variant = seed.deserialize(name)?;
        Ok((variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        let part = self.source.count_part()?;
        seed.deserialize(part)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.source.parts(len))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.tuple_variant(fields.len(), visitor)
    }
}
