//! Writes the data of a10b2ba6 to the working directory, and to the cluster and the database that `make.sh` has started.

#[path = "../writers"]
mod writers {
    pub(crate) mod libraries;
    pub(crate) mod program;
    pub(crate) mod second_layout;
    pub(crate) mod services;
    pub(crate) mod tables;
}

use actinic::{metrics, prelude::*};
use actinic_gcs::replica::SingleReplica;
use writers::{libraries, program, second_layout, services, tables};

/// Leaves a failed task and an event in the history.
#[remote(max_retries = 0)]
fn end_worker() {
    std::process::exit(1);
}

fn main() {
    let rt = Runtime::builder().address("auto").namespace("kept").init().unwrap();
    rt.get(end_worker.remote()).unwrap_err();
    metrics::Counter::new("runs_total", "Runs.").inc();
    metrics::Histogram::new("sizes", "Sizes.", &[1.0, 5.0]).observe(2.0);
    program::run(&rt);
    services::detached(&rt);
    services::entities(&rt);
    drop(rt);
    let builder = Runtime::builder().storage("control-store");
    program::run(&builder.clone().gcs_folder("embedded").init().unwrap());
    tables::write(".".as_ref(), &second_layout::writes());
    for builder in [
        builder.clone().gcs_folder("entities"),
        builder.clone().storage("folder:sqlite"),
        builder.clone().storage(std::env::var("POSTGRES_URL").unwrap()),
    ] {
        let rt = builder.init().unwrap();
        services::entities(&rt);
        services::undelivered(&rt);
    }
    let _rt = builder.init().unwrap();
    libraries::write(".".as_ref(), 0);
}
