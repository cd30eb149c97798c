//! Writes the data of 61661cfb to the working directory, and to the cluster that `make.sh` has started.

#[path = "../writers"]
mod writers {
    pub(crate) mod program;
    pub(crate) mod tables;
}

use actinic::Runtime;
use actinic_gcs::replica::Alone as SingleReplica;
use writers::{program, tables};

fn main() {
    program::run(&Runtime::builder().address("auto").namespace("kept").init().unwrap());
    program::run(&Runtime::builder().gcs_folder("embedded").init().unwrap());
    tables::write(".".as_ref(), &tables::writes());
}
