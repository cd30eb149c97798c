//! The folders of partitions: their names, and which of them have the same value.

use std::collections::HashSet;

use arrow::{
    array::{AsArray, StringArray},
    datatypes::{DataType, Schema},
};
use percent_encoding::{utf8_percent_encode, AsciiSet, NON_ALPHANUMERIC};

use crate::{
    manifest::{partitions, Partition, TableColumns},
    types::cast,
    Error, Result,
};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// The limit of the usual file systems.
const NAME_BYTES_MAX: usize = 255;

/// Letters and digits of any script stay as they are, as in Spark.
fn push_escaped(path: &mut String, text: &str) {
    for letter in text.chars() {
        if letter.is_alphanumeric() {
            path.push(letter);
        } else {
            path.extend(utf8_percent_encode(letter.encode_utf8(&mut [0; 4]), ESCAPED));
        }
    }
}

/// Adds the folder `COLUMN=VALUE/` to a path.
pub(super) fn push_folder(path: &mut String, column: &str, value: &str) -> Result<()> {
    let start = path.len();
    push_escaped(path, column);
    path.push('=');
    push_escaped(path, value);
    if path.len() - start > NAME_BYTES_MAX {
        return Err(Error::Invalid(format!(
            "a value of the column `{column}` is too long for the name of a folder, which has at most {NAME_BYTES_MAX} bytes"
        )));
    }
    path.push('/');
    Ok(())
}

/// The one spelling of a value of this type. `None` if the text is no such value.
fn normalised(text: &str, data_type: &DataType) -> Option<String> {
    let value = cast(&StringArray::from(vec![text]), data_type).ok()?;
    Some(cast(&value, &DataType::Utf8).ok()?.as_string::<i32>().value(0).to_owned())
}

/// The partitions that a write replaces.
pub(super) struct Replaced<'a> {
    columns: &'a TableColumns,
    values: HashSet<Vec<Partition>>,
}

impl<'a> Replaced<'a> {
    /// `files` and `columns` are those of the write.
    pub(super) fn by(files: &[String], columns: &'a TableColumns) -> Self {
        let mut replaced = Self { columns, values: HashSet::new() };
        replaced.values =
            files.iter().map(|file| replaced.values_of(file)).filter(|values| !values.is_empty()).collect();
        replaced
    }

    fn values_of(&self, path: &str) -> Vec<Partition> {
        let mut values = partitions(path);
        for (name, value) in &mut values {
            if let Some(text) = value
                && let Some(data_type) = self.columns.partition_type(name)
                && let Some(normal) = normalised(text, &data_type)
            {
                *text = normal;
            }
        }
        values
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        self.values.contains(&self.values_of(path))
    }
}

/// Refuses to replace partitions by integers if a folder has a value such as `01` or `1.0`. That is either the integer 1, or
/// another text.
pub(super) fn check_padding<'a>(
    paths: impl Iterator<Item = &'a str>,
    table: &TableColumns,
    new_rows: &Schema,
) -> Result<()> {
    for (name, value) in paths.flat_map(partitions) {
        let is_integer = new_rows.field_with_name(&name).is_ok_and(|field| field.data_type().is_integer());
        if is_integer
            && table.partition_type(&name) == Some(DataType::Utf8)
            && let Some(text) = value
            && text.strip_suffix(".0").unwrap_or(&text).parse::<i64>().is_ok_and(|number| number.to_string() != text)
        {
            return Err(Error::Invalid(format!(
                "the table has the text `{text}` in its partitions of `{name}`, and the new rows have integers; give them such texts, too"
            )));
        }
    }
    Ok(())
}
