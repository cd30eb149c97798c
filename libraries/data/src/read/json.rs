//! Reads JSON lines. A value is parsed only if its column is needed, so other fields cannot fail a run.
//!
//! Numbers are converted from their texts, by the same rules as in CSV.

use std::{borrow::Cow, collections::HashMap, fmt, sync::Arc};

use arrow::{
    array::{new_null_array, ArrayRef, ListArray, MapArray, StringArray, StructArray},
    buffer::{NullBuffer, OffsetBuffer},
    datatypes::{DataType, Field, FieldRef, Fields},
};
use serde::{de, Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{
    cells::Spelling,
    text::{Chunk, Fault, NOT_UTF8},
};
use crate::Result;

/// Python's words for floats, and the valid JSON that stands for them.
const FLOAT_WORDS: [(&str, &str); 3] = [("-Infinity", "-1E9999"), ("Infinity", "1E9999"), ("NaN", "0E9999")];

/// The text of a value. `None` for null and for a missing field.
pub(super) type Raw<'a> = Option<&'a str>;

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The fields of an object, with their values unparsed.
pub(super) struct Object<'a>(pub(super) Vec<(Cow<'a, str>, Raw<'a>)>);

fn raw(value: &RawValue) -> Raw<'_> {
    match value.get() {
        "null" => None,
        text => Some(text),
    }
}

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Entries;
        impl<'de> de::Visitor<'de> for Entries {
            type Value = Object<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("one object on each line")
            }

            fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Object<'de>, A::Error> {
                let mut entries = Vec::new();
                while let Some((Text(name), value)) = map.next_entry::<Text<'de>, &RawValue>()? {
                    entries.push((name, raw(value)));
                }
                Ok(Object(entries))
            }
        }
        deserializer.deserialize_map(Entries)
    }
}

pub(super) fn object(text: &str) -> Option<Object<'_>> {
    serde_json::from_str(text).ok()
}

pub(super) fn items(text: &str) -> Option<Vec<Raw<'_>>> {
    let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
    Some(items.into_iter().map(raw).collect())
}

/// The content of a string, or the JSON text of any other value. `None` for an invalid escape.
fn text_of(value: &str) -> Option<Cow<'_, str>> {
    if value.starts_with('"') {
        let Text(text) = serde_json::from_str(value).ok()?;
        return Some(text);
    }
    let words = replaced_outside_strings(value.as_bytes(), &FLOAT_WORDS.map(|(word, json)| (json, word)));
    Some(words.and_then(|words| String::from_utf8(words).ok()).map_or(Cow::Borrowed(value), Cow::Owned))
}

/// Replaces each of the [`FLOAT_WORDS`] outside of strings by its valid JSON.
pub(super) fn without_float_words(chunk: Chunk) -> Chunk {
    match replaced_outside_strings(&chunk.text, &FLOAT_WORDS) {
        Some(valid) => Chunk { text: valid.into(), ..chunk },
        None => chunk,
    }
}

/// Replaces the first text of each pair by the second, where a value begins. `None` if the text has none of them.
fn replaced_outside_strings(text: &[u8], pairs: &[(&str, &str)]) -> Option<Vec<u8>> {
    // Most texts are single numbers, and each word and its JSON has one of these letters.
    memchr::memchr3(b'N', b'I', b'E', text)?;
    pairs.iter().find(|(old, _)| memchr::memmem::find(text, old.as_bytes()).is_some())?;
    let mut replaced = Vec::with_capacity(text.len());
    let mut is_in_string = false;
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        let begins_value = !is_in_string && !replaced.last().is_some_and(u8::is_ascii_digit);
        if begins_value && let Some((old, new)) = pairs.iter().find(|(old, _)| text[at..].starts_with(old.as_bytes())) {
            replaced.extend_from_slice(new.as_bytes());
            at += old.len();
            continue;
        }
        let is_escape = byte == b'\\' && matches!(text.get(at + 1), Some(b'"' | b'\\'));
        let length = if is_escape { 2 } else { 1 };
        match byte {
            b'\n' => is_in_string = false,
            b'"' => is_in_string = !is_in_string,
            _ => {}
        }
        replaced.extend_from_slice(&text[at..at + length]);
        at += length;
    }
    Some(replaced)
}

/// The start of the last line on which an object begins at the top level. An indented object has such lines within it, too, but each of
/// those follows a comma, a colon or a bracket.
pub(super) fn last_record_end(text: &[u8]) -> Option<usize> {
    memchr::memrchr_iter(b'\n', text).map(|at| at + 1).find(|at| {
        let follows_record = text[..*at].trim_ascii_end().last().is_some_and(|last| !b",:[".contains(last));
        follows_record && text[*at..].trim_ascii_start().starts_with(b"{")
    })
}

/// Why this line cannot be parsed.
fn reason_of(error: &serde_json::Error, line: &[u8]) -> String {
    if std::str::from_utf8(line).is_err() {
        return format!("it {NOT_UTF8}");
    }
    let error = error.to_string();
    let cause = match error.rsplit_once(" at line ") {
        Some((cause, _position)) => cause,
        None => &error,
    };
    format!("invalid JSON: {cause}")
}

/// The objects of a chunk with their positions.
pub(super) fn objects(chunk: &Chunk) -> impl Iterator<Item = Result<(usize, Object<'_>), Fault>> {
    let text = &chunk.text[..];
    let mut at = chunk.first_record();
    std::iter::from_fn(move || {
        let spaces = text[at..].iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        let start = at + spaces;
        let mut values = serde_json::Deserializer::from_slice(&text[start..]).into_iter();
        let parsed = values.next()?;
        match parsed {
            Ok(object) => {
                at = start + values.byte_offset();
                Some(Ok((start, object)))
            }
            Err(error) => {
                at = memchr::memchr(b'\n', &text[start..]).map_or(text.len(), |length| start + length);
                Some(Err(Fault::new(start, reason_of(&error, &text[start..at]))))
            }
        }
    })
}

/// The values of some fields in many objects.
pub(super) struct Columns<'a, 'f> {
    positions: HashMap<&'f str, usize>,
    pub(super) values: Vec<Vec<Raw<'a>>>,
}

impl<'a, 'f> Columns<'a, 'f> {
    pub(super) fn new(fields: &'f Fields) -> Self {
        let positions = fields.iter().enumerate().map(|(at, field)| (field.name().as_str(), at)).collect();
        Self { positions, values: vec![Vec::new(); fields.len()] }
    }

    /// Adds an object as one row. With `is_strict`, returns an error message if a field has a value but no column.
    pub(super) fn push(&mut self, object: Option<Object<'a>>, is_strict: bool) -> Option<String> {
        for values in &mut self.values {
            values.push(None);
        }
        let mut unknown = None;
        if let Some(Object(entries)) = object {
            for (name, value) in entries {
                let cell_in_row = self.positions.get(&*name).and_then(|at| self.values[*at].last_mut());
                match cell_in_row {
                    Some(cell) => *cell = value,
                    None if is_strict && value.is_some() => unknown = Some(name),
                    None => {}
                }
            }
        }
        let advice = "raise `Files::sample_rows`, add it with `Files::column_type`, or `select` the others";
        unknown.map(|unknown| format!("the field `{unknown}` is not in the first rows; {advice}"))
    }
}

/// The values that do not fit their column. Here, `Fault::at` is the index of the row, and not a position in the text.
type Misfits = Vec<Fault>;

pub(super) fn convert(values: &[Raw<'_>], field: &Field, spelling: &Spelling) -> Result<(ArrayRef, Misfits)> {
    let to = field.data_type();
    let misfit = |row: usize| spelling.misfit(row, field.name(), values[row].unwrap_or_default(), to);
    let is_other_temporal = to.is_temporal() && !matches!(to, DataType::Date32 | DataType::Duration(_));
    let needs_arrow = to.is_nested() || to.is_binary() || is_other_temporal;
    match to {
        DataType::Struct(fields) => of_objects(values, fields, spelling, misfit),
        DataType::List(item) => of_lists(values, field.name(), item, spelling, misfit),
        DataType::Map(entry, false) if !spelling.is_given => of_maps(values, field.name(), entry, spelling, misfit),
        // Arrow reads a duration only as a number of its units.
        DataType::Duration(_) if values.iter().flatten().all(|value| !value.starts_with('"')) => {
            Ok((by_arrow(values, field)?, Vec::new()))
        }
        _ if needs_arrow => {
            if let Ok(array) = by_arrow(values, field) {
                return Ok((array, Vec::new()));
            }
            let is_bad = |row: &usize| by_arrow(std::slice::from_ref(&values[*row]), field).is_err();
            let bad: Vec<usize> = (0..values.len()).filter(is_bad).collect();
            let mut good = values.to_vec();
            for row in &bad {
                good[*row] = None;
            }
            let array = by_arrow(&good, field)?;
            Ok((array, bad.into_iter().map(misfit).collect()))
        }
        _ => {
            let texts: Vec<_> = values.iter().map(|value| value.and_then(text_of)).collect();
            let (array, bad) = spelling.convert(&texts, to)?;
            let invalid_rows = (0..values.len()).filter(|row| values[*row].is_some() && texts[*row].is_none());
            let invalid = invalid_rows.map(|row| {
                Fault::new(row, format!("a text in the column `{}` has half of a surrogate pair", field.name()))
            });
            Ok((array, bad.into_iter().map(misfit).chain(invalid).collect()))
        }
    }
}

/// Converts the values with Arrow's JSON reader. This serves the types that are never guessed, and that only a given schema can ask for.
fn by_arrow(values: &[Raw<'_>], field: &Field) -> Result<ArrayRef> {
    let json: String = values.iter().flat_map(|value| [value.unwrap_or("null"), "\n"]).collect();
    let builder = arrow::json::ReaderBuilder::new_with_field(field.clone().with_nullable(true));
    let mut decoder = builder.with_coerce_primitive(true).with_batch_size(values.len().max(1)).build_decoder()?;
    decoder.decode(json.as_bytes())?;
    let decoded = decoder.flush()?;
    Ok(match decoded {
        Some(table) => table.column(0).clone(),
        None => new_null_array(field.data_type(), 0),
    })
}

fn of_objects(
    values: &[Raw<'_>],
    fields: &Fields,
    spelling: &Spelling,
    misfit: impl Fn(usize) -> Fault,
) -> Result<(ArrayRef, Misfits)> {
    let mut columns = Columns::new(fields);
    let mut misfits = Vec::new();
    let mut is_valid = Vec::new();
    for (row, value) in values.iter().enumerate() {
        let parsed = value.and_then(object);
        is_valid.push(parsed.is_some());
        if value.is_some() && parsed.is_none() {
            misfits.push(misfit(row));
        }
        let is_strict = !spelling.is_given;
        let unknown_field = columns.push(parsed, is_strict);
        if let Some(reason) = unknown_field {
            misfits.push(Fault { at: row, reason, is_sound: true });
        }
    }
    let mut children = Vec::new();
    for (values, field) in columns.values.iter().zip(fields) {
        let (child, bad) = convert(values, field, spelling)?;
        children.push(child);
        misfits.extend(bad);
    }
    let nulls = NullBuffer::from(is_valid);
    let structs = StructArray::try_new_with_length(fields.clone(), children, Some(nulls), values.len())?;
    Ok((Arc::new(structs), misfits))
}

/// Moves the fault of an item to the row that has this item.
fn in_row(fault: Fault, offsets: &OffsetBuffer<i32>) -> Fault {
    let row = offsets.partition_point(|start| *start as usize <= fault.at) - 1;
    Fault { at: row, ..fault }
}

fn of_lists(
    values: &[Raw<'_>],
    name: &str,
    item: &FieldRef,
    spelling: &Spelling,
    misfit: impl Fn(usize) -> Fault,
) -> Result<(ArrayRef, Misfits)> {
    let lists: Vec<_> = values.iter().map(|value| value.and_then(items)).collect();
    let lengths = lists.iter().map(|list| list.as_ref().map_or(0, Vec::len));
    let offsets = OffsetBuffer::<i32>::from_lengths(lengths);
    let raw_items: Vec<Raw<'_>> = lists.iter().flatten().flat_map(|list| list.iter().copied()).collect();
    let item_field = Field::clone(item).with_name(name);
    let (item_array, bad) = convert(&raw_items, &item_field, spelling)?;
    let non_lists = (0..values.len()).filter(|row| values[*row].is_some() && lists[*row].is_none()).map(misfit);
    let misfits = bad.into_iter().map(|fault| in_row(fault, &offsets)).chain(non_lists).collect();
    let nulls = lists.iter().map(Option::is_some).collect();
    let lists = ListArray::try_new(item.clone(), offsets, item_array, Some(nulls))?;
    Ok((Arc::new(lists), misfits))
}

fn of_maps(
    values: &[Raw<'_>],
    name: &str,
    entry: &FieldRef,
    spelling: &Spelling,
    misfit: impl Fn(usize) -> Fault,
) -> Result<(ArrayRef, Misfits)> {
    let DataType::Struct(fields) = entry.data_type() else { unreachable!("invariant: a map has structs") };
    let maps: Vec<_> = values.iter().map(|value| value.and_then(object)).collect();
    let lengths = maps.iter().map(|map| match map {
        Some(Object(entries)) => entries.len(),
        None => 0,
    });
    let offsets = OffsetBuffer::<i32>::from_lengths(lengths);
    let entries = || maps.iter().flatten().flat_map(|Object(entries)| entries);
    let keys = Arc::new(entries().map(|(key, _)| Some(key)).collect::<StringArray>());
    let raw_values: Vec<Raw<'_>> = entries().map(|(_, value)| *value).collect();
    let value_field = Field::clone(&fields[1]).with_name(name);
    let (value_array, bad) = convert(&raw_values, &value_field, spelling)?;
    let non_maps = (0..values.len()).filter(|row| values[*row].is_some() && maps[*row].is_none()).map(misfit);
    let misfits = bad.into_iter().map(|fault| in_row(fault, &offsets)).chain(non_maps).collect();
    let entries = StructArray::try_new(fields.clone(), vec![keys, value_array], None)?;
    let nulls = maps.iter().map(Option::is_some).collect();
    let maps = MapArray::try_new(entry.clone(), offsets, entries, Some(nulls), false)?;
    Ok((Arc::new(maps), misfits))
}
