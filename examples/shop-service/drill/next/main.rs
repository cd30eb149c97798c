//! The next release of the shop. It has its own `books.rs`, `fulfilment.rs` and `table.rs`, and shares the other files.

pub mod books;
#[path = "../../src/customer.rs"]
pub mod customer;
pub mod fulfilment;
#[path = "../../src/mock.rs"]
pub mod mock;
#[path = "../../src/order.rs"]
pub mod order;
#[path = "../../src/payments.rs"]
pub mod payments;
#[path = "../../src/server.rs"]
pub mod server;
#[path = "../../src/stock.rs"]
pub mod stock;
#[path = "../../src/subscription.rs"]
pub mod subscription;
mod table;

fn main() -> actinic::Result<std::process::ExitCode> {
    // This release is another crate, so it has to say that the stored entities are its own.
    server::run(actinic::Runtime::builder().namespace("default"))
}
