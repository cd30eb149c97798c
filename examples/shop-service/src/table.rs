//! The table in SQL with a row for each subscription.

use actinic::entity::Table;

use crate::subscription::{unpaid, Subscription, FEE_CENTS};

pub(crate) fn subscriptions() -> Table<Subscription> {
    Table::new("subscriptions")
        .column("owed_cents", |own| FEE_CENTS * unpaid(own).count() as i64)
        .column("unpaid_since", |own| unpaid(own).map(|invoice| invoice.issued).min())
}
