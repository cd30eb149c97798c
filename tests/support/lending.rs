//! A program about lent CPUs that must behave the same embedded and on a cluster.

use actinic::prelude::*;

const PATIENCE: Duration = Duration::from_secs(60);

#[remote]
fn one() -> i64 {
    1
}

#[remote]
async fn one_later() -> i64 {
    one.remote().await.unwrap()
}

/// Needs the result of a task for its constructor, and for each answer.
#[remote]
struct Asks {
    first: i64,
}

#[remote]
impl Asks {
    fn new() -> Self {
        Self { first: one.remote().get().unwrap() }
    }

    fn ask(&mut self) -> i64 {
        self.first + one.remote().get().unwrap()
    }

    async fn ask_later(&self) -> i64 {
        self.first + one.remote().await.unwrap()
    }
}

/// The runtime or cluster has one CPU.
pub(crate) fn an_actor_lends_the_only_cpu_to_its_task(rt: &Runtime) {
    let asks = Asks::options().num_cpus(1).remote();
    for _ in 0..3 {
        assert_eq!(rt.get_timeout(&asks.ask(), PATIENCE).unwrap(), 2);
        assert_eq!(rt.get_timeout(&asks.ask_later(), PATIENCE).unwrap(), 2);
    }
}

/// The runtime or cluster has two CPUs.
pub(crate) fn waiting_calls_lend_all_cpus(rt: &Runtime) {
    let asks = Asks::options().num_cpus(2).remote();
    for _ in 0..3 {
        assert_eq!(rt.get_timeout(&asks.ask(), PATIENCE).unwrap(), 2);
        assert_eq!(rt.get_timeout(&asks.ask_later(), PATIENCE).unwrap(), 2);
    }
    drop(asks);
    let tasks: Vec<_> = (0..5).map(|_| one_later.options().num_cpus(2).remote()).collect();
    assert_eq!(rt.get_timeout(&tasks, PATIENCE).unwrap(), [1; 5]);
}

/// The runtime or cluster has two CPUs.
pub(crate) fn ordinary_tasks_run_while_a_wide_one_waits_for_an_actor(rt: &Runtime) {
    let holder = Asks::options().num_cpus(1).remote();
    assert_eq!(rt.get_timeout(&holder.ask(), PATIENCE).unwrap(), 2);
    let wide = one.options().num_cpus(2).remote();
    for _ in 0..20 {
        assert_eq!(rt.get_timeout(&one.remote(), PATIENCE).unwrap(), 1);
    }
    assert!(rt.get_timeout(&wide, Duration::ZERO).is_err());
    drop(holder);
    assert_eq!(rt.get_timeout(&wide, PATIENCE).unwrap(), 1);
}

/// `join_all` polls only the futures that were woken.
#[remote]
fn joins(tasks: i64) -> i64 {
    let all = (0..tasks).map(|_| one_later.remote().into_future());
    futures::executor::block_on(futures::future::join_all(all)).into_iter().map(Result::unwrap).sum()
}

/// The runtime or cluster has one CPU.
pub(crate) fn a_task_that_joins_many_others_lends_the_only_cpu(rt: &Runtime) {
    assert_eq!(rt.get_timeout(&joins.remote(40), PATIENCE).unwrap(), 40);
}
