//! A shop as an Actix-web service. No crash loses an order or an item, or charges a card twice. Its `README.md` has the commands.
//!
//! A request changes one entity, which reaches other entities by stored messages. Each call to the payment provider is a workflow step.

pub mod books;
pub mod customer;
pub mod fulfilment;
pub mod mock;
pub mod order;
pub mod payments;
pub mod server;
pub mod stock;
pub mod subscription;
mod table;
