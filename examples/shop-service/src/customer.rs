//! A durable entity for each customer. It checks, numbers and starts that customer's orders.

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{books::DAY, fulfilment::fulfil, order::Order, stock::product};

/// The body of a request for an order.
#[derive(Clone, Serialize, Deserialize)]
pub struct Wish {
    pub product: String,
    pub count: u32,
    pub card: String,
    /// The time after which an order that is not packed is refunded. The default is a day.
    pub wait_seconds: Option<u32>,
}

#[remote(durable, idle_timeout = Duration::from_secs(600))]
#[derive(Serialize, Deserialize)]
pub struct Customer {
    name: String,
    orders: u64,
}

#[remote]
impl Customer {
    pub fn new(name: String) -> Self {
        Self { name, orders: 0 }
    }

    /// Returns the id of the order. One write stores the new count and the start of the workflow.
    pub fn place(&mut self, wish: Wish) -> Result<String, String> {
        let product = product(&wish.product).ok_or_else(|| format!("there is no product {:?}", wish.product))?;
        if !(1..=100).contains(&wish.count) {
            return Err("an order has 1 to 100 items".to_owned());
        }
        self.orders += 1;
        let id = format!("{}-{}", self.name, self.orders);
        let wait = match wish.wait_seconds {
            Some(seconds) => Duration::from_secs(seconds.into()),
            None => DAY,
        };
        fulfil(&id).start(Order {
            id: id.clone(),
            product: wish.product,
            count: wish.count,
            card: wish.card,
            cents: i64::from(product.cents) * i64::from(wish.count),
            wait,
        });
        Ok(id)
    }
}
