//! Changes a running service from a process that has access only to the storage, as `actinic store erase` does.
//!
//! The process writes an *order* into the [inbox](crate::storage::inbox). The host of partition 0 carries the order out, and replaces it
//! with the outcome. The process then deletes the row. After a move or a crash, the next host may carry an order out again.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::{
    entity::{
        pace,
        record::{
            address::Address,
            wire::{from_stored, stored_record},
        },
    },
    storage::{inbox::INBOX, successor, Storage, StorageError},
    Error, TaskError,
};

/// The time between two reads of the inbox while a process waits for the outcome.
const PAUSE: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    Erase(Address),
    /// See [`Action::Resolve`](crate::entity::record::wire::Action::Resolve).
    Resolve {
        to: Address,
        number: u64,
        retries: bool,
    },
}

/// Whether the order has found its target. A successful erasure always reports `true`.
pub(crate) type Found = Result<bool, TaskError>;

#[derive(Serialize, Deserialize)]
pub(crate) enum InboxRow {
    Open(Order),
    Done(Found),
}

/// Stores the order, and waits until a host has carried it out. Returns whether the order has found its target.
pub(super) fn give(storage: &dyn Storage, order: Order) -> Result<bool, Error> {
    let hint = "this storage takes no requests for a running service; use `erase`, `retry_message` or `drop_message` within that \
                service, or change a stopped service with `Store::open_stopped`";
    let inbox = storage.inbox().ok_or_else(|| Error::Unsupported(hint.to_owned()))?;
    let key = pace::random_bits().to_be_bytes();
    let row = stored_record(&InboxRow::Open(order))?;
    inbox.set(&key, Some(&row))?;
    let outcome = wait_for_outcome(storage, &key);
    inbox.set(&key, None)?;
    outcome
}

fn wait_for_outcome(storage: &dyn Storage, key: &[u8]) -> Result<bool, Error> {
    let began = Instant::now();
    while began.elapsed() < WAIT_MAX {
        std::thread::sleep(PAUSE);
        let mut page = storage.scan(INBOX, key..&successor(key), 1)?;
        let Some((_, value)) = page.rows.pop() else { continue };
        let row = from_stored(&value)?;
        if let InboxRow::Done(found) = row {
            return Ok(found?);
        }
    }
    let why = format!(
        "no host has answered within {} s, so the request may or may not take effect; a stopped service needs \
         `Store::open_stopped`",
        WAIT_MAX.as_secs()
    );
    Err(StorageError::new("of the service", why).into())
}
