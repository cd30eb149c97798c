//! The user's program in the tests of deployments. `scripts/deployments.sh` builds it.

#[path = "../support/control_tables.rs"]
mod control_tables;

use crate::control_tables::Tables;
use std::{error::Error, path::Path, process::ExitCode};

use actinic::{
    prelude::*,
    web::{self, Of, Requests},
};
use actix_web::{
    web::{get, post},
    App, HttpServer,
};
use serde_json::json;

type Fallible<T> = Result<T, Box<dyn Error>>;

#[remote(durable)]
#[derive(serde::Serialize, serde::Deserialize)]
struct Counter {
    count: u64,
}

#[remote]
impl Counter {
    fn new(_name: String) -> Self {
        Self { count: 0 }
    }

    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

/// The host name and the GPUs of a worker.
#[remote]
fn place() -> (String, String) {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    (host.trim().to_owned(), std::env::var("CUDA_VISIBLE_DEVICES").unwrap_or_default())
}

#[remote]
fn slow_square(n: u64) -> u64 {
    std::thread::sleep(Duration::from_millis(200));
    n * n
}

/// Prints a line of JSON for each node, after a task has run there with all its GPUs.
fn print_nodes(rt: &Runtime) -> Fallible<()> {
    for node in rt.list_nodes()?.into_iter().filter(|node| node.is_alive()).map(|node| node.spec) {
        let units = |name| node.resources.of(name).units();
        let there = SchedulingStrategy::NodeAffinity { node: node.id, soft: false };
        let (host, devices) = rt.get(
            place.options().num_cpus(units("CPU").min(1.0)).num_gpus(units("GPU")).scheduling_strategy(there).remote(),
        )?;
        let row = json!({
            "host": host, "devices": devices, "labels": node.labels, "store": node.object_store_bytes,
            "cpus": units("CPU"), "gpus": units("GPU"), "memory": units("memory"),
        });
        println!("{row}");
    }
    Ok(())
}

/// Runs tasks until a key or a file with the name `end` exists.
fn work(rt: &Runtime, end: &str, retries: i32, resource: &str) -> Fallible<()> {
    for round in 0.. {
        let task = |n| slow_square.options().max_retries(retries).resource(resource, 1.0).remote(round + n);
        let tasks: Vec<_> = (0..6).map(task).collect();
        assert_eq!(rt.get(&tasks)?, (0..6).map(|n| (round + n) * (round + n)).collect::<Vec<u64>>());
        println!("round {round}");
        if Path::new(end).exists() || rt.kv_get(end)?.is_some() {
            break;
        }
    }
    Ok(())
}

async fn serve() -> Fallible<()> {
    let rt = Runtime::init()?;
    let requests = Requests::new(&rt);
    let add = |counter: Of<CounterHandle>| web::json(counter.add());
    let app = move || {
        App::new().wrap(requests.clone()).route("/ready", get().to(web::ready)).route("/{name}", post().to(add))
    };
    let server = HttpServer::new(app).workers(1).disable_signals().bind("[::]:8080")?.run();
    let terminated = web::termination();
    // A Service still sends requests for a moment after SIGTERM.
    let stop = async {
        terminated.await;
        actix_web::rt::time::sleep(Duration::from_secs(5)).await;
    };
    match web::serve(server, rt, stop, Duration::from_secs(50)).await? {
        true => Ok(()),
        false => Err("the drain has timed out".into()),
    }
}

fn main() -> Fallible<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve"] => actix_web::rt::System::new().block_on(serve())?,
        ["nodes", code] => return print_nodes(&Runtime::init()?).and(Ok(code.parse::<u8>()?.into())),
        ["work", end, retries] => work(&Runtime::init()?, end, retries.parse()?, "CPU")?,
        ["work", end, retries, resource] => work(&Runtime::init()?, end, retries.parse()?, resource)?,
        ["put", key, value] => _ = Runtime::init()?.kv_put(key, value, true)?,
        ["get", key] => println!("{}", String::from_utf8_lossy(&Runtime::init()?.kv_get(key)?.unwrap_or_default())),
        ["need", resource] => {
            let rt = Runtime::init()?;
            println!("ran on {}", rt.get(place.options().resource(resource, 1.0).remote())?.0);
        }
        _ => {
            return Err(
                "use serve, nodes CODE, work END RETRIES [RESOURCE], put KEY VALUE, get KEY or need RESOURCE".into()
            )
        }
    }
    Ok(ExitCode::SUCCESS)
}
