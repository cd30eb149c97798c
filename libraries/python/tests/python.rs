//! Python objects with a real interpreter: values, errors, and the life of the process, embedded and on a cluster.
#![allow(clippy::unwrap_used)]

#[path = "../../../tests/support/skips.rs"]
mod skips;

#[path = "python/devices.rs"]
mod devices;
#[path = "python/in_place.rs"]
mod in_place;
#[path = "python/ordinary_values.rs"]
mod ordinary_values;
#[path = "python/overlaps.rs"]
mod overlaps;
#[path = "python/part_of_a_worker.rs"]
mod part_of_a_worker;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Instant,
};

use actinic::{cluster::Cluster, data::Element, prelude::*, TaskErrorKind};
use actinic_python::{Error, Python, PythonActor, PythonActorHandle, PythonProcess, Traceback, Value};
use rustix::process::{kill_process, Pid, Signal};
use serde::{de::DeserializeOwned, Deserialize, Serialize};

const DEADLINE: Duration = Duration::from_secs(120);

fn subject() -> Python {
    Python::source(include_str!("subject.py"), "Subject")
}

fn start() -> PythonProcess {
    PythonProcess::start(&subject()).unwrap()
}

fn start_with_numpy(test: &str) -> Option<PythonProcess> {
    let mut process = start();
    if let Err(Error::MissingModule { .. }) = process.call::<()>("evaluate", ("exec('import numpy')",)) {
        skips::passed_over(test, "NumPy is not installed; set ACTINIC_PYTHON to the output of scripts/python.sh");
        return None;
    }
    Some(process)
}

fn in_both_modes(check: impl Fn(&Path)) {
    let cluster = Cluster::with_resources(&[&[("CPU", 3.0)]]).unwrap();
    for builder in [Runtime::builder().num_cpus(3), Runtime::builder().address(cluster.address())] {
        let _rt = builder.init().unwrap();
        check(tempfile::tempdir().unwrap().path());
    }
}

fn get<T: DeserializeOwned + 'static>(result: ObjectRef<Value>) -> T {
    result.get_timeout(DEADLINE).unwrap().decode().unwrap()
}

#[track_caller]
fn eventually(what: &str, is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < DEADLINE, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// An orphan may remain a zombie, if the first process of the machine does not collect it.
#[track_caller]
fn wait_for_end(pids: &[i32]) {
    let has_ended = |pid| fs::read_to_string(format!("/proc/{pid}/stat")).map_or(true, |stat| stat.contains(") Z "));
    eventually("the processes end", || pids.iter().all(has_ended));
}

fn kill(pid: i32) {
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
}

/// Calls `sleep` or `hang`, and waits until it runs.
fn occupy(actor: &PythonActorHandle, method: &str) -> ObjectRef<Value> {
    let folder = tempfile::tempdir().unwrap();
    let mark = folder.path().join("mark");
    let call = actor.call(method, (mark.clone(),));
    eventually("the call runs", || mark.exists());
    call
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Dot,
    Circle(f32),
    Frame { width: u8 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Record {
    numbers: Vec<i64>,
    largest: u64,
    texts: Vec<String>,
    bytes: Vec<Bytes>,
    shapes: Vec<Shape>,
    by_pair: BTreeMap<(u8, bool), Option<f64>>,
    long: Vec<u32>,
    wide: BTreeMap<u32, ()>,
}

#[test]
fn values_return_unchanged_at_each_size_of_their_encoding() {
    let sizes = [0, 31, 32, 255, 256, 257, 65_535, 65_536];
    let record = Record {
        numbers: (0..63).flat_map(|bits| [1 << bits, (1 << bits) - 1, -(1 << bits) - 1]).chain([i64::MIN]).collect(),
        largest: u64::MAX,
        texts: sizes.iter().map(|size| "x".repeat(*size)).chain(["größe 🦀".to_owned()]).collect(),
        bytes: sizes.iter().map(|size| (0..*size).map(|at| at as u8).collect()).collect(),
        shapes: vec![Shape::Dot, Shape::Circle(0.1), Shape::Frame { width: 200 }],
        by_pair: [((1, true), Some(f64::INFINITY)), ((2, false), None)].into(),
        long: (0..65_536).collect(),
        wide: (0..16).map(|key| (key, ())).collect(),
    };
    let mut process = start();
    assert_eq!(process.call::<Record>("echo", (record.clone(),)).unwrap(), record);
    let untyped: Value = process.call("echo", (Value::of(record.clone()).unwrap(),)).unwrap();
    assert_eq!(untyped.decode::<Record>().unwrap(), record);

    let seen: String = process.call("evaluate", ("repr(value)", (Some(()), 'c', record.shapes))).unwrap();
    assert_eq!(seen, "[None, 'c', ['Dot', {'Circle': 0.10000000149011612}, {'Frame': {'width': 200}}]]");
    let (point, set): (BTreeMap<String, f64>, Vec<u8>) = process.call("evaluate", ("Point(1, 2.5), {7}",)).unwrap();
    assert_eq!((point["x"], point["y"], set), (1.0, 2.5, vec![7]));
    assert_eq!(process.call::<u32>("add", BTreeMap::from([("times", 3), ("amount", 2)])).unwrap(), 6);
    assert!(!process.call::<bool>("evaluate", ("'numpy' in sys.modules",)).unwrap());
}

#[test]
fn tensors_of_each_type_are_arrays_in_python() {
    fn check<T: Element>(process: &mut PythonProcess, dtype: &str, number: fn(u8) -> T) {
        for shape in [vec![], vec![0, 3], vec![2, 3], vec![3, 5, 70]] {
            let tensor = Tensor::from_fn(shape.clone(), |index| number(index.iter().sum::<usize>() as u8));
            let nested = BTreeMap::from([("all", vec![Some(tensor.clone()), None, Some(tensor.clone())])]);
            let seen = "(a := value['all'][2]).dtype.name, a.shape, a.astype(float).sum(), a";
            let sum: f64 = tensor.as_slice().iter().map(|number| number.to_string().parse::<f64>().unwrap()).sum();
            let found: (String, Vec<usize>, f64, Tensor<T>) = process.call("evaluate", (seen, nested)).unwrap();
            assert_eq!(found, (dtype.to_owned(), shape, sum, tensor));
        }
    }
    let Some(process) = &mut start_with_numpy("tensors_of_each_type_are_arrays_in_python") else { return };
    check(process, "float32", f32::from);
    check(process, "float64", f64::from);
    check(process, "int8", |number| number as i8);
    check(process, "int16", i16::from);
    check(process, "int32", i32::from);
    check(process, "int64", i64::from);
    check(process, "uint8", u8::from);
    check(process, "uint16", u16::from);
    check(process, "uint32", u32::from);
    check(process, "uint64", u64::from);

    let mut array = |text: &str| {
        let expression = format!("(lambda np: {text})(sys.modules['numpy'])");
        process.call::<Value>("evaluate", (expression,))
    };
    let transposed = Tensor::from_fn([100, 2], |index| (index[1] * 100 + index[0]) as i32);
    assert_eq!(
        array("np.arange(200, dtype='>i4').reshape(2, 100).T").unwrap().decode::<Tensor<i32>>().unwrap(),
        transposed
    );
    let evens: Tensor<i64> = (0..100).map(|number| 2 * number).collect();
    assert_eq!(array("np.arange(200)[::2]").unwrap().decode::<Tensor<i64>>().unwrap(), evens);
    assert_eq!(array("np.arange(2) > 0").unwrap().decode::<Tensor<u8>>().unwrap().as_slice(), [0, 1]);
    assert_eq!(array("(np.float32(1.5), np.True_)").unwrap().decode::<(f32, bool)>().unwrap(), (1.5, true));
    let mismatch = array("np.zeros(2)").unwrap().decode::<Tensor<f32>>().unwrap_err().to_string();
    assert!(mismatch.contains("f32") && mismatch.contains("f64"), "{mismatch}");
    assert!(array("np.array([1j])").unwrap_err().to_string().contains("cannot be sent to Rust"));
    let halves = array("np.full(300, 1.5, 'float16')").unwrap();
    let seen: (String, f32) = process.call("evaluate", ("value.dtype.name, value[299]", halves)).unwrap();
    assert_eq!(seen, ("float16".to_owned(), 1.5));
}

#[test]
fn kept_arrays_outlast_later_calls_and_memory_is_returned() {
    let Some(mut process) = start_with_numpy("kept_arrays_outlast_later_calls_and_memory_is_returned") else { return };
    let first: Vec<Tensor<f32>> = process.call("keep", (Tensor::full([1_000], 1.0_f32),)).unwrap();
    let second: Vec<Tensor<f32>> = process.call("keep", (Tensor::full([2], 5.0_f32),)).unwrap();
    assert_eq!(second, [Tensor::full([1_000], 2.0), Tensor::full([2], 6.0)]);
    assert_eq!(first[0], second[0]);

    let large = Tensor::from(vec![7_u8; 65 << 20]);
    assert!(process.call::<Tensor<u8>>("echo", (large.clone(),)).unwrap() == large);
    let files = fs::read_dir(format!("/proc/{}/fd", process.id())).unwrap().map(|entry| entry.unwrap().path());
    let is_memory = |file: &Path| fs::read_link(file).unwrap().to_string_lossy().starts_with("/memfd:actinic-python");
    let sizes: Vec<u64> = files.filter(|file| is_memory(file)).map(|file| fs::metadata(file).unwrap().len()).collect();
    assert_eq!(sizes, [0]);
    assert_eq!(process.call::<u8>("add", (1,)).unwrap(), 1);
}

#[test]
fn bad_calls_have_clear_errors_and_the_object_continues() {
    let rt = Runtime::init().unwrap();
    let mut process = start();
    process.call::<u8>("add", (5,)).unwrap();
    let mut evaluate = |expression: &'static str| process.call::<u8>("evaluate", (expression,));
    let failures = [
        (evaluate("object()"), "the type object cannot be sent"),
        (evaluate("2**64"), "more than 64 bits"),
        (evaluate("self.kept.append(self.kept) or self.kept"), "a cycle"),
        (evaluate("sys.exit(3)"), "raised SystemExit: 3"),
        (evaluate("'text'"), "the result of `Subject.evaluate`"),
        (evaluate("exec('raise OSError(chr(0xd800) * 10**6)')"), r"raised OSError: \ud800"),
        (evaluate("exec('import no_such_package')"), "needs the Python module `no_such_package`"),
        (process.call("subtract", ()), "no attribute 'subtract'"),
        (process.call("add", 1), "write one argument as `(value,)`"),
        (process.call("echo", (rt.put(1).unwrap(),)), "object references"),
    ];
    for (result, expected) in failures {
        let text = result.unwrap_err().to_string();
        assert!(text.contains(expected) && text.len() < 100_000, "{text}");
    }
    assert_eq!(process.call::<u8>("add", (1,)).unwrap(), 6);
}

#[test]
fn a_failed_start_names_its_cause() {
    let error = |python: Python| PythonProcess::start(&python).unwrap_err();
    for interpreter in ["/no/such/python", "false"] {
        let error = error(subject().interpreter(interpreter));
        assert!(matches!(&error, Error::Start { interpreter: named, .. } if named == interpreter), "{error}");
    }
    let missing = error(Python::module("no_such_package", "Model"));
    assert!(matches!(&missing, Error::MissingModule { module, .. } if module == "no_such_package"), "{missing}");
    assert!(error(Python::source("def broken(:", "Model")).to_string().contains("raised SyntaxError"));
    assert!(error(Python::module("json", "Model")).to_string().contains("no attribute 'Model'"));
}

#[test]
fn a_module_gets_its_settings_and_exits_normally_at_a_drop() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("installed.py"), include_str!("subject.py")).unwrap();
    let note = folder.path().join("note");
    let python = Python::module("installed", "Subject").import_path(folder.path()).env_var("COLOUR", "red");
    // The process does not depend on the thread that starts it.
    let python = python.args((4, note.clone()));
    let mut process = std::thread::spawn(move || PythonProcess::start(&python)).join().unwrap().unwrap();
    let seen: (u8, String) = process.call("evaluate", ("self.total, os.environ['COLOUR']",)).unwrap();
    assert_eq!(seen, (4, "red".to_owned()));
    let family: Vec<i32> = process.call("family", ()).unwrap();
    drop(process);
    assert_eq!(fs::read_to_string(note).unwrap(), "dropped");
    wait_for_end(&family);
}

#[test]
fn a_time_limit_interrupts_a_call_and_kills_a_stuck_one() {
    let mut process = PythonProcess::start(&subject().time_limit(Duration::from_secs(1))).unwrap();
    let error = process.call::<()>("sleep", ()).unwrap_err();
    assert!(
        matches!(&error, Error::TimedOut { traceback: Some(traceback), .. } if traceback.0.contains("time.sleep(600)")),
        "{error}"
    );
    assert!(process.is_running());
    assert!(matches!(process.try_call::<()>("hang", ()), Err(Error::TimedOut { .. })));
    assert!(!process.is_running());
    assert!(matches!(process.try_call::<u8>("add", (1,)), Err(Error::Ended { .. })));
}

#[remote]
fn hang_in_a_task(mark: String) -> Result<(), Error> {
    let mut process = PythonProcess::start(&subject())?;
    fs::write(format!("{mark}.pid"), process.id().to_string()).unwrap();
    process.call("hang", (mark,))
}

#[remote]
fn arguments(amount: u32) -> Result<Value, Error> {
    Value::of((amount,))
}

fn calls_and_exceptions() {
    let actor = PythonActor::remote(subject().args((10,)));
    assert_eq!(get::<u32>(actor.call_with("add", arguments.remote(2))), 12);
    let error = actor.call("divide", (0,)).get().unwrap_err();
    let Some(Error::Exception { class, traceback: Traceback(traceback), .. }) = error.downcast_ref() else {
        panic!("{error}")
    };
    assert_eq!(class, "ZeroDivisionError");
    assert!(traceback.contains("return self.total // by") && !traceback.contains("actinic_runner"), "{traceback}");
    let bytes: Bytes = (0..1 << 20).map(|at| at as u8).collect();
    assert_eq!(get::<Bytes>(actor.call("echo", (bytes.clone(),))), bytes);
    let error = actor.call("echo", (actinic::put(1).unwrap(),)).get().unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::Codec { .. }), "{error}");

    let sleeping = occupy(&actor, "sleep");
    Runtime::current().unwrap().force_cancel(&sleeping);
    assert!(sleeping.get_timeout(DEADLINE).is_err());
    assert_eq!(get::<u32>(actor.call("add", (1,))), 13);

    let family: Vec<i32> = get(actor.call("family", ()));
    drop(actor);
    wait_for_end(&family);

    // Without `max_restarts`, no call meets a new state.
    let actor = PythonActor::remote(subject());
    assert!(actor.call("crash", ()).get_timeout(DEADLINE).is_err());
    let error = actor.call("add", (1,)).get_timeout(DEADLINE).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::ActorDied { .. }), "{error}");

    let error = PythonActor::remote(subject().args((-1,))).call("add", (1,)).get_timeout(DEADLINE).unwrap_err();
    assert!(error.to_string().contains(r#"raise ValueError("the total is negative")"#), "{error}");
    let error = PythonActor::remote(subject().interpreter("/no/such")).call("add", (1,)).get().unwrap_err();
    assert!(error.to_string().contains("set ACTINIC_PYTHON"), "{error}");
}

/// Each cause must use exactly one of the restarts.
fn crashes_restart_the_actor() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("starts");
    let source = format!("{}\nopen({log:?}, 'a').write('.')", include_str!("subject.py"));
    let actor = PythonActor::options().max_restarts(3).remote(Python::source(source, "Subject"));
    let life = |number: usize| {
        eventually("the restart", || fs::read(&log).is_ok_and(|starts| starts.len() >= number));
        assert_eq!(get::<u32>(actor.call("add", (1,))), 1);
        assert_eq!(fs::read(&log).unwrap().len(), number);
        get::<Vec<i32>>(actor.call("family", ()))
    };

    let family = life(1);
    let error = actor.call("crash", ()).get_timeout(DEADLINE).unwrap_err();
    assert!(error.to_string().contains("SIGKILL"), "{error}");
    wait_for_end(&family);

    let family = life(2);
    kill(family[0]);
    wait_for_end(&family);

    let family = life(3);
    let stuck = occupy(&actor, "hang");
    actor.restart();
    assert!(stuck.get_timeout(DEADLINE).is_err());
    wait_for_end(&family);

    let family = life(4);
    let _stuck = occupy(&actor, "hang");
    actor.kill();
    wait_for_end(&family);
}

fn a_cancelled_task_ends_its_process() {
    let folder = tempfile::tempdir().unwrap();
    let mark = folder.path().join("mark");
    let task = hang_in_a_task.remote(mark.to_str().unwrap());
    eventually("the call runs", || mark.exists());
    Runtime::current().unwrap().force_cancel(&task);
    wait_for_end(&[fs::read_to_string(mark.with_extension("pid")).unwrap().parse().unwrap()]);
}

// Guarantee: A Python process ends with its actor, worker or driver, and its crash restarts the actor.
// Also tested by `actors_are_supervised_on_a_cluster`, `embedded_actors_see_their_gpus_and_end_with_the_driver`.
#[test]
fn actors_are_supervised_in_an_embedded_runtime() {
    let rt = Runtime::init().unwrap();
    calls_and_exceptions();
    crashes_restart_the_actor();
    a_cancelled_task_ends_its_process();

    let actor = PythonActor::remote(subject());
    let family: Vec<i32> = get(actor.call("family", ()));
    let _stuck = occupy(&actor, "hang");
    rt.shutdown();
    wait_for_end(&family);
}

#[test]
fn actors_are_supervised_on_a_cluster() {
    let cluster = Cluster::local(1).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    calls_and_exceptions();
    crashes_restart_the_actor();
    a_cancelled_task_ends_its_process();

    let actor = PythonActor::options().max_restarts(3).remote(subject());
    let family: Vec<i32> = get(actor.call("family", ()));
    let worker = get(actor.call("evaluate", ("os.getppid()",)));
    let stuck = occupy(&actor, "hang");
    kill(worker);
    wait_for_end(&family);
    assert!(stuck.get_timeout(DEADLINE).is_err());
    assert_eq!(get::<u32>(actor.call("add", (1,))), 1);
}

/// The test starts itself as a driver, to read its output.
#[test]
fn output_reaches_the_driver_and_leaves_the_answer_intact() {
    const ADDRESS: &str = "TEST_DRIVER_OF";
    if let Ok(address) = std::env::var(ADDRESS) {
        let builder = Runtime::builder();
        let _rt = if address.is_empty() { builder } else { builder.address(address) }.init().unwrap();
        let actor = PythonActor::remote(subject());
        assert_eq!(get::<String>(actor.call("chatter", ())), "");
        assert_eq!(get::<u8>(actor.call("add", (1,))), 1);
        return;
    }
    let cluster = Cluster::local(1).unwrap();
    for address in [String::new(), cluster.address().to_string()] {
        let mut driver = Command::new(std::env::current_exe().unwrap());
        driver.args(["--nocapture", "output_reaches_the_driver"]).env(ADDRESS, &address).stdin(Stdio::null());
        let output = driver.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
        for expected in ["a line from print", "a line from C", "a warning"] {
            let line = text.lines().find(|line| line.ends_with(expected)).unwrap_or_else(|| panic!("{text}"));
            assert_eq!(line.contains("PythonActor"), !address.is_empty(), "{text}");
        }
    }
}

/// The test starts itself as a driver with two devices, which kills itself.
#[test]
fn embedded_actors_see_their_gpus_and_end_with_the_driver() {
    const REPORT: &str = "TEST_REPORT";
    if let Ok(report) = std::env::var(REPORT) {
        let _rt = Runtime::builder().num_gpus(2).init().unwrap();
        let actors = [(); 2].map(|()| PythonActor::options().num_gpus(1).remote(subject()));
        let devices = |actor: &PythonActorHandle| get(actor.call("evaluate", ("os.environ['CUDA_VISIBLE_DEVICES']",)));
        let mut devices: [String; 2] = actors.each_ref().map(devices);
        devices.sort();
        assert_eq!(devices, ["5", "7"]);
        let family: Vec<i32> = get(actors[0].call("family", ()));
        let _stuck = occupy(&actors[0], "hang");
        fs::write(report, family.iter().map(i32::to_string).collect::<Vec<_>>().join(" ")).unwrap();
        kill_process(rustix::process::getpid(), Signal::KILL).unwrap();
    }
    let report = tempfile::NamedTempFile::new().unwrap();
    let mut driver = Command::new(std::env::current_exe().unwrap());
    driver.arg("embedded_actors_see_their_gpus").env(REPORT, report.path()).env("CUDA_VISIBLE_DEVICES", "5,7");
    assert_eq!(driver.status().unwrap().code(), None);
    let family: Vec<i32> = fs::read_to_string(report).unwrap().split(' ').map(|pid| pid.parse().unwrap()).collect();
    wait_for_end(&family);
}

#[remote(max_restarts = 1)]
struct Owner(PythonProcess);

#[remote]
impl Owner {
    fn new() -> Self {
        Self(start())
    }

    fn evaluate(&mut self, expression: String) -> Result<i64, Error> {
        self.0.call("evaluate", (expression,))
    }
}

#[test]
fn an_own_actor_restarts_with_its_process() {
    let _rt = Runtime::init().unwrap();
    let owner = Owner::remote();
    assert_eq!(owner.evaluate("self.add(5)").get().unwrap(), 5);
    let raised = owner.evaluate("self.divide(0)").get().unwrap_err();
    assert!(raised.to_string().contains("return self.total // by"), "{raised}");
    // A web service sends this message to its client.
    assert!(matches!(raised.kind(), TaskErrorKind::Failed { message, .. } if !message.contains("Traceback")));
    assert!(owner.evaluate("self.crash()").get().unwrap_err().to_string().contains("the Python object is lost"));
    assert_eq!(owner.evaluate("self.add(1)").get().unwrap(), 1);
}

#[test]
fn an_unfit_result_is_described_in_the_words_of_python() {
    let Some(mut process) = start_with_numpy("an_unfit_result_is_described_in_the_words_of_python") else { return };
    let mut error = |code: &str| process.call::<Vec<f32>>("evaluate", (code.to_owned(),)).unwrap_err().to_string();
    assert!(error("__import__('numpy').zeros((2, 3))").contains("shape [2, 3], which needs a `Tensor<f64>`"));
    assert!(error("['a']").contains("a `list` of 1 items that begins with a `str`"));
    assert!(error("__import__('numpy.ma').ma.array([1.0], mask=[True])").contains("masked array"));
}
