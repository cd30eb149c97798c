//! Carries the states of entities that are not durable through the orderly move of their partition.
//!
//! 1. A move or a drain passivates an entity. The encoded state stays in the partition's memory, so an abandoned move loses nothing.
//! 2. The host writes all these states to the storage, under its epoch, and then releases the partition.
//! 3. The next host reads the rows, and deletes them. The next activation of each entity takes its state.
//!
//! Invariant: a state is resumed at most once. Only the next epoch reads the rows. If a host has written the rows and then uses one of
//! their states itself, it deletes the rows.

use std::{sync::Arc, time::Duration};

use actinic_actors::{
    report,
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::ActorId;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    tenure::{Tenure, Transaction},
    Host,
};
use crate::{
    entity::{
        pace::now_ms,
        record::{
            address::Address,
            rows::{self, Change, CARRIED},
            wire::{from_stored, stored_record},
        },
        warning::warn,
    },
    storage::{each_row_from, Page, StorageError},
    TaskError,
};

const ROW_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Serialize, Deserialize)]
struct CarriedState {
    bytes: Bytes,
    /// The end of the entity's `idle_timeout`, in Unix time.
    expires_ms: u64,
}

/// The content of the rows.
#[derive(Serialize, Deserialize)]
struct Shipment {
    /// The hosts at the time of the write. If none of them is left, the whole service has stopped since, so these states have ended, too.
    hosts: Vec<ActorId>,
    states: Vec<(Bytes, CarriedState)>,
}

#[derive(Default)]
struct States {
    by_address: SortedMap<Bytes, CarriedState>,
    /// The warnings about states that are not carried. They are reported only if the partition really moves.
    losses: SortedSet<String>,
    /// The epoch of this host's first claim. After a failed load, the host claims the partition again, with a later epoch.
    first_epoch: Option<u64>,
    is_loaded: bool,
    /// The epoch in which `by_address` was written to the rows. `None` if it was not written, or has changed since.
    written_epoch: Option<u64>,
}

/// The states of one partition that wait for their next activation.
#[derive(Default)]
pub(crate) struct Carried(Mutex<States>);

fn queue(host: &Host, tenure: &Arc<Tenure>, change: Change) -> Result<u64, TaskError> {
    tenure.commit(host, Transaction { changes: vec![change], ..Transaction::default() })
}

fn delete_rows(host: &Host, tenure: &Arc<Tenure>) {
    // The error is ignored, since only a large change is refused.
    let _ = queue(host, tenure, Change::Delete(rows::starting_with(CARRIED)));
}

fn write_rows(host: &Host, tenure: &Arc<Tenure>, shipment: &Shipment) -> Result<(), TaskError> {
    let bytes = stored_record(shipment)?;
    delete_rows(host, tenure);
    let row_bytes = (tenure.write_bytes_max / 2).clamp(1, ROW_BYTES_MAX);
    for (number, part) in (0..).zip(bytes.chunks(row_bytes)) {
        let key = rows::numbered(CARRIED, &tenure.epoch.to_be_bytes(), number);
        queue(host, tenure, Change::Put(key, part.to_vec()))?;
    }
    Ok(())
}

impl Carried {
    pub(super) fn on_claimed(&self, epoch: u64) {
        self.0.lock().first_epoch.get_or_insert(epoch);
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.0.lock().is_loaded
    }

    /// Reads the states that the former host has left.
    pub(crate) fn load(&self, host: &Host, tenure: &Arc<Tenure>, first_page: Page) -> Result<(), StorageError> {
        let first_epoch = self.0.lock().first_epoch.unwrap_or(tenure.epoch);
        let former_epoch = first_epoch.saturating_sub(1);
        let valid_prefix = [CARRIED, &former_epoch.to_be_bytes()].concat();
        let mut bytes = Vec::new();
        let mut has_rows = false;
        if former_epoch > 0 && !self.is_loaded() {
            let storage = tenure.storage()?;
            each_row_from(first_page, &*storage, tenure.partition, rows::starting_with(CARRIED), |(key, value)| {
                has_rows = true;
                if key.starts_with(&valid_prefix) {
                    bytes.extend(value);
                }
                Ok::<(), StorageError>(())
            })?;
        }
        if has_rows {
            delete_rows(host, tenure);
        }
        // The decoding fails if no valid row was read, or if the former host was lost while it wrote the rows.
        let shipment = from_stored::<Shipment>(&bytes).ok();
        let is_member = |known: &ActorId| host.directory.lock().member(*known).is_some();
        let shipment = shipment.filter(|shipment| shipment.hosts.iter().any(is_member));
        let mut states = self.0.lock();
        if !states.is_loaded
            && let Some(shipment) = shipment
        {
            states.by_address.extend(shipment.states);
        }
        states.is_loaded = true;
        Ok(())
    }

    /// Gives up the load. An entity is starting without the rows, so the rows must not replace its state later.
    pub(super) fn skip_load(&self) {
        self.0.lock().is_loaded = true;
    }

    pub(crate) fn keep(&self, entity: &Address, bytes: Bytes, idle_timeout: Option<Duration>) {
        let left_ms = match idle_timeout {
            Some(left) => u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
            None => u64::MAX,
        };
        let mut states = self.0.lock();
        states.by_address.insert(
            Bytes::copy_from_slice(entity.as_bytes()),
            CarriedState { bytes, expires_ms: now_ms().saturating_add(left_ms) },
        );
        states.written_epoch = None;
    }

    pub(super) fn leave_behind(&self, class: &str, reason: &str) {
        self.0.lock().losses.insert(format!("entities of `{class}` have lost their states in a move: {reason}"));
    }

    pub(crate) fn take(&self, host: &Host, entity: &Address) -> Option<Bytes> {
        let mut states = self.0.lock();
        let state = states.by_address.remove(entity.as_bytes())?;
        let was_written = states.written_epoch.take().is_some();
        if was_written && let Some(tenure) = host.partitions[usize::from(entity.partition())].tenure() {
            delete_rows(host, &tenure);
        }
        if now_ms() < state.expires_ms {
            Some(state.bytes)
        } else {
            None
        }
    }

    /// Queues the write of the states for the next host, unless this tenure has already queued the same states.
    pub(crate) fn hand_over(&self, host: &Host, tenure: Option<&Arc<Tenure>>, successor: ActorId) {
        let losses = std::mem::take(&mut self.0.lock().losses);
        for text in &losses {
            report::warn_once(text);
        }
        let mut states = self.0.lock();
        let is_up_to_date = tenure.is_some_and(|tenure| states.written_epoch == Some(tenure.epoch));
        if states.by_address.is_empty() || is_up_to_date {
            return;
        }
        states.written_epoch = tenure.map(|tenure| tenure.epoch);
        let now = now_ms();
        let living = states.by_address.iter().filter(|(_, state)| now < state.expires_ms);
        let living: Vec<_> = living.map(|(entity, state)| (entity.clone(), state.clone())).collect();
        let count = living.len();
        let hosts = host.directory.lock().members.iter().map(|member| member.actor).chain([successor]).collect();
        let is_queued = match tenure {
            Some(tenure) => write_rows(host, tenure, &Shipment { hosts, states: living }).is_ok(),
            None => false,
        };
        if !is_queued {
            warn(|| format!("{count} entities lose their states in a move, since the storage has failed"));
        }
    }

    pub(super) fn on_disowned(&self) {
        *self.0.lock() = States::default();
    }
}
