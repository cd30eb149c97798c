//! Converts errors of RocksDB, which are plain text. Unknown errors count as failures of the device.

use std::io;

use rocksdb::ErrorKind;

use super::super::{Column, StoreError, Unusable};

/// Recovers the error of the operating system from RocksDB's message.
fn system_error(message: String) -> io::Error {
    let known = [
        ("No space left on device", io::ErrorKind::StorageFull),
        ("Disk quota exceeded", io::ErrorKind::QuotaExceeded),
        ("Permission denied", io::ErrorKind::PermissionDenied),
        ("Read-only file system", io::ErrorKind::ReadOnlyFilesystem),
    ];
    for (words, kind) in known {
        if message.contains(words) {
            return io::Error::new(kind, message);
        }
    }
    io::Error::other(message)
}

/// The error for a failed read or write of `column`.
pub(super) fn failure(column: Column, error: rocksdb::Error) -> StoreError {
    match error.kind() {
        ErrorKind::Corruption => StoreError::Corrupt { column, detail: error.into_string() },
        _ => StoreError::Io { column, source: system_error(error.into_string()) },
    }
}

/// Whether RocksDB only wanted to delay the write.
pub(super) fn is_stall(error: &rocksdb::Error) -> bool {
    error.kind() == ErrorKind::Incomplete && error.as_ref().contains("Write stall")
}

/// The error for a write that is refused because an earlier write failed with `kind`.
pub(super) fn refusal(kind: io::ErrorKind) -> StoreError {
    let source = io::Error::new(kind, "an earlier write failed; open the store anew");
    StoreError::Io { column: Column::Meta, source }
}

/// The reason why the store cannot be opened.
pub(super) fn unusable(error: rocksdb::Error) -> Unusable {
    let kind = error.kind();
    let message = error.into_string();
    // RocksDB reports "While lock file: …/LOCK: Resource temporarily unavailable" if another process has the lock. It reports
    // "lock hold by current process" if this process has the lock.
    if message.contains("While lock file") || message.contains("lock hold by current process") {
        return Unusable::InUse;
    }
    let is_file_lost = message.contains("No such file or directory");
    match kind {
        ErrorKind::IOError if is_file_lost => Unusable::Damaged(message),
        ErrorKind::IOError | ErrorKind::Unknown => Unusable::Folder(system_error(message)),
        _ => Unusable::Damaged(message),
    }
}
