//! Checks the write-ahead log for damage that RocksDB ignores, before RocksDB reads it.
//!
//! RocksDB verifies the checksum of each record. But it interprets a length beyond the end of the file, or zeros in place of a
//! record, as a torn write, and drops everything after that point. A torn write is always at the end of the log, so any later data
//! shows damage. Damage that extends to the end of the log cannot be distinguished from a torn write.
//!
//! The format is described in RocksDB's wiki, "Write Ahead Log File Format". A log has blocks of 32 KiB with records: a masked
//! CRC-32C of everything after the length (4 bytes), a length (2), a type (1) and the data. Fewer than 7 bytes at the end of a
//! block are padding.

use std::{fs, path::Path};

use crc32c::crc32c;

use super::super::Unusable;

const BLOCK: usize = 32 << 10;
const HEADER: usize = 7;

/// Types of records that contain a batch or a part of one.
const DATA_TYPES: std::ops::RangeInclusive<u8> = 1..=4;

/// Whether `file` is named like a write-ahead log.
pub(super) fn is_log(file: &Path) -> bool {
    let Some(stem) = file.file_stem().and_then(|stem| stem.to_str()) else { return false };
    let is_number = !stem.is_empty() && stem.bytes().all(|byte| byte.is_ascii_digit());
    is_number && file.extension().is_some_and(|extension| extension == "log")
}

/// Checks the logs of the store in `folder`.
pub(super) fn check(folder: &Path) -> Result<(), Unusable> {
    for entry in fs::read_dir(folder).map_err(Unusable::Folder)? {
        let file = entry.map_err(Unusable::Folder)?.path();
        if !is_log(&file) {
            continue;
        }
        let log = fs::read(&file).map_err(Unusable::Folder)?;
        if let Some(at) = damage(&log) {
            let name = file.file_name().unwrap_or_default();
            return Err(Unusable::Damaged(format!(
                "{} has no valid record at byte {at}, but later ones",
                name.display()
            )));
        }
    }
    Ok(())
}

/// The position of a missing record that is followed by other records.
pub(crate) fn damage(log: &[u8]) -> Option<usize> {
    let end = readable_end(log);
    let has_later_record = (end + 1..log.len()).any(|at| holds_record(log, at));
    if has_later_record {
        Some(end)
    } else {
        None
    }
}

/// The end of the log as RocksDB reads it, if all checksums are correct. RocksDB itself reports incorrect checksums.
fn readable_end(log: &[u8]) -> usize {
    let mut at = 0;
    loop {
        let end_of_block = block_end(log, at);
        let Some(header) = header(log, at) else {
            // The rest of the block is too short for a header. The last block ends here, and any other block ends with padding.
            if end_of_block == log.len() {
                return at;
            }
            at = end_of_block;
            continue;
        };
        let exceeds_block = header.end > end_of_block;
        let is_zeroed = header.kind == 0 && header.end == at + HEADER;
        if exceeds_block || is_zeroed {
            return at;
        }
        at = header.end;
    }
}

/// The end of the block that contains `at`, or the end of the log.
fn block_end(log: &[u8], at: usize) -> usize {
    let next_block = at / BLOCK + 1;
    (next_block * BLOCK).min(log.len())
}

/// The header of a possible record.
struct Header {
    checksum: u32,
    kind: u8,
    /// The end of the record.
    end: usize,
}

/// Reads the header at `at`. `None` if the rest of the block is too short for a header.
fn header(log: &[u8], at: usize) -> Option<Header> {
    let rest_of_block = &log[at..block_end(log, at)];
    let [c0, c1, c2, c3, l0, l1, kind] = *rest_of_block.first_chunk::<HEADER>()?;
    let length = usize::from(u16::from_le_bytes([l0, l1]));
    Some(Header { checksum: u32::from_le_bytes([c0, c1, c2, c3]), kind, end: at + HEADER + length })
}

/// Whether a valid record of a batch starts at `at`.
fn holds_record(log: &[u8], at: usize) -> bool {
    let Some(header) = header(log, at) else { return false };
    let has_data = DATA_TYPES.contains(&header.kind) && header.end > at + HEADER;
    if !has_data || header.end > block_end(log, at) {
        return false;
    }
    let kind_at = at + HEADER - 1;
    let kind_and_data = &log[kind_at..header.end];
    masked(crc32c(kind_and_data)) == header.checksum
}

/// RocksDB's `crc32c::Mask`.
fn masked(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log of records with these lengths.
    fn log(lengths: &[usize]) -> Vec<u8> {
        let mut log = Vec::new();
        for length in lengths {
            let room = BLOCK - log.len() % BLOCK;
            if room < HEADER {
                log.resize(log.len() + room, 0);
            }
            let mut kind_and_data = vec![1];
            kind_and_data.resize(1 + length, b'x');
            log.extend(masked(crc32c(&kind_and_data)).to_le_bytes());
            log.extend((*length as u16).to_le_bytes());
            log.extend(kind_and_data);
        }
        log
    }

    #[test]
    fn the_checksum_is_the_one_of_the_rfc() {
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn a_log_cut_anywhere_is_not_damaged() {
        let log = log(&[100, 20, 1, 300]);
        assert!((0..=log.len()).all(|len| damage(&log[..len]).is_none()));
    }

    #[test]
    fn a_length_behind_the_end_is_damage_unless_it_is_the_last_record() {
        let mut log = log(&[100, 20, 300]);
        let second_record = HEADER + 100;
        let high_byte_of_length = second_record + 5;
        log[high_byte_of_length] = 0xff;
        assert_eq!(damage(&log), Some(second_record));
        log.truncate(second_record + HEADER + 20);
        assert_eq!(damage(&log), None);
    }

    #[test]
    fn zeros_in_place_of_records_are_damage_unless_nothing_follows() {
        // The first record fills its block except for 3 bytes of padding, so the second record starts the next block.
        let mut log = log(&[BLOCK - HEADER - 3, 100, 20, 300]);
        log[BLOCK..BLOCK + HEADER + 100].fill(0);
        assert_eq!(damage(&log), Some(BLOCK));
        log[BLOCK..].fill(0);
        assert_eq!(damage(&log), None);
    }

    #[test]
    fn only_numbered_logs_are_logs() {
        assert!(is_log(Path::new("000004.log")));
        for name in ["LOG", "notes.log", ".log", "000004.sst"] {
            assert!(!is_log(Path::new(name)), "{name}");
        }
    }
}
