//! Three mistakes that pass each test in one process. The provider is reliable here, so the moves and faults of the simulation reveal them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use actinic::{
    prelude::*,
    simulation::{shared, Plan},
    web,
};
use actix_web::web::{post, Path, ServiceConfig};
use shop_service::fulfilment::fulfil;

use crate::{a_day_of_orders, shop::Shop};

/// The complaint of the audit in the first run that fails.
fn find(plant: fn(Shop) -> Shop) -> String {
    let failure = Plan::default().seeds(1_000).check(|sim| a_day_of_orders(plant(Shop::new(sim)))).unwrap_err();
    println!("seed {}: {}", failure.seed, failure.message);
    assert!(failure.repeats, "{failure}");
    failure.message
}

/// The client of the provider makes up a key for each request, as many HTTP libraries do. A crash before the step is stored repeats it.
#[test]
fn a_new_key_for_each_attempt_charges_twice() {
    fn new_key(_of_the_step: String) -> String {
        format!("request {}", shared::<AtomicU64>().unwrap().fetch_add(1, Relaxed))
    }
    let complaint = find(|shop| shop.with_keys(new_key));
    assert!(complaint.contains("the payments of the order"), "{complaint}");
}

/// A proxy drops the header `Idempotency-Key`. After a lost response, the retry of the client is a second order.
#[test]
fn a_request_without_its_key_orders_twice() {
    let complaint = find(Shop::without_request_keys);
    assert!(complaint.contains("instead of []"), "{complaint}");
}

/// Collects the packed orders for the courier, which comes after an hour. The mistake is `entity` instead of `durable`.
#[remote(entity)]
struct Shelf {
    orders: Vec<String>,
}

#[remote]
impl Shelf {
    fn new(_key: ()) -> Self {
        Self { orders: Vec::new() }
    }

    async fn add(&mut self, order: String) -> Result<(), TaskError> {
        self.orders.push(order);
        Shelf::of(()).remind_if_absent("courier", Duration::from_secs(3_600)).collect().await
    }

    async fn collect(&mut self) -> Result<(), TaskError> {
        for order in std::mem::take(&mut self.orders) {
            fulfil(&order).signal("packed", ()).await?;
        }
        Ok(())
    }
}

/// A crash or a move empties the shelf, and the shop refunds an order that is packed.
#[test]
fn a_list_in_memory_loses_a_packed_order() {
    fn routes(config: &mut ServiceConfig) {
        let packed = |id: Path<String>| web::json(Shelf::of(()).add(id.into_inner()));
        config.route("/orders/{id}/packed", post().to(packed));
    }
    let complaint = find(|shop| shop.with_routes(routes));
    assert!(complaint.contains("Refunded instead of Shipped"), "{complaint}");
}
