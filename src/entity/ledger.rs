//! The ledger of a partition: its receipts, its outbox and its reminders. `Tenure` is the shell of this core.

pub(crate) mod core;
