//! Converts a user's stored value to JSON, and back to the same bytes.
//!
//! A value that JSON cannot express becomes a *tag*: an object with one field that begins with `$`. `docs/reference/export.md` lists
//! the tags.

use actinic_actors_base::sorted::SortedSet;
use rmp::{decode, encode, Marker};

use super::{invalid::InvalidPart, json::Json};

/// The start of a value in version 2 of the encoding.
const VERSION_2: &[u8] = &[0xC1, 2];
/// The extension for a `None` or `()` within `Some`.
const SOME: i8 = b'S' as i8;
/// No stored value reaches this depth of nesting.
const DEPTH_MAX: usize = 520;
/// Tools that read each number as `f64` round the integers above this limit.
const EXACT_MAX: u128 = 1 << 53;

fn tag(name: &str, content: Json) -> Json {
    Json::object([(name, content)])
}

/// How a stored value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Plain,
    /// Byte strings within the value are stored values themselves.
    Nested,
    /// The order of a key's fields is part of the entity's identity. So a key is written without objects that a tool could sort.
    Key,
}

pub fn to_json(stored: &[u8], form: Form) -> Json {
    Decoder::whole(stored, form, 0).unwrap_or_else(|| tag("$raw", Json::hex(stored)))
}

/// Converts JSON back to the stored bytes.
///
/// # Errors
/// The first part that is no valid form of a stored value.
pub fn to_stored(json: &Json) -> Result<Vec<u8>, InvalidPart> {
    let mut stored = Vec::new();
    write_whole(json, &mut stored, 0)?;
    Ok(stored)
}

pub fn of_integer(number: i128) -> Json {
    if number.unsigned_abs() > EXACT_MAX {
        tag("$int", Json::Text(number.to_string()))
    } else {
        Json::number(number)
    }
}

struct Decoder<'a> {
    rest: &'a [u8],
    form: Form,
}

impl<'a> Decoder<'a> {
    fn whole(stored: &'a [u8], form: Form, depth: usize) -> Option<Json> {
        let of_version_2 = stored.strip_prefix(VERSION_2);
        let mut decoder = Self { rest: of_version_2.unwrap_or(stored), form };
        let value = decoder.value(depth)?;
        if !decoder.rest.is_empty() {
            return None;
        }
        Some(if of_version_2.is_some() { tag("$v2", value) } else { value })
    }

    fn take(&mut self, len: u32) -> Option<&'a [u8]> {
        self.rest.split_off(..len as usize)
    }

    fn value(&mut self, depth: usize) -> Option<Json> {
        if depth >= DEPTH_MAX {
            return None;
        }
        let first = self.rest.first()?;
        let (count, is_map) = match Marker::from_u8(*first) {
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                let len = decode::read_array_len(&mut self.rest).ok()?;
                (u64::from(len), false)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                let entries = decode::read_map_len(&mut self.rest).ok()?;
                (2 * u64::from(entries), true)
            }
            marker => return self.scalar(marker, depth),
        };
        let mut items = Vec::new();
        for _ in 0..count {
            let item = self.value(depth + 1)?;
            items.push(item);
        }
        Some(if is_map { of_map(items, self.form) } else { Json::List(items) })
    }

    fn scalar(&mut self, marker: Marker, depth: usize) -> Option<Json> {
        use Marker as M;
        match marker {
            M::Null => {
                self.take(1)?;
                Some(Json::Null)
            }
            M::True | M::False => decode::read_bool(&mut self.rest).ok().map(Json::Bool),
            M::F32 => decode::read_f32(&mut self.rest).ok().map(of_f32),
            M::F64 => decode::read_f64(&mut self.rest).ok().map(of_f64),
            M::FixStr(_) | M::Str8 | M::Str16 | M::Str32 => {
                let len = decode::read_str_len(&mut self.rest).ok()?;
                let bytes = self.take(len)?;
                std::str::from_utf8(bytes).ok().map(Json::text)
            }
            M::Bin8 | M::Bin16 | M::Bin32 => {
                let len = decode::read_bin_len(&mut self.rest).ok()?;
                let bytes = self.take(len)?;
                if self.form == Form::Nested
                    && let Some(value) = Self::whole(bytes, Form::Plain, depth + 1)
                {
                    return Some(tag("$value", value));
                }
                Some(of_bytes(bytes))
            }
            M::FixExt1 | M::FixExt2 | M::FixExt4 | M::FixExt8 | M::FixExt16 | M::Ext8 | M::Ext16 | M::Ext32 => {
                let meta = decode::read_ext_meta(&mut self.rest).ok()?;
                let data = self.take(meta.size)?;
                if meta.typeid == SOME
                    && let &[count] = data
                {
                    return Some(tag("$some", Json::number(count)));
                }
                Some(tag("$ext", Json::List(vec![Json::number(meta.typeid), Json::hex(data)])))
            }
            _ => decode::read_int(&mut self.rest).ok().map(of_integer),
        }
    }
}

fn of_f32(float: f32) -> Json {
    if float.is_finite() {
        tag("$f32", Json::Number(format!("{float:?}")))
    } else if float.is_nan() && float.to_bits() != f32::NAN.to_bits() {
        tag("$f32", Json::hex(&float.to_be_bytes()))
    } else {
        tag("$f32", Json::Text(float.to_string()))
    }
}

fn of_f64(float: f64) -> Json {
    if float.is_finite() {
        Json::Number(format!("{float:?}"))
    } else if float.is_nan() && float.to_bits() != f64::NAN.to_bits() {
        tag("$f64", Json::hex(&float.to_be_bytes()))
    } else {
        tag("$f64", Json::Text(float.to_string()))
    }
}

/// A 128-bit number is stored as 16 bytes, so 16 bytes with a small value are written as a number. Ids and hashes rarely begin with
/// three zero bytes, and both forms convert back to the same bytes.
fn of_bytes(bytes: &[u8]) -> Json {
    const SMALL_LIMIT: u128 = 1 << 104;
    match bytes.try_into().map(i128::from_be_bytes) {
        Ok(number) if number.unsigned_abs() < SMALL_LIMIT => tag("$int128", Json::Text(number.to_string())),
        _ => tag("$bytes", Json::hex(bytes)),
    }
}

/// `items` alternates between keys and values.
fn of_map(items: Vec<Json>, form: Form) -> Json {
    let entry_count = items.len() / 2;
    let has_order_to_keep = form == Form::Key && entry_count > 1;
    let is_object = !has_order_to_keep && are_keys_field_names(&items);
    let mut items = items.into_iter();
    if is_object {
        let mut fields = Vec::new();
        while let Some(Json::Text(name)) = items.next()
            && let Some(value) = items.next()
        {
            fields.push((name, value));
        }
        return Json::Object(fields);
    }
    let mut entries = Vec::new();
    while let Some(key) = items.next()
        && let Some(value) = items.next()
    {
        entries.push(Json::List(vec![key, value]));
    }
    tag("$map", Json::List(entries))
}

/// Whether the keys of a map are distinct texts, none of which looks like a tag.
fn are_keys_field_names(items: &[Json]) -> bool {
    let mut names = SortedSet::new();
    for key in items.iter().step_by(2) {
        let Json::Text(name) = key else { return false };
        if name.starts_with('$') {
            return false;
        }
        let is_new = names.insert(name);
        if !is_new {
            return false;
        }
    }
    true
}

fn written<T, E: std::fmt::Display>(result: Result<T, E>) -> Result<(), InvalidPart> {
    result.map(drop).map_err(|error| error.to_string().into())
}

fn len_of(len: usize) -> Result<u32, String> {
    u32::try_from(len).map_err(|_| "it is too large".to_owned())
}

fn write_whole(json: &Json, into: &mut Vec<u8>, depth: usize) -> Result<(), InvalidPart> {
    let Json::Object(fields) = json else { return write(json, into, depth) };
    match &fields[..] {
        [(name, content)] if name == "$raw" => {
            let raw = content.to_bytes()?;
            into.extend(raw);
            Ok(())
        }
        [(name, content)] if name == "$v2" => {
            into.extend(VERSION_2);
            write(content, into, depth)
        }
        _ => write(json, into, depth),
    }
}

fn write(json: &Json, into: &mut Vec<u8>, depth: usize) -> Result<(), InvalidPart> {
    if depth >= DEPTH_MAX {
        return Err("it is nested too deeply".into());
    }
    match json {
        Json::List(items) => {
            let len = len_of(items.len())?;
            written(encode::write_array_len(into, len))?;
            for (at, item) in items.iter().enumerate() {
                write(item, into, depth + 1).map_err(|error| InvalidPart::within(at, error))?;
            }
            Ok(())
        }
        Json::Object(fields) => match &fields[..] {
            [(name, content)] if name == "$map" => write_map(content, into, depth),
            [(name, content)] if name.starts_with('$') => {
                write_tag(name, content, into, depth).map_err(|error| InvalidPart::within(name, error))
            }
            _ => write_object(fields, into, depth),
        },
        Json::Null => written(encode::write_nil(into)),
        Json::Bool(value) => written(encode::write_bool(into, *value)),
        Json::Text(text) => write_text(text, into),
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => write_tag("$f64", json, into, depth),
        Json::Number(digits) => write_integer(digits, into),
    }
}

fn write_text(text: &str, into: &mut Vec<u8>) -> Result<(), InvalidPart> {
    // `write_str` does not check that the length fits 32 bits.
    len_of(text.len())?;
    written(encode::write_str(into, text))
}

fn write_object(fields: &[(String, Json)], into: &mut Vec<u8>, depth: usize) -> Result<(), InvalidPart> {
    let len = len_of(fields.len())?;
    written(encode::write_map_len(into, len))?;
    let mut names = SortedSet::new();
    for (name, value) in fields {
        if name.starts_with('$') {
            return Err(InvalidPart::within(name, "a tag must be the only field of its object"));
        }
        let is_new = names.insert(name);
        if !is_new {
            return Err(InvalidPart::within(name, "this field occurs twice"));
        }
        write_text(name, into).map_err(|error| InvalidPart::within(name, error))?;
        write(value, into, depth + 1).map_err(|error| InvalidPart::within(name, error))?;
    }
    Ok(())
}

fn write_map(entries: &Json, into: &mut Vec<u8>, depth: usize) -> Result<(), InvalidPart> {
    let entries = entries.as_list()?;
    let len = len_of(entries.len())?;
    written(encode::write_map_len(into, len))?;
    for (at, entry) in entries.iter().enumerate() {
        let Ok([key, value]) = entry.as_list() else {
            return Err(InvalidPart::within(at, entry.is_not("[key, value]")));
        };
        write(key, into, depth + 1).map_err(|error| InvalidPart::within(at, error))?;
        write(value, into, depth + 1).map_err(|error| InvalidPart::within(at, error))?;
    }
    Ok(())
}

fn write_integer(digits: &str, into: &mut Vec<u8>) -> Result<(), InvalidPart> {
    if let Ok(number) = digits.parse::<u64>() {
        return written(encode::write_uint(into, number));
    }
    if let Ok(number) = digits.parse::<i64>() {
        return written(encode::write_sint(into, number));
    }
    Err(format!(r#"{digits:.50} is no whole number of 64 bits; write a larger one as {{"$int128":"DIGITS"}}"#).into())
}

/// A number, `NaN`, `inf`, `-inf`, or the bytes of another NaN.
macro_rules! float {
    ($of:ty, $json:expr) => {{
        let float = match $json {
            Json::Number(digits) => digits.parse().ok().filter(|float: &$of| float.is_finite()),
            Json::Text(name) if ["NaN", "inf", "-inf"].contains(&name.as_str()) => name.parse().ok(),
            other => {
                let bytes = other.to_bytes().ok().and_then(|bytes| bytes.try_into().ok());
                bytes.map(<$of>::from_be_bytes).filter(|float| float.is_nan())
            }
        };
        let expected = concat!("a number that fits ", stringify!($of), r#", "NaN", "inf" or "-inf""#);
        float.ok_or_else(|| $json.is_not(expected))
    }};
}

/// The digits of a whole number, which can also be written as a text.
fn digits_of(json: &Json) -> Result<&str, String> {
    match json {
        Json::Number(digits) => Ok(digits),
        _ => json.as_text(),
    }
}

fn write_tag(name: &str, content: &Json, into: &mut Vec<u8>, depth: usize) -> Result<(), InvalidPart> {
    let (extension, bytes) = match name {
        "$f32" => {
            let float = float!(f32, content)?;
            return written(encode::write_f32(into, float));
        }
        "$f64" => {
            let float = float!(f64, content)?;
            return written(encode::write_f64(into, float));
        }
        "$int" => {
            let digits = digits_of(content)?;
            return write_integer(digits, into);
        }
        "$int128" => {
            let digits = digits_of(content)?;
            let bytes = if let Ok(number) = digits.parse::<i128>() {
                number.to_be_bytes()
            } else if let Ok(number) = digits.parse::<u128>() {
                number.to_be_bytes()
            } else {
                return Err(content.is_not("a whole number of 128 bits").into());
            };
            (None, bytes.to_vec())
        }
        "$bytes" => {
            let bytes = content.to_bytes()?;
            (None, bytes)
        }
        "$value" => {
            let mut nested = Vec::new();
            write_whole(content, &mut nested, depth + 1)?;
            (None, nested)
        }
        "$some" => {
            let count = content.to_integer()?;
            (Some(SOME), vec![count])
        }
        "$ext" => {
            let parts = content.as_list()?;
            let [kind, data] = parts else { return Err(content.is_not("[type, bytes]").into()) };
            let kind = kind.to_integer()?;
            let data = data.to_bytes()?;
            (Some(kind), data)
        }
        _ => return Err(r#"there is no such tag here; write a map with this key as {"$map":[[key, value]]}"#.into()),
    };
    let len = len_of(bytes.len())?;
    match extension {
        Some(kind) => written(encode::write_ext_meta(into, len, kind))?,
        None => written(encode::write_bin_len(into, len))?,
    }
    into.extend(bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use actinic_actors_base::{data::codec, sorted::SortedMap};
    use bytes::Bytes;

    use super::{super::json::Parser, *};

    fn stored<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> Result<Bytes, String> {
        let mut bytes = Vec::new();
        codec::stored::write(value, &mut bytes).map_err(|error| error.to_string())?;
        Ok(bytes.into())
    }

    fn parsed(text: &str) -> Result<Vec<u8>, String> {
        let json = Parser::new(text).unwrap().value(0)?;
        to_stored(&json).map_err(|error| error.to_string())
    }

    /// Asserts that the JSON text of `bytes` reads back as the same bytes. Returns that text.
    fn assert_round_trip(bytes: &[u8]) -> String {
        let text = to_json(bytes, Form::Plain).to_string();
        assert_eq!(parsed(&text).unwrap(), bytes, "{text}");
        text
    }

    #[test]
    fn each_kind_of_value_reads_back_as_the_same_bytes() {
        let cases = [
            (stored(&(1.0, -0.0, 1e300, 0.1f32)), r#"[1.0,-0.0,1e300,{"$f32":0.1}]"#),
            (
                stored(&(f64::NAN, -f64::NAN, f32::NEG_INFINITY)),
                r#"[{"$f64":"NaN"},{"$f64":"fff8000000000000"},{"$f32":"-inf"}]"#,
            ),
            (stored(&(-200, u64::MAX, -5i128)), r#"[-200,{"$int":"18446744073709551615"},{"$int128":"-5"}]"#),
            (
                stored(&(Bytes::from_static(&[0, 255]), "\u{9b}ä\"\n".to_owned())),
                r#"[{"$bytes":"00ff"},"\u009bä\"\n"]"#,
            ),
            (stored(&SortedMap::from([((1, true), ())])), r#"{"$map":[[[1,true],null]]}"#),
            (stored(&SortedMap::from([("$int".to_owned(), 1)])), r#"{"$map":[["$int",1]]}"#),
            (stored(&Ok::<_, ()>(Some(None::<u8>))), r#"{"$v2":{"Ok":{"$some":1}}}"#),
            (Ok(Bytes::from_static(&[0x92, 1])), r#"{"$raw":"9201"}"#),
        ];
        for (bytes, text) in cases {
            assert_eq!(assert_round_trip(&bytes.unwrap()), text);
        }
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5_000 {
            let floats = (f64::from_bits(random.u64(..)), f32::from_bits(random.u32(..)));
            // The shifts spread the integers over all widths.
            let signed = random.i64(..) >> random.u8(..64);
            let wide = random.u128(..) >> random.u8(..128);
            assert_round_trip(&stored(&(floats, signed, wide)).unwrap());
        }
        // In MessagePack, these bytes begin a map with the only key 1.
        let mut nested_maps = [0x81, 1].repeat(511);
        nested_maps.push(Marker::Null.to_u8());
        assert!(assert_round_trip(&nested_maps).starts_with(r#"{"$map""#));
    }

    #[test]
    fn an_error_has_the_path_to_its_value() {
        for (text, start) in [
            (r#"{"a":[0,{"$bytes":"0g"}]}"#, "in `a.1.$bytes`: expected a text of two hexadecimal digits"),
            (r#"{"a":18446744073709551616}"#, "in `a`: 18446744073709551616 is no whole number of 64 bits"),
            (r#"{"a":1e999}"#, "in `a`: expected a number that fits f64"),
            (r#"{"a":1,"a":2}"#, "in `a`: this field occurs twice"),
            (r#"{"$byte":""}"#, "in `$byte`: there is no such tag"),
            (&("[".repeat(100_000) + &"]".repeat(100_000)), "a value is missing, or nested too deeply"),
        ] {
            assert!(parsed(text).unwrap_err().starts_with(start), "{:?}", parsed(text));
        }
    }
}
