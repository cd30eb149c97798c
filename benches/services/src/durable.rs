//! Durable calls and reminders.

use std::{
    io::Write,
    sync::Mutex,
    time::{Duration, Instant, SystemTime},
};

use actinic::prelude::*;
use actinic_bench_harness::timing;
use futures::{executor::block_on, stream, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use crate::{compare, percentiles, record, record_rates, resident_bytes, Outcome, Scale};

const ACCOUNTS: u64 = 10_000;

/// How late each reminder has fired.
static LATENESS: Mutex<Vec<Duration>> = Mutex::new(Vec::new());

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Account {
    balance: u64,
}

#[remote]
impl Account {
    fn new(_number: u64) -> Self {
        Self { balance: 0 }
    }

    fn deposit(&mut self, amount: u64) {
        self.balance += amount;
    }

    fn transfer(&mut self, to: u64) {
        self.balance = self.balance.wrapping_sub(1);
        Account::of(to).tell().deposit(1);
    }

    fn ring(&self, due: SystemTime) {
        if let Ok(mut delays) = LATENESS.lock() {
            delays.push(due.elapsed().unwrap_or_default());
        }
    }
}

/// Keeps `clients` calls in flight. Returns their rate and their latencies.
fn load(count: u64, clients: usize, mut call: impl FnMut(u64) -> ObjectRef<()>) -> Outcome<(f64, Vec<Duration>)> {
    let timed = |number| {
        let began = Instant::now();
        let answer = call(number);
        async move {
            answer.await?;
            Ok::<_, TaskError>(began.elapsed())
        }
    };
    let began = Instant::now();
    let latencies = block_on(stream::iter(0..count).map(timed).buffer_unordered(clients).try_collect())?;
    Ok((count as f64 / began.elapsed().as_secs_f64(), latencies))
}

/// How many records of 32 bytes a file takes per second, if it is synced after every `batch` records.
fn synced_appends(folder: &std::path::Path, batch: usize, syncs: u64) -> Outcome<f64> {
    let mut file = std::fs::File::create(folder.join("floor"))?;
    timing::rate(syncs * batch as u64, || {
        for _ in 0..syncs {
            file.write_all(&vec![1; 32 * batch])?;
            file.sync_data()?;
        }
        Ok(())
    })
}

pub(crate) fn calls(scale: Scale) -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut stores = vec![
        ("folder", format!("folder:{}", folder.path().display())),
        ("control store in memory", "control-store".to_owned()),
    ];
    if let Ok(url) = std::env::var("POSTGRES_URL") {
        stores.push(("PostgreSQL", url));
    }
    for (name, url) in stores {
        let _rt = Runtime::builder().storage(url).namespace("benchmark").init()?;
        let accounts = scale.of(ACCOUNTS);
        let random_account = || Account::of(fastrand::u64(..accounts));
        // The warm-up activates each account once.
        load(accounts, 256, |number| Account::of(number).deposit(1))?;
        for clients in [1, 128, 256, 1_024] {
            let floor = synced_appends(folder.path(), clients, scale.of(400))?;
            let (rate, latencies) = load(scale.of(400 * clients as u64), clients, |_| random_account().deposit(1))?;
            let row = format!("durable calls, {name}, {clients} at a time");
            compare(&row, rate, "synced appends", floor);
            record_rates(&row, rate, floor)?;
            let latency = percentiles(&row, latencies)?;
            println!("  {latency}");
        }
        let transfer = |_| random_account().transfer(fastrand::u64(..accounts));
        let (rate, latencies) = load(scale.of(50_000), 256, transfer)?;
        let row = format!("transfers, {name}, 256 at a time");
        record(&row, rate, "1/s")?;
        let latency = percentiles(&row, latencies)?;
        println!("{row:<52} {rate:>10.0}/s   {latency}");
    }
    Ok(())
}

fn lateness() -> Vec<Duration> {
    LATENESS.lock().map(|delays| delays.clone()).unwrap_or_default()
}

pub(crate) fn reminders(scale: Scale) -> Outcome {
    let folder = tempfile::tempdir()?;
    let builder = Runtime::builder().storage(format!("folder:{}", folder.path().display()));
    let rt = builder.clone().init()?;
    let count = scale.of(1_000_000);
    let before = resident_bytes();
    let year = Duration::from_hours(365 * 24);
    let (rate, _) = load(count, 4_096, |number| Account::of(number).remind("yearly", year).deposit(1))?;
    let bytes = resident_bytes().saturating_sub(before) / count;
    println!("{:<52} {rate:>10.0}/s   {bytes} bytes each", format!("set {count} reminders"));
    record("set reminders", rate, "1/s")?;
    record("memory of a reminder", bytes as f64, "B")?;
    drop(rt);
    let began = Instant::now();
    let _rt = builder.init()?;
    record("start with reminders", began.elapsed().as_secs_f64(), "s")?;
    println!("start with these reminders: {:.2?}", began.elapsed());
    let count = scale.of(2_000);
    let (_, latencies) = load(count, 1, |number| {
        let due = SystemTime::now() + Duration::from_millis(fastrand::u64(100..1_000));
        Account::of(number).remind_at("soon", due).ring(due)
    })?;
    let latency = percentiles("set a reminder", latencies)?;
    println!("set one more reminder: {latency}");
    while (lateness().len() as u64) < count && began.elapsed() < Duration::from_secs(100) {
        std::thread::sleep(Duration::from_millis(100));
    }
    let fired = lateness().len();
    let delay = percentiles("delay of a reminder", lateness())?;
    println!("{fired} of {count} have fired, late by: {delay}");
    Ok(())
}
