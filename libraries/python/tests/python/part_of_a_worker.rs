//! A Python process shares the fate, the CPUs and the memory of its worker. A client that leaves does not reach it.

use actinic_serve::{Deployment, Version};
use actix_web::ResponseError;
use futures::{executor::block_on, FutureExt};

use super::*;

#[remote]
struct Model(parking_lot::Mutex<PythonProcess>);

#[remote]
impl Model {
    fn new() -> Self {
        Self(start().into())
    }

    fn evaluate(&self, expression: String) -> Result<i32, Error> {
        self.0.lock().call("evaluate", (expression,))
    }
}

fn deploy() -> Deployment<String, i32> {
    let version = Version::new(Model::remote, |model, expression: String| model.evaluate(expression));
    Deployment::builder("model", version).start().unwrap()
}

// Guarantee: A client that leaves does not interrupt Python.
#[test]
fn a_client_that_leaves_or_times_out_does_not_interrupt_python() {
    in_both_modes(|gate| {
        let model = deploy();
        let fill = format!("self.fill({gate:?})");
        for has_deadline in [false, true] {
            let pid = model.call_blocking("self.kept.clear() or os.getpid()".to_owned()).unwrap();
            let timeout = if has_deadline { Duration::from_secs(2) } else { DEADLINE };
            let mut request = model.call_within(fill.clone(), timeout).boxed();
            assert!((&mut request).now_or_never().is_none());
            eventually("the call runs", || gate.join("began").exists());
            match has_deadline {
                true => assert!(block_on(request).unwrap_err().is_timeout()),
                false => drop(request),
            }
            // An interruption would arrive within this time.
            std::thread::sleep(Duration::from_millis(500));
            fs::write(gate.join("open"), "").unwrap();
            assert_eq!(model.call_blocking(fill.clone()).unwrap(), 3);
            assert_eq!(model.call_blocking("os.getpid()".to_owned()).unwrap(), pid);
            for name in &["began", "open"] {
                fs::remove_file(gate.join(name)).unwrap();
            }
        }
    });
}

#[remote]
fn crash_once(mark: PathBuf) -> Result<i32, Error> {
    start().call("crash_once", (mark,))
}

// Guarantee: A Python process is a part of its worker.
// Also tested by `the_memory_of_python_counts_for_its_worker`, `threads_follow_the_cpus`.
#[test]
fn a_killed_process_is_a_lost_worker() {
    in_both_modes(|folder| {
        let model = deploy();
        let first = model.call_blocking("os.getpid()".to_owned()).unwrap();
        let second = model.call_blocking(format!("self.crash_once({:?})", folder.join("request"))).unwrap();
        assert_ne!(first, second);

        let failure = model.status().last_failure;
        eventually("the replica runs", || model.status().running_replicas == 1);
        kill_process(Pid::from_raw(second).unwrap(), Signal::TERM).unwrap();
        eventually("the idle replica is replaced", || model.status().last_failure != failure);
        assert_ne!(model.call_blocking("os.getpid()".to_owned()).unwrap(), second);

        assert!(crash_once.options().retry_exceptions(|_| false).remote(folder.join("task")).get().unwrap() > 0);
        let lost = crash_once.options().max_retries(0).remote(folder.join("last")).get().unwrap_err();
        assert!(matches!(lost.kind(), TaskErrorKind::WorkerLost { .. }), "{lost}");
    });
    let cluster = Cluster::local(1).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    assert!(crash_once.remote(folder.path().join("task")).get().unwrap() > 0);
}

#[test]
fn a_fault_of_the_server_is_not_blamed_on_the_request() {
    in_both_modes(|_| {
        let model = deploy();
        let status = |code: &str| {
            actinic::web::Error::from(model.call_blocking(code.to_owned()).unwrap_err()).status_code().as_u16()
        };
        assert_eq!([status("int('x')"), status("open('/no/such/weights')")], [422, 500]);
        assert_eq!(status("__import__('sqlite3').connect(':memory:').execute('select * from secrets')"), 500);
    });
}

#[remote(num_cpus = 2)]
fn threads_in_a_task() -> Result<Option<String>, Error> {
    start().call("evaluate", ("os.environ.get('OPENBLAS_NUM_THREADS')",))
}

#[test]
fn threads_follow_the_cpus() {
    if ["OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"].iter().any(|name| std::env::var_os(name).is_some()) {
        return skips::passed_over(
            "part_of_a_worker::threads_follow_the_cpus",
            "OMP_NUM_THREADS or OPENBLAS_NUM_THREADS is set",
        );
    }
    in_both_modes(|_| {
        let threads = |cpus: u8, python: Python| {
            let actor = PythonActor::options().num_cpus(cpus).remote(python);
            get::<Option<String>>(actor.call("evaluate", ("os.environ.get('OPENBLAS_NUM_THREADS')",)))
        };
        let all = [
            threads(1, subject()),
            threads(1, subject().threads(5)),
            threads(0, subject()),
            threads_in_a_task.remote().get().unwrap(),
        ];
        assert_eq!(all.each_ref().map(Option::as_deref), [Some("1"), Some("5"), None, Some("2")]);
    });
}

#[cfg(target_os = "linux")]
#[test]
fn the_memory_of_python_counts_for_its_worker() {
    let text = fs::read_to_string("/proc/meminfo").unwrap();
    let bytes = |name| {
        1024.0
            * text
                .lines()
                .find_map(|line| line.strip_prefix(name))
                .unwrap()
                .trim_end_matches("kB")
                .trim()
                .parse::<f64>()
                .unwrap()
    };
    let total = bytes("MemTotal:");
    let available = bytes("MemAvailable:");
    let cluster = Cluster::builder().memory_threshold(1.0 - (available - 1.5e9).max(available / 2.0) / total);
    let cluster = cluster.start(&[&[("CPU", 2.0)]]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let [eater, bystander] = [(); 2].map(|()| PythonActor::options().max_restarts(0).remote(subject()));
    assert_eq!(get::<u8>(bystander.call("add", (1,))), 1);
    let killed = eater.call("eat", (0.8 * available,)).get_timeout(DEADLINE).unwrap_err();
    assert!(killed.to_string().contains("short of memory"), "{killed}");
    assert_eq!(get::<u8>(bystander.call("add", (1,))), 2);
}
