//! The rules of waits, lives, owners and groups. Where both modes can show a rule, its test runs in both.
#![allow(clippy::unwrap_used)]

use actinic::{cluster::Cluster, prelude::*};

mod checkpoints;
mod children;
mod drains;
mod generics;
mod groups;
mod lives;
mod moves;
mod owners;
#[path = "../support/processes.rs"]
mod processes;
mod retries;
mod stalls;
mod waits;
mod workers;

/// Runs each function embedded with four CPUs, and on two nodes with two CPUs each.
macro_rules! both {
    ($(fn $name:ident($rt:ident: Runtime) $body:block)+) => {
        $(mod $name {
            #[test]
            fn embedded() {
                super::$name($crate::embedded().num_cpus(4).init().unwrap());
            }

            #[test]
            fn on_a_cluster() {
                let (_cluster, rt) = $crate::cluster(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]);
                super::$name(rt);
            }
        }

        fn $name($rt: Runtime) $body)+
    };
}
use both;

/// The result of a task, which must come.
fn result<G: actinic::Get>(refs: G) -> Result<G::Value, TaskError> {
    let result = Runtime::current().unwrap().get_timeout(refs, processes::PATIENCE / 4);
    assert!(!result.as_ref().is_err_and(TaskError::is_timeout), "it hangs");
    result
}

/// This executable has entities, and the default folder of their storage serves one runtime at a time.
fn embedded() -> actinic::RuntimeBuilder {
    Runtime::builder().storage("control-store")
}

/// Starts nodes with these resources, and connects to the first one.
fn cluster(nodes: &[&[(&str, f64)]]) -> (Cluster, Runtime) {
    let cluster = Cluster::with_resources(nodes).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    (cluster, rt)
}
