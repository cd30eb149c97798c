//! Reads text files as UTF-8, and divides them into chunks at record boundaries.

use std::{
    io::{BufRead, BufReader, Read},
    ops::Range,
};

use bytes::Bytes;
use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;
use file_format::FileFormat;

use super::{csv::Dialect, json, json_array::ArrayLines, Format, Settings, Skipped};
use crate::{store::Stamp, Result};

/// The longest record, unless a block is larger.
pub(super) const RECORD_BYTES_MAX: u64 = 64 << 20;
pub(super) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
pub(super) const NOT_UTF8: &str = "is not UTF-8; give the encoding, as in `Files::encoding(\"windows-1252\")`";
const BUFFER_BYTES: usize = 1 << 16;

/// A file that is unpacked and decoded while it is read.
pub(super) struct Text {
    stamp: Stamp,
    reader: Box<dyn Read + Send>,
    /// Whether the reader gives the file's bytes unchanged.
    pub(super) is_plain: bool,
    is_json: bool,
}

/// Refuses the start of a file that is no text in UTF-8 or in an encoding like it. Some magic bytes are ordinary letters, so a format
/// counts only if the bytes are not text.
fn check_text(start: &[u8]) -> Result<(), String> {
    let has_zero = start.iter().take(4).any(|byte| *byte == 0);
    let is_text = !has_zero && std::str::from_utf8(start).map_or_else(|error| error.error_len().is_none(), |_| true);
    if is_text {
        return Ok(());
    }
    match FileFormat::from_bytes(start) {
        FileFormat::ArbitraryBinaryData if has_zero => {
            Err("it has zero bytes; if it is UTF-16, use `Files::encoding(\"utf-16le\")`, or `utf-16be`".to_owned())
        }
        FileFormat::ArbitraryBinaryData => Ok(()),
        FileFormat::ApacheParquet => Err("it is Parquet; use `read_parquet`".to_owned()),
        other => Err(format!(
            "its format is {}; unpack it or save it as text, and compress only with gzip or Zstandard",
            other.name()
        )),
    }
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
        let given = settings.encoding.as_ref().map(|label| {
            Encoding::for_label(label.as_bytes()).ok_or_else(|| stamp.error(format!("there is no encoding `{label}`")))
        });
        let encoding = Encoding::for_bom(start).map(|(marked, _length)| marked).or(given.transpose()?);
        if encoding.is_none() {
            check_text(start).map_err(|reason| stamp.error(reason))?;
        }
        let (reader, is_plain): (Box<dyn Read + Send>, _) =
            match encoding.filter(|encoding| *encoding != encoding_rs::UTF_8) {
                None => (Box::new(unpacked), !is_packed),
                other => (Box::new(DecodeReaderBytesBuilder::new().encoding(other).build(unpacked)), false),
            };
        let mut reader = BufReader::new(reader);
        let start = reader.fill_buf().map_err(failed)?;
        let content = start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start);
        let starts_with_array = content.trim_ascii_start().starts_with(b"[");
        let is_json = settings.format == Format::JsonLines;
        if is_json && starts_with_array {
            return Ok(Self {
                stamp: stamp.clone(),
                reader: Box::new(ArrayLines::new(reader)),
                is_plain: false,
                is_json,
            });
        }
        Ok(Self { stamp: stamp.clone(), reader: Box::new(reader), is_plain, is_json })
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
            None if self.text.is_json => json::last_record_end(&self.rest),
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
