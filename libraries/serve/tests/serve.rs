//! Tests of deployments, embedded and on a cluster.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    io::Write,
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
        Arc, Mutex,
    },
    time::Instant,
};

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};
use actinic_serve::{Api, Autoscaling, Deployment, Error, ModelCache, Sink, Version};
use futures::{
    executor::{block_on, block_on_stream},
    future::join_all,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const MODES: modes::Modes = modes::Modes::TWO_CPUS;

#[macro_use]
#[path = "../../../tests/support/modes.rs"]
mod modes;

#[path = "serve/detached.rs"]
mod detached;
#[path = "serve/python_models.rs"]
mod python_models;
#[path = "serve/readiness.rs"]
mod readiness;
#[path = "serve/shares.rs"]
mod shares;
#[path = "serve/slow_calls.rs"]
mod slow_calls;

fn wait_until(what: &str, mut has_happened: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(100);
    while !has_happened() {
        assert!(Instant::now() < deadline, "timeout: {what}");
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

/// What a replica does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
enum Request {
    Answer,
    Fail,
    Panic,
    /// Creates this file, waits for ever, and removes the file when it is cancelled.
    Hang(PathBuf),
}

#[remote]
struct Model {
    version: u32,
    models: ModelCache<String>,
    loads: AtomicU64,
}

#[remote]
impl Model {
    fn new(version: u32) -> Result<Self, String> {
        let model = Self { version, models: ModelCache::new(2), loads: 0.into() };
        (version != 0).then_some(model).ok_or("no weights".to_owned())
    }

    async fn answer(&self, request: Request) -> Result<u32, String> {
        struct Remove(PathBuf);
        impl Drop for Remove {
            fn drop(&mut self) {
                let _ = std::fs::remove_file(&self.0);
            }
        }
        match request {
            Request::Answer => Ok(self.version),
            Request::Fail => Err("on purpose".to_owned()),
            Request::Panic => panic!("on purpose"),
            Request::Hang(file) => {
                std::fs::write(&file, "").unwrap();
                let _remove = Remove(file);
                std::future::pending().await
            }
        }
    }

    /// Each answer is the size of the batch.
    fn answer_all(&self, requests: Vec<Request>) -> Result<Vec<usize>, String> {
        assert!(!requests.contains(&Request::Panic), "on purpose");
        (!requests.contains(&Request::Fail))
            .then(|| vec![requests.len(); requests.len()])
            .ok_or("on purpose".to_owned())
    }

    /// Returns the number of loads of this replica.
    fn answer_with(&self, model: String) -> u64 {
        let load = || Ok::<_, ()>(format!("{model} {}", self.loads.fetch_add(1, SeqCst)));
        assert!(self.models.get_or_load(&model, load).unwrap().starts_with(&model));
        self.loads.load(SeqCst)
    }

    /// Fails after the last item if their number is odd.
    fn count(&self, end: u32, sink: Sink<u32>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        (0..end).try_for_each(|number| sink.send(number))?;
        Ok(end.is_multiple_of(2).then_some(()).ok_or("odd")?)
    }

    async fn count_at_once(&self, end: u32, sink: Sink<u32>) -> Result<(), TaskError> {
        sink.send_async(0).await?;
        join_all((1..end).map(|number| sink.send_async(number))).await.into_iter().collect()
    }

    fn exit_at(&self, numbers: Vec<u32>, fatal: u32) -> Vec<u32> {
        if numbers.contains(&fatal) {
            std::process::exit(1);
        }
        numbers
    }

    /// Blocks while this file exists.
    fn block(&self, file: PathBuf) -> bool {
        let _ = std::fs::write(file.with_extension("began"), "");
        let is_blocked = file.exists();
        wait_until("it is released", || !file.exists());
        is_blocked
    }

    /// The first version sends nothing, and waits for ever.
    async fn send_version(&self, file: PathBuf, sink: Sink<u32>) -> Result<(), TaskError> {
        if self.version == 1 {
            let _ = self.answer(Request::Hang(file)).await;
        }
        sink.send_async(self.version).await
    }

    /// Version 12 fails its first check, and version 13 its second.
    fn check(&self) -> Result<(), String> {
        let is_first = self.loads.fetch_add(1, SeqCst) == 0;
        (self.version != 12 && (self.version != 13 || is_first)).then_some(()).ok_or("sick".to_owned())
    }
}

fn version(number: u32) -> Version<ModelHandle, Request, u32> {
    Version::new(move || Model::remote(number), |replica, request: Request| replica.answer(request))
}

/// A server on a thread of its own.
struct Server(String, actix_web::dev::ServerHandle, ureq::Agent);

impl Server {
    fn start(api: Api, rt: &Runtime) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = api.server(rt, listener).unwrap();
        let handle = server.handle();
        std::thread::spawn(|| actix_web::rt::System::new().block_on(server));
        Self(address, handle, ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into())
    }

    fn post(&self, path: &str, body: &str) -> (u16, String) {
        let mut response =
            self.2.post(format!("http://{}{path}", self.0)).content_type("application/json").send(body).unwrap();
        (response.status().as_u16(), response.body_mut().read_to_string().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        block_on(self.1.stop(false));
    }
}

/// Runs `changes` while eight clients send requests, none of which may fail. Its argument waits for further answers.
fn under_load(deployment: &Deployment<Request, u32>, rt: &Runtime, changes: impl FnOnce(&dyn Fn())) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
        }
    }
    let server = Server::start(Api::new("test", "1").post("/", deployment), rt);
    let is_over = AtomicBool::new(false);
    let answers = AtomicU64::new(0);
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                while !is_over.load(SeqCst) {
                    let response = server.post("/", r#""Answer""#);
                    failures.lock().unwrap().extend((response.0 != 200).then_some(response));
                    answers.fetch_add(1, SeqCst);
                }
            });
        }
        let _stop = Stop(&is_over);
        changes(&|| {
            let before = answers.load(SeqCst);
            wait_until("requests are answered", || answers.load(SeqCst) > before + 100);
        });
    });
    assert_eq!(failures.into_inner().unwrap(), []);
}

both! {
    // Guarantee: No request fails during an update, a failed update, a scale-down, or the loss of a replica or its node.
    // Also tested by `no_request_fails_when_a_node_is_killed`, `random_events_lose_no_request_and_leave_no_replica`.
    fn no_request_fails_while_replicas_change(rt: Runtime) {
        let replicas = Arc::new(Mutex::new(Vec::new()));
        let kept = replicas.clone();
        let create = move || {
            let replica = Model::remote(2);
            kept.lock().unwrap().push(replica.clone());
            replica
        };
        let model = Deployment::builder("model", version(1)).replicas(3).start().unwrap();
        under_load(&model, &rt, |go_on| {
            go_on();
            model.update(Version::new(create, |replica, request: Request| replica.answer(request))).unwrap();
            assert_eq!(model.call_blocking(Request::Answer), Ok(2));
            go_on();
            replicas.lock().unwrap()[0].kill();
            wait_until("it is replaced", || replicas.lock().unwrap().len() == 4 && model.status().running_replicas == 3);
            assert!(matches!(model.update(version(0)), Err(Error::Start { reason, .. }) if reason.contains("no weights")));
            go_on();
            model.scale(Autoscaling::fixed(1)).unwrap();
            wait_until("the others end", || replicas.lock().unwrap().iter().filter(|replica| !replica.is_dead()).count() == 1);
            go_on();
        });
        model.shutdown();
        wait_until("the last one ends", || replicas.lock().unwrap().iter().all(|replica| replica.is_dead()));
        assert!(model.call_blocking(Request::Answer).unwrap_err().is_safe_to_retry());
    }

    // Guarantee: A request that makes its batch fail is the only one that gets the error. If it ends its process, the others need two
    // retries, and its replica must return within ten seconds.
    // Also tested by `a_request_that_ends_its_process_fails_no_other`.
    fn a_bad_request_fails_no_other_of_its_batch(_rt: Runtime) {
        let batched = Version::batched(4, || Model::remote(1), |replica, requests: Vec<Request>| replica.answer_all(requests));
        let model = Deployment::builder("model", batched.batch_wait(Duration::from_secs(1))).start().unwrap();
        let answers = |last| block_on(join_all([Request::Answer, Request::Answer, Request::Answer, last].map(|request| model.call(request))));
        assert_eq!(answers(Request::Answer), [Ok(4), Ok(4), Ok(4), Ok(4)]);
        for bad in [Request::Fail, Request::Panic] {
            let answers = answers(bad);
            assert!(answers[..3].iter().all(Result::is_ok) && answers[3].as_ref().is_err_and(TaskError::is_exception), "{answers:?}");
        }
        assert_eq!(model.call_blocking(Request::Answer), Ok(1));
    }

    // Guarantee: A call or stream ends when its client leaves, or at its timeout.
    // Also tested by `a_stream_gives_its_items_and_ends_with_its_reader`.
    fn a_call_ends_when_its_client_leaves_or_times_out(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let (file, model) = (folder.path().join("runs"), Deployment::builder("model", version(1)).start().unwrap());
        let server = Server::start(Api::new("test", "1").post("/", &model), &rt);
        let (mut client, body) = (TcpStream::connect(&server.0).unwrap(), serde_json::to_string(&Request::Hang(file.clone())).unwrap());
        write!(client, "POST / HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        wait_until("the call runs", || file.exists());
        drop(client);
        wait_until("it is cancelled", || !file.exists() && model.status().ongoing_requests == 0);
        assert!(block_on(model.call_within(Request::Hang(file.clone()), Duration::from_millis(200))).unwrap_err().is_timeout());
        wait_until("it is cancelled", || !file.exists());
    }

    fn a_stream_gives_its_items_and_ends_with_its_reader(rt: Runtime) {
        let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count(end, sink));
        let model = Deployment::builder("model", streaming).start().unwrap();
        assert_eq!(block_on_stream(model.stream(100)).collect::<Result<Vec<u32>, _>>(), Ok((0..100).collect()));
        assert_eq!(block_on_stream(model.stream(3)).map(|item| item.ok()).collect::<Vec<_>>(), [Some(0), Some(1), Some(2), None]);
        // The method blocks its replica until it sees that the reader has left.
        assert_eq!(block_on_stream(model.stream(u32::MAX)).take(2).count(), 2);
        let server = Server::start(Api::new("test", "1").stream("/count", &model), &rt);
        assert_eq!(server.post("/count", "2"), (200, ":\n\ndata: 0\n\ndata: 1\n\nevent: end\ndata:{}\n\n".to_owned()));
    }
}

#[test]
fn no_request_fails_when_a_node_is_killed() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let one_cpu =
        Version::new(|| Model::options().num_cpus(1).remote(1), |replica, request: Request| replica.answer(request));
    let model = Deployment::builder("model", one_cpu).replicas(2).start().unwrap();
    under_load(&model, &rt, |go_on| {
        go_on();
        cluster.nodes()[1].kill().unwrap();
        wait_until("the loss is noticed", || model.status().running_replicas == 1);
        go_on();
        cluster.add_node(&[("CPU", 1.0)]).unwrap();
        wait_until("the replica is replaced", || model.status().running_replicas == 2);
        go_on();
    });
}

#[test]
fn a_canary_answers_its_share_until_it_is_decided() {
    let _rt = Runtime::init().unwrap();
    let model = Deployment::builder("model", version(1)).replicas(2).start().unwrap();
    let sum = || (0..100).map(|_| model.call_blocking(Request::Answer).unwrap()).sum::<u32>();
    model.canary(version(2), 0.25).unwrap();
    assert_eq!(sum(), 125);
    assert!(matches!(model.update(version(3)), Err(Error::Conflict { .. })));
    model.remove_canary().unwrap();
    assert_eq!(sum(), 100);
    model.canary(version(3), 0.0).unwrap();
    model.set_canary_share(0.5).unwrap();
    assert_eq!(sum(), 200);
    model.promote_canary().unwrap();
    assert_eq!(sum(), 300);
}

#[test]
fn replicas_follow_the_queue_down_to_zero() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let delay = Duration::from_millis(100);
    let scaling = Autoscaling {
        target_requests: 1.0,
        upscale_delay: delay,
        downscale_delay: delay,
        ..Autoscaling::between(0, 3)
    };
    let model = Deployment::builder("model", version(1).max_ongoing_calls(1))
        .autoscaling(scaling)
        .max_queued_requests(2)
        .start()
        .unwrap();
    let mut held = Vec::new();
    for count in 1..=5 {
        held.push(Box::pin(model.call(Request::Hang(folder.path().join("runs")))));
        assert!(futures::FutureExt::now_or_never(&mut held[count - 1]).is_none());
        wait_until("replicas start", || model.status().ongoing_requests == count.min(3));
    }
    assert!(matches!(
        model.call_blocking(Request::Answer).unwrap_err().kind(),
        TaskErrorKind::PendingCallsLimitExceeded { .. }
    ));
    drop(held);
    wait_until("all replicas end", || model.status().running_replicas == 0);
    assert_eq!(model.call_blocking(Request::Answer), Ok(1));
}

// Guarantee: A caller that stops polling keeps no replica, and its request is still repeated and times out. An abandoned call counts
// until it returns. A drain waits for open streams.
// Also tested by `a_request_ends_although_its_caller_stops_polling`, `a_replica_is_busy_until_its_abandoned_call_returns`,
// `a_drain_waits_for_an_open_stream`.
#[test]
fn a_caller_that_stops_polling_keeps_no_replica() {
    let _rt = Runtime::init().unwrap();
    let model = Deployment::builder("model", version(1).max_ongoing_calls(1)).start().unwrap();
    let mut paused = Box::pin(join_all((0..5).map(|_| model.call(Request::Answer))));
    let early = futures::FutureExt::now_or_never(&mut paused);
    assert_eq!(model.call_blocking(Request::Answer), Ok(1));
    assert_eq!(early.unwrap_or_else(|| block_on(paused)), vec![Ok(1); 5]);
}

#[test]
fn a_request_ends_although_its_caller_stops_polling() {
    let rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let model = Deployment::builder("model", version(1).max_ongoing_calls(1)).start().unwrap();
    let hang =
        |timeout_ms| model.call_within(Request::Hang(folder.path().join("hangs")), Duration::from_millis(timeout_ms));
    let answer = model.call_within(Request::Answer, Duration::MAX);
    let mut paused = Box::pin(futures::future::join3(hang(1_000), hang(300), answer));
    assert!(futures::FutureExt::now_or_never(&mut paused).is_none());
    wait_until("all three have ended", || !rt.has_accepted_work());
    model.shutdown();
    let (lone, queued, answer) = block_on(paused);
    assert!(lone.unwrap_err().is_timeout() && queued.unwrap_err().is_timeout());
    assert_eq!(answer, Ok(1));
}

#[test]
fn a_lone_call_times_out_and_frees_its_replica() {
    let rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let model = Deployment::builder("lone", version(1).max_ongoing_calls(1)).start().unwrap();
    let file = folder.path().join("hangs");
    let timeout = Duration::from_secs(1);
    let began = Instant::now();
    assert!(block_on(model.call_within(Request::Hang(file.clone()), timeout)).unwrap_err().is_timeout());
    assert!(began.elapsed() >= timeout);
    assert_eq!(model.call_blocking(Request::Answer), Ok(1));
    assert!(!file.exists());
    let wanted = [("requests_total", 2), ("errors_total", 1), ("latency_seconds_count", 1), ("target_replicas", 1)];
    wait_until("the metrics have both requests", || {
        let text = rt.state().prometheus().unwrap();
        wanted.iter().all(|(name, value)| {
            let series = format!("serve_{name}{{deployment=\"lone\"");
            text.lines().any(|line| line.starts_with(&series) && line.ends_with(&format!(" {value}")))
        })
    });
}

#[test]
fn a_panic_before_a_lone_call_frees_its_replica() {
    #[derive(Serialize, Deserialize)]
    struct Fragile(u8);
    impl Clone for Fragile {
        fn clone(&self) -> Self {
            assert_ne!(self.0, 1, "on purpose");
            Self(self.0)
        }
    }
    let _rt = Runtime::init().unwrap();
    let call = |replica: &ModelHandle, request: Fragile| {
        assert_ne!(request.0, 2, "on purpose");
        replica.answer(Request::Answer)
    };
    let version = Version::new(|| Model::remote(1), call).max_ongoing_calls(1);
    let model = Deployment::builder("model", version).start().unwrap();
    assert_eq!([1, 2, 0].map(|kind| model.call_blocking(Fragile(kind)).ok()), [None, None, Some(1)]);
    assert_eq!(model.status().ongoing_requests, 0);
}

#[test]
fn a_replica_is_busy_until_its_abandoned_call_returns() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let version = Version::new(|| Model::remote(1), |replica, file: PathBuf| replica.block(file));
    let model = Deployment::builder("model", version).replicas(2).start().unwrap();
    let gate = folder.path().join("gate");
    std::fs::write(&gate, "").unwrap();
    let mut abandoned = Box::pin(model.call(gate.clone()));
    assert!(futures::FutureExt::now_or_never(&mut abandoned).is_none());
    wait_until("it runs", || gate.with_extension("began").exists());
    drop(abandoned);
    assert!((0..20).all(|_| model.call_blocking(folder.path().join("open")) == Ok(false)));
    std::fs::remove_file(gate).unwrap();
    wait_until("it has returned", || model.status().ongoing_requests == 0);
}

#[test]
fn an_orderly_stop_reports_no_failure() {
    const CHILD: &str = "ACTINIC_TEST_CHILD";
    if let Ok(end) = std::env::var(CHILD) {
        let rt = Runtime::init().unwrap();
        let model = Deployment::builder("model", version(1)).replicas(2).start().unwrap();
        assert_eq!(model.call_blocking(Request::Answer), Ok(1));
        assert!(end == "drop" || rt.clone().drain(Duration::from_secs(100)));
        return drop(rt);
    }
    for end in ["drain", "drop"] {
        let mut program = std::process::Command::new(std::env::current_exe().unwrap());
        let output = program.args(["an_orderly_stop", "--nocapture"]).env(CHILD, end).output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && !log.contains("failed"), "{end}: {log}");
    }
}

#[test]
fn a_drain_waits_for_an_open_stream() {
    let rt = Runtime::init().unwrap();
    let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count(end, sink));
    let mut items = block_on_stream(Deployment::builder("model", streaming).start().unwrap().stream(200));
    assert_eq!(items.next(), Some(Ok(0)));
    let drained = rt.clone();
    let drain = std::thread::spawn(move || drained.drain(Duration::from_secs(100)));
    wait_until("the drain begins", || rt.is_draining());
    assert_eq!(items.collect::<Result<Vec<u32>, _>>(), Ok((1..200).collect()));
    assert!(drain.join().unwrap());
}

#[test]
fn a_drain_completes_the_queued_requests_and_refuses_new_ones() {
    let rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let gate = tempfile::NamedTempFile::new_in(&folder).unwrap();
    let version = Version::new(|| Model::remote(1), |replica, file: PathBuf| replica.block(file));
    let model = Deployment::builder("model", version.max_ongoing_calls(1)).start().unwrap();
    let file = gate.path().to_owned();
    std::thread::scope(|scope| {
        for _ in 0..5 {
            drop(scope.spawn(|| model.call_blocking(file.clone()).unwrap()));
        }
        wait_until("requests wait", || model.status().queued_requests == 4);
        scope.spawn(|| assert!(rt.clone().drain(Duration::from_secs(100))));
        wait_until("the drain begins", || rt.is_draining());
        assert!(model.call_blocking(file.clone()).unwrap_err().is_safe_to_retry());
        drop(gate);
    });
}

#[test]
fn a_slow_and_steady_reader_keeps_its_stream() {
    let _rt = Runtime::init().unwrap();
    let timeout = Duration::from_secs(2);
    let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count(end, sink));
    let items = block_on_stream(Deployment::builder("model", streaming).timeout(timeout).start().unwrap().stream(70));
    let work = |number: &u32| std::thread::sleep(timeout / 10 * u32::from(*number < 20));
    assert!(items.map(Result::unwrap).inspect(work).eq(0..70));
}

#[remote]
struct Helper;

#[remote]
impl Helper {
    fn new() -> Self {
        Self
    }

    fn pass(&self, number: u32) -> u32 {
        number
    }
}

/// Has a file in a folder until its drop, which takes some time.
#[remote]
struct Buffer(tempfile::NamedTempFile);

#[remote]
impl Buffer {
    fn new(folder: PathBuf) -> Self {
        Self(tempfile::NamedTempFile::new_in(folder).unwrap())
    }

    fn append(&mut self, byte: u8) {
        self.0.write_all(&[byte]).unwrap();
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        std::thread::sleep(Duration::from_millis(100));
    }
}

both! {
    fn the_end_of_the_runtime_drops_each_replica(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_owned();
        let version = Version::new(move || Buffer::remote(path.clone()), |replica, byte: u8| replica.append(byte));
        let _buffers = Deployment::builder("buffers", version).replicas(2).start().unwrap();
        assert!(rt.drain(Duration::from_secs(100)));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }

    fn the_death_of_another_actor_costs_no_replica(_rt: Runtime) {
        let helper = Helper::remote();
        helper.kill();
        let version = Version::new(|| Model::remote(1), move |replica, request: Request| helper.pass(replica.answer(request)));
        let model = Deployment::builder("model", version).start().unwrap();
        assert!(model.call_blocking(Request::Answer).unwrap_err().to_string().contains("Helper"));
        assert_eq!(model.status().last_failure, None);
    }
}

#[test]
fn each_model_is_loaded_by_one_replica() {
    let _rt = Runtime::init().unwrap();
    let version = Version::new(|| Model::remote(1), |replica, model: String| replica.answer_with(model));
    let models = Deployment::builder("models", version).replicas(2).multiplex(2, String::clone).start().unwrap();
    let loads: BTreeSet<_> = ["a", "b", "c", "d"]
        .repeat(10)
        .into_iter()
        .map(|model| models.call_blocking(model.to_owned()).unwrap())
        .collect();
    assert_eq!(loads, BTreeSet::from([1, 2]));
}

#[test]
fn a_replica_that_fails_its_health_check_is_replaced() {
    let _rt = Runtime::init().unwrap();
    let next = AtomicU64::new(12);
    let version = Version::new(
        move || Model::remote(next.fetch_add(1, SeqCst) as u32),
        |replica, request: Request| replica.answer(request),
    );
    let model = Deployment::builder("model", version.health_check(|replica| replica.check()));
    let model = model.health_check_times(Duration::from_millis(10), Duration::from_secs(60)).start().unwrap();
    wait_until("it is replaced", || model.call_blocking(Request::Answer) == Ok(14));
    assert!(model.status().last_failure.unwrap().contains("sick"));
}

#[test]
fn faults_of_the_program_are_errors() {
    let rt = Runtime::init().unwrap();
    assert!(matches!(Deployment::builder("model", version(1)).replicas(0).start(), Err(Error::Invalid(_))));
    assert!(matches!(Deployment::builder("model", version(0)).start(), Err(Error::Start { .. })));
    let panics =
        Version::new(|| -> ModelHandle { panic!("on purpose") }, |replica, request: Request| replica.answer(request));
    assert!(matches!(Deployment::builder("model", panics).start(), Err(Error::Start { .. })));
    let short =
        Version::batched(2, || Model::remote(1), |replica, _: Vec<Request>| replica.answer_all(Vec::<Request>::new()));
    let model = Deployment::builder("model", short).start().unwrap();
    assert!(model.call_blocking(Request::Answer).unwrap_err().to_string().contains("got 0 answers"));
    drop(rt);
    assert!(model.call_blocking(Request::Answer).is_err());
    model.shutdown();
}

#[test]
fn the_api_describes_its_types_and_statuses() {
    let rt = Runtime::init().unwrap();
    let api = Api::new("test", "1")
        .max_body_bytes(100)
        .post("/model", &Deployment::builder("model", version(1)).start().unwrap());
    let description = api.openapi();
    let server = Server::start(api, &rt);
    let operation = &description["paths"]["/model"]["post"];
    assert_eq!(
        operation["requestBody"]["content"]["application/json"]["schema"]["$ref"],
        "#/components/schemas/Request"
    );
    assert_eq!(description["components"]["schemas"]["Request"]["description"], "What a replica does.");
    for (body, status) in
        [(r#""Fail""#, 422), (r#""Panic""#, 500), ("7", 400), (&" ".repeat(200), 413), (r#""Answer""#, 200)]
    {
        let response = server.post("/model", body);
        assert!(response.0 == status && operation["responses"][status.to_string()].is_object(), "{response:?}");
        assert_eq!(response.1.starts_with(r#"{"error":"#), status != 200);
    }
    let served =
        server.2.get(format!("http://{}/openapi.json", server.0)).call().unwrap().body_mut().read_to_string().unwrap();
    assert_eq!(served, description.to_string());
}

#[test]
fn a_request_that_ends_its_process_fails_no_other() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let create = || Model::options().num_cpus(1).remote(1);
    let version = Version::batched(8, create, |replica, numbers: Vec<u32>| replica.exit_at(numbers, 45));
    let model = Deployment::builder("model", version).start().unwrap();
    let answers = block_on(join_all((0..100).map(|number| model.call(number))));
    assert_eq!((0..100).filter(|number| answers[*number].is_err()).collect::<Vec<_>>(), [45]);
}

both! {
    // Guarantee: A stream fails if its method has waited for the reader for the timeout of the deployment.
    fn a_stream_that_is_not_read_frees_its_replica(rt: Runtime) {
        let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count(end, sink));
        let model = Deployment::builder("model", streaming).timeout(Duration::from_secs(5)).start().unwrap();
        let mut items = block_on_stream(model.stream(200));
        assert_eq!(items.next(), Some(Ok(0)));
        wait_until("the call has ended", || model.status().ongoing_requests == 0);
        assert!(items.last().unwrap().is_err());
        drop(rt);
    }
}

both! {
    fn a_replica_without_resources_delays_no_drain(rt: Runtime) {
        let one_cpu = Version::new(|| Model::options().num_cpus(1).remote(1), |replica, request: Request| replica.answer(request));
        let model = Deployment::builder("model", one_cpu).start().unwrap();
        model.scale(Autoscaling::fixed(4)).unwrap();
        wait_until("both CPUs are taken", || model.status().running_replicas == 2);
        assert!(rt.drain(Duration::from_secs(100)));
    }

    fn a_lost_stream_is_sent_again_during_a_shutdown(_rt: Runtime) {
        let (folder, first) = (tempfile::tempdir().unwrap(), Model::remote(1));
        let (file, next) = (folder.path().join("runs"), Mutex::new(Some(first.clone())));
        let create = move || next.lock().unwrap().take().unwrap_or_else(|| Model::remote(2));
        let streaming = Version::streaming(create, |replica, file: PathBuf, sink| replica.send_version(file, sink));
        let model = Deployment::builder("model", streaming).start().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(block_on_stream(model.stream(file.clone())).collect::<Vec<_>>(), [Ok(2)]));
            wait_until("it runs", || file.exists());
            scope.spawn(|| model.shutdown());
            wait_until("the shutdown begins", || model.scale(Autoscaling::fixed(1)).is_err());
            first.kill();
        });
    }

    fn a_dead_actor_of_the_same_class_costs_no_replica(_rt: Runtime) {
        let dead = Helper::remote();
        dead.kill();
        let version = Version::new(Helper::remote, move |replica, number: u32| replica.pass(dead.pass(number)));
        let model = Deployment::builder("model", version).start().unwrap();
        assert!(model.call_blocking(1).is_err());
        assert_eq!(model.status().last_failure, None);
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type")]
enum Event {
    Visit {
        from: std::net::IpAddr,
        #[serde(skip_serializing_if = "String::is_empty")]
        page: String,
    },
}

#[remote]
fn send_event(event: Event, sink: Sink<Event>) -> Result<(), TaskError> {
    sink.send(event)
}

#[test]
fn items_and_schemas_follow_the_attributes_of_serde() {
    let _rt = Runtime::init().unwrap();
    let streaming = Version::streaming(Helper::remote, |_, event: Event, sink| send_event.remote(event, sink));
    let events = Deployment::builder("events", streaming).start().unwrap();
    let event = Event::Visit { from: [1; 4].into(), page: "/".into() };
    assert_eq!(block_on_stream(events.stream(event.clone())).collect::<Vec<_>>(), [Ok(event)]);
    let description = Api::new("test", "1").stream("/", &events).openapi();
    let required = |name| description["components"]["schemas"][name]["oneOf"][0]["required"].as_array().unwrap().len();
    assert_eq!(["Event", "Answer.Event"].map(required), [3, 2]);
    assert!(description["paths"]["/"]["post"]["responses"].to_string().contains("/Answer.Event"));
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Movable;

#[remote]
impl Movable {
    fn new() -> Self {
        Self
    }

    fn answer(&self) -> u32 {
        1
    }
}

#[test]
fn a_replica_serves_until_another_node_has_room() {
    let mut cluster = Cluster::with_resources(&[&[("GPU", 1.0)], &[("GPU", 1.0)]]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let one_gpu = Version::new(|| Movable::options().num_gpus(1).remote(), |replica, _: Request| replica.answer());
    let model = Deployment::builder("model", one_gpu).replicas(2).start().unwrap();
    under_load(&model, &rt, |go_on| {
        go_on();
        let mut obstacle = || cluster.nodes()[1].drain(Duration::from_secs(1)).unwrap_err().to_string();
        wait_until("it is reported", || obstacle().contains("waits for free resources"));
        assert_eq!(model.status().running_replicas, 2);
        cluster.add_node(&[("GPU", 1.0)]).unwrap();
        cluster.nodes()[1].drain(Duration::from_secs(100)).unwrap();
        go_on();
    });
    wait_until("it runs again", || model.status().running_replicas == 2);
    cluster.nodes()[0].kill().unwrap();
    wait_until("the deployment ends", || model.scale(Autoscaling::fixed(2)).is_err());
}

#[test]
fn a_replica_that_cannot_move_is_replaced_in_a_drain() {
    let mut cluster = Cluster::local(2).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let model = Deployment::builder("model", version(1)).replicas(4).start().unwrap();
    under_load(&model, &rt, |go_on| {
        cluster.nodes()[1].drain(Duration::from_secs(100)).unwrap();
        go_on();
    });
    assert_eq!((model.status().running_replicas, model.status().last_failure), (4, None));
}

#[test]
fn a_wrong_path_method_or_type_gets_a_json_error() {
    let rt = Runtime::init().unwrap();
    let model = Deployment::builder("model", version(1)).start().unwrap();
    let server = Server::start(Api::new("test", "1").post("model", &model), &rt);
    let agent = &server.2;
    let url = |path| format!("http://{}/{path}", server.0);
    let as_text = agent.post(url("model")).content_type("text/plain").send_empty();
    for (response, status) in
        [(agent.get(url("other")).call(), 404), (agent.get(url("model")).call(), 405), (as_text, 415)]
    {
        let mut response = response.unwrap();
        assert_eq!(response.status(), status);
        assert!(response.body_mut().read_to_string().unwrap().starts_with(r#"{"error":"#));
    }
}

#[test]
fn concurrent_sends_wait_for_a_steady_reader() {
    let _rt = Runtime::init().unwrap();
    let timeout = Duration::from_secs(2);
    let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count_at_once(end, sink));
    let items = block_on_stream(Deployment::builder("model", streaming).timeout(timeout).start().unwrap().stream(100));
    assert_eq!(items.map(Result::unwrap).inspect(|_| std::thread::sleep(timeout / 50)).count(), 100);
}

both! {
    fn a_stream_that_is_cut_off_is_not_safe_to_retry(rt: Runtime) {
        let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count(end, sink));
        let mut items = block_on_stream(Deployment::builder("model", streaming).start().unwrap().stream(200));
        assert_eq!(items.next(), Some(Ok(0)));
        rt.shutdown();
        assert!(!items.last().unwrap().unwrap_err().is_safe_to_retry());
    }

    fn a_drain_waits_for_a_stream_before_its_first_poll(rt: Runtime) {
        let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count(end, sink));
        let items = Deployment::builder("model", streaming).start().unwrap().stream(2);
        let drained = rt.clone();
        let drain = std::thread::spawn(move || drained.drain(Duration::from_secs(100)));
        wait_until("the drain begins", || rt.is_draining());
        assert_eq!(block_on_stream(items).collect::<Vec<_>>(), [Ok(0), Ok(1)]);
        assert!(drain.join().unwrap());
    }

    fn a_spare_replica_gives_way_to_another_deployment(rt: Runtime) {
        let half_cpu = || {
            let create = || Model::options().num_cpus(0.5).remote(1);
            Version::new(create, |replica, request: Request| replica.answer(request))
        };
        let eager = Autoscaling { target_requests: 1e-6, upscale_delay: Duration::ZERO, ..Autoscaling::between(1, 6) };
        let greedy = Deployment::builder("greedy", half_cpu()).autoscaling(eager).start().unwrap();
        under_load(&greedy, &rt, |go_on| {
            wait_until("it has all CPUs", || greedy.status().running_replicas == 4);
            let other = Deployment::builder("other", half_cpu()).start_timeout(Duration::from_secs(60)).start().unwrap();
            other.update(half_cpu()).unwrap();
            wait_until("it grows again", || greedy.status().running_replicas == 3);
            go_on();
        });
    }

    fn a_request_does_not_wait_for_a_killed_replica(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let gate = tempfile::NamedTempFile::new_in(&folder).unwrap();
        let version = Version::new(|| Model::remote(1), |replica, file: PathBuf| replica.block(file));
        let model = Deployment::builder("model", version.health_check(|replica| replica.check())).max_retries(0);
        let model = model.health_check_times(Duration::from_millis(10), Duration::from_secs(2)).start().unwrap();
        let error = model.call_blocking(gate.path().to_owned()).unwrap_err();
        assert!(matches!(error.kind(), TaskErrorKind::ActorUnavailable { .. }), "{error}");
    }
}
