//! Tests of deployments that outlive their programs.

use std::process::{Child, Command, Stdio};

use actinic_serve::{DeploymentBuilder, Detached, StreamingDetached};
use futures::{FutureExt, TryStreamExt};

use super::{
    slow_calls::{pass, Gate},
    *,
};

/// The address of the cluster, the version and the gate for [`the_program_of_a_deployment`], in lines.
const PROGRAM: &str = "ACTINIC_TEST_DEPLOYMENT";

fn model(number: u32) -> DeploymentBuilder<Request, u32> {
    Deployment::builder("model", version(number))
}
actinic_serve::recipe!(model);

fn counter((): ()) -> DeploymentBuilder<actinic_serve::Streamed<u32, u32>, ()> {
    let streaming = Version::streaming(|| Model::remote(1), |replica, end: u32, sink| replica.count(end, sink));
    Deployment::builder("counter", streaming)
}
actinic_serve::recipe!(counter);

#[remote]
struct Witness(u32);

#[remote]
impl Witness {
    fn new(version: u32, gate: PathBuf) -> Self {
        pass(&gate);
        Self(version)
    }

    fn report(&self, host: u32) -> Report {
        let build = std::fs::metadata("/proc/self/exe").unwrap().len();
        Report { version: self.0, replica: std::process::id(), host, build }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Report {
    version: u32,
    replica: u32,
    host: u32,
    /// The size of the replica's executable.
    build: u64,
}

fn witness((number, gate): (u32, PathBuf)) -> DeploymentBuilder<(), Report> {
    let create = move || Witness::remote(number, gate.clone());
    Deployment::builder("witness", Version::new(create, |replica, ()| replica.report(std::process::id())))
}
actinic_serve::recipe!(witness);

/// Starts or updates a deployment. Without [`PROGRAM`], it checks that there is none in a new runtime.
#[test]
fn the_program_of_a_deployment() {
    let Ok(orders) = std::env::var(PROGRAM) else {
        let _rt = Runtime::init().unwrap();
        return assert!(matches!(Detached::<(), Report>::find("witness"), Err(Error::NotFound(_))));
    };
    let orders: Vec<_> = orders.split('\n').collect();
    let _rt = Runtime::builder().address(orders[0]).init().unwrap();
    let settings = (orders[1].parse().unwrap(), orders[2].into());
    match Detached::find("witness") {
        Ok(found) => found.update(witness, settings).unwrap(),
        Err(_) => drop(Detached::start(witness, settings).unwrap()),
    }
}

fn program(executable: &std::path::Path, cluster: &Cluster, version: u32, gate: PathBuf) -> Child {
    let mut program = Command::new(executable);
    program.args(["--exact", "detached::the_program_of_a_deployment", "--nocapture"]).stdout(Stdio::null());
    program.env(PROGRAM, format!("{}\n{version}\n{}", cluster.address(), gate.display())).spawn().unwrap()
}

fn has_ended(process: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{process}/stat")).ok().is_none_or(|stat| stat.contains(") Z "))
}

// Guarantee: A detached deployment outlives its program, and its update fails no request.
// Also tested by `no_request_fails_during_a_detached_update`.
#[test]
fn later_programs_call_update_and_delete_a_deployment() {
    let cluster = Cluster::local(2).unwrap();
    let this = std::env::current_exe().unwrap();
    assert!(program(&this, &cluster, 1, PathBuf::new()).wait().unwrap().success());
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let found = Detached::<(), Report>::find("witness").unwrap();
    let first = found.call_blocking(()).unwrap();
    assert_eq!((first.version, found.status().unwrap().running_replicas), (1, 1));

    // Another build updates it, and is killed before its replica runs.
    let folder = tempfile::tempdir().unwrap();
    let gate = Gate::new();
    let other = folder.path().join("build");
    let copy = Command::new("sh").args(["-c", r#"cp "$0" "$1" && echo >>"$1""#]).args([&this, &other]).status();
    assert!(copy.unwrap().success());
    let mut updater = program(&other, &cluster, 2, gate.path());
    gate.wait_for(1);
    updater.kill().unwrap();
    updater.wait().unwrap();
    assert_eq!(Detached::<(), Report>::find("witness").unwrap().call_blocking(()), Ok(first.clone()));
    assert!(matches!(found.update(witness, (3, PathBuf::new())), Err(Error::Conflict { .. })));
    gate.open();
    wait_until("the update ends", || found.call_blocking(()).unwrap().version == 2 && has_ended(first.replica));
    let second = found.call_blocking(()).unwrap();
    assert_eq!(second.build, first.build + 1);

    assert!(Command::new("kill").args(["-9", &second.host.to_string()]).status().unwrap().success());
    wait_until("the host restarts", || found.call_blocking(()).is_ok_and(|report| report.host != second.host));
    let third = found.call_blocking(()).unwrap();
    let server = Server::start(Api::new("test", "1").post_detached("/", &found), &rt);
    assert_eq!(server.post("/", "null"), (200, serde_json::to_string(&third).unwrap()));
    assert_eq!((third.version, third.build), (2, second.build));

    found.delete().unwrap();
    assert_eq!(server.post("/", "null").0, 503);
    assert!(matches!(Detached::<(), Report>::find("witness"), Err(Error::NotFound(_))));
    wait_until("all replicas end", || has_ended(second.replica) && has_ended(third.replica));
}

both! {
    fn no_request_fails_during_a_detached_update(_rt: Runtime) {
        let started = Detached::start(model, 1).unwrap();
        let (found, is_over) = (Detached::<Request, u32>::find("model").unwrap(), AtomicBool::new(false));
        let updates = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(SeqCst) {
                    assert!(block_on(join_all((0..4).map(|_| found.call(Request::Answer)))).iter().all(Result::is_ok));
                    std::thread::park_timeout(Duration::from_millis(2));
                }
            });
            let update = |number| (started.update(model, number).err().map(|error| error.to_string()), found.call_blocking(Request::Answer));
            let updates = [2, 0, 3].map(update);
            is_over.store(true, SeqCst);
            updates
        });
        assert!(updates[1].0.as_ref().unwrap().contains("no weights"));
        assert_eq!(updates.map(|(error, answer)| (error.is_none(), answer)), [(true, Ok(2)), (false, Ok(2)), (true, Ok(3))]);
    }

    fn a_detached_deployment_passes_on_errors_and_cancels(_rt: Runtime) {
        assert!(matches!(Detached::start(|number: u32| model(number + 1), 1), Err(Error::Invalid(_))));
        assert!(matches!(Detached::start(model, 0), Err(Error::Start { reason, .. }) if reason.contains("no weights")));
        let (started, folder) = (Detached::start(model, 1).unwrap(), tempfile::tempdir().unwrap());
        assert!(matches!(Detached::start(model, 2), Err(Error::Conflict { .. })));
        assert!(started.call_blocking(Request::Fail).unwrap_err().is_exception());
        let mistyped = Detached::<f64, u32>::find("model").unwrap().call_blocking(0.5);
        assert!(matches!(mistyped.unwrap_err().kind(), TaskErrorKind::Codec { .. }));
        let file = folder.path().join("runs");
        let mut hung = Box::pin(started.call(Request::Hang(file.clone())));
        wait_until("the call runs", || (&mut hung).now_or_never().is_none() && file.exists());
        drop(hung);
        wait_until("it is cancelled", || !file.exists());
        (0..2).for_each(|_| started.delete().unwrap());
        assert!(started.call_blocking(Request::Answer).unwrap_err().is_safe_to_retry());
        assert!(matches!(started.update(model, 2), Err(Error::NotFound(_))));
    }

    fn a_detached_stream_outlasts_an_update(rt: Runtime) {
        let started = Detached::start(counter, ()).unwrap();
        let found = StreamingDetached::<u32, u32>::find("counter").unwrap();
        assert_eq!(block_on_stream(found.stream(3)).map(Result::ok).collect::<Vec<_>>(), [Some(0), Some(1), Some(2), None]);
        // The method blocks its replica until it sees that the reader has left.
        assert_eq!(block_on_stream(found.stream(u32::MAX)).take(2).count(), 2);
        let mut long = block_on_stream(found.stream(300));
        assert_eq!(long.next(), Some(Ok(0)));
        std::thread::scope(|scope| {
            scope.spawn(|| started.update(counter, ()).unwrap());
            wait_until("the new host has the requests", || found.status().unwrap().ongoing_requests == 0);
            assert_eq!(block_on(found.stream(0).try_collect::<Vec<_>>()), Ok(vec![]));
            assert!(long.map(Result::unwrap).eq(1..300));
        });
        let server = Server::start(Api::new("test", "1").stream_detached("/", &found), &rt);
        assert_eq!(server.post("/", "2"), (200, ":\n\ndata: 0\n\ndata: 1\n\nevent: end\ndata:{}\n\n".to_owned()));
    }
}
