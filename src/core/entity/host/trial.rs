//! Finds a message that ends the process that runs it, for example by an abort or a stack overflow.
//!
//! A message that has outlived two epochs of its outbox is a *suspect*. An attempt of a suspect is a *trial*. A row counts the trial
//! before it starts, and is deleted when the trial ends. Other messages therefore cost no write. Messages that have crashed in a trial
//! are retried one at a time.

use std::{sync::Arc, time::Duration};

use actinic_actors::{
    entities::core::ledger::Receipt,
    error::{KnownCause, TaskError, TaskErrorKind},
    sorted::SortedMap,
};
use parking_lot::{ArcMutexGuard, Mutex, RawMutex};

use super::{
    tenure::{Tenure, Transaction},
    Host,
};
use crate::{
    entity::record::{
        address::Address,
        rows::{self, Change, TRIAL},
    },
    storage::successor,
};

/// The number of trials that a message may leave unfinished. A kill from outside cannot be told from a crash that the message has caused,
/// for example by its use of memory. A higher limit costs more crashes for a bad message, but a good message is blamed far less often.
const CRASHES_MAX: u8 = 3;
/// The longest wait for the trial of another message. The wait is limited, since that message may in turn wait for this entity.
const TURN_MAX: Duration = Duration::from_secs(1);

/// Whether the error says that a message has crashed too often.
pub(super) fn is_verdict(error: &TaskError) -> bool {
    KnownCause::RepeatedCrashes.explains(error)
}

/// The trials of one host.
#[derive(Default)]
pub(super) struct Trials {
    /// The running trials, by the keys of their rows.
    open: Mutex<SortedMap<Vec<u8>, Arc<Tenure>>>,
    /// Held during the trial of a message that has crashed before.
    turn: Arc<Mutex<()>>,
}

fn write(host: &Host, tenure: &Arc<Tenure>, change: Change) -> Result<u64, TaskError> {
    tenure.commit(host, Transaction { changes: vec![change], ..Transaction::default() })
}

impl Trials {
    /// Deletes the rows of the running trials, since an orderly end of the host must not count as a crash of any message.
    pub(crate) fn close(&self, host: &Host) {
        let open = std::mem::take(&mut *self.open.lock());
        for (key, tenure) in open {
            let _ = write(host, &tenure, Change::delete(key));
        }
    }
}

pub(super) struct Trial {
    host: Arc<Host>,
    key: Vec<u8>,
    _turn: Option<ArcMutexGuard<RawMutex, ()>>,
}

impl Trial {
    /// Starts a trial, and blocks until its row is stored.
    ///
    /// # Errors
    /// A [verdict](is_verdict), or a reason to send the message again.
    pub(crate) fn begin(
        host: &Arc<Host>,
        tenure: &Arc<Tenure>,
        receipt: &Receipt,
        (to, method): (&Address, &str),
    ) -> Result<Self, TaskError> {
        let key = rows::numbered(TRIAL, &receipt.sender.to_be_bytes(), receipt.number);
        host.journal.wait_for(tenure.last_ticket());
        let read = host.patiently(|| {
            let storage = tenure.storage()?;
            let end = successor(&key);
            storage.scan(tenure.partition, key.as_slice()..end.as_slice(), 1)
        });
        let page = read.map_err(|error| to.not_run(method, error))?;
        let crashes = match page.rows.first() {
            Some((_, count)) => count.first().copied().unwrap_or(0),
            None => 0,
        };
        if crashes >= CRASHES_MAX {
            write(host, tenure, Change::delete(key))?;
            let what = "the crashes of its process while this message ran".to_owned();
            return Err(
                KnownCause::RepeatedCrashes.of(TaskErrorKind::LimitExceeded { what, limit: CRASHES_MAX.into() })
            );
        }
        let mut turn = None;
        if crashes > 0 {
            turn = host.trials.turn.try_lock_arc_for(TURN_MAX);
            if turn.is_none() {
                return Err(to.unavailable(method, "the messages of a crashed process run one at a time"));
            }
        }
        let mut open = host.trials.open.lock();
        if host.is_closed() {
            return Err(to.not_run(method, "its host has ended"));
        }
        let ticket = write(host, tenure, Change::Put(key.clone(), vec![crashes + 1]))?;
        open.insert(key.clone(), tenure.clone());
        drop(open);
        let trial = Self { host: host.clone(), key, _turn: turn };
        host.journal.wait_for(ticket);
        tenure.check_stored(ticket).map_err(|why| to.not_run(method, why))?;
        Ok(trial)
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        // The write is queued under the lock, so that the journal cannot be closed before the write is in its queue.
        let mut open = self.host.trials.open.lock();
        if let Some((key, tenure)) = open.remove_entry(&self.key) {
            let _ = write(&self.host, &tenure, Change::delete(key));
        }
    }
}
