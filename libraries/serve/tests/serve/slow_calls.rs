//! Tests of calls that take long or hang, of loads of models, and of batched streams. Files hold the calls and show their progress.

use std::{fs, path::Path};

use futures::{future::BoxFuture, FutureExt, TryStreamExt};

use super::*;

/// A folder. A call that passes it leaves a file there, and waits until the gate is open.
pub(super) struct Gate(tempfile::TempDir);

impl Gate {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(super) fn path(&self) -> PathBuf {
        self.0.path().to_owned()
    }

    fn arrivals(&self) -> usize {
        fs::read_dir(&self.0).unwrap().filter(|entry| entry.as_ref().unwrap().file_name() != "open").count()
    }

    pub(super) fn wait_for(&self, calls: usize) {
        wait_until("the calls run", || self.arrivals() >= calls);
    }

    pub(super) fn open(&self) {
        fs::write(self.path().join("open"), "").unwrap();
    }
}

fn arrive(gate: &Path) {
    let _ = tempfile::NamedTempFile::new_in(gate).map(tempfile::NamedTempFile::keep);
}

fn is_open(gate: &Path) -> bool {
    gate.join("open").exists() || !gate.exists()
}

/// An empty path is an open gate.
pub(super) fn pass(gate: &Path) {
    if !is_open(gate) {
        arrive(gate);
        wait_until("the gate opens", || is_open(gate));
    }
}

async fn pass_async(gate: &Path) {
    if !is_open(gate) {
        arrive(gate);
    }
    while !is_open(gate) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// It has methods of each kind, so its class tells nothing about them.
#[remote]
struct Slow(ModelCache<()>);

#[remote]
impl Slow {
    fn new() -> Self {
        Self(ModelCache::new(2))
    }

    fn check(&self) {}

    fn blocking(&self, gate: PathBuf) {
        pass(&gate);
    }

    async fn exclusive(&mut self, gate: PathBuf) {
        pass_async(&gate).await;
    }

    async fn concurrent(&self, gate: PathBuf) {
        pass_async(&gate).await;
    }

    fn one_item(&mut self, gate: PathBuf, sink: Sink<u32>) -> Result<(), TaskError> {
        sink.send(0)?;
        pass(&gate);
        Ok(())
    }

    fn paced(&mut self, pause: Duration, sink: Sink<u32>) -> Result<(), TaskError> {
        (0..60).try_for_each(|number| sink.send(number).map(|()| std::thread::sleep(pause)))
    }

    /// The gate is also the name of the model.
    async fn with_spawned_load(&self, gate: PathBuf) -> Result<(), TaskError> {
        let name = name_of(&gate);
        let load = async move {
            pass(&gate);
            Ok(())
        };
        self.0.get_or_spawn(&name, load).await.map(drop)
    }

    fn with_blocking_load(&self, gate: PathBuf) -> Result<(), TaskError> {
        let load = || {
            pass(&gate);
            Ok(())
        };
        self.0.get_or_load(&name_of(&gate), load).map(drop)
    }

    async fn with_borrowed_load(&self, gate: PathBuf) -> Result<(), TaskError> {
        self.0.get_or_load_async(&name_of(&gate), pass_async(&gate).map(Ok)).await.map(drop)
    }

    /// Each stream gets the size of the batch so many times. One without items waits for the gate, and then fails the batch.
    fn in_lockstep(&mut self, mut streams: Vec<((u32, PathBuf), Sink<usize>)>) -> Result<(), String> {
        let size = streams.len();
        for step in 1..=3 {
            for ((count, _), sink) in streams.iter().filter(|((count, _), _)| *count == 0 || step <= *count) {
                if sink.send(size).is_ok() && step == *count {
                    sink.clone().finish();
                }
            }
        }
        streams.retain(|((count, _), _)| *count == 0);
        for ((_, gate), _) in &streams {
            pass(gate);
        }
        streams.is_empty().then_some(()).ok_or("on purpose".to_owned())
    }
}

/// Answers when it has three calls.
#[remote]
struct Collector(Vec<Reply<usize>>);

#[remote]
impl Collector {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn join(&mut self, reply: Reply<usize>) {
        self.0.push(reply);
        if self.0.len() == 3 {
            for reply in self.0.drain(..) {
                reply.send(3);
            }
        }
    }
}

fn name_of(gate: &Path) -> String {
    gate.display().to_string()
}

type Gated = Deployment<PathBuf, ()>;

fn blocking() -> Version<SlowHandle, PathBuf, ()> {
    Version::new(Slow::remote, |replica, gate: PathBuf| replica.blocking(gate))
}

/// Requests that have been polled once.
fn begin(model: &Gated, gate: &Gate, count: usize) -> BoxFuture<'static, Vec<Result<(), TaskError>>> {
    let mut answers = join_all((0..count).map(|_| model.call(gate.path()))).boxed();
    assert!((&mut answers).now_or_never().is_none());
    answers
}

/// Checks that so many of eight requests run at a time, and that the others stay in the queue.
fn assert_at_once(model: &Gated, running: usize) {
    let gate = Gate::new();
    let answers = begin(model, &gate, 8);
    gate.wait_for(running);
    // A request that times out gives the deployment the time to bind further calls.
    assert!(block_on(model.call_within(gate.path(), Duration::from_millis(300))).unwrap_err().is_timeout());
    wait_until("the others wait in the queue", || model.status().ongoing_requests == running);
    gate.open();
    assert_eq!(block_on(answers), vec![Ok(()); 8]);
}

both! {
    fn a_replica_gets_only_the_calls_that_it_can_run(_rt: Runtime) {
        let model = Deployment::builder("model", blocking()).start().unwrap();
        assert_at_once(&model, 1);
        model.update(Version::new(Slow::remote, |replica, gate: PathBuf| replica.exclusive(gate))).unwrap();
        assert_at_once(&model, 1);
        model.update(Version::new(Slow::remote, |replica, gate: PathBuf| replica.concurrent(gate))).unwrap();
        assert_at_once(&model, 8);
        let threads = || Slow::options().max_concurrency(3).remote();
        model.update(Version::new(threads, |replica, gate: PathBuf| replica.blocking(gate))).unwrap();
        assert_at_once(&model, 3);
    }

    fn a_method_with_a_reply_gets_further_calls(_rt: Runtime) {
        let model = Deployment::builder("model", Version::new(Collector::remote, |replica, (): ()| replica.join())).start().unwrap();
        assert_eq!(block_on(join_all([(); 3].map(|()| model.call(())))), [Ok(3), Ok(3), Ok(3)]);
    }

    fn new_replicas_take_the_requests_of_a_burst(_rt: Runtime) {
        let scaling = Autoscaling { target_requests: 1.0, ..Autoscaling::between(1, 4) };
        assert_at_once(&Deployment::builder("model", blocking()).autoscaling(scaling).start().unwrap(), 4);
    }

    fn requests_for_one_model_use_all_replicas(_rt: Runtime) {
        let models = Deployment::builder("models", blocking()).replicas(3).multiplex(2, |_| "one".to_owned());
        assert_at_once(&models.start().unwrap(), 3);
    }

    fn short_streams_pass_a_long_one(_rt: Runtime) {
        let streaming = Version::streaming(Slow::remote, |replica, gate: PathBuf, sink| replica.one_item(gate, sink));
        let (model, gate) = (Deployment::builder("model", streaming).replicas(2).start().unwrap(), Gate::new());
        let mut long = block_on_stream(model.stream(gate.path()));
        assert_eq!(long.next(), Some(Ok(0)));
        let short = join_all((0..4).map(|_| model.stream(PathBuf::new()).try_collect::<Vec<u32>>()));
        assert_eq!(block_on(short), vec![Ok(vec![0]); 4]);
        gate.open();
        assert_eq!(long.next(), None);
    }

    // Guarantee: A hung replica is replaced. A streaming one is not, and a slow call costs only a few.
    // Also tested by `a_stream_that_outlasts_the_health_check_keeps_its_replica`, `a_slower_call_costs_only_a_few_replicas`.
    fn a_hung_replica_is_replaced_without_a_health_check(_rt: Runtime) {
        let model = Deployment::builder("model", blocking()).timeout(Duration::from_secs(1)).start().unwrap();
        let (gate, patient) = (Gate::new(), Duration::from_secs(100));
        let mut hung = Box::pin(model.call_within(gate.path(), patient));
        assert!((&mut hung).now_or_never().is_none());
        gate.wait_for(1);
        drop(hung);
        assert_eq!(block_on(model.call_within(PathBuf::new(), patient)), Ok(()));
        assert!(model.status().last_failure.unwrap().contains("a replica hangs"));
    }

    fn a_stream_that_outlasts_the_health_check_keeps_its_replica(_rt: Runtime) {
        let streaming = Version::streaming(Slow::remote, |replica, pause: Duration, sink| replica.paced(pause, sink));
        let (model, silence) = (Deployment::builder("model", streaming.health_check(|replica| replica.check())), Duration::from_secs(4));
        let model = model.health_check_times(Duration::from_millis(100), silence).start().unwrap();
        assert_eq!(block_on(model.stream(silence / 40).try_collect::<Vec<u32>>()), Ok((0..60).collect()));
        assert_eq!(model.status().last_failure, None);
    }

    // Guarantee: The load of a model outlives its request.
    fn a_load_outlives_its_request_and_blocks_no_other_model(_rt: Runtime) {
        let spawned = Version::new(Slow::remote, |replica, gate: PathBuf| replica.with_spawned_load(gate));
        let borrowed = Version::new(Slow::remote, |replica, gate: PathBuf| replica.with_borrowed_load(gate));
        let multiplexed = Deployment::builder("borrowed", borrowed).multiplex(2, |gate| name_of(gate));
        for models in [Deployment::builder("spawned", spawned), multiplexed] {
            let (models, gate) = (models.start().unwrap(), Gate::new());
            assert_eq!(models.call_blocking(PathBuf::new()), Ok(()));
            let first = begin(&models, &gate, 1);
            gate.wait_for(1);
            drop(first);
            for _ in 0..3 {
                assert!(block_on(models.call_within(gate.path(), Duration::from_millis(100))).unwrap_err().is_timeout());
                assert_eq!(models.call_blocking(PathBuf::new()), Ok(()));
            }
            gate.open();
            assert_eq!((models.call_blocking(gate.path()), gate.arrivals()), (Ok(()), 1));
        }
    }

    fn a_blocking_load_delays_no_other_model_of_a_concurrent_class(_rt: Runtime) {
        let version = Version::new(|| Slow::options().max_concurrency(2).remote(), |replica, gate: PathBuf| replica.with_blocking_load(gate));
        let models = Deployment::builder("models", version).multiplex(2, |gate| name_of(gate)).start().unwrap();
        let gate = Gate::new();
        models.call_blocking(PathBuf::new()).unwrap();
        let loading = begin(&models, &gate, 1);
        gate.wait_for(1);
        models.call_blocking(PathBuf::new()).unwrap();
        gate.open();
        assert_eq!(block_on(loading), [Ok(())]);
    }

    fn the_streams_of_a_batch_end_one_by_one(_rt: Runtime) {
        let batched = Version::streaming_batched(3, Slow::remote, |replica, streams: Vec<((u32, PathBuf), _)>| replica.in_lockstep(streams));
        let (model, gate) = (Deployment::builder("model", batched.batch_wait(Duration::from_secs(100))).start().unwrap(), Gate::new());
        std::thread::scope(|scope| {
            let read = |count| {
                let items = block_on_stream(model.stream((count, gate.path())));
                scope.spawn(|| items.map(Result::ok).collect::<Vec<_>>())
            };
            let [one, two, failing] = [1, 2, 0].map(read);
            assert_eq!([one, two].map(|reader| reader.join().unwrap()), [vec![Some(3)], vec![Some(3); 2]]);
            gate.open();
            assert_eq!(failing.join().unwrap(), [Some(3), Some(3), Some(3), None]);
        });
    }
}

#[test]
fn a_spawned_load_that_fails_or_panics_is_tried_again() {
    let cache = ModelCache::new(1);
    let get =
        |result: Option<Result<u8, u8>>| block_on(cache.get_or_spawn("a", async move { result.expect("on purpose") }));
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| get(None))).is_err());
    assert_eq!([Err(1), Ok(2), Ok(3)].map(|result| get(Some(result))), [Err(1), Ok(2.into()), Ok(2.into())]);
}
