//! Tests of links and supervision trees with actors in several processes.

use crate::control_tables::Tables;
use actinic::{
    cluster::Cluster,
    prelude::*,
    supervision::{Exit, RestartLimit, Strategy},
};

use crate::{
    modes::on_both,
    processes::{connect, parent_of, signal, wait_until, PATIENCE},
};

#[remote(max_task_retries = 0)]
struct Cell(u64);

#[remote]
impl Cell {
    fn new() -> Self {
        Self(0)
    }

    fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    fn value(&self) -> u64 {
        self.0
    }

    fn process(&self) -> u32 {
        std::process::id()
    }

    fn crash(&mut self) {
        panic!("on purpose");
    }
}

fn fill(cells: &[&CellHandle]) {
    for cell in cells {
        cell.add().get_timeout(PATIENCE).unwrap();
    }
}

fn await_restart(cell: &CellHandle) {
    wait_until("the state is rebuilt", || cell.value().get_timeout(PATIENCE).is_ok_and(|value| value == 0));
}

fn exit_of(cell: &CellHandle) -> Exit {
    cell.raw().watch().get_timeout(PATIENCE).unwrap()
}

/// Three nodes, each with a resource of its own: `a`, `b` and `c`.
fn three_nodes() -> Cluster {
    let nodes = ["a", "b", "c"].map(|name| [("CPU", 2.0), (name, 10.0)]);
    Cluster::builder().gcs_replicas(3).start(&[&nodes[0], &nodes[1], &nodes[2]]).unwrap()
}

// Guarantee: On a cluster, the children of a supervisor run on any nodes. Strategies and limits apply as in one process, and the loss
// of a worker is a failure.
// Also tested by `a_supervisor_over_its_limit_ends_its_actors_on_a_cluster`, `a_detached_child_lives_as_long_as_its_supervisor`,
// `the_loss_of_a_worker_restarts_the_group_on_all_nodes`.
#[test]
fn strategies_restart_the_same_actors_on_a_cluster() {
    on_both(|rt, _| {
        for (strategy, first_is_kept) in [(Strategy::OneForAll, false), (Strategy::RestForOne, true)] {
            let supervisor = rt.supervisor().strategy(strategy).start().unwrap();
            let [first, second, third] =
                [(); 3].map(|()| Cell::options().supervisor(&supervisor).max_restarts(-1).remote());
            for _ in 0..2 {
                fill(&[&first, &second, &third]);
                second.crash().get().unwrap_err();
                [&second, &third].into_iter().for_each(await_restart);
                match first_is_kept {
                    true => assert!(first.value().get().unwrap() > 0),
                    false => await_restart(&first),
                }
            }
            supervisor.stop();
            assert_eq!([&first, &second, &third].map(exit_of), [Exit::Normal, Exit::Normal, Exit::Normal]);
        }
    });
}

#[test]
fn a_supervisor_over_its_limit_ends_its_actors_on_a_cluster() {
    on_both(|rt, _| {
        let supervisor = rt.supervisor().limit(RestartLimit::in_all(1)).start().unwrap();
        let [failing, other] = [(); 2].map(|()| Cell::options().supervisor(&supervisor).max_restarts(-1).remote());
        for _ in 0..2 {
            drop(failing.crash().get_timeout(PATIENCE).unwrap_err());
        }
        assert_eq!(exit_of(&other), Exit::Killed);
        let error = other.value().get().unwrap_err().to_string();
        assert!(error.contains("its supervisor failed more often"), "{error}");
        let late = Cell::options().supervisor(&supervisor).remote();
        assert!(matches!(exit_of(&late), Exit::Failed(_)));
    });
}

#[remote]
fn add_by_name(name: String) -> Result<u64, TaskError> {
    Runtime::current().unwrap().get_actor::<CellHandle>(&name).unwrap().add().get()
}

#[test]
fn a_detached_child_lives_as_long_as_its_supervisor() {
    on_both(|rt, _| {
        let supervisor = rt.supervisor().start().unwrap();
        let child = Cell::options().supervisor(&supervisor).name("child").lifetime(Lifetime::Detached).remote();
        let end = child.raw().watch();
        drop(child);
        assert_eq!([(); 2].map(|()| add_by_name.remote("child".to_owned()).get().unwrap()), [1, 2]);
        supervisor.stop();
        assert_eq!(end.get_timeout(PATIENCE).unwrap(), Exit::Normal);
    });
}

#[test]
fn the_loss_of_a_worker_restarts_the_group_on_all_nodes() {
    let cluster = three_nodes();
    let rt = connect(cluster.address());
    let supervisor = rt.supervisor().strategy(Strategy::OneForAll).start().unwrap();
    let on = |node| Cell::options().supervisor(&supervisor).resource(node, 1.0).max_restarts(2).remote();
    let cells = ["a", "b", "c"].map(on);
    let nodes = cells.each_ref().map(|cell| parent_of(cell.process().get().unwrap()));
    assert_eq!(nodes[..], cluster.pids());
    for lost in [1, 2, 1] {
        fill(&cells.each_ref());
        signal("-KILL", cells[lost].process().get().unwrap());
        cells.iter().for_each(await_restart);
    }
    fill(&cells.each_ref());
    signal("-KILL", cells[1].process().get().unwrap());
    assert!(matches!(exit_of(&cells[1]), Exit::Failed(reason) if reason.contains("worker was lost")));
    assert_eq!(cells[0].value().get().unwrap(), 1, "an actor over its own limit ends alone");
}

// Guarantee: Actors of any workers can be linked. A failure stops each linked actor once. A link outlasts the process that made it, and
// the takeover of a detached actor.
// Also tested by `only_an_abnormal_end_fires_a_link`, `a_link_between_two_managing_nodes_fires_at_a_node_loss`,
// `links_of_detached_actors_survive_the_loss_of_the_head`.
#[test]
fn a_failure_stops_each_actor_of_a_ring_of_links_once() {
    on_both(|rt, _| {
        let ring = [(); 4].map(|()| Cell::options().max_restarts(-1).remote());
        for at in 0..4 {
            ring[at].raw().link(ring[(at + 1) % 4].raw()).unwrap();
        }
        for round in 1..=3 {
            fill(&ring.each_ref());
            ring[round].crash().get().unwrap_err();
            ring.iter().for_each(await_restart);
            wait_until("all restarts are counted", || rt.actor_restarts() == 4 * round as u64);
        }
        for other in [1, 3] {
            ring[0].raw().unlink(ring[other].raw()).unwrap();
        }
        fill(&ring.each_ref());
        ring[2].raw().kill();
        [&ring[1], &ring[3]].into_iter().for_each(await_restart);
        assert_eq!((ring[0].value().get().unwrap(), rt.actor_restarts() <= 14), (1, true));
    });
}

#[test]
fn only_an_abnormal_end_fires_a_link() {
    on_both(|_rt, _| {
        let [stays, dropped, failed, late] = [(); 4].map(|()| Cell::remote());
        stays.raw().link(dropped.raw()).unwrap();
        let end = dropped.raw().watch();
        drop(dropped);
        assert_eq!(end.get_timeout(PATIENCE).unwrap(), Exit::Normal);
        drop(failed.crash());
        exit_of(&failed);
        late.raw().link(failed.raw()).unwrap();
        assert!(matches!(exit_of(&late), Exit::Failed(reason) if reason.contains("linked actor")));
        assert_eq!(stays.add().get().unwrap(), 1);
    });
}

/// Creates an actor that this node manages, and links it.
#[remote]
fn create_linked(other: CellHandle) -> CellHandle {
    let own = Cell::options().max_restarts(-1).remote();
    own.raw().link(other.raw()).unwrap();
    own
}

#[test]
fn a_link_between_two_managing_nodes_fires_at_a_node_loss() {
    let mut cluster = three_nodes();
    let rt = connect(cluster.address());
    let first = Cell::options().resource("a", 1.0).max_restarts(-1).remote();
    let second = create_linked.options().resource("c", 1.0).remote(first.clone()).get().unwrap();
    fill(&[&first, &second]);
    rt.get(first.crash()).unwrap_err();
    await_restart(&second);
    fill(&[&first]);
    cluster.nodes()[2].kill().unwrap();
    await_restart(&first);
}

#[test]
fn links_of_detached_actors_survive_the_loss_of_the_head() {
    let mut cluster = three_nodes();
    let rt = connect(&cluster.nodes()[1].card.address.clone());
    let on =
        |node| Cell::options().lifetime(Lifetime::Detached).name(node).resource(node, 1.0).max_restarts(-1).remote();
    let [one, other] = ["b", "c"].map(on);
    one.raw().link(other.raw()).unwrap();
    fill(&[&one, &other]);
    cluster.nodes()[0].drain(PATIENCE).unwrap();
    wait_until("both are taken over", || {
        let nodes =
            rt.list_actors().unwrap_or_default().into_iter().filter_map(|info| info.spec.owner.zip(info.location));
        nodes.filter(|(owner, host)| owner.node == host.node).count() == 2
    });
    signal("-KILL", one.process().get_timeout(PATIENCE).unwrap());
    await_restart(&other);
}

// Guarantee: No call starts that is made after `Supervisor::stop` has returned, in the same process.
#[test]
fn no_call_runs_after_its_supervisor_is_stopped() {
    on_both(|rt, _| {
        for _ in 0..20 {
            let supervisor = rt.supervisor().start().unwrap();
            let child = Cell::options().supervisor(&supervisor).remote();
            fill(&[&child]);
            supervisor.stop();
            assert!(child.add().get_timeout(PATIENCE).unwrap_err().is_safe_to_retry());
            assert_eq!(exit_of(&child), Exit::Normal);
        }
    });
}
