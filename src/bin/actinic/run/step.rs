//! Forms one cluster from the tasks of a Slurm step. Each task runs a node, and the first task also runs the program.
//!
//! The cluster ends with the first task, so only the first task has a replica of the control store. If the node of another task
//! fails after it has joined, that task still exits with 0, since `srun` exits with the highest code of its tasks.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{own_address, Caller, Found, NodeBuilder, NodeSettings, NodeTls},
    state::State,
};
use actinic_actors::{
    core_worker::{ask, node_of},
    error::sentence,
    gpus::VISIBLE_DEVICES,
    node::object_manager::store_config,
    sorted::SortedSet,
    store::machine_memory::machine_memory,
};

use super::{allocation::Allocation, rendezvous::Invitation, signals::Signals, Run};
use crate::{Exit, Fallible, Outcome};

const TASK_LABEL: &str = "slurm/task";
const POLL: Duration = Duration::from_millis(100);
/// How long the first node serves the program after SIGTERM. Slurm sends SIGKILL after 30 seconds by default.
const GRACE: Duration = Duration::from_secs(25);
/// How long the first task waits for the end of the other nodes.
const END_WAIT_MAX: Duration = Duration::from_secs(10);
const STOPS_AT_ONCE: usize = 16;
/// The largest fraction of a task's memory that its object store takes.
const STORE_FRACTION_MAX: f64 = 0.3;

pub(super) fn run(run: &Run, allocation: &Allocation) -> Outcome {
    if !allocation.gpus.is_empty() {
        // SAFETY: no other thread runs yet.
        #[allow(unsafe_code)]
        unsafe {
            std::env::set_var(VISIBLE_DEVICES, allocation.gpus.join(","));
        }
    }
    let file: PathBuf = std::env::current_dir()?.join(format!(".actinic-{}", allocation.step));
    match allocation.task {
        0 => lead(run, allocation, &file),
        task => follow(run, allocation, &file).map_err(|error| format!("task {task}: {}", sentence(&*error)).into()),
    }
}

fn with_resources(node: NodeBuilder, run: &Run, allocation: &Allocation) -> NodeBuilder {
    let local_tasks = allocation.local_tasks as f64;
    let memory = match allocation.memory_bytes {
        Some(bytes) => bytes as f64,
        None => machine_memory() as f64 / local_tasks,
    };
    let share_of_store = store_config(None).capacity_bytes as f64 / local_tasks;
    let store = share_of_store.min(STORE_FRACTION_MAX * memory);
    node.resource("CPU", run.num_cpus.unwrap_or(allocation.cpus as f64))
        .resource("GPU", allocation.gpus.len() as f64)
        .resource("memory", memory.floor())
        .resource("object_store_memory", store.floor())
        .label(TASK_LABEL, allocation.task.to_string())
}

/// An address that the other tasks can reach. Its port is 0, so the system chooses a free one.
fn address_to_listen(allocation: &Allocation) -> SocketAddr {
    let has_other_machines = allocation.tasks > allocation.local_tasks;
    let ip = if has_other_machines { ip_towards(&allocation.hosts) } else { None };
    SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), 0)
}

/// This machine's address on the route to one of `hosts`. The first address that is not on loopback is used. If there is none, the
/// result is the address on the default route.
fn ip_towards(hosts: &[String]) -> Option<IpAddr> {
    for host in hosts {
        if let Ok(address) = NodeSettings::listen_by_default(Some(&format!("{host}:0")))
            && !address.ip().is_loopback()
        {
            return Some(address.ip());
        }
    }
    own_address()
}

fn lead(run: &Run, allocation: &Allocation, file: &Path) -> Outcome {
    let mut signals = Signals::catch()?;
    let node = NodeBuilder::head().gcs_replicas(1).grace(GRACE).tls(NodeTls { always: true, files: None });
    let node = with_resources(node, run, allocation).listen(address_to_listen(allocation)).spawn()?;
    let head = node_of(&node.card.address)?;
    let gathered = gather(run, allocation, &head, file, &mut signals);
    let ended = gathered.and_then(|()| run.program_on(&node.card.address, &mut signals));
    stop_others(&head);
    let _ = ask(&head, Caller::Stop);
    ended
}

/// Waits until each task has a node in the cluster.
fn gather(run: &Run, allocation: &Allocation, head: &Found, file: &Path, signals: &mut Signals) -> Outcome {
    if allocation.tasks == 1 {
        return Ok(());
    }
    let invitation = Invitation { address: head.card.address.clone(), token: head.card.token.clone() };
    let _published = invitation.publish(file).map_err(|error| {
        format!("cannot write {}: {error}; the tasks need a shared, writable working directory", file.display())
    })?;
    let began = Instant::now();
    let mut missing: SortedSet<usize> = (1..allocation.tasks).collect();
    while began.elapsed().as_secs() < run.join_wait {
        if let Some(signal) = signals.wait(POLL) {
            // A shell reports the end by a signal with the same code.
            return Err(Exit(128 + signal.as_raw() as u8).into());
        }
        let status = ask(head, Caller::Status)?;
        for node in status.nodes {
            if let Some(label) = node.spec.labels.get(TASK_LABEL)
                && let Ok(task) = label.parse::<usize>()
            {
                missing.remove(&task);
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
    }
    let missing: Vec<String> = missing.iter().map(usize::to_string).collect();
    Err(format!(
        "these tasks have not joined within {} s: {}. Each task of the step must call `actinic run`, and reach {}. \
         `--join-wait` waits longer, and `--nodes` starts a cluster within one task",
        run.join_wait,
        missing.join(", "),
        invitation.address
    )
    .into())
}

/// The ids of all nodes except `head`. Empty if `head` does not answer.
fn other_nodes(head: &Found) -> Vec<String> {
    let Ok(status) = ask(head, Caller::Status) else { return Vec::new() };
    status.nodes.iter().map(|node| node.spec.id.to_string()).filter(|id| *id != head.card.node).collect()
}

/// Stops the other nodes. A node that misses the request ends anyway, after a minute without contact to the control store.
fn stop_others(head: &Found) {
    let state = &State::of_node(head);
    for nodes in other_nodes(head).chunks(STOPS_AT_ONCE) {
        thread::scope(|scope| {
            for node in nodes {
                scope.spawn(move || state.stop_node(node));
            }
        });
    }
    let began = Instant::now();
    while !other_nodes(head).is_empty() && began.elapsed() < END_WAIT_MAX {
        thread::sleep(POLL);
    }
}

fn follow(run: &Run, allocation: &Allocation, file: &Path) -> Outcome {
    let invitation = await_invitation(file, run.join_wait)?;
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(std::io::stderr).with_ansi(false).init();
    let node = NodeBuilder::join(invitation.address).token(invitation.token);
    let mut has_joined = false;
    let ended = with_resources(node, run, allocation).run(|_| has_joined = true);
    match ended {
        Err(error) if has_joined => eprintln!("actinic: task {} has ended: {}", allocation.task, sentence(&error)),
        ended => ended?,
    }
    Ok(())
}

fn await_invitation(file: &Path, seconds: u64) -> Fallible<Invitation> {
    let began = Instant::now();
    let name = file.display();
    loop {
        let invitation = Invitation::read(file).map_err(|error| format!("cannot use {name}: {error}"))?;
        if let Some(invitation) = invitation {
            return Ok(invitation);
        }
        if began.elapsed().as_secs() >= seconds {
            let why = format!("the first task has not written {name} within {seconds} s");
            return Err(format!("{why}; all machines must share the working directory").into());
        }
        thread::sleep(POLL);
    }
}
