//! Submissions from a machine without a node, and nodes that start in any order, are replaced, and change their token.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Command, Stdio},
};

use actinic::{
    options::Lifetime,
    prelude::*,
    state::{Credentials, State, StateError},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    machine::{output_of, CommandOutput, Machine, Running, PROGRAM},
    processes::{self, wait_until, PATIENCE},
};

const DRIVER: [&str; 3] = ["--exact", "jobs::a_driver", "--nocapture"];

#[remote]
#[derive(Serialize, Deserialize)]
struct Tally(u64);

#[remote]
impl Tally {
    fn new() -> Self {
        Self(0)
    }

    fn add(&mut self, numbers: Vec<u64>) -> u64 {
        self.0 += numbers[0];
        self.0
    }
}

#[remote]
fn ones(len: usize) -> Vec<u64> {
    vec![1; len]
}

/// Returns while its calls wait for an argument.
#[remote]
fn adds_later(tally: TallyHandle) {
    tally.add(slow_one.remote());
    for _ in 1..20 {
        drop(tally.add(vec![1]));
    }
}

#[remote]
async fn slow_one() -> Vec<u64> {
    tokio::time::sleep(Duration::from_millis(500)).await;
    vec![1]
}

/// What a worker finds of its job's folder, variables and libraries.
#[remote]
fn surroundings() -> String {
    println!("a worker was here");
    let has_library = fs::read_to_string("/proc/self/maps").unwrap().contains("libmodel.so");
    format!("{:?} {:?} {has_library}", fs::read_to_string("data/words.txt").ok(), std::env::var("COLOUR").ok())
}

/// Not a test: the code of the drivers below.
#[test]
fn a_driver() {
    let Ok(program) = std::env::var(PROGRAM) else { return };
    let rt = Runtime::builder().namespace("tests").init().unwrap();
    match program.as_str() {
        "looks" => println!("found {}", rt.get(surroundings.remote()).unwrap()),
        "fails" => panic!("on purpose"),
        "counts" => {
            let kept =
                || Tally::options().name("tally").lifetime(Lifetime::Detached).max_restarts(-1).checkpoint_every(1);
            let tally = rt.get_actor::<TallyHandle>("tally").unwrap_or_else(|_| kept().remote());
            println!("count {}", rt.get(tally.add(vec![1])).unwrap());
        }
        "leaves" | "leaves too much" => {
            let kept = || Tally::options().name("tally").lifetime(Lifetime::Detached).remote();
            let tally = rt.get_actor::<TallyHandle>("tally").unwrap_or_else(|_| kept());
            let first =
                if program == "leaves" { ones.remote(1) } else { ones.options().resource("none", 1.0).remote(1) };
            tally.add(first);
            for _ in 1..20 {
                drop(tally.add(vec![1]));
            }
        }
        "leaves through a task" => {
            let tally = rt.get_actor::<TallyHandle>("tally").unwrap();
            rt.get(adds_later.remote(tally)).unwrap();
        }
        "leaves others" => {
            let tally = rt.get_actor::<TallyHandle>("lent").unwrap();
            let first = ones.remote(1);
            tally.add(first);
            for _ in 1..20 {
                drop(tally.add(vec![1]));
            }
        }
        "lends" => {
            let tally = Tally::options().name("lent").remote();
            let mut other = Command::new(std::env::current_exe().unwrap());
            assert!(other.args(DRIVER).env(PROGRAM, "leaves others").status().unwrap().success());
            println!("count {}", rt.get(tally.add(vec![1])).unwrap());
        }
        // Large results of tasks go to an actor without restarts, until the test creates a file.
        folder => {
            let tally = Tally::options().num_cpus(0.5).remote();
            for round in 1.. {
                assert_eq!(rt.get(tally.add(ones.options().num_cpus(0.5).remote(50_000))).unwrap(), round);
                fs::write(Path::new(folder).join("busy"), "").unwrap();
                if Path::new(folder).join("go").exists() {
                    break;
                }
                // Leaves the cores to other tests.
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        }
    }
}

/// Addresses that no other test gets: Linux has all of 127.0.0.0/8 on loopback.
fn addresses(count: usize) -> Vec<String> {
    let [.., high, low] = std::process::id().to_be_bytes();
    let port = fastrand::u16(10_000..30_000);
    (1..=count).map(|host| format!("127.{}.{low}.{host}:{port}", high | 1)).collect()
}

/// Three heads and further nodes with one command, each on a machine of its own, and a laptop.
struct Team {
    nodes: Vec<Running>,
    machines: Vec<Machine>,
    addresses: Vec<String>,
    laptop: Machine,
    token: String,
}

impl Team {
    fn start(nodes: usize) -> Self {
        let laptop = Machine::new();
        let token = laptop.run("token --new").text.trim().to_owned();
        let machines = (0..nodes).map(|_| Machine::new()).collect();
        let mut team = Self { nodes: Vec::new(), machines, addresses: addresses(nodes), laptop, token };
        // The founder comes last.
        team.nodes = (0..nodes).rev().map(|at| team.node(at)).collect();
        team.nodes.reverse();
        team.becomes_whole();
        team
    }

    fn node(&self, at: usize) -> Running {
        let mut node = self.machines[at].program(env!("CARGO_BIN_EXE_actinic"));
        node.args(["start", "--block", "--grace", "100", "--join-wait", "100", "--dashboard", "127.0.0.1:0"]);
        node.args(["--heads", &self.addresses[..3].join(","), "--listen", &self.addresses[at]]);
        match at {
            ..3 => node.args(["--num-cpus", "0", "--gcs-folder"]).arg(self.machines[at].path("gcs")),
            _ => node.args(["--num-cpus", "1"]),
        };
        node.envs(std::env::vars().filter(|(name, _)| name == "ACTINIC_EXECUTABLE_CACHE"));
        Running(node.env("ACTINIC_TOKEN", &self.token).stdout(Stdio::null()).spawn().unwrap())
    }

    fn command(&self, words: &str) -> Command {
        let mut command = self.laptop.actinic(words);
        command.env("ACTINIC_ADDRESS", self.addresses[..3].join(",")).env("ACTINIC_TOKEN", &self.token);
        command
    }

    fn run(&self, words: &str) -> CommandOutput {
        output_of(self.command(words))
    }

    fn json(&self, words: &str) -> Value {
        serde_json::from_slice(&self.command(&format!("{words} -o json")).output().unwrap().stdout).unwrap_or_default()
    }

    fn becomes_whole(&self) {
        wait_until("all nodes and replicas are there", || {
            std::thread::sleep(std::time::Duration::from_millis(100));
            let status = self.run("status --check");
            let has_all = self.addresses.iter().all(|address| status.text.contains(address));
            status.succeeded && has_all && status.text.contains("3 of 3") && !status.text.contains("draining")
        });
    }

    /// The index of the node that runs a submission.
    fn node_of(&self, id: &str) -> usize {
        wait_until("it runs", || self.json(&format!("job status {id}"))["pid"].is_u64());
        let node = self.json(&format!("job status {id}"))["node"].take();
        let address = self.json(&format!("list nodes -F id={}", node.as_str().unwrap()))["rows"][0]["address"].take();
        self.addresses.iter().position(|known| address == *known).unwrap()
    }

    fn end(&mut self, at: usize) {
        processes::signal("-TERM", self.nodes[at].0.id());
        assert!(self.nodes[at].0.wait().unwrap().success());
    }
}

/// Builds `libmodel.so` in a folder.
fn build_library(folder: &Path) {
    fs::create_dir_all(folder).unwrap();
    fs::write(folder.join("model.c"), "int model(void) { return 1; }").unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o", "libmodel.so", "model.c"]).current_dir(folder);
    output_of(compiler).succeeds_with(&[]);
}

#[test]
fn a_laptop_submits_a_program_with_its_folder_and_libraries() {
    let mut team = Team::start(4);
    let folder = team.laptop.path("project");
    let libraries = team.laptop.path("libraries");
    build_library(&libraries);
    fs::create_dir_all(folder.join("data")).unwrap();
    fs::write(folder.join("data/words.txt"), "some words").unwrap();
    let mut submit =
        team.command(&format!("job submit --no-wait --env {PROGRAM}=looks --env COLOUR=red --env LD_PRELOAD"));
    submit.arg("--working-dir").arg(&folder).arg("--").arg(std::env::current_exe().unwrap()).args(DRIVER);
    submit.env("LD_LIBRARY_PATH", &libraries).env("LD_PRELOAD", "libmodel.so");
    // The heads wait for a node with a CPU, so the job cannot use the originals.
    team.end(3);
    output_of(submit).succeeds_with(&["s1"]);
    for original in &[folder, libraries] {
        fs::remove_dir_all(original).unwrap();
    }
    team.nodes[3] = team.node(3);
    team.run("job logs -f s1").succeeds_with(&[r#"found Some("some words") Some("red") true"#, "a worker was here"]);
    assert_eq!(team.json("job status s1")["state"], "SUCCEEDED");

    let mut fails = team.command(&format!("job submit -- env {PROGRAM}=fails"));
    fails.arg(std::env::current_exe().unwrap()).args(DRIVER);
    assert_eq!(fails.output().unwrap().status.code(), Some(101));
    assert_eq!(team.command("job wait s2").output().unwrap().status.code(), Some(101));
    let failed = team.json("job status s2");
    assert_eq!(
        (&failed["state"], &failed["exit_code"], &failed["attempt"]),
        (&"FAILED".into(), &101.into(), &1.into())
    );
    assert_eq!(team.json("list jobs")["rows"][0]["state"], "FAILED");
    for at in [3, team.node_of("s2")] {
        team.run(&format!("drain {}", team.addresses[at])).succeeds_with(&["has ended"]);
    }
    team.run("job logs s2").succeeds_with(&["on purpose"]);
    team.run("logs --job 1").succeeds_with(&["a worker was here"]);

    let mut stranger = team.command("job list");
    stranger.env("ACTINIC_TOKEN", team.laptop.run("token --new").text.trim());
    output_of(stranger).fails_with(PATIENCE, &["certificate"]);
}

#[test]
fn workers_find_the_libraries_of_a_driver_on_their_machine() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    build_library(&machine.path("libraries"));
    let address = head.address.replace("127.0.0.1", "localhost");
    let mut submit = machine.actinic(&format!("job submit --address {address} --env LD_PRELOAD=libmodel.so"));
    submit.arg("--").arg(std::env::current_exe().unwrap()).args(DRIVER);
    submit.env(PROGRAM, "looks").env("LD_LIBRARY_PATH", machine.path("libraries"));
    output_of(submit).succeeds_with(&["found None None true"]);

    let folder = machine.path("libraries");
    let upload = || machine.run(&format!("job submit --working-dir {} -- model.c", folder.display()));
    upload().fails_with(PATIENCE, &["write ./ before"]);
    std::os::unix::fs::symlink("unmounted", folder.join("data")).unwrap();
    upload().fails_with(PATIENCE, &["data: the link leads nowhere"]);

    let mut long = machine.actinic("job submit");
    long.args(["--", "seq", "300000"]);
    let lines: String = (1..=300_000).map(|line| format!("{line}\n")).collect();
    assert!(long.output().unwrap().stdout == lines.as_bytes(), "the output has changed");
}

// Guarantee on a cluster: A program that returns delivers its calls to detached actors, durable entities and the named actors of other
// jobs, or reports them after ten seconds. Its submission has then failed.
// Also tested by `a_driver_that_returns_delivers_its_calls_to_durable_entities`,
// `a_program_that_returns_delivers_its_calls_to_durable_entities`.
#[test]
fn a_driver_that_returns_delivers_its_calls_to_what_outlives_it() {
    let machine = Machine::new();
    machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let run = |program| {
        let mut submit = machine.actinic("job submit");
        submit.arg("--").arg(std::env::current_exe().unwrap()).args(DRIVER).env(PROGRAM, program);
        output_of(submit)
    };
    for _ in 0..3 {
        let left = run("leaves");
        assert!(left.succeeded && !left.text.contains("ends before"), "{left:?}");
    }
    run("leaves too much").fails_with(PATIENCE, &["ends before 20 of its calls", "Tally.add", "s4 is FAILED: job 4"]);
    machine.run("job status s4").fails_with(PATIENCE, &["FAILED", "20 of its calls"]);
    run("counts").succeeds_with(&["count 61"]);
    let left = run("leaves through a task");
    assert!(left.succeeded && !left.text.contains("ends before"), "{left:?}");
    run("counts").succeeds_with(&["count 82"]);
    run("lends").succeeds_with(&["count 21"]);
}

#[test]
fn a_node_that_ends_lets_its_submissions_save_their_work() {
    let machine = Machine::new();
    let head = machine.start("--head --gcs-replicas 1");
    let join = |grace| machine.start(&format!("--join {} --label role=driver --grace {grace}", head.address));
    let script = r#"trap 'sleep 0.2; echo saved $ACTINIC_ATTEMPT | tee "$0"; exit 0' TERM; echo runs $ACTINIC_ATTEMPT; sleep 1000 & wait"#;
    let mut submit = machine.actinic("job submit --no-wait --retries 1 --label role=driver");
    submit.args(["--", "sh", "-c", script]).arg(machine.path("saved"));
    output_of(submit).succeeds_with(&["s1"]);
    let shows = |text| wait_until(text, || machine.run("job logs s1").text.contains(text));
    let first = join(8);
    shows("runs 1");
    signal_and_wait(first.pid);
    let second = join(100);
    ["saved 1", "runs 2"].into_iter().for_each(shows);
    // A node that has nothing else to wait for ends before its grace time.
    processes::signal("-TERM", second.pid);
    signal_and_wait(head.pid);
    wait_until("the second node has ended", || processes::has_ended(second.pid));
    assert_eq!(fs::read_to_string(machine.path("saved")).unwrap(), "saved 2\n");
}

// Guarantee: A submission starts only once, unless it has retries.
#[test]
fn a_submission_without_retries_is_lost_with_its_node() {
    let machine = Machine::new();
    let head = machine.start("--head --gcs-replicas 1");
    let join = || machine.start(&format!("--join {} --label role=driver", head.address));
    let first = join();
    let mut submit = machine.actinic("job submit --no-wait --label role=driver");
    submit.args(["--", "sh", "-c", r#"echo pays; [ "$ACTINIC_ATTEMPT" = 2 ] || sleep 1000"#]);
    output_of(submit).succeeds_with(&["s1"]);
    wait_until("it runs", || machine.run("job logs s1").text.contains("pays"));
    join();
    processes::signal("-INT", first.pid);
    machine.run("job wait s1").fails_with(PATIENCE, &["is LOST", "no retry is left"]);
    assert_eq!(machine.run("job logs s1").text.matches("pays").count(), 1);
}

#[test]
fn status_and_log_of_a_submission_outlive_its_cluster() {
    let machine = Machine::new();
    machine.start("--head");
    let submit = |script: &str| {
        let mut submit = machine.actinic("job submit");
        submit.args(["--", "sh", "-c", script]);
        output_of(submit)
    };
    submit("echo first words").succeeds_with(&["first words"]);
    assert!(!submit("head -c 5000000 /dev/zero | tr '\\0' x; echo last words; exit 7").succeeded);
    machine.run("stop").succeeds_with(&[]);
    machine.run("job logs s1").succeeds_with(&["first words"]);
    machine.run("job status s1").succeeds_with(&["SUCCEEDED"]);
    machine.run("job logs s2 --follow").succeeds_with(&["no longer kept", "xxlast words"]);
    machine.run("job status s2").fails_with(PATIENCE, &["FAILED", "code 7"]);
    machine.run("job logs s3").fails_with(PATIENCE, &["no node runs here"]);
    machine.run("list submissions --history").succeeds_with(&["s1", "s2"]);
}

#[test]
fn a_drain_is_followed_after_the_node_of_its_machine_has_ended() {
    let [first, second, third] = [(); 3].map(|()| Machine::new());
    let head = first.start("--head --gcs-replicas 1");
    let join = format!("--join {} --token {}", head.address, first.token());
    let own = second.start(&join);
    let busy = third.start(&format!("{join} --label role=busy"));
    let mut submit = first.actinic("job submit --no-wait --label role=busy");
    submit.args(["--", "sh", "-c", r#"echo runs; until [ -e "$0" ]; do sleep 0.05; done"#]).arg(first.path("go"));
    output_of(submit).succeeds_with(&["s1"]);
    wait_until("the submission runs", || first.run("job logs s1").text.contains("runs"));
    let drain = second.actinic(&format!("drain {}", busy.address));
    let drain = std::thread::spawn(move || output_of(drain));
    wait_until("the drain has begun", || first.run("status").text.contains("draining"));
    second.run(&format!("drain {}", own.address)).succeeds_with(&["has ended"]);
    fs::write(first.path("go"), "").unwrap();
    drain.join().unwrap().succeeds_with(&["has ended"]);
}

fn signal_and_wait(node: u32) {
    processes::signal("-TERM", node);
    wait_until("the node has ended", || processes::has_ended(node));
}

#[test]
fn a_submission_excludes_patterns_and_keeps_its_status_in_a_pipe() {
    let machine = Machine::new();
    machine.start("--head --gcs-replicas 1");
    fs::create_dir_all(machine.path("app/data/raw")).unwrap();
    for file in ["a.csv", "data/b.csv", "data/raw/c.bin", "d.bin", ".env", "e[1]", "e1.txt"] {
        fs::write(machine.path("app").join(file), "").unwrap();
    }
    let mut submit = machine.actinic("job submit --working-dir app");
    for excluded in ["*.csv", "data/**/*.bin", "app/.env", "e[1]", "*.tsv"] {
        submit.args(["--exclude", excluded]);
    }
    submit.args(["--", "find", ".", "-type", "f", "!", "-path", "./.actinic*"]).current_dir(machine.path(""));
    let output = submit.output().unwrap();
    let [listed, warned] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(listed.lines().collect::<BTreeSet<_>>(), ["./d.bin", "./e1.txt"].into());
    assert!(warned.contains("`*.tsv` matches nothing") && warned.matches("matches nothing").count() == 1, "{warned}");

    let mut piped = machine.actinic("job submit");
    let mut piped = piped.args(["--", "sh", "-c", "seq 100000; exit 7"]).stdout(Stdio::piped()).spawn().unwrap();
    drop(piped.stdout.take());
    assert_eq!(piped.wait().unwrap().code(), Some(7));
}

#[test]
fn a_submission_over_http_is_retried_after_the_loss_of_its_node() {
    let mut team = Team::start(3);
    let folder = team.laptop.path("project");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("run.sh"), r#"echo "$GREETING $ACTINIC_ATTEMPT"; [ "$ACTINIC_ATTEMPT" = 2 ] || sleep 1000"#)
        .unwrap();
    let archive = Command::new("tar").args(["-c", "."]).current_dir(&folder).output().unwrap().stdout;
    let url = |at: usize, path: &str| {
        let link = team.machines[at].run("dashboard").text;
        format!("{}api/v1/submissions{path}", link.split('#').next().unwrap())
    };
    let bearer = |kind: &str| format!("Bearer {}", team.run(&format!("token --http {kind}")).text.trim());
    let post = |kind: &str, body: &[u8]| {
        let request =
            ureq::post(url(0, "?arg=sh&arg=run.sh&env=GREETING=hello&retries=1")).header("Authorization", bearer(kind));
        request.config().proxy(None).http_status_as_error(false).build().send(body).unwrap().status().as_u16()
    };
    assert_eq!([post("full", &[]), post("submit", &[7; 600]), post("submit", &archive)], [403, 400, 200]);
    wait_until("it has started", || team.run("job logs s1").text.contains("hello 1"));
    let at = team.node_of("s1");
    let pid = team.json("job status s1")["pid"].as_u64().unwrap() as u32;
    let log = ureq::get(url((at + 1) % 3, "/s1/log?tail=8")).header("Authorization", bearer("read"));
    team.nodes[at].0.kill().unwrap();
    wait_until("the program has ended with its node", || processes::has_ended(pid));
    team.run("job logs -f s1").succeeds_with(&["hello 1", "attempt 2 starts", "hello 2"]);
    assert_eq!(team.json("job status s1")["state"], "SUCCEEDED");
    let log = log.config().proxy(None).build().call().unwrap().body_mut().read_to_string().unwrap();
    assert_eq!(serde_json::from_str::<Value>(&log).unwrap()["text"], "hello 2\n");
}

// Guarantee: SIGTERM drains, so no job fails in a rolling restart. Scaling down loses nothing.
// Also tested by `work_gets_nodes_and_scaling_down_loses_no_object`.
#[test]
fn no_job_fails_while_each_node_is_replaced() {
    let mut team = Team::start(5);
    let folder = team.laptop.path("meeting");
    fs::create_dir(&folder).unwrap();
    let goes_on = || {
        let _ = fs::remove_file(folder.join("busy"));
        wait_until("the job goes on", || folder.join("busy").exists());
    };
    // It is not uploaded, so it could not be retried.
    let own = 0;
    let mut submit = team.machines[own].actinic("job submit --no-wait");
    submit.arg("--").arg(std::env::current_exe().unwrap()).args(DRIVER).env(PROGRAM, &folder);
    output_of(submit).succeeds_with(&["s1"]);
    goes_on();
    for at in (0..5).rev().filter(|at| *at != own) {
        team.end(at);
        team.nodes[at] = team.node(at);
        team.becomes_whole();
        goes_on();
    }
    processes::signal("-TERM", team.nodes[own].0.id());
    wait_until("its node waits for it", || team.run("list nodes").text.contains("DRAINING"));
    goes_on();
    processes::let_go(&folder);
    assert!(team.nodes[own].0.wait().unwrap().success());
    team.nodes[own] = team.node(own);
    team.becomes_whole();
    let job = team.json("job status s1");
    assert_eq!((&job["state"], &job["attempt"]), (&"SUCCEEDED".into(), &1.into()), "{}", team.run("job logs s1").text);
}

#[test]
fn the_first_head_founds_no_cluster_without_the_others() {
    let machine = Machine::new();
    let addresses = addresses(2);
    let mut first = machine.actinic(&format!("start --heads {} --join-wait 1", addresses.join(",")));
    first.env("ACTINIC_TOKEN", "0123456789abcdef0123456789abcdef.sha256-auto");
    output_of(first).fails_with(PATIENCE, &[&addresses[1], "refused"]);
    machine.run(&format!("start --heads {}", addresses[0])).fails_with(PATIENCE, &["actinic token --new"]);
}

#[test]
fn a_generated_token_is_rotated_while_the_cluster_runs() {
    let machines = [(); 3].map(|()| Machine::new());
    let head = machines[0].start("--head --tls --num-cpus 0");
    let old = machines[0].token();
    let new = machines[0].run("token --new").text.trim().to_owned();
    let both = machines[1].start(&format!("--join {} --token {new} --previous-token {old}", head.address));
    let status = |address: &str, token: &str| machines[2].run(&format!("status --address {address} --token {token}"));
    for token in [&old, &new] {
        status(&both.address, token).succeeds_with(&[&head.name, &both.name]);
    }
    assert!(!status(&head.address, &new).succeeded);
    let mut driver = machines[1].program(std::env::current_exe().unwrap());
    driver.args(DRIVER).env(PROGRAM, "counts").env("ACTINIC_ADDRESS", "auto");
    output_of(driver).succeeds_with(&["count 1"]);
}

#[test]
fn a_rotation_does_not_cut_off_a_forgotten_node() {
    let machines = [(); 3].map(|()| Machine::new());
    let [old, new] = [(); 2].map(|()| machines[0].run("token --new").text.trim().to_owned());
    let head = machines[0].start(&format!("--head --gcs-replicas 1 --token {new} --previous-token {old}"));
    let forgotten = machines[1].start(&format!("--join {} --token {old}", head.address));
    let left = [format!("{} still accepts the old", head.address), format!("{} lacks the new", forgotten.address)];
    wait_until("both are listed", || left.iter().all(|line| machines[0].run("status").text.contains(line)));
    let second_round = format!("start --join {} --token {new}", head.address);
    machines[2].run(&second_round).fails_with(PATIENCE, &["ACTINIC_PREVIOUS_TOKEN", &forgotten.address]);
    machines[0].run(&format!("drain {}", forgotten.address)).succeeds_with(&[]);
    wait_until("the node can start", || machines[2].run(&second_round).succeeded);
}

#[test]
fn a_client_is_refused_by_the_successor_of_its_cluster() {
    let machine = Machine::new();
    let address = addresses(1).remove(0);
    let [old, new] = [(); 2].map(|()| machine.run("token --new").text.trim().to_owned());
    machine.start(&format!("--head --listen {address} --token {old}"));
    let client = State::connect_remote(&address, Credentials::default().token(&old)).unwrap();
    for token in [old, new] {
        machine.run("stop").succeeds_with(&[]);
        assert!(matches!(client.status(), Err(StateError::Unreachable(_))));
        machine.start(&format!("--head --listen {address} --token {token}"));
        assert!(matches!(client.status(), Err(StateError::Refused(_))));
    }
}

#[test]
fn the_runbook_of_the_guide_works() {
    follow_the_runbook("");
}

#[test]
fn the_runbook_works_with_four_shards() {
    follow_the_runbook("--gcs-shards 4");
}

/// `options` are added to the command of each head.
fn follow_the_runbook(options: &str) {
    let machine = Machine::new();
    let app = machine.path("app");
    fs::create_dir(&app).unwrap();
    let exe = std::env::current_exe().unwrap();
    for (name, program) in [("count", "counts"), ("train", "looks")] {
        let script = format!("#!/bin/sh\n{PROGRAM}={program} exec {} {}\n", exe.display(), DRIVER.join(" "));
        fs::write(app.join(name), script).unwrap();
        fs::set_permissions(app.join(name), std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    }
    let page = fs::read_to_string(crate::program::project_file("docs/guide/runbook.md")).unwrap();
    let blocks: String = page.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap()).collect();
    assert!(blocks.contains(" --heads "));
    let blocks = blocks.replace(" --heads ", &format!(" {options} --heads "));
    let commands = Path::new(env!("CARGO_BIN_EXE_actinic")).parent().unwrap();
    let mut shell = machine.program("timeout");
    let script = format!("trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT\n{blocks}");
    shell.args(["280", "bash", "-euxc", &script]).current_dir(machine.path(""));
    shell.env("PATH", format!("{}:{}", commands.display(), std::env::var("PATH").unwrap()));
    shell.env("HEADS", addresses(3).join(","));
    output_of(shell).succeeds_with(&["count 1", "a worker was here", "count 2", "the old token is refused", "count 3"]);
}
