#!/usr/bin/env python3
"""The first release build of a small program with each public crate, beside Actix; `make first-builds` calls it.

Each program is a new package with its own target folder. Arguments choose among the programs.
"""

import resource
import sys
import tempfile
from pathlib import Path

from packages import CORE, FACADE, SERVICE, SUPERVISE, cargo, create

ACTIX = """use actix::prelude::*;
struct Counter(u64);
impl Actor for Counter { type Context = Context<Self>; }
impl Supervised for Counter {}
#[derive(Message)] #[rtype(u64)] struct Add(u64);
impl Handler<Add> for Counter {
    type Result = u64;
    fn handle(&mut self, add: Add, _: &mut Context<Self>) -> u64 { self.0 += add.0; self.0 }
}
#[actix::main] async fn main() { println!("{:?}", START(|_| Counter(0)).send(Add(1)).await); }
"""
CLASS = """use actinic::prelude::*;
#[remote] struct Counter(u64);
#[remote] impl Counter {
    fn new() -> Self { Self(0) }
    fn add(&mut self, by: u64) -> u64 { self.0 += by; self.0 }
}
fn main() { let rt = Runtime::init().unwrap(); println!("{:?}", rt.get(Counter::remote().add(1))); }
"""
WEB = """use actix_web::{web::post, App, HttpServer};
#[actix_web::main] async fn main() -> std::io::Result<()> {
    HttpServer::new(|| App::new().route("/{name}", post().to(async || "1"))).bind("127.0.0.1:8080")?.run().await
}
"""
README = (FACADE / "README.md").read_text()
DURABLE = README.split("```rust,no_run,standalone_crate\n")[1].split("```")[0]
ACTIX_WEB = ['actix-web = "4"', 'serde = { version = "1", features = ["derive"] }']

# For each program: its peer, its dependencies and its source.
PROGRAMS = {
    "actix": ("actix", ['actix = "0.13"'], ACTIX.replace("START", "Supervisor::start")),
    "actinic-supervise": (
        "actix",
        ['actix = "0.13"', f'actinic-supervise = {{ path = "{SUPERVISE}" }}'],
        ACTIX.replace("START", "actinic_supervise::supervise"),
    ),
    "actinic-core": ("actix", [f'actinic = {{ package = "actinic-core", path = "{CORE}" }}'], CLASS),
    "actinic": ("actix", [f'actinic = {{ path = "{FACADE}", default-features = false }}'], CLASS),
    "actix-web": ("actix-web", ACTIX_WEB, WEB),
    "actinic-service": (
        "actix-web",
        [*ACTIX_WEB, f'actinic = {{ package = "actinic-service", path = "{SERVICE}", features = ["sqlite", "web"] }}'],
        DURABLE,
    ),
}


def processor_seconds():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def main():
    seconds = {}
    print("| program | first release build | × its peer | executable, stripped |\n|---|--:|--:|--:|")
    for name in sys.argv[1:] or PROGRAMS:
        peer, dependencies, source = PROGRAMS[name]
        with tempfile.TemporaryDirectory() as temporary:
            folder = Path(temporary)
            create(folder, dependencies, source)
            cargo(folder, "fetch")
            before = processor_seconds()
            cargo(folder, "build", "--release", "--config", "profile.release.strip=true", target=folder / "target")
            seconds[name] = processor_seconds() - before
            megabytes = (folder / "target/release/program").stat().st_size / 1e6
        ratio = f"{seconds[name] / seconds[peer]:.1f}" if peer in seconds else ""
        print(f"| {name} | {seconds[name]:.0f} CPU-s | {ratio} | {megabytes:.1f} MB |", flush=True)


if __name__ == "__main__":
    main()
