//! An order service: durable entities, exactly-once messages, reminders and topics behind Actix-web.
//!
//! An order reserves stock, and waits for its payment. An unpaid order expires, and returns the stock. Each step is one write, so no
//! crash loses or duplicates an item.
//!
//! - `cargo run --release --example shop` starts the service as a child process, sends a load,
//!   kills it three times with `SIGKILL`, and checks the books.
//! - With `-- --serve 8080` it runs until Ctrl-C, with a page at <http://127.0.0.1:8080>. Its data is in the folder `actinic-data`.
//!
//! With `ACTINIC_ADDRESS` set, the same program runs on a cluster.

use std::{
    error::Error,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use actinic::{
    prelude::*,
    topic::Topic,
    web::{self, Of, Requests},
};
use actix_web::{
    web::{get, post, put, Html, Json},
    App, HttpResponse, HttpServer,
};
use serde::{Deserialize, Serialize};

const PRODUCTS: [&str; 3] = ["tea", "coffee", "cocoa"];
const STOCK: u32 = 5_000;

#[remote(durable)]
#[derive(Clone, Serialize, Deserialize)]
struct Product {
    available: u32,
    reserved: u32,
    sold: u32,
}

#[remote]
impl Product {
    fn new(name: String) -> Self {
        let available = if PRODUCTS.contains(&name.as_str()) { STOCK } else { 0 };
        Self { available, reserved: 0, sold: 0 }
    }

    #[remote(event)]
    fn reserve(&mut self, order: OrderHandle, count: u32) {
        let is_available = count <= self.available;
        if is_available {
            self.available -= count;
            self.reserved += count;
        }
        order.tell().on_reservation(is_available);
    }

    #[remote(event)]
    fn settle(&mut self, count: u32, is_sold: bool) {
        self.reserved -= count;
        if is_sold {
            self.sold += count;
        } else {
            self.available += count;
        }
    }

    fn view(&self) -> Product {
        self.clone()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Status {
    Unknown,
    Placed,
    Reserved,
    Paid,
    Expired,
    SoldOut,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Wish {
    product: String,
    count: u32,
    pay_within_ms: u64,
}

#[remote(durable, idle_timeout = Duration::from_secs(30), max_pending_calls = 100)]
#[derive(Clone, Serialize, Deserialize)]
struct Order {
    id: u64,
    wish: Wish,
    status: Status,
    #[serde(skip)]
    waiting: Waiting,
}

/// The requests that wait for the reservation. They belong to one activation of the order.
#[derive(Default)]
struct Waiting(Vec<Reply<Status>>);

/// A copy of an order has no waiting requests.
impl Clone for Waiting {
    fn clone(&self) -> Self {
        Self::default()
    }
}

#[remote]
impl Order {
    fn new(id: u64) -> Self {
        Self { id, wish: Wish::default(), status: Status::Unknown, waiting: Waiting::default() }
    }

    /// Answers once the product has granted or refused the reservation. A client can repeat this call after a failure.
    fn place(&mut self, wish: Wish, reply: Reply<Status>) {
        if self.status == Status::Unknown {
            Product::of(&wish.product).tell().reserve(Order::of(self.id), wish.count);
            self.wish = wish;
            self.change(Status::Placed);
        }
        match self.status {
            Status::Placed => self.waiting.0.push(reply),
            status => reply.send(status),
        }
    }

    fn on_reservation(&mut self, is_reserved: bool) {
        if is_reserved {
            Order::of(self.id).remind("expiry", Duration::from_millis(self.wish.pay_within_ms)).expire();
        }
        self.change(if is_reserved { Status::Reserved } else { Status::SoldOut });
        for reply in self.waiting.0.drain(..) {
            reply.send(self.status);
        }
    }

    fn pay(&mut self) -> Result<Status, String> {
        self.settle_if_reserved(Status::Paid);
        if self.status != Status::Paid {
            return Err(format!("the order is {:?}", self.status));
        }
        Ok(self.status)
    }

    fn expire(&mut self) {
        self.settle_if_reserved(Status::Expired);
    }

    fn view(&self) -> Order {
        self.clone()
    }

    #[local]
    fn settle_if_reserved(&mut self, status: Status) {
        if self.status == Status::Reserved {
            Order::of(self.id).cancel_reminder("expiry");
            Product::of(&self.wish.product).tell().settle(self.wish.count, status == Status::Paid);
            self.change(status);
        }
    }

    #[local]
    fn change(&mut self, status: Status) {
        self.status = status;
        Topic::new("orders").publish(self.clone());
    }
}

async fn events() -> web::Result<HttpResponse> {
    let orders = Topic::<Order>::new("orders").subscribe_async().await?;
    Ok(web::events(orders))
}

async fn serve(port: u16) -> actinic::Result<()> {
    let rt = Runtime::init()?;
    let requests = Requests::new(&rt).timeout(Duration::from_secs(20));
    let app = move || {
        App::new()
            .wrap(requests.clone())
            .route("/", get().to(|| async { Html::new(include_str!("shop.html")) }))
            .route("/ready", get().to(web::ready))
            .route("/events", get().to(events))
            .route("/products/{name}", get().to(|product: Of<ProductHandle>| web::json(product.view())))
            .route("/orders/{id}", get().to(|order: Of<OrderHandle>| web::json(order.view())))
            .route("/orders/{id}", put().to(|order: Of<OrderHandle>, wish: Json<Wish>| web::json(order.place(wish.0))))
            .route("/orders/{id}/payment", post().to(|order: Of<OrderHandle>| web::json(order.pay())))
    };
    let server = HttpServer::new(app).h1_allow_half_closed(false).disable_signals().bind(("127.0.0.1", port))?;
    println!("http://{}", server.addrs()[0]);
    web::serve(server.run(), rt, web::termination(), Duration::from_secs(10)).await?;
    Ok(())
}

// --- the load and chaos test -------------------------------------------------------------------------------------------

const ORDERS: u64 = 2_000;
const CLIENTS: u64 = 16;

/// The service as a child process.
struct Service(Child);

impl Service {
    /// Starts the service, and returns it with its URL.
    fn start(folder: &std::path::Path) -> std::io::Result<(Self, String)> {
        let executable = std::env::current_exe()?;
        let mut command = Command::new(executable);
        command.args(["--serve", "0"]).env("ACTINIC_STORAGE", format!("folder:{}", folder.display()));
        let process = command.stdout(Stdio::piped()).spawn()?;
        let mut service = Self(process);
        let mut url = String::new();
        if let Some(output) = &mut service.0.stdout {
            BufReader::new(output).read_line(&mut url)?;
        }
        if !url.starts_with("http") {
            return Err(std::io::Error::other("the service has not started"));
        }
        Ok((service, url.trim().to_owned()))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Repeats each request until the service answers it.
struct Client {
    agent: ureq::Agent,
    url: parking_lot::RwLock<String>,
}

impl Client {
    /// Returns the body of the answer, or `None` if the service refuses the request.
    fn ask<T: serde::de::DeserializeOwned>(&self, method: &str, path: &str, body: &str) -> Option<T> {
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(60) {
            let request = ureq::http::Request::builder().method(method).uri(format!("{}{path}", self.url.read()));
            let request = request.header("content-type", "application/json").body(body).ok()?;
            match self.agent.run(request).and_then(|mut response| response.body_mut().read_to_string()) {
                Ok(text) => return serde_json::from_str(&text).ok(),
                Err(ureq::Error::StatusCode(422)) => return None,
                Err(_) => std::thread::sleep(Duration::from_millis(10)),
            }
        }
        panic!("{method} {path} has no answer");
    }

    /// Places an order, and pays for two orders out of three. Returns the number of items bought.
    fn buy(&self, id: u64) -> u32 {
        // Three orders in a row are for the same product, so each product gets paid and unpaid orders.
        let product = PRODUCTS[id as usize / 3 % PRODUCTS.len()].to_owned();
        let count = 1 + id as u32 % 5;
        let pays = !id.is_multiple_of(3);
        let pay_within_ms = if pays { 60_000 } else { 200 };
        let wish = serde_json::json!(Wish { product, count, pay_within_ms });
        self.ask::<Status>("PUT", &format!("/orders/{id}"), &wish.to_string());
        if !pays {
            return 0;
        }
        let payment = self.ask::<Status>("POST", &format!("/orders/{id}/payment"), "");
        if payment.is_some() {
            count
        } else {
            0
        }
    }

    /// Places orders with ids from `next` until all ids are taken. Returns the number of items bought.
    fn buy_all(&self, next: &AtomicU64) -> u32 {
        let mut bought = 0;
        loop {
            let id = next.fetch_add(1, Ordering::Relaxed);
            if id >= ORDERS {
                return bought;
            }
            bought += self.buy(id);
        }
    }

    /// The sums of available, reserved and sold items.
    fn books(&self) -> Product {
        let mut sum = Product { available: 0, reserved: 0, sold: 0 };
        for name in PRODUCTS {
            let Some(product) = self.ask::<Product>("GET", &format!("/products/{name}"), "") else { continue };
            sum.available += product.available;
            sum.reserved += product.reserved;
            sum.sold += product.sold;
        }
        sum
    }
}

fn test() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let (mut service, url) = Service::start(folder.path())?;
    let agent = ureq::Agent::config_builder().proxy(None).max_idle_connections(32).max_idle_connections_per_host(32);
    let client = Client { agent: agent.build().into(), url: url.into() };
    let next = AtomicU64::new(0);
    let began = Instant::now();
    // The scope returns the last service, so that it keeps running for the checks below.
    let (bought, _service) = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| client.buy_all(&next))).collect();
        for quarter in 1..=3 {
            while next.load(Ordering::Relaxed) < quarter * ORDERS / 4 {
                std::thread::sleep(Duration::from_millis(1));
            }
            println!("kill -9 after {} orders", next.load(Ordering::Relaxed));
            drop(service);
            let (restarted, url) = Service::start(folder.path())?;
            service = restarted;
            *client.url.write() = url;
        }
        let bought: u32 = clients.into_iter().map(|client| client.join().expect("a client does not panic")).sum();
        std::io::Result::Ok((bought, service))
    })?;
    println!("{ORDERS} orders from {CLIENTS} clients in {:.1?}, with the restarts", began.elapsed());
    while client.books().reserved > 0 && began.elapsed() < Duration::from_secs(100) {
        std::thread::sleep(Duration::from_millis(50));
    }
    let Product { available, reserved, sold } = client.books();
    println!(
        "{sold} items are sold, {available} are available, {reserved} are reserved; the clients have paid for {bought}"
    );
    assert_eq!(available + sold, 3 * STOCK);
    assert_eq!(reserved, 0);
    assert_eq!(sold, bought);
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let port = std::env::args().skip_while(|argument| argument != "--serve").nth(1);
    let Some(port) = port else { return test() };
    let port = port.parse()?;
    Ok(actix_web::rt::System::new().block_on(serve(port))?)
}
