//! The table of the subscriptions in the next release, which has a further column.

use actinic::entity::Table;

use crate::subscription::{unpaid, Subscription, FEE_CENTS};

pub(crate) fn subscriptions() -> Table<Subscription> {
    Table::new("subscriptions")
        .column("owed_cents", |own| FEE_CENTS * unpaid(own).count() as i64)
        .column("unpaid_since", |own| unpaid(own).map(|invoice| invoice.issued).min())
        .column("invoices", |own| own.invoices().len())
}
