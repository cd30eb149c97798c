//! The table of the subscriptions in the next release, which has a further column.

use actinic::entity::Table;

use crate::subscription::{unpaid, Subscription, FEE_CENTS};

pub(crate) fn subscriptions() -> Table<Subscription> {
    Table::new("subscriptions")
        .column("owed_cents", |subscription| FEE_CENTS * unpaid(subscription).count() as i64)
        .column("unpaid_since", |subscription| unpaid(subscription).map(|invoice| invoice.issued).min())
        .column("invoices", |subscription| subscription.invoices().len())
}
