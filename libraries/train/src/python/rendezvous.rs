//! The environment variables with which `torch.distributed` finds the other ranks, and a rank finds its GPU.

use std::{collections::BTreeSet, net::TcpListener};

use actinic::{
    library::{codec, visible_gpus},
    prelude::*,
    NodeId,
};
use actinic_python::Python;
use serde::{Deserialize, Serialize};

use crate::{Failure, Worker};

/// The data that each rank sends to the others.
#[derive(Serialize, Deserialize)]
struct Member {
    node: NodeId,
    gpus: Option<String>,
    /// The host of this rank's node, and a free port on it. Only rank 0 sends them.
    master: Option<(String, u16)>,
}

/// The host under which other nodes reach this node, and a port that is free at this moment.
fn master_address(runtime: &Runtime) -> Result<(String, u16), Failure> {
    let nodes = actinic::library::node_records(runtime)?;
    let this_node = nodes.iter().find(|node| node.spec.id == runtime.node_id());
    let host = if let Some(this_node) = this_node
        && let Some((host, _port)) = this_node.spec.address.rsplit_once(':')
    {
        host.trim_matches(['[', ']'])
    } else {
        "127.0.0.1"
    };
    let listener = TcpListener::bind((host, 0)).or_else(|_| TcpListener::bind("127.0.0.1:0"))?;
    let port = listener.local_addr()?.port();
    Ok((host.to_owned(), port))
}

/// The GPUs of all ranks of a node, if each rank has exactly one GPU and no two ranks share a GPU. Instances of MIG are never
/// listed together, since many drivers show a process only the first one.
fn distinct_gpus(neighbours: &[&Member]) -> Option<String> {
    let mut gpus = Vec::new();
    for member in neighbours {
        let gpu = member.gpus.as_deref()?;
        let has_several = gpu.contains(',');
        if has_several || gpu.starts_with("MIG-") || gpus.contains(&gpu) {
            return None;
        }
        gpus.push(gpu);
    }
    Some(gpus.join(","))
}

/// Exchanges a [`Member`] with all ranks, and sets the variables of `torchrun`. All ranks must call it.
pub(super) fn meet(worker: &mut Worker, mut python: Python) -> Result<Python, Failure> {
    let runtime = Runtime::current()?;
    let rank = worker.rank();
    let master = if rank == 0 { Some(master_address(&runtime)?) } else { None };
    let this_member = Member { node: runtime.node_id(), gpus: visible_gpus(), master };
    let encoded = codec::to_vec(&this_member)?;
    let gathered = worker.all_gather(&Tensor::from(encoded))?;
    let members: Vec<Member> =
        gathered.iter().map(|bytes| codec::from_slice(bytes.as_slice())).collect::<Result<_, _>>()?;

    let is_neighbour = |member: &&Member| member.node == this_member.node;
    let neighbours: Vec<&Member> = members.iter().filter(is_neighbour).collect();
    let earlier_nodes: BTreeSet<NodeId> =
        members.iter().map(|member| member.node).take_while(|node| *node != this_member.node).collect();
    // Rank 0 always sends `master`, so the default is never used.
    let (host, port) = members[0].master.clone().unwrap_or_default();
    let nodes: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
    let numbers = [
        ("RANK", rank),
        ("WORLD_SIZE", members.len()),
        ("LOCAL_RANK", members[..rank].iter().filter(is_neighbour).count()),
        ("LOCAL_WORLD_SIZE", neighbours.len()),
        ("GROUP_RANK", earlier_nodes.len()),
        ("GROUP_WORLD_SIZE", nodes.len()),
        ("ROLE_RANK", rank),
        ("ROLE_WORLD_SIZE", members.len()),
        ("TORCHELASTIC_RESTART_COUNT", worker.attempt.restarts as usize),
        ("TORCHELASTIC_MAX_RESTARTS", worker.attempt.failures_max as usize),
        ("MASTER_PORT", port.into()),
    ];
    for (name, number) in numbers {
        python = python.env_var(name, number.to_string());
    }
    if let Some(gpus) = distinct_gpus(&neighbours) {
        python = python.env_var("CUDA_VISIBLE_DEVICES", gpus);
    }
    if neighbours.len() > 1 {
        python = python.default_threads(1);
    }
    let run = format!("{:016x}", worker.attempt.run);
    Ok(python.env_var("MASTER_ADDR", host).env_var("ROLE_NAME", "default").env_var("TORCHELASTIC_RUN_ID", run))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_see_the_gpus_of_each_other_unless_shared_or_split() {
        let together = |gpus: [&str; 2]| {
            let members = gpus.map(|gpus| Member { node: NodeId(1), gpus: Some(gpus.to_owned()), master: None });
            distinct_gpus(&members.each_ref())
        };
        assert_eq!(together(["3", "1"]).as_deref(), Some("3,1"));
        assert_eq!(together(["1", "1"]), None);
        assert_eq!(together(["MIG-a", "MIG-b"]), None);
    }
}
