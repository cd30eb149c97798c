//! `Inbox`: a partition that has no epochs, so that a command can write to it while a service runs.

use super::StorageError;

/// The partition of the inbox. It is read like any other partition.
pub(crate) const INBOX: u16 = 130;

/// Writes to the partition of the inbox.
pub trait Inbox {
    /// Writes a row. If `value` is `None`, the row is deleted.
    ///
    /// # Errors
    /// If the store cannot be reached or written.
    fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StorageError>;
}
