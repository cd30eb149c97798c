//! A monthly subscription for each customer: a calendar, and invoices as workflows.

use std::{collections::HashMap, time::SystemTime};

use actinic::{
    entity::Schedule,
    prelude::*,
    workflow::{StepError, Steps},
};
use serde::{Deserialize, Serialize};

use crate::{
    payments::{pay, Payment},
    table::subscriptions,
};

pub const FEE_CENTS: i64 = 1_200;

#[derive(Clone, Serialize, Deserialize)]
pub struct Invoice {
    pub issued: SystemTime,
    pub is_paid: bool,
}

#[remote(durable, table = subscriptions())]
#[derive(Serialize, Deserialize)]
pub struct Subscription {
    name: String,
    card: Option<String>,
    /// The invoices by id.
    invoices: HashMap<String, Invoice>,
}

pub(crate) fn unpaid(subscription: &Subscription) -> impl Iterator<Item = &Invoice> {
    subscription.invoices.values().filter(|invoice| !invoice.is_paid)
}

#[remote]
impl Subscription {
    pub fn new(name: String) -> Self {
        Self { name, card: None, invoices: HashMap::new() }
    }

    /// Bills now, and then at 9:00 on the first of each month. An `Err` restores the former card.
    pub fn subscribe(&mut self, card: String) -> Result<(), String> {
        let former_card = self.card.replace(card);
        if former_card.is_some() {
            return Err("this customer already has a subscription".to_owned());
        }
        let monthly = Schedule::new("0 9 1 * *", "Europe/Berlin").map_err(|error| error.to_string())?;
        Subscription::of(&self.name).remind_on("bill", &monthly).bill();
        self.bill();
        Ok(())
    }

    fn bill(&mut self) {
        let id = format!("invoice-{}", actinic::new_id());
        self.invoices.insert(id.clone(), Invoice { issued: actinic::now(), is_paid: false });
        let payment = Payment { order: id.clone(), card: self.card.clone().unwrap_or_default(), cents: FEE_CENTS };
        collect(id).start((self.name.clone(), payment));
    }

    fn paid(&mut self, id: String) {
        if let Some(invoice) = self.invoices.get_mut(&id) {
            invoice.is_paid = true;
        }
    }

    /// The invoices, with the oldest first.
    pub fn invoices(&self) -> Vec<Invoice> {
        let mut invoices: Vec<_> = self.invoices.values().cloned().collect();
        invoices.sort_by_key(|invoice| invoice.issued);
        invoices
    }
}

/// All invoices of a month are due at once, so `max_running` protects the provider.
#[remote(workflow, max_running = 8)]
async fn collect(steps: Steps, (customer, payment): (String, Payment)) -> Result<(), StepError> {
    let is_charged = steps.run("charge", |key| pay(key, payment.clone())).await?;
    if is_charged {
        steps.run("book", |_| Subscription::of(customer).tell().paid(payment.order)).await?;
    }
    Ok(())
}
