//! Clusters of processes on this machine, with this process as their driver.

use actinic::{cluster::Cluster, Runtime};

use crate::Outcome;

/// Starts a driver of the cluster, with the default settings.
pub fn connect(cluster: &Cluster) -> actinic::Result<Runtime> {
    Runtime::builder().address(cluster.address()).init()
}

/// A cluster and its driver. The driver ends first.
pub struct Connected {
    pub runtime: Runtime,
    pub cluster: Cluster,
}

impl Connected {
    pub fn to(cluster: Cluster) -> actinic::Result<Self> {
        let runtime = connect(&cluster)?;
        Ok(Self { runtime, cluster })
    }

    /// Starts `nodes` nodes, each with the CPUs of this machine.
    pub fn local(nodes: usize) -> Outcome<Self> {
        let cluster = Cluster::local(nodes)?;
        Ok(Self::to(cluster)?)
    }
}
