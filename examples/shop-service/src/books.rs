//! The books: one durable entity, with a daily reminder.

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[remote(durable)]
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Books {
    pub charged_cents: i64,
    pub refunded_cents: i64,
    /// The balance at the end of each day.
    pub closings: Vec<i64>,
}

#[remote]
impl Books {
    pub fn new(_key: ()) -> Self {
        Books::of(()).remind_every("closing", DAY).close_day();
        Self::default()
    }

    pub fn charge(&mut self, cents: i64) {
        self.charged_cents += cents;
    }

    pub fn refund(&mut self, cents: i64) {
        self.refunded_cents += cents;
    }

    fn close_day(&mut self) {
        self.closings.push(self.charged_cents - self.refunded_cents);
    }

    pub fn view(&self) -> Books {
        self.clone()
    }
}
