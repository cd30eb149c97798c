//! `Inbox`: a partition of a store without epochs, so that a command can write to it while a service runs.

use super::StorageError;

/// It is read as any other partition.
pub(crate) const INBOX: u16 = 130;

/// The writes to that partition.
pub trait Inbox {
    /// Writes a row, or deletes it.
    ///
    /// # Errors
    /// If the store cannot be reached or written.
    fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StorageError>;
}
