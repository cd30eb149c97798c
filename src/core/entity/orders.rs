//! Lets a process that has only the storage change a running service, as `actinic store erase` does.
//!
//! That process writes an *order* into the [inbox](crate::storage::inbox). The host of partition 0 carries it out, and replaces it by its
//! outcome. The process then deletes the row. After a move or a crash, the next host may carry an order out again.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::component::{Component, Next},
    log,
    runtime::engine::Engine,
    sorted::SortedMap,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    address::Address,
    chance, erasure,
    host::Host,
    system,
    wire::{from_stored, stored_record, Action, Delivery, Message, Outcome, Urgency},
};
use crate::{
    storage::{each_row, inbox::INBOX, successor, Storage, StorageError},
    Error, TaskError,
};

/// The time between two reads of a host.
const HOST_PAUSE: Duration = Duration::from_secs(1);
/// That between two reads of the waiting process.
const PAUSE: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    Erase(Address),
    /// See [`Action::Resolve`].
    Resolve {
        to: Address,
        number: u64,
        retries: bool,
    },
}

/// Whether the order has found its object.
type Found = Result<bool, TaskError>;

#[derive(Serialize, Deserialize)]
enum InboxRow {
    Open(Order),
    Done(Found),
}

/// Waits until a host has carried out the order. Returns whether that has found its object.
pub(super) fn give(storage: &dyn Storage, order: Order) -> Result<bool, Error> {
    let hint = "this storage takes no requests for a running service; use `erase`, `retry_message` or `drop_message` within that \
                service, or change a stopped service with `Store::open_stopped`";
    let inbox = storage.inbox().ok_or_else(|| Error::Unsupported(hint.to_owned()))?;
    let key = chance::bits().to_be_bytes();
    inbox.set(&key, Some(&stored_record(&InboxRow::Open(order))?))?;
    let outcome = wait_for_outcome(storage, &key);
    inbox.set(&key, None)?;
    outcome
}

fn wait_for_outcome(storage: &dyn Storage, key: &[u8]) -> Result<bool, Error> {
    let began = Instant::now();
    while began.elapsed() < WAIT_MAX {
        std::thread::sleep(PAUSE);
        let Some((_, row)) = storage.scan(INBOX, key..&successor(key), 1)?.rows.pop() else { continue };
        if let InboxRow::Done(found) = from_stored(&row)? {
            return Ok(found?);
        }
    }
    let why = format!(
        "no host has answered within {} s, so the request may or may not take effect; a stopped service needs \
         `Store::open_stopped`, and one of release 44262130 or earlier takes no requests",
        WAIT_MAX.as_secs()
    );
    Err(StorageError::new("of the service", why).into())
}

/// The component of a host that carries out orders.
pub(super) struct Orders {
    host: Arc<Host>,
    /// By their keys. An outcome stays until it is written.
    begun: SortedMap<Vec<u8>, Arc<Mutex<Option<Found>>>>,
}

impl Orders {
    pub(super) fn new(host: Arc<Host>) -> Self {
        Self { host, begun: SortedMap::new() }
    }

    fn begin(&mut self, node: &Arc<Engine>, key: Vec<u8>, order: Order) {
        let outcome = self.begun.entry(key).or_default().clone();
        let bell = self.host.orders.clone();
        let on_end = move |found: Found| {
            *outcome.lock() = Some(found);
            bell.ring();
        };
        match order {
            Order::Erase(entity) => {
                erasure::begin(node, &entity, Box::new(move |erased| on_end(erased.map(|()| true))))
            }
            Order::Resolve { to, number, retries } => {
                let message = Message { to: to.clone(), action: Action::Resolve { number, retries } };
                let on_outcome = move |outcome: Outcome| {
                    let results = outcome.into_answer(&to, "a message");
                    on_end(results.and_then(|results| results.first().map_or(Ok(false), |found| found.decode())));
                };
                system::send(node, message, Delivery::of_call(None, Urgency::default(), Box::new(on_outcome)));
            }
        }
    }

    fn serve(&mut self, node: &Arc<Engine>, storage: &dyn Storage) -> Result<(), StorageError> {
        let Some(inbox) = storage.inbox() else { return Ok(()) };
        let mut rows = Vec::new();
        each_row(storage, INBOX, Vec::new()..vec![u8::MAX; 17], |row| {
            rows.push(row);
            Ok::<(), StorageError>(())
        })?;
        self.begun.retain(|key, _| rows.iter().any(|(other, _)| other == key));
        for (key, row) in rows {
            // A later build may know further orders.
            let Ok(InboxRow::Open(order)) = from_stored(&row) else { continue };
            match self.begun.get(&key).map(|outcome| outcome.lock().clone()) {
                None => self.begin(node, key, order),
                Some(None) => {}
                Some(Some(found)) => {
                    let done = stored_record(&InboxRow::Done(found))
                        .map_err(|error| StorageError::new("of the service", error))?;
                    inbox.set(&key, Some(&done))?;
                }
            }
        }
        self.host.flush(node);
        Ok(())
    }
}

impl Component for Orders {
    fn step(&mut self, node: &Arc<Engine>) -> Next {
        if self.host.is_closed() {
            return Next::End;
        }
        let tenure =
            self.host.partitions[0].tenure().filter(|_| self.host.has_lease() && !node.actors.port.is_draining());
        if let Some(Err(error)) = tenure.map(|tenure| self.serve(node, &*tenure.storage()?)) {
            log!(debug, %error, "the orders for this service cannot be read or answered");
        }
        Next::Wait { due: None, routine: Some(HOST_PAUSE) }
    }
}
