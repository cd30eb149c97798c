//! Divides CSV into records and fields, after RFC 4180.
//!
//! The crate `csv` accepts a quote that is not closed, and then takes the following rows for one field. Here that is a fault.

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
    /// Whether spaces around the fields only align them.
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
    /// A record with a bad quote, and the reason. It is taken to end with its first line.
    Broken(usize, &'static str),
    /// Its end is beyond the text.
    Incomplete,
}

/// The position after the line that includes `at`.
pub(super) fn line_end(text: &[u8], at: usize) -> Option<usize> {
    let end = at + memchr::memchr2(b'\n', b'\r', &text[at..])?;
    Some(end + if text[end..].starts_with(b"\r\n") { 2 } else { 1 })
}

/// A bit for each byte that is `wanted`.
fn places_of(wanted: u8, bytes: &[u8; 64]) -> u64 {
    // The product has the lowest bit of each byte in its highest byte.
    let gathered = |word: &[u8; 8]| u64::from_le_bytes(*word).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    bytes.map(|byte| u8::from(byte == wanted)).as_chunks().0.iter().rfold(0, |bits, word| (bits << 8) | gathered(word))
}

impl Dialect {
    /// Reads the record at `start` into `fields`. `is_last`: no text follows.
    pub(super) fn record(&self, text: &[u8], start: usize, is_last: bool, fields: &mut Vec<Span>) -> Record {
        let broken = || match line_end(text, start).or(is_last.then_some(text.len())) {
            Some(end) => Record::Broken(end, STRAY_QUOTE),
            None => Record::Incomplete,
        };
        let after_spaces =
            |at: usize| at + text[at..].iter().take_while(|of| **of == b' ' && **of != self.delimiter).count();
        fields.clear();
        let mut at = if self.has_spaces { start } else { self.plain_fields(text, start, fields) };
        loop {
            if self.has_spaces {
                at = after_spaces(at);
            }
            if let Some(quote) = self.quote.filter(|quote| text.get(at) == Some(quote)) {
                let Some(field) = self.quoted(text, at + 1, quote) else {
                    return if is_last { broken() } else { Record::Incomplete };
                };
                fields.push(field);
                at = after_spaces(field.end + 1);
            } else {
                let begin = at;
                while at < text.len() && text[at] != self.delimiter && text[at] != b'\n' && text[at] != b'\r' {
                    at += 1;
                }
                let spaces = || text[begin..at].iter().rev().take_while(|byte| **byte == b' ').count();
                let end = if self.has_spaces { at - spaces() } else { at };
                fields.push(Span { start: begin, end, is_quoted: false, has_escapes: false });
            }
            match text.get(at) {
                None => return if is_last { Record::Fields(at) } else { Record::Incomplete },
                Some(b'\r') if text.get(at + 1) == Some(&b'\n') => return Record::Fields(at + 2),
                Some(b'\n' | b'\r') => return Record::Fields(at + 1),
                Some(byte) if *byte == self.delimiter => at += 1,
                Some(_) => return broken(),
            }
        }
    }

    /// Reads the fields that end with a delimiter before the first quote or end of a line. Returns the start of the next one.
    fn plain_fields(&self, text: &[u8], mut start: usize, fields: &mut Vec<Span>) -> usize {
        let plain = memchr::memchr3(b'\n', b'\r', self.quote.unwrap_or(b'\n'), &text[start..]);
        let stop = plain.map_or(text.len(), |plain| start + plain);
        for block in (start..stop).step_by(64) {
            let Some(bytes) = text[block..].first_chunk() else { break };
            let mut delimiters = places_of(self.delimiter, bytes) & (u64::MAX >> (block + 64).saturating_sub(stop));
            fields.extend((0..delimiters.count_ones()).map(|_| {
                let end = block + delimiters.trailing_zeros() as usize;
                delimiters &= delimiters.wrapping_sub(1);
                Span { start: std::mem::replace(&mut start, end + 1), end, is_quoted: false, has_escapes: false }
            }));
        }
        start
    }

    /// Reads a quoted field; `start` is the position after its opening quote. `None` if the closing quote is missing.
    fn quoted(&self, text: &[u8], start: usize, quote: u8) -> Option<Span> {
        let mut at = start;
        loop {
            let found = at + memchr::memchr2(quote, self.escape.unwrap_or(quote), text.get(at..)?)?;
            if text[found] == quote && text.get(found + 1) != Some(&quote) {
                return Some(Span { start, end: found, is_quoted: true, has_escapes: at > start });
            }
            at = found + 2;
        }
    }

    /// The text of a field. `None` if it is not UTF-8.
    pub(super) fn text<'a>(&self, text: &'a [u8], field: Span) -> Option<Cow<'a, str>> {
        let content = std::str::from_utf8(&text[field.start..field.end]).ok()?;
        if !field.has_escapes {
            return Some(content.into());
        }
        let is_mark = |letter: &char| [self.quote, self.escape].contains(&u8::try_from(*letter).ok().or(Some(0)));
        let mut letters = content.chars().peekable();
        let mut plain = String::with_capacity(content.len());
        while let Some(letter) = letters.next() {
            plain.push(is_mark(&letter).then(|| letters.next_if(is_mark)).flatten().unwrap_or(letter));
        }
        Some(plain.into())
    }

    /// The end of the last complete record, if one begins at `start`.
    pub(super) fn last_record_end(&self, text: &[u8], start: usize) -> Option<usize> {
        let rest = text.get(start..)?;
        let first_quote = self.quote.and_then(|quote| memchr::memchr(quote, rest)).unwrap_or(rest.len());
        let mut end = memchr::memrchr2(b'\n', b'\r', &rest[..first_quote]).map(|at| start + at + 1);
        let mut fields = Vec::new();
        while let Record::Fields(next) | Record::Broken(next, _) =
            self.record(text, end.unwrap_or(start), false, &mut fields)
        {
            end = Some(next);
        }
        end
    }
}

/// Whether the record is a line with only spaces.
pub(super) fn is_blank(text: &[u8], fields: &[Span]) -> bool {
    matches!(fields, [only] if !only.is_quoted && text[only.start..only.end].trim_ascii().is_empty())
}
