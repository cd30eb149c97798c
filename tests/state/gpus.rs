//! GPUs as resources, with a stand-in for NVIDIA's library: their detection, their figures, and the end of their users.

use std::{
    env, fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use actinic::{
    cluster::Cluster,
    dashboard::{Dashboard, Permission},
    prelude::*,
    state::{ActorRow, GpuRow, GpuWorkerRow, NodeRow, State},
};

use crate::{
    browser::Browser,
    machine::{output_of, Machine},
    modes::{cluster, result},
    processes::{has_ended, signal},
    program::{project_file, rows},
};

const VISIBLE: &str = "CUDA_VISIBLE_DEVICES";
/// Names the folder of the stand-in.
const MOCK: &str = "MOCK_GPU";
const MODEL: &str = "Mock-G1-80GB";
const GIB: u64 = 1 << 30;

/// A folder with the stand-in.
struct Mock(tempfile::TempDir);

impl Mock {
    fn compile() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-o"]).arg(folder.path().join("libnvidia-ml.so.1"));
        cc.arg(project_file("tests/state/nvml.c"));
        output_of(cc).succeeds_with(&[]);
        Self(folder)
    }

    fn install(&self, command: &mut Command) {
        let others = env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
        let folders = [self.0.path().to_owned()].into_iter().chain(env::split_paths(&others));
        command.env("LD_LIBRARY_PATH", env::join_paths(folders).unwrap()).env(MOCK, self.0.path());
        command.env_remove(VISIBLE).env_remove("SLURM_JOB_ID");
    }
}

/// Runs the test `name` again in a process with the stand-in, which alone runs `body`.
fn with_mock(name: &str, body: impl FnOnce()) {
    if env::var_os(MOCK).is_some() {
        return body();
    }
    let mut test = Command::new(env::current_exe().unwrap());
    test.args(["--exact", &format!("gpus::{name}"), "--nocapture"]);
    let mock = Mock::compile();
    mock.install(&mut test);
    output_of(test).succeeds_with(&["1 passed"]);
}

#[remote]
fn visible() -> Option<String> {
    env::var(VISIBLE).ok()
}

/// The id of the worker's process, and references to a small and a large object that it owns.
#[remote]
fn leaves_objects() -> (u32, ObjectRef<u64>, ObjectRef<Bytes>) {
    (std::process::id(), actinic::put(7).unwrap(), actinic::put(Bytes::from(vec![3; 1 << 20])).unwrap())
}

#[remote]
fn have_ended(processes: Vec<u32>) -> bool {
    processes.into_iter().all(has_ended)
}

/// Uses the first GPU through a child process in a group of its own, which ends a second after its parent.
#[remote]
struct Model {
    child: Child,
    have_others_ended: bool,
}

#[remote]
impl Model {
    fn new(others: Vec<u32>) -> Self {
        let have_others_ended = others.into_iter().all(has_ended);
        let mut command = Command::new("sh");
        command.args(["-c", "read line; exec sleep 1"]).process_group(0);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        fs::write(PathBuf::from(env::var_os(MOCK).unwrap()).join(child.id().to_string()), "").unwrap();
        Self { child, have_others_ended }
    }

    fn processes(&self) -> Vec<u32> {
        vec![std::process::id(), self.child.id()]
    }

    fn have_others_ended(&self) -> bool {
        self.have_others_ended
    }
}

fn model(others: Vec<u32>) -> ModelHandle {
    Model::options().num_gpus(1).remote(others)
}

/// The GPUs and the label of a node that starts with these variables, and its log.
fn detected(mock: Option<&Mock>, variables: &[(&str, &str)]) -> (f64, Option<String>, String) {
    let machine = Machine::new();
    let mut start = machine.actinic("start --head --num-cpus 1");
    if let Some(mock) = mock {
        mock.install(&mut start);
    }
    start.envs(variables.iter().copied());
    output_of(start).succeeds_with(&[]);
    let listed: serde_json::Value = serde_json::from_str(&machine.run("list nodes --format json").text).unwrap();
    let node = &listed["rows"][0];
    let is_log = |path: &PathBuf| path.extension() == Some("log".as_ref());
    let logs = fs::read_dir(machine.run_folder()).unwrap().map(|entry| entry.unwrap().path()).filter(is_log);
    let log = logs.map(|path| fs::read_to_string(path).unwrap()).collect();
    assert!(node["resources"]["CPU"] == 1.0, "{listed}");
    (node["resources"]["GPU"].as_f64().unwrap_or(0.0), node["labels"]["gpu"].as_str().map(str::to_owned), log)
}

// Guarantee: A node offers only the GPUs that CUDA would show it, and has their model as a label.
#[test]
fn a_node_offers_the_gpus_that_cuda_would_see() {
    let mock = Mock::compile();
    for (variables, count, is_wrong) in [
        (&[][..], 2.0, false),
        (&[(VISIBLE, "GPU-cc")], 1.0, false),
        (&[(VISIBLE, "0,1,2")], 2.0, true),
        (&[(VISIBLE, "GPU-hidden")], 0.0, true),
        (&[("SLURM_JOB_ID", "7")], 0.0, false),
        (&[("SLURM_JOB_ID", "7"), (VISIBLE, "1")], 1.0, false),
    ] {
        let (gpus, label, log) = detected(Some(&mock), variables);
        assert_eq!((gpus, label.as_deref()), (count, (count > 0.0).then_some(MODEL)), "{variables:?}");
        assert_eq!(log.contains("names a GPU that does not exist"), is_wrong, "{variables:?}: {log}");
    }
    if !Path::new("/dev/nvidiactl").exists() {
        let (gpus, label, log) = detected(None, &[(VISIBLE, "0")]);
        assert_eq!((gpus, label), (0.0, None));
        assert!(!log.contains("NVML"), "{log}");
    }
}

#[test]
fn work_selects_a_model_and_sees_the_gpus_that_it_demands() {
    with_mock("work_selects_a_model_and_sees_the_gpus_that_it_demands", || {
        let (_cluster, _rt) = cluster(&[&[("CPU", 1.0), ("GPU", 0.0)], &[("CPU", 1.0)]]);
        let on_model = || visible.options().label_selector("gpu", &format!("in(other, {MODEL})"));
        assert_eq!(result(on_model().num_gpus(2).remote()).unwrap().as_deref(), Some("0,1"));
        assert_eq!(result(on_model().remote()).unwrap(), None);
    });
}

fn check_figures(rt: &Runtime) {
    let model = model(Vec::new());
    let child = result(model.processes()).unwrap()[1];
    let state = rt.state();
    let figures = |gpu: &GpuRow| (gpu.gpu, gpu.uuid.clone(), gpu.load_percent, gpu.memory_used_bytes);
    let gpus: Vec<GpuRow> = rows(&state, "");
    let expected = [(0, "GPU-aaaa".to_owned(), Some(40), Some(3 * GIB)), (1, "GPU-cccc".to_owned(), Some(0), Some(0))];
    assert_eq!(gpus.iter().map(figures).collect::<Vec<_>>(), expected);
    assert_eq!((gpus[0].model.as_str(), gpus[0].memory_bytes), (MODEL, Some(80 * GIB)));
    let users: Vec<GpuWorkerRow> = rows(&state, "");
    let [user] = &users[..] else { panic!("{users:?}") };
    assert_eq!((user.gpu, user.load_percent, user.memory_bytes), (0, Some(40), Some(3 * GIB)));
    assert!(user.actors.iter().any(|class| class.ends_with("Model")), "{user:?}");
    let metrics = state.prometheus().unwrap();
    for (name, value) in [("actinic_gpu_load_ratio{", " 0.4"), ("actinic_process_gpu_memory_bytes{", " 3221225472")] {
        assert!(metrics.lines().any(|line| line.starts_with(name) && line.ends_with(value)), "{metrics}");
    }
    if let [node] = &rows::<NodeRow>(&state, "")[..]
        && state.mode() == "cluster"
    {
        let mut top = Command::new(env!("CARGO_BIN_EXE_actinic"));
        top.args(["top", "--once", "--address", &node.address]);
        output_of(top).succeeds_with(&[MODEL, "80 GiB", "3.0 GiB"]);
    }
    fs::remove_file(PathBuf::from(env::var_os(MOCK).unwrap()).join(child.to_string())).unwrap();
}

#[test]
fn gpus_and_their_users_have_rows_and_metrics() {
    with_mock("gpus_and_their_users_have_rows_and_metrics", || {
        check_figures(&Runtime::builder().init().unwrap());
        let (_cluster, rt) = cluster(&[&[("CPU", 1.0)]]);
        check_figures(&rt);
    });
}

#[test]
fn a_worker_hands_its_objects_over_and_ends_for_its_gpu() {
    with_mock("a_worker_hands_its_objects_over_and_ends_for_its_gpu", || {
        let (_cluster, _rt) = cluster(&[&[("CPU", 1.0), ("GPU", 1.0)]]);
        let (worker, small, large) = result(leaves_objects.options().num_gpus(1).remote()).unwrap();
        assert!(result(model(vec![worker]).have_others_ended()).unwrap());
        assert_eq!(result(small).unwrap(), 7);
        assert!(result(large).unwrap()[..] == [3; 1 << 20]);
    });
}

#[test]
fn the_child_of_a_killed_actor_ends_before_its_gpu_is_used() {
    with_mock("the_child_of_a_killed_actor_ends_before_its_gpu_is_used", || {
        let (_cluster, _rt) = cluster(&[&[("CPU", 1.0), ("GPU", 1.0)]]);
        let killed = model(Vec::new());
        let processes = result(killed.processes()).unwrap();
        killed.kill();
        let crashed = model(processes);
        assert!(result(crashed.have_others_ended()).unwrap());
        let processes = result(crashed.processes()).unwrap();
        signal("-KILL", processes[0]);
        assert!(result(have_ended.options().num_gpus(1).remote(processes)).unwrap());
    });
}

#[test]
fn the_dashboard_shows_held_gpus_and_their_use() {
    with_mock("the_dashboard_shows_held_gpus_and_their_use", || {
        let cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 1.0)]]).unwrap();
        let dashboard = Dashboard::start(State::connect(cluster.address()).unwrap(), "127.0.0.1:0").unwrap();
        let rt = Runtime::builder().address(cluster.address()).init().unwrap();
        let model = model(Vec::new());
        result(model.processes()).unwrap();
        let link = dashboard.login_link(Permission::Full);
        let Some(browser) = Browser::open("the_dashboard_shows_held_gpus_and_their_use", &link) else { return };
        browser.tile("GPUs held", "1");
        browser.shows("[aria-label='GPU memory']", "used 3 GiB");
        browser.press("a");
        browser.shows("[data-kind=actors] th", "GPUs");
        browser.evaluate(&format!("location.hash = '#/actors/{}'", rows::<ActorRow>(&rt.state(), "")[0].id));
        browser.shows("[data-kind=gpu-workers]", "3 GiB");
        browser.press("n");
        browser.shows("[data-kind=nodes] th", "GPUs held");
        browser.shows("[data-kind=gpus]", "3 GiB / 80 GiB");
        browser.shows("[data-kind=gpu-workers]", "Model");
        browser.evaluate(&format!("location.hash = '#/nodes/{}'", rt.node_id()));
        browser.shows("[data-field=free]", "0 GPU");
        browser.has_no_errors();
    });
}
