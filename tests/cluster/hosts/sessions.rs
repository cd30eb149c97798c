//! Tests of network faults in which no node is declared dead, under load.
//!
//! The load allows no retry, restart or recomputation. So a lost message is an error, and a repeated one a wrong count.

use crate::control_tables::Tables;
use std::{thread, time::Duration};

use actinic::prelude::*;

use super::{passed_over, Counter, CounterHandle, Hosts, Network};
use crate::processes::PATIENCE;

/// One megabyte.
const NUMBERS: usize = 125_000;
const CALLS: i64 = 50;

#[remote(max_retries = 0)]
fn increment(before: Tensor<i64>) -> Tensor<i64> {
    Tensor::from_vec([NUMBERS], before.as_slice().iter().map(|number| number + 1).collect()).unwrap()
}

/// Calls an actor from a worker, and returns references that the worker owns.
#[remote(max_retries = 0)]
fn call_from_worker(counter: CounterHandle) -> Vec<ObjectRef<i64>> {
    (0..CALLS).map(|_| counter.add(1)).collect()
}

/// The items come from tasks of another host.
#[remote(max_retries = 0)]
fn count_up(count: i64) -> impl Iterator<Item = i64> {
    (0..count).map(|n| super::add.options().resource("host3", 1.0).max_retries(0).remote(n, 1).get().unwrap())
}

/// Runs chains, calls and a stream across all hosts, and checks their results.
fn run_round(rt: &Runtime, round: i64, [direct, nested]: &[CounterHandle; 2]) {
    let first = rt.put(Tensor::full([NUMBERS], round)).unwrap();
    let link = |before, host| increment.options().resource(host, 1.0).remote(before);
    let chain = ["host2", "host3", "host1", "host2"].into_iter().fold(first, link);
    let calls: Vec<_> = (0..CALLS).map(|_| direct.add(1)).collect();
    let borrowed = call_from_worker.options().resource("host2", 1.0).remote(nested.clone());
    let items: Vec<i64> = count_up.remote(5).map(|item| rt.get_timeout(&item, PATIENCE).unwrap()).collect();
    let counts: Vec<i64> = (round * CALLS + 1..=(round + 1) * CALLS).collect();
    assert_eq!(items, [1, 2, 3, 4, 5]);
    assert_eq!(rt.get_timeout(&calls, PATIENCE).unwrap(), counts);
    assert_eq!(rt.get_timeout(rt.get_timeout(&borrowed, PATIENCE).unwrap(), PATIENCE).unwrap(), counts);
    assert!(rt.get_timeout(&chain, PATIENCE).unwrap().as_slice().iter().all(|number| *number == round + 4));
    assert!(rt.list_nodes().unwrap().iter().all(|node| node.is_alive()));
}

/// Runs rounds during each fault, and one after it.
fn survives<F: Send>(test: &str, faults: Vec<F>, cause: impl Fn(&Network, F) -> Result<(), String> + Sync) {
    let Some(hosts) = Hosts::start(test, 3, None) else { return };
    hosts.drive(1, |rt| {
        let counters = ["host2", "host3"].map(|host| Counter::options().resource(host, 1.0).remote());
        let mut rounds = 0..;
        let mut next_round = || run_round(rt, rounds.next().unwrap(), &counters);
        next_round();
        for fault in faults {
            let caused = thread::scope(|scope| {
                let fault = scope.spawn(|| cause(&hosts.network, fault));
                while !fault.is_finished() {
                    next_round();
                }
                fault.join().unwrap()
            });
            if let Err(why) = caused {
                return passed_over(test, &why);
            }
            next_round();
        }
        println!("{test}: {} rounds were right", rounds.start);
    });
}

/// The duration of a fault, or of the time between two.
fn last_for(seconds: u64) {
    thread::sleep(Duration::from_secs(seconds));
}

// Guarantee on a cluster: A cut of up to 8 s, in one or both directions, and a reset connection lose and repeat no message. No task
// runs again, no actor restarts, and no object is lost.
// Also tested by `cuts_in_one_direction_lose_nothing`, `reset_connections_lose_and_repeat_nothing`,
// `lost_packets_and_resets_together_lose_nothing`, `bytes_arrive_once_and_in_order_over_failing_paths`.
#[test]
fn cuts_of_up_to_eight_seconds_lose_nothing() {
    survives(
        "cuts_of_up_to_eight_seconds_lose_nothing",
        vec![(2, 1), (3, 3), (2, 7), (1, 8)],
        |network, (host, seconds)| {
            network.set_link(host, false);
            last_for(seconds);
            network.set_link(host, true);
            // The nodes renew their leases before the next cut.
            last_for(2);
            Ok(())
        },
    );
}

#[cfg(feature = "rocksdb")]
#[test]
fn an_outage_of_the_whole_network_only_delays_work() {
    let network = match Network::make(3) {
        Ok(network) => network,
        Err(why) => return passed_over("an_outage_of_the_whole_network_only_delays_work", &why),
    };
    let folder = tempfile::tempdir().unwrap();
    let mut hosts = Hosts { nodes: Vec::new(), network };
    for host in 1..=3 {
        let folder = Some(folder.path().join(host.to_string()));
        hosts.nodes.push(super::start_node_in(&hosts.network, host, hosts.nodes.first(), None, folder));
    }
    super::wait_until("all vote", || crate::control::has_replicas(&hosts.nodes[0].card.address, 3));
    hosts.drive(1, |rt| {
        let counters = ["host2", "host3"].map(|host| Counter::options().resource(host, 1.0).remote());
        run_round(rt, 0, &counters);
        for host in 1..=3 {
            hosts.network.set_link(host, false);
        }
        thread::scope(|scope| {
            scope.spawn(|| {
                last_for(30);
                for host in 1..=3 {
                    hosts.network.set_link(host, true);
                }
            });
            run_round(rt, 1, &counters);
        });
    });
}

#[test]
fn cuts_in_one_direction_lose_nothing() {
    survives("cuts_in_one_direction_lose_nothing", vec![(2, true), (3, false)], |network, (host, is_outbound)| {
        network.cut_one_way(host, is_outbound, || last_for(7))
    });
}

#[test]
fn reset_connections_lose_and_repeat_nothing() {
    survives("reset_connections_lose_and_repeat_nothing", [1, 2, 3].repeat(10), Network::reset_connections);
}

#[remote]
struct Rank(actinic::collective::Communicator);

#[remote]
impl Rank {
    fn new(group: actinic::collective::Group, rank: usize) -> Self {
        Self(group.join(rank))
    }

    /// Whether large and small sums are right.
    fn sums(&mut self, round: i64) -> Result<bool, actinic::collective::CollectiveError> {
        let mut is_right = true;
        for len in [4 * NUMBERS as i64, 3] {
            let mut values = Tensor::from((round..round + len).collect::<Vec<_>>());
            self.0.allreduce(&mut values, actinic::collective::ReduceOp::Sum)?;
            is_right &= values.as_slice().iter().zip(round..).all(|(sum, own)| *sum == 3 * own);
        }
        Ok(is_right)
    }
}

// Guarantee: A broken connection between living ranks is resumed.
#[test]
fn a_collective_outlasts_reset_connections() {
    let test = "a_collective_outlasts_reset_connections";
    let Some(hosts) = Hosts::start(test, 3, None) else { return };
    hosts.drive(1, |rt| {
        let group = actinic::collective::Group::new(3).algorithm(actinic::collective::Algorithm::Ring);
        let start =
            |rank: usize| Rank::options().resource(&format!("host{}", rank + 1), 1.0).remote(group.clone(), rank);
        let ranks = [0, 1, 2].map(start);
        let mut rounds = 0..;
        let mut next_round = || {
            let round: i64 = rounds.next().unwrap();
            assert_eq!(rt.get_timeout(ranks.each_ref().map(|rank| rank.sums(round)), PATIENCE).unwrap(), [true; 3]);
        };
        next_round();
        for host in [1, 2, 3].repeat(5) {
            let caused = thread::scope(|scope| {
                let fault = scope.spawn(|| hosts.network.reset_connections(host));
                next_round();
                fault.join().unwrap()
            });
            if let Err(why) = caused {
                return passed_over(test, &why);
            }
        }
        next_round();
    });
}

#[test]
fn lost_packets_and_resets_together_lose_nothing() {
    survives("lost_packets_and_resets_together_lose_nothing", vec![None, Some(2)], |network, host| match host {
        None => network.lose(5),
        Some(host) => network.reset_connections(host),
    });
}

#[test]
fn a_dormant_end_learns_that_its_link_has_failed() {
    let network = match Network::make(3) {
        Ok(network) => network,
        Err(why) => return passed_over("a_dormant_end_learns_that_its_link_has_failed", &why),
    };
    let mut settings = super::node_settings(None, None);
    settings.listen = format!("{}:0", network.address(1)).parse().unwrap();
    settings.cluster.mesh_nodes_max = 0;
    let head = network.at(1, || actinic::cluster::NodeBuilder::from(settings).spawn()).unwrap();
    let nodes = [2, 3].map(|host| super::start_node(&network, host, Some(&head), None));
    let blackhole = |action: &str| {
        let mut route = std::process::Command::new("ip");
        route.args(["route", action, "blackhole", &network.address(2)]);
        assert!(network.at(3, || route.status()).unwrap().success());
    };
    let address = nodes[0].card.address.clone();
    network.at(2, || {
        let rt = Runtime::builder().address(address).init().unwrap();
        let has_session = || !rt.available_resources().of("host3").is_zero();
        super::wait_until("the session is open", has_session);
        blackhole("add");
        // The hub places the demand. So only the third host has a message for the second.
        let task = super::at(3, 1);
        super::wait_until("the session ends here, too", || !has_session());
        blackhole("del");
        assert_eq!(rt.get_timeout(task, PATIENCE).unwrap(), 2);
    });
}
