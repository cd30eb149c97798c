//! Event files of TensorBoard.
//!
//! A file is a series of TFRecords: a length, its checksum, an `Event` of TensorFlow's `event.proto`, and its checksum.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
    time::{Duration, SystemTime},
};

/// Writes curves that `tensorboard --logdir FOLDER` shows. Each call reaches the file at once.
///
/// ```
/// # let folder = tempfile::tempdir()?;
/// let mut events = actinic_train::EventFile::create(folder.path())?;
/// events.scalars(1, [("loss", 0.9), ("accuracy", 0.5)])?;
/// events.scalars(2, [("loss", 0.4), ("accuracy", 0.8)])?;
///
/// let files = std::fs::read_dir(folder.path())?;
/// assert_eq!(files.count(), 1);
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
pub struct EventFile(File);

impl EventFile {
    /// Creates a new file in `folder`, and the folder if it is missing. TensorBoard joins the files of one folder.
    ///
    /// # Errors
    /// If the folder or the file cannot be created or written.
    pub fn create(folder: impl AsRef<Path>) -> io::Result<Self> {
        fs::create_dir_all(&folder)?;
        // TensorBoard reads the files in the order of their names.
        let now = now();
        let name =
            format!("events.out.tfevents.{:010}.{:09}.{}", now.as_secs(), now.subsec_nanos(), std::process::id());
        let file = File::create_new(folder.as_ref().join(name))?;
        let mut events = Self(file);
        events.write(0, &field(FILE_VERSION, b"brain.Event:2"))?;
        Ok(events)
    }

    /// Adds one point to each named curve. TensorBoard keeps 32 bits of a value, and steps up to `i64::MAX`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn scalars(&mut self, step: u64, values: impl IntoIterator<Item = (impl AsRef<str>, f64)>) -> io::Result<()> {
        let mut summary = Vec::new();
        for (name, value) in values {
            let mut point = field(VALUE_TAG, name.as_ref().as_bytes());
            point.push(SIMPLE_VALUE);
            point.extend((value as f32).to_le_bytes());
            summary.extend(field(SUMMARY_VALUE, &point));
        }
        self.write(step, &field(SUMMARY, &summary))
    }

    /// Marks a start at `step`. TensorBoard then drops the points that an earlier attempt has written from that step on.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn start_at(&mut self, step: u64) -> io::Result<()> {
        self.write(step, &field(SESSION_LOG, &STATUS_START))
    }

    fn write(&mut self, step: u64, content: &[u8]) -> io::Result<()> {
        let mut event = vec![WALL_TIME];
        event.extend(now().as_secs_f64().to_le_bytes());
        event.push(STEP);
        push_varint(step.min(i64::MAX as u64), &mut event);
        event.extend(content);
        let length = (event.len() as u64).to_le_bytes();
        let record = [&length[..], &checksum(&length), &event, &checksum(&event)].concat();
        self.0.write_all(&record)
    }
}

// The wire types of protobuf.
const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const LENGTH_DELIMITED: u8 = 2;
const FIXED_32: u8 = 5;

/// The key of a protobuf field: the field number, then the wire type in the lowest three bits.
const fn field_key(number: u8, wire_type: u8) -> u8 {
    (number << 3) | wire_type
}

const WALL_TIME: u8 = field_key(1, FIXED_64);
const STEP: u8 = field_key(2, VARINT);
const FILE_VERSION: u8 = field_key(3, LENGTH_DELIMITED);
const SUMMARY: u8 = field_key(5, LENGTH_DELIMITED);
const SESSION_LOG: u8 = field_key(7, LENGTH_DELIMITED);
const SUMMARY_VALUE: u8 = field_key(1, LENGTH_DELIMITED);
const VALUE_TAG: u8 = field_key(1, LENGTH_DELIMITED);
const SIMPLE_VALUE: u8 = field_key(2, FIXED_32);
const STATUS_START: [u8; 2] = [field_key(1, VARINT), 1];

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn field(key: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![key];
    push_varint(content.len() as u64, &mut bytes);
    bytes.extend(content);
    bytes
}

/// Appends a number with seven bits in each byte, the lowest bits first. The top bit of a byte says that another byte follows.
fn push_varint(mut number: u64, into: &mut Vec<u8>) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

/// The masked CRC-32C of TFRecords.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}
