//! The products, and a durable entity for the stock of each.

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

pub struct Product {
    pub name: &'static str,
    pub cents: u32,
    pub first_stock: u32,
}

pub static PRODUCTS: [Product; 3] = [
    Product { name: "tea", cents: 450, first_stock: 1_000_000 },
    Product { name: "coffee", cents: 899, first_stock: 1_000_000 },
    Product { name: "teapot", cents: 2_500, first_stock: 5 },
];

pub fn product(name: &str) -> Option<&'static Product> {
    PRODUCTS.iter().find(|product| product.name == name)
}

#[remote(durable)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stock {
    pub available: u32,
    pub reserved: u32,
    pub shipped: u32,
}

#[remote]
impl Stock {
    pub fn new(name: String) -> Self {
        let available = product(&name).map_or(0, |product| product.first_stock);
        Self { available, reserved: 0, shipped: 0 }
    }

    /// Returns `false`, and changes nothing, if too few items are available.
    pub fn reserve(&mut self, count: u32) -> bool {
        let is_available = count <= self.available;
        if is_available {
            self.available -= count;
            self.reserved += count;
        }
        is_available
    }

    pub fn release(&mut self, count: u32) {
        self.reserved -= count;
        self.available += count;
    }

    pub fn ship(&mut self, count: u32) {
        self.reserved -= count;
        self.shipped += count;
    }

    pub fn view(&self) -> Stock {
        self.clone()
    }
}
