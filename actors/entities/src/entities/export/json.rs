//! `Json`: the syntax of an export.
//!
//! Unlike `serde_json::Value`, it keeps the order of fields and the digits of numbers, and is as deep as a stored state can be.

use std::fmt::{self, Write as _};

use serde::de::IgnoredAny;

/// A state has up to 512 levels. A map with keys that are not texts needs three levels of JSON.
const DEPTH_MAX: usize = 1_600;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json {
    Null,
    Bool(bool),
    Number(String),
    Text(String),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    pub fn number(number: impl Into<i128>) -> Self {
        Self::Number(number.into().to_string())
    }

    pub fn hex(bytes: &[u8]) -> Self {
        let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0x0f]);
        Self::Text(digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect())
    }

    pub fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        Self::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// An error for a value of the wrong form.
    pub fn is_not(&self, expected: &str) -> String {
        format!("expected {expected}, found {:.40}", self.to_string())
    }

    pub fn as_text(&self) -> Result<&str, String> {
        let Self::Text(text) = self else { return Err(self.is_not("a text")) };
        Ok(text)
    }

    pub fn as_list(&self) -> Result<&[Self], String> {
        let Self::List(items) = self else { return Err(self.is_not("an array")) };
        Ok(items)
    }

    pub fn to_integer<N: std::str::FromStr>(&self) -> Result<N, String> {
        if let Self::Number(digits) = self
            && let Ok(number) = digits.parse()
        {
            return Ok(number);
        }
        Err(self.is_not(&format!("a whole number that fits {}", std::any::type_name::<N>())))
    }

    pub fn to_bytes(&self) -> Result<Vec<u8>, String> {
        let bytes = match self {
            Self::Text(text) => text.as_bytes().chunks(2).map(byte_of_hex).collect(),
            _ => None,
        };
        bytes.ok_or_else(|| self.is_not("a text of two hexadecimal digits for each byte"))
    }
}

fn byte_of_hex(digits: &[u8]) -> Option<u8> {
    let &[high, low] = digits else { return None };
    let high = char::from(high).to_digit(16)?;
    let low = char::from(low).to_digit(16)?;
    u8::try_from((high << 4) | low).ok()
}

fn write_text(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    for letter in text.chars() {
        match letter {
            '"' | '\\' => write!(f, "\\{letter}")?,
            '\n' => f.write_str("\\n")?,
            // These steer a terminal, or end a line in some editors.
            '\0'..='\x1f'
            | '\x7f'..='\u{9f}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => write!(f, "\\u{:04x}", u32::from(letter))?,
            _ => f.write_char(letter)?,
        }
    }
    f.write_char('"')
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => value.fmt(f),
            Self::Number(digits) => f.write_str(digits),
            Self::Text(text) => write_text(f, text),
            Self::List(items) => {
                f.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        f.write_str(",")?;
                    }
                    item.fmt(f)?;
                }
                f.write_char(']')
            }
            Self::Object(fields) => {
                f.write_char('{')?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    if at > 0 {
                        f.write_str(",")?;
                    }
                    write_text(f, name)?;
                    f.write_char(':')?;
                    value.fmt(f)?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Reads values from a text that has passed the syntax check of `serde_json`. So the parser can skip separators.
pub struct Parser<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Parser<'a> {
    /// # Errors
    /// The line and the cause of the first fault in the syntax.
    pub fn new(text: &'a str) -> Result<Self, (usize, String)> {
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
        let Some(error) = values.find_map(Result::err) else { return Ok(Self { rest: text, line: 1 }) };
        if error.is_eof() {
            return Err((text.trim_end().lines().count(), "the input ends within a record".to_owned()));
        }
        let message = error.to_string();
        let column = error.column();
        let cause = message.rsplit_once(" at line ").map_or(message.as_str(), |(cause, _)| cause);
        let line_index = error.line().saturating_sub(1);
        let line = text.lines().nth(line_index).unwrap_or_default().as_bytes();
        let fault_at = column.saturating_sub(1).min(line.len());
        let (before, rest) = line.split_at(fault_at);
        let before = String::from_utf8_lossy(before);
        let rest = String::from_utf8_lossy(rest);
        let cause = if rest.starts_with("NaN") || rest.starts_with("Infinity") {
            r#"write {"$f64":"NaN"}, "inf" or "-inf""#
        } else if rest.starts_with(['}', ']']) && before.trim_end().ends_with(',') {
            "remove the comma before it"
        } else if rest.starts_with(['#', '/']) {
            "JSON has no comments"
        } else if cause.starts_with("control character") {
            "a text is cut off, or has a line break or a tab without an escape"
        } else {
            cause
        };
        let column = before.chars().count() + 1;
        let rest = rest.escape_debug().to_string().replace("\\\"", "\"");
        Err((error.line(), format!("invalid JSON in column {column}, at `{rest:.20}`: {cause}")))
    }

    /// The next object or other value, with the number of its first line. The items of an outer array count as values.
    pub fn next_record(&mut self) -> Option<(usize, Result<Json, String>)> {
        loop {
            let letter = self.peek()?;
            if !matches!(letter, '[' | ']') {
                break;
            }
            self.take(1);
        }
        let first_line = self.line;
        Some((first_line, self.value(0)))
    }

    /// Skips separators, and returns the next character without taking it.
    fn peek(&mut self) -> Option<char> {
        let after_separators = self.rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        let separators = self.take(self.rest.len() - after_separators.len());
        self.line += separators.matches('\n').count();
        self.rest.chars().next()
    }

    fn take(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        taken
    }

    fn take_if_next(&mut self, letter: char) -> bool {
        let is_next = self.peek() == Some(letter);
        if is_next {
            self.take(1);
        }
        is_next
    }

    fn text(&mut self) -> Result<String, String> {
        let mut texts = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let text = texts.next().and_then(Result::ok).ok_or("a text has half of a UTF-16 surrogate pair")?;
        self.take(texts.byte_offset());
        Ok(text)
    }

    fn scalar(&mut self) -> Json {
        let is_end = |letter: char| !letter.is_ascii_alphanumeric() && !"+-.".contains(letter);
        let len = self.rest.find(is_end).unwrap_or(self.rest.len());
        match self.take(len) {
            "null" => Json::Null,
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            digits => Json::Number(digits.to_owned()),
        }
    }

    pub fn value(&mut self, depth: usize) -> Result<Json, String> {
        if depth > DEPTH_MAX || self.peek().is_none() {
            return Err("a value is missing, or nested too deeply".to_owned());
        }
        if self.take_if_next('[') {
            let mut items = Vec::new();
            while !self.take_if_next(']') {
                let item = self.value(depth + 1)?;
                items.push(item);
            }
            return Ok(Json::List(items));
        }
        if self.take_if_next('{') {
            let mut fields = Vec::new();
            while !self.take_if_next('}') {
                let name = self.text()?;
                let value = self.value(depth + 1)?;
                fields.push((name, value));
            }
            return Ok(Json::Object(fields));
        }
        if self.rest.starts_with('"') {
            return self.text().map(Json::Text);
        }
        Ok(self.scalar())
    }
}
