//! Divides CSV into records and fields, according to RFC 4180.
//!
//! The crate `csv` accepts an unclosed quote, and then reads the following rows as one field. This parser reports a fault instead.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

const STRAY_QUOTE: &str =
    "a quoted field has no proper end; if quotes are ordinary characters, use `Files::quote(None)`, \
                           and for quotes after a backslash `Files::escape`";

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) quote: Option<u8>,
    pub(super) escape: Option<u8>,
    /// Whether spaces around the fields are only padding, and not content.
    pub(super) has_spaces: bool,
}

/// The content of a field, without its quotes.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) is_quoted: bool,
    pub(super) has_escapes: bool,
}

/// A record, with the position after it.
pub(super) enum Record {
    Fields(usize),
    /// A record with a bad quote, and the reason. The record is assumed to end with its first line.
    Broken(usize, &'static str),
    /// The record continues beyond the end of the text.
    Incomplete,
}

/// The position after the line that includes `at`.
pub(super) fn line_end(text: &[u8], at: usize) -> Option<usize> {
    let length = memchr::memchr2(b'\n', b'\r', &text[at..])?;
    let end = at + length;
    let ending_length = if text[end..].starts_with(b"\r\n") { 2 } else { 1 };
    Some(end + ending_length)
}

/// A mask with one bit for each byte. A bit is set if its byte equals `wanted`.
fn places_of(wanted: u8, bytes: &[u8; 64]) -> u64 {
    let flags = bytes.map(|byte| u8::from(byte == wanted));
    let (words, _) = flags.as_chunks::<8>();
    let mut bits = 0;
    for word in words.iter().rev() {
        // The multiplication gathers the lowest bit of each byte into the highest byte of the product.
        let gathered = u64::from_le_bytes(*word).wrapping_mul(0x0102_0408_1020_4080) >> 56;
        bits = (bits << 8) | gathered;
    }
    bits
}

/// The record at `start`, which has a bad quote. `is_last` says that no more text follows.
fn broken_record(text: &[u8], start: usize, is_last: bool) -> Record {
    match line_end(text, start) {
        Some(end) => Record::Broken(end, STRAY_QUOTE),
        None if is_last => Record::Broken(text.len(), STRAY_QUOTE),
        None => Record::Incomplete,
    }
}

impl Dialect {
    /// The position after the spaces at `at`. If the delimiter is a space, no space is skipped.
    fn after_spaces(&self, text: &[u8], at: usize) -> usize {
        let is_padding = |byte: u8| byte == b' ' && byte != self.delimiter;
        at + text[at..].iter().take_while(|byte| is_padding(**byte)).count()
    }

    /// Reads the record at `start` into `fields`. `is_last` says that no more text follows.
    pub(super) fn record(&self, text: &[u8], start: usize, is_last: bool, fields: &mut Vec<Span>) -> Record {
        fields.clear();
        let mut at = if self.has_spaces { start } else { self.plain_fields(text, start, fields) };
        loop {
            if self.has_spaces {
                at = self.after_spaces(text, at);
            }
            if let Some(quote) = self.quote
                && text.get(at) == Some(&quote)
            {
                let field = match self.quoted(text, at + 1, quote) {
                    Some(field) => field,
                    None if is_last => return broken_record(text, start, is_last),
                    None => return Record::Incomplete,
                };
                fields.push(field);
                at = self.after_spaces(text, field.end + 1);
            } else {
                let field_start = at;
                while at < text.len() && text[at] != self.delimiter && text[at] != b'\n' && text[at] != b'\r' {
                    at += 1;
                }
                let mut end = at;
                if self.has_spaces {
                    end -= text[field_start..at].iter().rev().take_while(|byte| **byte == b' ').count();
                }
                fields.push(Span { start: field_start, end, is_quoted: false, has_escapes: false });
            }
            match text.get(at) {
                None if is_last => return Record::Fields(at),
                None => return Record::Incomplete,
                Some(b'\r') if text.get(at + 1) == Some(&b'\n') => return Record::Fields(at + 2),
                Some(b'\n' | b'\r') => return Record::Fields(at + 1),
                Some(byte) if *byte == self.delimiter => at += 1,
                Some(_) => return broken_record(text, start, is_last),
            }
        }
    }

    /// Reads the delimiter-terminated fields that precede the first quote or line end. Returns the start of the next field.
    fn plain_fields(&self, text: &[u8], mut start: usize, fields: &mut Vec<Span>) -> usize {
        let quote_or_line_feed = self.quote.unwrap_or(b'\n');
        let plain_length = memchr::memchr3(b'\n', b'\r', quote_or_line_feed, &text[start..]);
        let stop = plain_length.map_or(text.len(), |length| start + length);
        for block in (start..stop).step_by(64) {
            // If fewer than 64 bytes of text remain, `record` reads their fields byte by byte.
            let Some(bytes) = text[block..].first_chunk() else { break };
            let bytes_beyond_stop = (block + 64).saturating_sub(stop);
            let before_stop = u64::MAX >> bytes_beyond_stop;
            let mut delimiters = places_of(self.delimiter, bytes) & before_stop;
            // Unlike a loop with `push`, this checks the capacity only once.
            fields.extend((0..delimiters.count_ones()).map(|_| {
                let end = block + delimiters.trailing_zeros() as usize;
                // Clears the lowest bit that is set.
                delimiters &= delimiters.wrapping_sub(1);
                let field = Span { start, end, is_quoted: false, has_escapes: false };
                start = end + 1;
                field
            }));
        }
        start
    }

    /// Reads a quoted field; `start` is the position after its opening quote. `None` if the closing quote is missing.
    fn quoted(&self, text: &[u8], start: usize, quote: u8) -> Option<Span> {
        let mut at = start;
        loop {
            let rest = text.get(at..)?;
            let distance = memchr::memchr2(quote, self.escape.unwrap_or(quote), rest)?;
            let found = at + distance;
            let is_closing_quote = text[found] == quote && text.get(found + 1) != Some(&quote);
            if is_closing_quote {
                let has_skipped_escape = at > start;
                return Some(Span { start, end: found, is_quoted: true, has_escapes: has_skipped_escape });
            }
            // Skips a doubled quote, or an escape and the byte after it.
            at = found + 2;
        }
    }

    /// The text of a field. `None` if it is not UTF-8.
    pub(super) fn text<'a>(&self, text: &'a [u8], field: Span) -> Option<Cow<'a, str>> {
        let content = std::str::from_utf8(&text[field.start..field.end]).ok()?;
        if !field.has_escapes {
            return Some(content.into());
        }
        let is_quote_or_escape = |letter: &char| {
            let byte = u8::try_from(*letter).unwrap_or(0);
            self.quote == Some(byte) || self.escape == Some(byte)
        };
        let mut letters = content.chars().peekable();
        let mut plain = String::with_capacity(content.len());
        while let Some(letter) = letters.next() {
            let escaped = if is_quote_or_escape(&letter) { letters.next_if(is_quote_or_escape) } else { None };
            plain.push(escaped.unwrap_or(letter));
        }
        Some(plain.into())
    }

    /// The end of the last complete record. `start` must be the start of a record.
    pub(super) fn last_record_end(&self, text: &[u8], start: usize) -> Option<usize> {
        let rest = text.get(start..)?;
        let first_quote = self.quote.and_then(|quote| memchr::memchr(quote, rest)).unwrap_or(rest.len());
        let last_plain_line_end = memchr::memrchr2(b'\n', b'\r', &rest[..first_quote]);
        let mut end = last_plain_line_end.map(|at| start + at + 1);
        let mut fields = Vec::new();
        let is_last = false;
        loop {
            match self.record(text, end.unwrap_or(start), is_last, &mut fields) {
                Record::Fields(next) | Record::Broken(next, _) => end = Some(next),
                Record::Incomplete => return end,
            }
        }
    }
}

/// Whether the record is a line with only spaces.
pub(super) fn is_blank(text: &[u8], fields: &[Span]) -> bool {
    let [only] = fields else { return false };
    !only.is_quoted && text[only.start..only.end].trim_ascii().is_empty()
}
