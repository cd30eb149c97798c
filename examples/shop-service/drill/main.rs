//! `make shop`: three replicas of the shop on PostgreSQL take orders through a kill, a freeze, a slow and a crashed database,
//! a long report, a refused row, a release and its rollback.
//!
//! The payment provider refuses some requests, and loses some answers. At the end, each cent and each item must be accounted for.

mod audit;
mod delay;
mod load;
mod postgres;
mod replicas;

use std::{
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic::service::Service;
use actix_web::http::Method;
use parking_lot::Mutex;
use serde_json::Value;
use shop_service::{
    mock::{self, Ledger},
    order::Stage,
};

use crate::{
    audit::{audit, subscribe, Client, Request, Totals},
    delay::Delay,
    load::{Figures, Load},
    postgres::Postgres,
    replicas::{Launcher, Release, Replica, StoppedRun},
};
use rustix::process::Signal;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const FIRST: Release = Release { name: "first", executable: "shop-service" };
const NEXT: Release = Release { name: "next", executable: "shop-next" };
const PARTITIONS: usize = 128;

async fn until(what: &str, mut is_reached: impl AsyncFnMut() -> Outcome<bool>) -> Outcome {
    let began = Instant::now();
    while !is_reached().await? {
        if began.elapsed() > Load::PATIENCE {
            return Err(format!("waited {:?} in vain until {what}", Load::PATIENCE).into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// The operator of the service.
struct Drill<'a> {
    load: &'a Load,
    replicas: Vec<Replica>,
    launcher: Launcher,
    storage: String,
    delay: Delay,
    /// The last field, so that the server outlives the replicas.
    postgres: Arc<Mutex<Postgres>>,
}

impl Drill<'_> {
    async fn run(&mut self) -> Outcome {
        println!("{:<52} {:>7} {:>8} {:>16}", "phase", "orders", "retries", "slowest request");
        self.report("three replicas").await?;

        // The drop of a replica sends `SIGKILL`.
        drop(self.replicas.remove(0));
        let figures = self.report("SIGKILL of a replica").await?;
        println!("  all calls had resumed after {:.1} s", figures.slowest.as_secs_f64());
        self.start(FIRST, 1).await?;
        self.report("its replacement").await?;

        self.freeze().await?;
        self.slow_down().await?;

        // The restart blocks, so it must not run on this thread, which runs the clients.
        let postgres = self.postgres.clone();
        let restarted = tokio::task::spawn_blocking(move || postgres.lock().restart()).await?;
        restarted?;
        self.report("a crash and a restart of PostgreSQL").await?;

        let stopped = self.launcher.check(NEXT).await?.len();
        if stopped > 0 {
            return Err(format!("the next release would stop {stopped} orders").into());
        }
        // Without a selection, the first replica of the next release would take all entities.
        self.select(FIRST, 100).await?;
        self.start_beside_report().await?;
        let partitions = self.select(NEXT, 10).await?;
        self.report(&format!("a canary with {partitions} of {PARTITIONS} partitions")).await?;

        self.start(NEXT, 2).await?;
        self.select(NEXT, 100).await?;
        self.stop_oldest(3).await?;
        self.report("the full release; SIGTERM for the old replicas").await?;
        let books: Value = self.load.get("/books").await?;
        let largest = books["largest_charge_cents"].as_i64().filter(|cents| *cents > 0);
        let largest = largest.ok_or("the new field is not set")?;
        println!("  its new stored field: largest_charge_cents = {largest}");

        self.start(FIRST, 3).await?;
        let before = self.allow_rollback().await?;
        self.select(FIRST, 100).await?;
        // Check again: more orders have passed the step `label` since the first check.
        let after = self.allow_rollback().await?;
        self.stop_oldest(3).await?;
        self.report("the rollback").await?;
        println!("  open orders with the new step `label`: {before} were allowed to continue before it, and {after} after it");
        if before + after == 0 {
            return Err("no order was open during the rollback".into());
        }
        self.load.is_ending.set(true);
        Ok(())
    }

    /// Starts a replica of the next release during a long SQL report. That release adds a column, so the new replica waits until the
    /// report ends. The other replicas must not wait.
    async fn start_beside_report(&mut self) -> Outcome {
        self.postgres.lock().query("ALTER TABLE subscriptions ADD CHECK (key <> 'barred')")?;
        let mut report = self.postgres.lock().begin_report("SELECT count(*) FROM subscriptions")?;
        let meanwhile = async {
            self.load.advance(8).await?;
            match subscribe(self.load, "barred", "4242").await {
                Err(error) if error.to_string().contains("refused a row") => {}
                other => return Err(format!("a subscription with a refused row has given {other:?}").into()),
            }
            self.report("a long report, a new column, and a refused row").await?;
            // `wait` first closes the stdin of `psql`. The closed stdin ends the report.
            Outcome::Ok(report.wait()?)
        };
        let (replica, _) = futures::try_join!(self.launcher.start(NEXT), meanwhile)?;
        self.replicas.push(replica);
        self.route();
        Ok(())
    }

    /// Finds the orders that the first release would stop, and lets them continue: a label needs no compensation. Returns their number.
    async fn allow_rollback(&self) -> Outcome<usize> {
        let stopped = self.launcher.check(FIRST).await?;
        for StoppedRun { id, changed_steps } in &stopped {
            if changed_steps != &["label"] {
                return Err(format!("the order {id} would stop at {changed_steps:?}").into());
            }
            let path = format!("/orders/{id}/allow-change/label");
            let request = Request { method: Method::POST, path, idempotency_key: String::new(), body: Value::Null };
            self.load.send(request).await?;
        }
        Ok(stopped.len())
    }

    /// Freezes a replica until the other replicas have taken over its entities.
    async fn freeze(&mut self) -> Outcome {
        let frozen = self.replicas.remove(0);
        self.route();
        frozen.signal(Signal::STOP)?;
        let began = Instant::now();
        self.settle(2).await?;
        let takeover_time = began.elapsed();
        frozen.signal(Signal::CONT)?;
        self.settle(3).await?;
        self.replicas.push(frozen);
        self.route();
        self.report("SIGSTOP and SIGCONT of a replica").await?;
        println!("  the others had its entities after {:.1} s", takeover_time.as_secs_f64());
        Ok(())
    }

    /// Waits until `count` replicas share the partitions.
    async fn settle(&self, count: usize) -> Outcome {
        let is_settled = async || {
            let status = self.operate(Service::status).await?;
            Ok(status.is_settled && status.replicas.len() == count)
        };
        until(&format!("{count} replicas share the partitions"), is_settled).await
    }

    async fn slow_down(&self) -> Outcome {
        self.delay.set_ms(400);
        futures::try_join!(
            subscribe(self.load, "a", "4242"),
            subscribe(self.load, "b", "empty"),
            self.load.advance(2)
        )?;
        self.delay.set_ms(0);
        self.report("PostgreSQL answers 400 ms late").await?;
        Ok(())
    }

    /// Lets the load run on, and prints the figures since the last report.
    async fn report(&self, phase: &str) -> Outcome<Figures> {
        self.load.advance(6).await?;
        let figures = self.load.figures.take();
        let Figures { orders, retries, slowest } = figures;
        println!("{phase:<52} {orders:>7} {retries:>8} {:>14.2} s", slowest.as_secs_f64());
        Ok(figures)
    }

    async fn start(&mut self, release: Release, count: usize) -> Outcome {
        for _ in 0..count {
            let replica = self.launcher.start(release).await?;
            self.replicas.push(replica);
            self.route();
        }
        Ok(())
    }

    /// Stops the `count` oldest replicas. Each of them gets requests until it has exited.
    async fn stop_oldest(&mut self, count: usize) -> Outcome {
        for _ in 0..count {
            self.replicas.remove(0).stop().await?;
            self.route();
        }
        Ok(())
    }

    /// Directs the load to the current replicas.
    fn route(&self) {
        self.load.urls.replace(self.replicas.iter().map(|replica| replica.url.clone()).collect());
    }

    /// Gives a release its share of the entities, and waits until they have moved. Returns its number of partitions.
    async fn select(&self, release: Release, percent: u8) -> Outcome<usize> {
        self.operate(move |service| service.select(release.name, percent)).await?;
        let hundredths = PARTITIONS * usize::from(percent);
        let fewest = hundredths / 100;
        let most = hundredths.div_ceil(100);
        let mut partitions = 0;
        until(&format!("the release {} has {percent} % of the partitions", release.name), async || {
            let status = self.operate(Service::status).await?;
            let replicas = status.replicas.iter().filter(|replica| replica.release == release.name);
            partitions = replicas.map(|replica| replica.partitions).sum();
            Ok(status.is_settled && (fewest..=most).contains(&partitions))
        })
        .await?;
        Ok(partitions)
    }

    async fn operate<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Service) -> actinic::Result<T> + Send + 'static,
    ) -> Outcome<T> {
        let storage = self.storage.clone();
        let running = tokio::task::spawn_blocking(move || {
            let service = Service::open(&storage, "default")?;
            operation(&service)
        });
        let outcome = running.await?;
        Ok(outcome?)
    }
}

fn print(totals: &Totals) {
    let count = |stage| totals.stages.values().flatten().filter(|reached| **reached == stage).count();
    let paid = count(Stage::Paid);
    let shipped = count(Stage::Shipped);
    let refunded = count(Stage::Refunded);
    let declined = count(Stage::Declined);
    let sold_out = count(Stage::SoldOut);
    let orders = totals.stages.len();
    println!("\norders    {orders}: {shipped} shipped, {refunded} refunded, {declined} declined, {sold_out} sold out");
    println!("provider  {paid} charges and {refunded} refunds, each once");
    println!(
        "books     {} cents charged, {} refunded, as at the provider",
        totals.charged_cents, totals.refunded_cents
    );
    println!("stock     {} items shipped, none reserved, none lost", totals.shipped.values().sum::<u32>());
    println!("topic     {} events, each once and in order", orders + paid);
}

async fn run() -> Outcome {
    let began = Instant::now();
    let postgres = Postgres::start()?;
    let ledger = Arc::new(Ledger::default());
    let delay = Delay::start(&postgres.url())?;
    let failure_percent = 5;
    let provider = mock::serve(ledger.clone(), failure_percent)?;
    let launcher = Launcher::new(delay.url.clone(), provider)?;
    let load = Load::new();
    let storage = postgres.url();
    let postgres = Arc::new(Mutex::new(postgres));
    let mut drill = Drill { load: &load, replicas: Vec::new(), launcher, storage, delay, postgres };
    drill.start(FIRST, 3).await?;
    let ((), receipts) = futures::try_join!(drill.run(), load.run())?;
    let totals = audit(&load, &receipts, || ledger.payments()).await?;
    print(&totals);
    let overdue = "SELECT key, owed_cents FROM subscriptions WHERE unpaid_since < now()";
    until("only the empty card is overdue", async || {
        let rows = drill.postgres.lock().query(overdue)?;
        Ok(rows == "b|1200")
    })
    .await?;
    println!("table     one overdue subscription, by `{overdue}`");
    drill.stop_oldest(3).await?;
    println!("\nthe drill has passed, after {:.0?}", began.elapsed());
    Ok(())
}

#[actix_web::main]
async fn main() -> ExitCode {
    let termination = actinic::web::termination();
    // The drop of the drill ends its processes, and removes its folder.
    let outcome = tokio::select! {
        outcome = run() => outcome,
        () = termination => Err("it was interrupted".into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the drill has failed: {error}");
            ExitCode::FAILURE
        }
    }
}
