//! Separates the errors caused by a user's constraints, triggers and locks from server errors. Also limits the wait for a user's lock.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_postgres::{error::SqlState, Error};

use crate::storage::tables::{Refusal, RefusalCause};

/// The classes of SQLSTATE for data, constraints, the size of an index entry, and `RAISE`.
const ROW_ERROR_CLASSES: [&str; 4] = ["22", "23", "54", "P0"];
/// The classes of SQLSTATE for the connection, a standby, resources, a shutdown or timeout, and the system.
const SERVER_ERROR_CLASSES: [&str; 6] = ["08", "25", "53", "57", "58", "XX"];

/// The refusal that `error` stands for, if any. `error` comes from a statement that changes the table of a class.
pub(super) fn of(error: &Error) -> Option<Refusal> {
    let error = error.as_db_error()?;
    let class = error.code().code().get(..2)?;
    // The server locks a statement's tables before it runs the statement, so among lock errors only a locked table has no context.
    let has_context = error.where_().is_some();
    let cause = match error.code() {
        &SqlState::LOCK_NOT_AVAILABLE if !has_context => RefusalCause::LockedTable,
        &SqlState::LOCK_NOT_AVAILABLE | &SqlState::T_R_DEADLOCK_DETECTED => RefusalCause::LockedRow,
        _ if ROW_ERROR_CLASSES.contains(&class) => RefusalCause::Row,
        // A trigger can raise any code.
        _ if has_context && !SERVER_ERROR_CLASSES.contains(&class) => RefusalCause::Row,
        _ => return None,
    };
    Some(Refusal { cause, message: error.message().to_owned() })
}

/// How long a commit waits for a lock. The wait delays all writes of the host, so after one failed wait, the next commits give up sooner.
#[derive(Default)]
pub(super) struct LockPatience {
    refused_at: Mutex<Option<Instant>>,
}

impl LockPatience {
    const FIRST_WAIT: Duration = Duration::from_secs(1);
    const FURTHER_WAIT: Duration = Duration::from_millis(2);
    /// How long after a failed wait the commits use `FURTHER_WAIT`.
    const MEMORY: Duration = Duration::from_secs(10);

    pub(super) fn timeout(&self) -> Duration {
        let was_refused_lately = self.refused_at.lock().is_some_and(|at| at.elapsed() < Self::MEMORY);
        if was_refused_lately {
            Self::FURTHER_WAIT
        } else {
            Self::FIRST_WAIT
        }
    }

    pub(super) fn on_refusal(&self, refusal: &Refusal) {
        if matches!(refusal.cause, RefusalCause::LockedRow | RefusalCause::LockedTable) {
            *self.refused_at.lock() = Some(Instant::now());
        }
    }
}
