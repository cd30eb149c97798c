//! The table in SQL with a row for each subscription.

use actinic::entity::Table;

use crate::subscription::{unpaid, Subscription, FEE_CENTS};

pub(crate) fn subscriptions() -> Table<Subscription> {
    Table::new("subscriptions")
        .column("owed_cents", |subscription| FEE_CENTS * unpaid(subscription).count() as i64)
        .column("unpaid_since", |subscription| unpaid(subscription).map(|invoice| invoice.issued).min())
}
