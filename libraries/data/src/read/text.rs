//! Reads text files as UTF-8, and divides them into chunks at record boundaries.

use std::{
    io::{BufRead, BufReader, Read},
    ops::Range,
};

use bytes::Bytes;
use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::{csv::Dialect, json_array::ArrayLines, Format, Settings, Skipped};
use crate::{store::Stamp, Result};

/// The longest record, unless a block is larger.
pub(super) const RECORD_BYTES_MAX: u64 = 64 << 20;
pub(super) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
pub(super) const NOT_UTF8: &str = "is not UTF-8; give the encoding, as in `Files::encoding(\"windows-1252\")`";
const BUFFER_BYTES: usize = 1 << 16;
/// A full buffer can end after this many bytes of an incomplete UTF-8 character.
const CUT_CHARACTER_BYTES_MAX: usize = 3;

/// The first bytes of files that are not text.
const OTHER_FILES: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "a ZIP archive or a workbook; unpack it, or save it as CSV"),
    (b"\xd0\xcf\x11\xe0", "a workbook; save it as CSV"),
    (b"BZh91AY&SY", "compressed with bzip2; use gzip or Zstandard"),
    (b"\xfd7zXZ\0", "compressed with xz; use gzip or Zstandard"),
    (b"PAR1\x15", "Parquet; use `read_parquet`"),
];

/// A file that is unpacked and decoded while it is read.
pub(super) struct Text {
    stamp: Stamp,
    reader: Box<dyn Read + Send>,
    /// Whether the reader gives the file's bytes unchanged.
    pub(super) is_plain: bool,
}

/// Whether the start of a file is UTF-8, and not only ASCII.
fn shows_utf8(start: &[u8]) -> bool {
    let valid = &start[..Encoding::utf8_valid_up_to(start)];
    let is_valid = valid.len() == start.len() || valid.len() >= BUFFER_BYTES - CUT_CHARACTER_BYTES_MAX;
    is_valid && !valid.is_ascii()
}

/// Whether every second byte at the start of a file is zero.
fn shows_utf16(start: &[u8]) -> bool {
    matches!(start, [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..])
}

impl Text {
    pub(super) fn open(stamp: &Stamp, settings: &Settings) -> Result<Self> {
        let failed = |error| stamp.error(error);
        let stream = stamp.stream()?;
        let mut file = BufReader::with_capacity(BUFFER_BYTES, stream);
        let magic = file.fill_buf().map_err(failed)?;
        let (unpacked, is_packed): (Box<dyn Read + Send>, _) = match magic {
            [0x1f, 0x8b, ..] => (Box::new(flate2::bufread::MultiGzDecoder::new(file)), true),
            // Zstandard begins with a frame of data, or with a skippable one.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                let decoder = zstd::Decoder::with_buffer(file).map_err(failed)?;
                (Box::new(decoder), true)
            }
            _ => (Box::new(file), false),
        };
        let mut unpacked = BufReader::with_capacity(BUFFER_BYTES, unpacked);
        let start = unpacked.fill_buf().map_err(failed)?;
        if let Some((_, kind)) = OTHER_FILES.iter().find(|(mark, _)| start.starts_with(mark)) {
            return Err(stamp.error(format!("it is {kind}")));
        }
        let mut given = None;
        if let Some(label) = &settings.encoding {
            let encoding = Encoding::for_label(label.as_bytes())
                .ok_or_else(|| stamp.error(format!("there is no encoding `{label}`")))?;
            // A single-byte encoding is ignored for a file that looks like UTF-8, since a folder can mix encodings. Text in another
            // encoding is hardly ever valid UTF-8.
            let is_overruled = encoding.is_single_byte() && shows_utf8(start);
            if !is_overruled {
                given = Some(encoding);
            }
        }
        let marked = Encoding::for_bom(start).map(|(encoding, _length)| encoding);
        let encoding = marked.or(given);
        let other_encoding = encoding.filter(|encoding| *encoding != encoding_rs::UTF_8);
        let (reader, is_plain): (Box<dyn Read + Send>, _) = match other_encoding {
            None if shows_utf16(start) => {
                return Err(stamp.error("it seems to be UTF-16; use `Files::encoding(\"utf-16le\")`, or `utf-16be`"));
            }
            None => (Box::new(unpacked), !is_packed),
            Some(encoding) => {
                let decoder = DecodeReaderBytesBuilder::new().encoding(Some(encoding)).build(unpacked);
                (Box::new(decoder), false)
            }
        };
        let mut reader = BufReader::new(reader);
        let start = reader.fill_buf().map_err(failed)?;
        let content = start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start);
        let starts_with_array = content.trim_ascii_start().starts_with(b"[");
        if settings.format == Format::JsonLines && starts_with_array {
            return Ok(Self { stamp: stamp.clone(), reader: Box::new(ArrayLines::new(reader)), is_plain: false });
        }
        Ok(Self { stamp: stamp.clone(), reader: Box::new(reader), is_plain })
    }

    /// Reads until `buffer` has this length. Returns false if the file ends before that.
    pub(super) fn fill(&mut self, buffer: &mut Vec<u8>, length: u64) -> Result<bool> {
        let missing = length.saturating_sub(buffer.len() as u64);
        let mut limited = (&mut self.reader).take(missing);
        let read = limited.read_to_end(buffer).map_err(|error| self.stamp.error(error))?;
        Ok(read as u64 == missing)
    }
}

/// The number of line ends. A file has either `\n`, with or without `\r`, or only `\r`.
pub(super) fn line_ends(text: &[u8]) -> u64 {
    match memchr::memchr_iter(b'\n', text).count() {
        0 => memchr::memchr_iter(b'\r', text).count() as u64,
        count => count as u64,
    }
}

/// Whole records of a file.
pub(super) struct Chunk {
    pub(super) text: Bytes,
    /// The chunk's position in the text of the file.
    pub(super) start: u64,
    /// The number of its first line, from 1.
    pub(super) line: u64,
}

/// A record that cannot be read.
pub(super) struct Fault {
    /// The record's position in its chunk.
    pub(super) at: usize,
    pub(super) reason: String,
    /// Whether the record itself is valid, and only a guessed type is too narrow for it. Such a record is never skipped.
    pub(super) is_sound: bool,
}

impl Fault {
    pub(super) fn new(at: usize, reason: String) -> Self {
        Self { at, reason, is_sound: false }
    }
}

impl Chunk {
    pub(super) fn range(&self) -> Range<u64> {
        self.start..self.start + self.text.len() as u64
    }

    /// The position of its first record.
    pub(super) fn first_record(&self) -> usize {
        if self.start == 0 && self.text.starts_with(BYTE_ORDER_MARK) {
            BYTE_ORDER_MARK.len()
        } else {
            0
        }
    }

    /// Fails with the first of `faults`. With `skipped`, it counts the faulty records instead. One record can have several faults.
    pub(super) fn report(&self, stamp: &Stamp, mut faults: Vec<Fault>, skipped: Option<&mut Skipped>) -> Result<()> {
        // One fault remains for each record. A fault that makes the record invalid sorts first, so it is the one that remains.
        faults.sort_by_key(|fault| (fault.at, fault.is_sound));
        faults.dedup_by_key(|fault| fault.at);
        let describe = |fault: &Fault| {
            let line = self.line + line_ends(&self.text[..fault.at]);
            format!("line {line}: {}", fault.reason)
        };
        let fatal = if skipped.is_some() { faults.iter().find(|fault| fault.is_sound) } else { faults.first() };
        if let Some(fault) = fatal {
            let advice = if fault.is_sound { "" } else { ". `Files::skip_bad_rows` leaves such rows out" };
            return Err(stamp.error(describe(fault) + advice));
        }
        let Some(skipped) = skipped else { return Ok(()) };
        skipped.count += faults.len() as u64;
        let room = Skipped::EXAMPLES_MAX - skipped.examples.len();
        for fault in faults.iter().take(room) {
            skipped.examples.push(format!("{}: {}", stamp.location.to_path().display(), describe(fault)));
        }
        Ok(())
    }
}

/// The chunks of a file. Even an empty file has one chunk.
pub(super) struct Chunks {
    text: Text,
    /// The CSV dialect, and the position from which it applies. The dialect is needed since a quoted field can contain a line end.
    dialect: Option<(Dialect, u64)>,
    chunk_bytes: u64,
    rest: Vec<u8>,
    start: u64,
    line: u64,
    has_ended: bool,
}

impl Chunks {
    pub(super) fn new(text: Text, dialect: Option<(Dialect, u64)>, chunk_bytes: u64) -> Self {
        Self { text, dialect, chunk_bytes, rest: Vec::new(), start: 0, line: 1, has_ended: false }
    }

    fn last_record_end(&self) -> Option<usize> {
        match &self.dialect {
            Some((dialect, first_row)) => {
                let start = first_row.saturating_sub(self.start) as usize;
                dialect.last_record_end(&self.rest, start)
            }
            None => memchr::memrchr(b'\n', &self.rest).map(|at| at + 1),
        }
    }

    /// Reads further text, and cuts the next chunk from it.
    fn cut(&mut self) -> Result<Chunk> {
        let limit = RECORD_BYTES_MAX.max(self.chunk_bytes);
        let mut length = self.chunk_bytes.max(self.rest.len() as u64 + 1);
        let end = loop {
            let has_more = self.text.fill(&mut self.rest, length)?;
            self.has_ended = !has_more;
            if self.has_ended {
                break self.rest.len();
            }
            match self.last_record_end() {
                Some(end) => break end,
                None if length < limit => length = limit.min(2 * length),
                None => {
                    return Err(self.text.stamp.error(format!(
                        "line {}: the record has no end within {} MiB; close its quote, or raise `block_bytes` above its size",
                        self.line,
                        limit >> 20
                    )))
                }
            }
        };
        let rest = self.rest.split_off(end);
        let text = std::mem::replace(&mut self.rest, rest);
        let chunk = Chunk { text: text.into(), start: self.start, line: self.line };
        self.start += end as u64;
        self.line += line_ends(&chunk.text);
        Ok(chunk)
    }
}

impl Iterator for Chunks {
    type Item = Result<Chunk>;

    fn next(&mut self) -> Option<Result<Chunk>> {
        if self.has_ended {
            return None;
        }
        match self.cut() {
            // Only the first chunk may be empty.
            Ok(chunk) if chunk.text.is_empty() && chunk.start > 0 => None,
            Ok(chunk) => Some(Ok(chunk)),
            Err(error) => {
                self.has_ended = true;
                Some(Err(error))
            }
        }
    }
}
