//! Runs one program embedded and on a cluster. The root of a test binary sets their sizes in its constant `MODES`.
#![allow(dead_code, unused_imports, unused_macros, reason = "each test binary uses a part of it")]

use std::{path::Path, time::Duration};

use actinic::{cluster::Cluster, Get, Runtime, RuntimeBuilder, TaskError};

pub(crate) struct Modes {
    /// The settings that only the embedded runtime gets.
    pub(crate) embedded: fn(RuntimeBuilder) -> RuntimeBuilder,
    /// The resources of each node of the cluster.
    pub(crate) nodes: &'static [&'static [(&'static str, f64)]],
}

impl Modes {
    pub(crate) const ONE_NODE: Self = Self { nodes: &[&[("CPU", 2.0)]], ..Self::TWO_CPUS };
    pub(crate) const TWO_CPUS: Self =
        Self { embedded: |rt| rt.num_cpus(2), nodes: &[&[("CPU", 1.0)], &[("CPU", 1.0)]] };
    pub(crate) const FOUR_CPUS: Self =
        Self { embedded: |rt| rt.num_cpus(4), nodes: &[&[("CPU", 2.0)], &[("CPU", 2.0)]] };

    /// Runs the program in one mode after the other.
    pub(crate) fn each(&self, builder: RuntimeBuilder, program: &dyn Fn(Runtime)) {
        program((self.embedded)(builder.clone()).init().unwrap());
        let cluster = Cluster::with_resources(self.nodes).unwrap();
        program(builder.address(cluster.address()).init().unwrap());
    }
}

/// Makes two tests of each function, one for each mode.
macro_rules! both {
    ($(fn $name:ident($rt:ident: Runtime) $body:block)+) => {
        $(mod $name {
            #[test]
            fn embedded() {
                super::$name(($crate::MODES.embedded)(actinic::Runtime::builder()).init().unwrap());
            }

            #[test]
            fn on_a_cluster() {
                let (_cluster, rt) = $crate::modes::cluster($crate::MODES.nodes);
                super::$name(rt);
            }
        }

        fn $name($rt: Runtime) $body)+
    };
}
pub(crate) use both;

/// Runs a program in both modes, with two CPUs on one node and with an empty folder.
pub(crate) fn on_both(program: impl Fn(Runtime, &Path)) {
    Modes::ONE_NODE.each(Runtime::builder(), &|rt| program(rt, tempfile::tempdir().unwrap().path()));
}

/// Starts nodes with these resources, and connects to the first one.
pub(crate) fn cluster(nodes: &[&[(&str, f64)]]) -> (Cluster, Runtime) {
    let cluster = Cluster::with_resources(nodes).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    (cluster, rt)
}

/// The result of a task, which must come.
pub(crate) fn result<G: Get>(refs: G) -> Result<G::Value, TaskError> {
    let result = Runtime::current().unwrap().get_timeout(refs, Duration::from_secs(30));
    assert!(!result.as_ref().is_err_and(TaskError::is_timeout), "it hangs");
    result
}
