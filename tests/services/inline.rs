//! Inline methods. With or without task events, their calls must behave like the others.

use std::{
    sync::{mpsc, Arc, OnceLock},
    time::Instant,
};

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{StateQuery, TaskRow},
    RuntimeBuilder, TaskErrorKind,
};
use serde::{Deserialize, Serialize};

use crate::{model::seeds, processes::PATIENCE, wait_until};

/// What a call does after it has changed the state.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Step {
    Returns,
    /// Its value goes to the object store.
    ReturnsLarge,
    ReturnsErr,
    Panics,
    WaitsForChild,
    WaitsForItself,
    CallsItself,
}

#[remote]
fn doubles(value: u64) -> u64 {
    2 * value
}

#[remote]
async fn never_ends() {
    std::future::pending().await
}

#[remote(max_restarts = 100_000, backoff = actinic::supervision::Backoff::NONE)]
struct Sum {
    sum: u64,
    kept: Option<Reply<u64>>,
}

#[remote]
impl Sum {
    fn new() -> Self {
        Self { sum: 0, kept: None }
    }

    #[remote(inline)]
    fn add(&mut self, by: u64, step: Step) -> Result<Vec<u64>, String> {
        self.sum += by;
        let me = || SumHandle::current().unwrap();
        match step {
            Step::Returns => {}
            Step::ReturnsLarge => return Ok(vec![self.sum; 200_000]),
            Step::ReturnsErr => return Err("on purpose".to_owned()),
            Step::Panics => std::panic::resume_unwind(Box::new("on purpose")),
            Step::WaitsForChild => assert_eq!(doubles.remote(by).get().unwrap(), 2 * by),
            Step::WaitsForItself => {
                assert!(matches!(me().read().get().unwrap_err().kind(), TaskErrorKind::Deadlock { .. }));
            }
            Step::CallsItself => drop(me().read()),
        }
        Ok(vec![self.sum])
    }

    #[remote(inline)]
    fn read(&self) -> u64 {
        self.sum
    }

    fn read_queued(&self) -> u64 {
        self.sum
    }

    /// Answers the previous call of this method.
    #[remote(inline)]
    fn keep(&mut self, reply: Reply<u64>) {
        if let Some(earlier) = self.kept.replace(reply) {
            earlier.send(self.sum);
        }
    }

    #[remote(inline)]
    fn start_child(&mut self) -> Vec<ObjectRef<()>> {
        vec![never_ends.remote()]
    }
}

fn without_events() -> RuntimeBuilder {
    Runtime::builder().num_cpus(2).storage("control-store").task_events(0)
}

/// Waits until the actor is idle and its calls run inline. Then it runs `call`.
fn when_idle<T>(rt: &Runtime, sum: &SumHandle, call: impl FnOnce() -> T) -> T {
    wait_until("a call runs inline", || {
        let read = sum.read();
        let has_run = read.is_ready() && sum.load() == Ok((0, 0));
        rt.get(read).is_ok() && has_run
    });
    call()
}

fn agrees_with_the_model(rt: Runtime) {
    use Step::*;
    for seed in seeds(3) {
        let sum = Sum::remote();
        let mut expected = 0;
        let mut random = fastrand::Rng::with_seed(seed);
        for at in 0..200 {
            let steps = [Returns, ReturnsLarge, ReturnsErr, Panics, WaitsForChild, WaitsForItself, CallsItself];
            let step = *steps.get(random.usize(..14)).unwrap_or(&Returns);
            let by = random.u64(..1_000);
            let queued = (random.u8(..8) == 0).then(|| (sum.read_queued(), expected));
            let (call, added) = match random.u8(..8) {
                0 => (sum.add(doubles.remote(by), step), 2 * by),
                _ => (sum.add(by, step), by),
            };
            expected = if matches!(step, Panics) { 0 } else { expected + added };
            let read = sum.read();
            let place = format!("seed {seed}, call {at}, {step:?}");
            match (step, call.get_timeout(PATIENCE)) {
                (ReturnsErr, Err(error)) => assert!(matches!(error.kind(), TaskErrorKind::Failed { .. }), "{place}"),
                (Panics, Err(error)) => assert!(matches!(error.kind(), TaskErrorKind::Panicked { .. }), "{place}"),
                (ReturnsErr | Panics, Ok(_)) => panic!("{place}: no error"),
                (_, result) => assert_eq!(result.unwrap()[0], expected, "{place}"),
            }
            assert_eq!(read.get_timeout(PATIENCE).unwrap(), expected, "{place}");
            queued.inspect(|(queued, before)| assert_eq!(queued.get().unwrap(), *before, "{place}"));
        }
    }
    assert!(rt.drain(PATIENCE));
}

// Guarantee: An inline method gives the results of an ordinary one, with or without task events. A drain waits for it.
// Also tested by `an_inline_call_gets_a_task_for_its_reply_and_its_children`, `a_drain_waits_for_an_inline_call`.
#[test]
fn calls_without_events_agree_with_the_model() {
    agrees_with_the_model(without_events().init().unwrap());
}

#[test]
fn calls_with_events_agree_with_the_model() {
    agrees_with_the_model(crate::embedded());
}

#[test]
fn calls_on_a_cluster_agree_with_the_model() {
    let cluster = Cluster::local(1).unwrap();
    agrees_with_the_model(Runtime::builder().address(cluster.address()).task_events(0).init().unwrap());
}

#[test]
fn an_inline_call_gets_a_task_for_its_reply_and_its_children() {
    let rt = without_events().init().unwrap();
    let sum = Sum::remote();
    let first = when_idle(&rt, &sum, || sum.keep());
    let running = rt.state().list::<TaskRow>(&StateQuery::new().filter("name=Sum.keep")).unwrap().rows;
    assert_eq!(running.iter().map(|task| task.id).collect::<Vec<_>>(), [first.id().task]);
    let second = sum.keep();
    assert_eq!(first.get().unwrap(), 0);
    assert!(rt.cancel(&second) && second.get().unwrap_err().is_cancelled());

    let parent = when_idle(&rt, &sum, || sum.start_child());
    rt.cancel(&parent);
    assert!(parent.get().unwrap()[0].get().unwrap_err().is_cancelled());
}

#[test]
fn inline_calls_of_several_threads_are_counted_and_exclusive() {
    let rt = without_events().init().unwrap();
    let sum = Sum::remote();
    let before = when_idle(&rt, &sum, || rt.stats());
    std::thread::scope(|threads| {
        for _ in 0..4 {
            threads.spawn(|| {
                let _entered = rt.enter();
                let sums: Vec<u64> = (0..5_000).map(|_| sum.add(1_u64, Step::Returns).get().unwrap()[0]).collect();
                assert!(sums.is_sorted());
            });
        }
    });
    assert_eq!(sum.read().get().unwrap(), 20_000);
    wait_until("each call is counted once", || {
        let now = rt.stats();
        let functions = rt.state().snapshot().unwrap().functions;
        let finished = functions.iter().find(|row| row.name == "Sum.add").map(|row| row.finished);
        let counts = [now.actor_calls - before.actor_calls, now.tasks_finished - before.tasks_finished];
        counts == [20_001; 2] && finished == Some(20_000)
    });
}

#[test]
fn an_inline_call_gets_the_task_of_its_own_actor() {
    let rt = without_events().init().unwrap();
    let sums = [Sum::remote(), Sum::remote()];
    for (sum, other) in [(&sums[0], &sums[1]), (&sums[1], &sums[0])] {
        let kept = when_idle(&rt, sum, || when_idle(&rt, other, || sum.keep()));
        let running = rt.state().list::<TaskRow>(&StateQuery::new().filter("name=Sum.keep")).unwrap().rows;
        assert_eq!(running.iter().find(|task| task.id == kept.id().task).unwrap().actor, sum.raw().id().ok());
    }
}

#[test]
fn inline_calls_leave_events_for_other_tasks() {
    let rt = without_events().task_events(1_000).init().unwrap();
    let sum = Sum::remote();
    when_idle(&rt, &sum, || {
        for _ in 0..5_000 {
            drop(sum.read().get());
        }
    });
    sum.read_queued().get().unwrap();
    let query = StateQuery::new().filter("name=Sum.read_queued");
    wait_until("the call has an event", || !rt.state().list::<TaskRow>(&query).unwrap().rows.is_empty());
}

/// Holds the thread of its caller, and uses the runtime only afterwards.
#[remote(in_process = true)]
struct Forwarder;

#[remote]
impl Forwarder {
    fn new() -> Self {
        Self
    }

    #[remote(inline)]
    fn pass_on(&mut self, to: SumHandle, is_released: Local<dyn Fn() -> bool + Send + Sync>) -> bool {
        wait_until("the call is released", &*is_released);
        to.read_queued().get().is_ok()
    }
}

#[test]
fn a_drain_waits_for_an_inline_call() {
    let rt = without_events().init().unwrap();
    let sum = Sum::remote();
    let forwarder = Forwarder::remote();
    let (began, has_begun) = mpsc::channel();
    let pass_on =
        |is_released: Arc<dyn Fn() -> bool + Send + Sync>| forwarder.pass_on(sum.clone(), Local::from(is_released));
    pass_on(Arc::new(|| true)).get().unwrap();
    // A drain that overlooks the call stops `sum` within this time.
    let draining = rt.clone();
    let since = OnceLock::new();
    let is_released = move || {
        let _ = began.send(());
        draining.is_draining() && since.get_or_init(Instant::now).elapsed() > Duration::from_millis(200)
    };
    std::thread::scope(|threads| {
        let rt = rt.clone();
        let drain = threads.spawn(move || has_begun.recv().is_ok() && rt.drain(PATIENCE));
        assert!(pass_on(Arc::new(is_released)).get().unwrap());
        assert!(drain.join().unwrap());
    });
}

#[remote]
struct Bystander;

#[remote]
impl Bystander {
    fn new() -> Self {
        Self
    }

    #[remote(inline)]
    fn outlast(&mut self, rt: Local<Runtime>, began: Local<mpsc::Sender<()>>) -> bool {
        began.send(()).unwrap();
        wait_until("the runtime has ended", || rt.has_ended());
        actinic::is_cancelled()
    }
}

#[test]
fn a_call_that_outlasts_a_shutdown_is_not_safe_to_retry() {
    let rt = without_events().init().unwrap();
    let (began, has_begun) = mpsc::channel();
    let bystander = Bystander::remote();
    let ending = rt.clone();
    wait_until("the actor has started", || bystander.raw().is_alive());
    let shutdown = std::thread::spawn(move || has_begun.recv().map(|()| ending.shutdown()));
    let result = bystander.outlast(Local::new(rt), Local::new(began)).get();
    assert!(!result.is_err_and(|error| error.is_safe_to_retry()));
    shutdown.join().unwrap().unwrap();
}
