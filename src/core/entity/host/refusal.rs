//! What happens when the database refuses the row of an entity. Other entities are not affected, although they share the commit.
//!
//! 1. The [journal](super::journal) divides the refused commit until one write remains.
//! 2. That write is taken out of the queue, and so are the entity's later writes, which build on it.
//! 3. The ledger takes back the effects of these writes, and the entity loads its stored state.
//! 4. The call of the first write fails, and the later calls can be repeated.

use std::sync::{Arc, OnceLock, Weak};

use actinic_actors::{error::KnownCause, runtime::actor::AnyActor};

use super::{activation::Activation, tenure::Tenure};
use crate::{
    entity::record::address::Address,
    storage::tables::{Refusal, RefusalCause},
    TaskError,
};

/// The writes of an entity that has a table, from one load of the entity's state to the next load.
#[derive(Default)]
pub(super) struct WriteChain {
    activation: Weak<Activation>,
    /// The ticket of the refused write, and the refusal.
    refusal: OnceLock<(u64, Refusal)>,
}

/// The place of a write in its chain.
#[derive(Clone)]
pub(super) struct Link {
    pub(crate) chain: Arc<WriteChain>,
    /// False for a write without a caller. If the table refuses its row, the rest of the write is still stored.
    pub(super) needs_row: bool,
}

/// Why the changes before an answer were not written, or might not have been.
#[derive(Clone)]
pub(super) enum NotStored {
    Uncertain(String),
    /// The changes are not written, and a repetition of the call can succeed.
    Undone(String),
    /// The changes are not written, and a repetition of the call would be refused, too.
    Refused(String),
}

/// The writes for which an answer waits.
#[derive(Clone)]
pub(super) struct Written {
    pub(crate) tenure: Arc<Tenure>,
    pub(super) ticket: u64,
    pub(crate) chain: Option<Arc<WriteChain>>,
    /// Whether the last of these writes belongs to the call that is being answered.
    pub(crate) is_own: bool,
}

impl WriteChain {
    pub(crate) fn of(activation: Weak<Activation>) -> Arc<Self> {
        Arc::new(Self { activation, refusal: OnceLock::new() })
    }

    /// Records that the write with `ticket` was refused. Only the first refusal counts.
    pub(super) fn refuse(&self, ticket: u64, refusal: &Refusal) {
        self.refusal.get_or_init(|| (ticket, refusal.clone()));
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refusal.get().is_some()
    }

    pub(super) fn reload_entity(&self) {
        if let Some(activation) = self.activation.upgrade() {
            activation.cell.on_served();
            activation.reload("a table has refused a row");
        }
    }

    /// Fails if a write up to `ticket` was refused. For `is_own`, see [`Written::is_own`].
    pub(crate) fn check(&self, ticket: u64, is_own: bool) -> Result<(), NotStored> {
        let Some((refused_ticket, Refusal { cause, message })) = self.refusal.get() else { return Ok(()) };
        if ticket < *refused_ticket {
            return Ok(());
        }
        Err(match cause {
            RefusalCause::Row if is_own && ticket == *refused_ticket => {
                NotStored::Refused(format!("a table has refused a row, so the call is undone: {message}"))
            }
            RefusalCause::Row => NotStored::Undone(format!(
                "it is undone with an earlier call, which the database has refused: {message}"
            )),
            RefusalCause::LockedRow | RefusalCause::LockedTable => {
                NotStored::Undone(format!("it is undone, since another session locks its table or its row: {message}"))
            }
        })
    }

    /// Fails if any write of the chain was refused, since a further write would build on the refused one.
    pub(super) fn admit_write(&self) -> Result<(), NotStored> {
        let is_own = false;
        self.check(u64::MAX, is_own)
    }
}

impl NotStored {
    pub(super) fn into_error(self, to: &Address, method: &str) -> TaskError {
        match self {
            Self::Uncertain(why) | Self::Undone(why) => to.unavailable(method, why),
            Self::Refused(why) => {
                TaskError::failed(method, "its host", why.into()).with_known_cause(Some(KnownCause::RefusedRow))
            }
        }
    }
}

impl Written {
    /// The writes of a tenure that belong to no call of an entity.
    pub(super) fn of_ledger(tenure: Arc<Tenure>, ticket: u64) -> Self {
        Self { tenure, ticket, chain: None, is_own: false }
    }

    /// Fails if the writes are not certainly stored. The ticket must be decided.
    pub(crate) fn check(&self) -> Result<(), NotStored> {
        if let Some(chain) = &self.chain {
            chain.check(self.ticket, self.is_own)?;
        }
        self.tenure.check_stored(self.ticket).map_err(|why| NotStored::Uncertain(why.to_owned()))
    }
}
