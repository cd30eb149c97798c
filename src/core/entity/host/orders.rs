//! `Orders`: the component of a host that carries out the [orders](crate::entity::store::order) of other processes.

use std::{sync::Arc, time::Duration};

use actinic_actors::{
    entities::component::{Component, Next},
    runtime::engine::Engine,
    sorted::SortedMap,
};
use parking_lot::Mutex;

use super::{erasure, Host};
use crate::{
    entity::{
        record::wire::{from_stored, stored_record, Action, Delivery, Message, Outcome, Urgency},
        store::order::{Found, InboxRow, Order},
    },
    storage::{each_row, inbox::INBOX, Storage, StorageError},
};

/// The time between two reads of the inbox by a host.
const HOST_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Orders {
    host: Arc<Host>,
    /// The orders that have begun, by the key of their row, each with its outcome once known. An entry stays until its row is deleted.
    begun: SortedMap<Vec<u8>, Arc<Mutex<Option<Found>>>>,
}

impl Orders {
    pub(crate) fn new(host: Arc<Host>) -> Self {
        Self { host, begun: SortedMap::new() }
    }

    fn begin(&mut self, engine: &Arc<Engine>, key: Vec<u8>, order: Order) {
        let outcome = self.begun.entry(key).or_default().clone();
        let bell = self.host.orders.clone();
        let on_end = move |found: Found| {
            *outcome.lock() = Some(found);
            bell.ring();
        };
        match order {
            Order::Erase(entity) => {
                let host = self.host.clone();
                let send: erasure::SendRequest = Arc::new(move |message, delivery| host.submit(message, delivery));
                let on_erased = move |erased: Result<(), _>| on_end(erased.map(|()| true));
                erasure::begin(engine, &send, &entity, Box::new(on_erased));
            }
            Order::Resolve { to, number, retries } => {
                let message = Message { to: to.clone(), action: Action::Resolve { number, retries } };
                let on_outcome = move |outcome: Outcome| {
                    let results = outcome.into_answer(&to, "a message");
                    let found = results.and_then(|results| match results.first() {
                        Some(result) => result.decode(),
                        None => Ok(false),
                    });
                    on_end(found);
                };
                self.host.submit(message, Delivery::of_call(None, Urgency::default(), Box::new(on_outcome)));
            }
        }
    }

    fn serve(&mut self, engine: &Arc<Engine>, storage: &dyn Storage) -> Result<(), StorageError> {
        let Some(inbox) = storage.inbox() else { return Ok(()) };
        let mut rows = Vec::new();
        // The key of an order has 16 bytes, so it is less than the end of this range.
        let all_keys = Vec::new()..vec![u8::MAX; 17];
        each_row(storage, INBOX, all_keys, |row| {
            rows.push(row);
            Ok::<(), StorageError>(())
        })?;
        // Forget the orders whose rows are deleted.
        self.begun.retain(|key, _| rows.iter().any(|(row_key, _)| row_key == key));
        for (key, row) in rows {
            // Skip what cannot be decoded, since a later build may have further kinds of orders.
            let Ok(InboxRow::Open(order)) = from_stored(&row) else { continue };
            let Some(outcome) = self.begun.get(&key) else {
                self.begin(engine, key, order);
                continue;
            };
            let Some(found) = outcome.lock().clone() else { continue };
            let done =
                stored_record(&InboxRow::Done(found)).map_err(|error| StorageError::new("of the service", error))?;
            inbox.set(&key, Some(&done))?;
        }
        self.host.flush(engine);
        Ok(())
    }
}

impl Component for Orders {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        if self.host.is_closed() {
            return Next::End;
        }
        if let Some(tenure) = self.host.partitions[0].tenure()
            && self.host.has_lease()
            && !engine.actors.port.is_draining()
        {
            let served = tenure.storage().and_then(|storage| self.serve(engine, &*storage));
            if let Err(error) = served {
                tracing::debug!(%error, "the orders for this service cannot be read or answered");
            }
        }
        Next::Wait { due: None, routine: Some(HOST_PAUSE) }
    }
}
