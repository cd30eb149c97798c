//! The rows that a host writes into the [tables](crate::entity::class::table) of its classes.

use std::{
    any::Any,
    sync::atomic::{AtomicBool, Ordering},
};

use actinic_actors::error::{TaskError, TaskErrorKind};

use super::{tenure::Tenure, Host};
use crate::{
    entity::{
        class::EntityType,
        pace,
        record::{address::Address, rows::Change},
    },
    storage::tables::{claim, RowAction},
};

/// The tables in the storage of a host.
#[derive(Default)]
pub(super) struct TableStatus {
    pub(super) are_prepared: AtomicBool,
    pub(super) exist: AtomicBool,
}

/// The change of an entity's row, if its class and the storage have a table. Runs user code.
pub(super) fn row_change(
    host: &Host,
    tenure: &Tenure,
    class: &EntityType,
    entity: &Address,
    state: Option<&dyn Any>,
) -> Result<Option<Change>, TaskError> {
    let Some(table) = &class.settings().table else { return Ok(None) };
    // The row is computed in a simulation, too, so that a call fails there as it would on a database.
    let change = table.change(RowAction::Put, claim(tenure.partition, tenure.epoch), entity, state);
    let change = change.map_err(|why| TaskErrorKind::codec(&entity.to_string(), why))?;
    let has_tables = host.tables.exist.load(Ordering::Acquire);
    if !has_tables && pace::simulator().is_none() {
        let why = format!(
            "its class has the table `{}`, but the storage has no SQL; use SQLite or PostgreSQL",
            table.shape.name
        );
        return Err(TaskErrorKind::codec(&entity.to_string(), why));
    }
    Ok(if has_tables { Some(change) } else { None })
}
