//! Collective operations, embedded and between processes.

use actinic::{
    cluster::{Cluster, NodeTls},
    collective::{segment, Algorithm, CollectiveError, Communicator, Group, ReduceOp},
    prelude::*,
};

use crate::{
    modes::on_both,
    nodes::{note, runs},
    processes::{connect, wait_until, PATIENCE},
};

/// Numbers of very different sizes, so that their sum depends on its order.
fn input(rank: usize, len: usize) -> Tensor<f32> {
    (0..len).map(|at| ((at * 7 + rank * 13) % 101) as f32 * [1e-4, -1.0, 3e5][(at + rank) % 3]).collect()
}

fn expected_sum(size: usize, len: usize) -> Tensor<f32> {
    let all: Vec<_> = (0..size).map(|rank| input(rank, len).into_vec()).collect();
    let owners = (0..size).flat_map(|owner| segment(len, size, owner).map(move |at| (owner, at)));
    owners.map(|(owner, at)| (1..=size).fold(0.0, |sum, next| sum + all[(owner + next) % size][at])).collect()
}

#[remote]
struct Rank {
    communicator: Communicator,
}

#[remote]
impl Rank {
    fn new(group: Group, rank: usize) -> Self {
        Self { communicator: group.join(rank) }
    }

    fn is_started(&self) {}

    fn check_sums(&mut self, len: usize) -> Result<(), CollectiveError> {
        let rank = self.communicator.rank();
        let size = self.communicator.size();
        let mut tensor = input(rank, len);
        let expected = expected_sum(size, len);
        let own = self.communicator.reduce_scatter(tensor.clone(), ReduceOp::Sum)?;
        assert!(own.as_slice() == &expected.as_slice()[segment(len, size, rank)], "reduce_scatter of {len}");
        self.communicator.allreduce(&mut tensor, ReduceOp::Sum)?;
        assert!(tensor == expected, "allreduce of {len}");
        Ok(())
    }

    fn check_others(&mut self, len: usize) -> Result<(), CollectiveError> {
        let rank = self.communicator.rank();
        let size = self.communicator.size();
        let of = |rank: usize| Tensor::full([rank, len], rank as i64);
        assert_eq!(self.communicator.all_gather(&of(rank))?, (0..size).map(of).collect::<Vec<_>>());
        let mut tensor = of(rank);
        self.communicator.broadcast(&mut tensor, size - 1)?;
        assert_eq!(tensor, of(size - 1));
        for (op, expected) in [(ReduceOp::Min, 1.0), (ReduceOp::Max, 3.0), (ReduceOp::Product, 6.0)] {
            let mut tensor = Tensor::from(vec![rank as f64 + 1.0, if rank == 1 { f64::NAN } else { 0.0 }]);
            self.communicator.allreduce(&mut tensor, op)?;
            assert!(tensor.get([0]) == Some(expected) && tensor.as_slice()[1].is_nan(), "{op:?}: {tensor}");
        }
        self.communicator.barrier()
    }

    /// One rank in turn is so late that the others sleep.
    fn straggle(&mut self) -> Result<(), CollectiveError> {
        for round in 0..30 {
            if round % self.communicator.size() == self.communicator.rank() {
                std::thread::sleep(Duration::from_micros(300 * round as u64));
            }
            self.check_sums(round)?;
        }
        Ok(())
    }

    fn note_and_sum(&mut self, folder: std::path::PathBuf) -> Result<(), CollectiveError> {
        note(&folder, &format!("rank-{}", self.communicator.rank()));
        self.sum_for_ever()
    }

    fn sum_for_ever(&mut self) -> Result<(), CollectiveError> {
        loop {
            self.communicator.allreduce(&mut Tensor::<f32>::zeros([100_000]), ReduceOp::Sum)?;
        }
    }
}

fn ranks(group: &Group) -> Vec<RankHandle> {
    (0..group.size()).map(|rank| Rank::remote(group.clone(), rank)).collect()
}

fn on_all(rt: &Runtime, ranks: &[RankHandle], call: impl Fn(&RankHandle) -> ObjectRef<()>) {
    rt.get_timeout(&ranks.iter().map(call).collect::<Vec<_>>(), 4 * PATIENCE).unwrap();
}

fn failure(result: &ObjectRef<()>) -> String {
    result.get_timeout(PATIENCE).unwrap_err().to_string()
}

// Guarantee: A reduction has the same bits on all ranks, with both algorithms, embedded and on a cluster.
#[test]
fn reductions_have_the_same_bits_with_all_algorithms() {
    on_both(|rt, _| {
        for (size, algorithm) in
            [1, 2, 5].into_iter().flat_map(|size| [(size, Algorithm::Direct), (size, Algorithm::Ring)])
        {
            let ranks = ranks(&Group::new(size).algorithm(algorithm));
            // With two ranks, the last length gives one of them a piece more.
            for len in [0, 1, 3, 1_001, 30_001, 200_003].into_iter().chain((size == 2).then_some((8 << 20) + 1)) {
                on_all(&rt, &ranks, |rank| rank.check_sums(len));
            }
        }
    });
}

// Guarantee: `all_gather` and `broadcast` keep the shape of each tensor.
#[test]
fn gathers_and_broadcasts_keep_shapes() {
    on_both(|rt, _| {
        let ranks = ranks(&Group::new(3));
        for len in [2, 50_000] {
            on_all(&rt, &ranks, |rank| rank.check_others(len));
        }
    });
}

// Guarantee: Different operations, types or shapes are an error on all ranks.
#[test]
fn different_calls_fail_on_all_ranks() {
    on_both(|_rt, _| {
        let ranks = ranks(&Group::new(2));
        for result in [ranks[0].check_sums(5), ranks[1].check_sums(6), ranks[0].check_sums(6)] {
            let text = failure(&result);
            assert!(text.contains("f32[5]") && text.contains("f32[6]"), "{text}");
        }
    });
}

// Guarantee: After the timeout of the group, the error names the late ranks.
#[test]
fn a_late_rank_is_named_after_the_timeout() {
    on_both(|rt, _| {
        let group = Group::new(2).timeout(Duration::from_millis(200));
        let _late = group.join(1);
        let error = group.join(0).barrier().unwrap_err();
        assert!(matches!(&error, CollectiveError::TimedOut { missing, .. } if missing == &[1]), "{error}");
        drop(rt);
    });
}

// Guarantee: A rank that is lost after `join` is an error on the others as soon as the loss is detected.
// Also tested by `a_ring_between_hosts_fails_in_time_if_a_node_is_lost`.
#[test]
fn a_killed_rank_fails_the_others_without_a_timeout() {
    on_both(|rt, _| {
        let ranks = ranks(&Group::new(3));
        on_all(&rt, &ranks, |rank| rank.check_sums(10));
        let waiting = [ranks[0].sum_for_ever(), ranks[1].sum_for_ever()];
        ranks[2].kill();
        for text in waiting.iter().map(failure) {
            assert!(text.contains("rank 2 has left"), "{text}");
        }
    });
}

#[test]
fn a_ring_between_hosts_fails_in_time_if_a_node_is_lost() {
    let mut cluster = Cluster::local(1).unwrap();
    for _ in 0..2 {
        cluster.add_node_apart(&[]).unwrap();
    }
    let rt = connect(cluster.address());
    let group = Group::new(3);
    let on_node = |(rank, node): (usize, &actinic::cluster::LocalNode)| {
        let node = SchedulingStrategy::NodeAffinity { node: node.card.node.parse().unwrap(), soft: false };
        Rank::options().scheduling_strategy(node).remote(group.clone(), rank)
    };
    let ranks: Vec<_> = cluster.nodes().iter().enumerate().map(on_node).collect();
    on_all(&rt, &ranks, |rank| rank.check_sums(300_000));
    let running: Vec<_> = ranks.iter().map(RankHandle::sum_for_ever).collect();
    cluster.nodes()[2].kill().unwrap();
    for text in running[..2].iter().map(failure) {
        assert!(text.contains("has left"), "{text}");
    }
}

/// Three ranks that have chosen their route: the window, and streams or the relay.
fn on_all_routes(timeout: Duration, check: impl Fn(&Runtime, Vec<RankHandle>)) {
    on_both(|rt, _| {
        for algorithm in [Algorithm::Direct, Algorithm::Ring] {
            let ranks = ranks(&Group::new(3).algorithm(algorithm).timeout(timeout));
            on_all(&rt, &ranks, RankHandle::is_started);
            on_all(&rt, &ranks, |rank| rank.check_sums(10));
            check(&rt, ranks);
        }
    });
}

#[test]
fn sleeping_ranks_wake_and_notice_different_calls() {
    on_all_routes(PATIENCE, |rt, ranks| {
        on_all(rt, &ranks, RankHandle::straggle);
        for result in [ranks[0].check_sums(5), ranks[1].check_sums(5), ranks[2].check_sums(600_000)] {
            assert!(failure(&result).contains("f32[600000]"), "{}", failure(&result));
        }
    });
    on_all_routes(PATIENCE, |_, ranks| {
        for result in [ranks[0].check_sums(5), ranks[1].check_others(5), ranks[2].check_sums(5)] {
            assert!(failure(&result).contains("all_gather"), "{}", failure(&result));
        }
    });
}

#[test]
fn a_rank_that_stops_calling_is_named_on_all_routes() {
    on_all_routes(Duration::from_secs(3), |_, ranks| {
        let waiting = [ranks[0].check_sums(5), ranks[2].check_sums(5)].map(|result| failure(&result));
        for text in waiting.into_iter().chain([failure(&ranks[1].check_sums(5))]) {
            assert!(text.contains("the ranks [1] did not reach"), "{text}");
        }
    });
}

#[remote(num_cpus = 0)]
fn sum_and_leave(group: Group, rank: usize) -> Result<(), CollectiveError> {
    Rank::new(group, rank).check_sums(1_000_003)
}

#[test]
fn ranks_of_an_encrypted_ring_can_leave_after_their_last_sum() {
    let cluster = Cluster::builder().tls(NodeTls { always: true, files: None }).start(&[&[]]).unwrap();
    let rt = connect(cluster.address());
    let group = Group::new(3).algorithm(Algorithm::Ring);
    let sums: Vec<_> = (0..3).map(|rank| sum_and_leave.remote(group.clone(), rank)).collect();
    rt.get_timeout(&sums, 4 * PATIENCE).unwrap();
}

#[test]
fn a_cancelled_rank_is_named_and_an_abort_ends_all_waits() {
    on_all_routes(PATIENCE, |rt, ranks| {
        let folder = tempfile::tempdir().unwrap();
        let running: Vec<_> = ranks.iter().map(|rank| rank.note_and_sum(folder.path().to_owned())).collect();
        wait_until("all have begun", || runs(folder.path(), "rank") == 3);
        rt.force_cancel(&running[2]);
        for text in running[..2].iter().map(failure) {
            assert!(text.contains("rank 2 has left"), "{text}");
        }
        let group = Group::new(2);
        let alone = sum_and_leave.remote(group.clone(), 0);
        group.abort("rank 1 never started");
        assert!(failure(&alone).contains("never started"));
    });
}
