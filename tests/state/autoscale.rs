//! `actinic autoscale` with real nodes, with commands as the provider, and with a mock of the API server of Kubernetes.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::Instant,
};

use actinic::{prelude::*, state::NodeRow};
use serde_json::{json, Value};

use crate::{
    machine::{output_of, Machine, Running, PROGRAM},
    processes::{has_ended, signal, wait_until, PATIENCE},
    program::rows,
};

#[remote]
fn leaves_an_object() -> Bytes {
    vec![7; 1 << 20].into()
}

#[remote]
fn kind_of_its_node() -> String {
    std::env::var("ACTINIC_KIND").unwrap()
}

#[remote]
struct GpuUser;

#[remote]
impl GpuUser {
    fn new() -> Self {
        Self
    }

    fn place(&self) -> (String, Vec<u32>) {
        (std::env::var("ACTINIC_KIND").unwrap(), actinic::gpu_ids())
    }
}

/// Not a test: the code of the drivers below.
#[test]
fn a_driver() {
    let Ok(program) = std::env::var(PROGRAM) else { return };
    let rt = Runtime::builder().log_to_driver(false).init().unwrap();
    let began = Instant::now();
    let kind = kind_of_its_node.remote().get().unwrap();
    println!("a task has run on the kind {kind} after {:?}", began.elapsed());
    if program == "one task" {
        return;
    }
    // It cannot be computed again.
    let object = leaves_an_object.options().max_retries(0).remote();
    let actor = GpuUser::options().num_gpus(0.5).remote();
    assert_eq!(rt.get(actor.place()).unwrap(), ("gpu".to_owned(), vec![0]));
    let bundles = vec![ResourceSet::new().with("CPU", 1.0); 2];
    let group = rt.placement_group(bundles, PlacementStrategy::StrictSpread).unwrap();
    group.ready().get().unwrap();
    wait_until("the object is there", || object.is_ready());
    rt.remove_placement_group(&group);
    drop(actor);
    wait_until("only the head is left", || rows::<NodeRow>(&rt.state(), "state!=dead").len() == 1);
    assert!(object.get().unwrap().iter().eq(&vec![7; 1 << 20]));
}

fn drive(machine: &Machine, address: &str, program: &str, kind: &str) {
    let mut driver = machine.program(std::env::current_exe().unwrap());
    driver
        .args(["--exact", "autoscale::a_driver", "--nocapture"])
        .env(PROGRAM, program)
        .env("ACTINIC_ADDRESS", address);
    let said = output_of(driver);
    println!("{}\n{}", said.text, log(machine));
    said.succeeds_with(&[&format!("on the kind {kind} ")]);
}

/// Starts an autoscaler in the folder of the machine.
fn autoscale(machine: &Machine, config: &str) -> Running {
    fs::write(machine.path("autoscale.yaml"), config).unwrap();
    let mut command = machine.actinic("autoscale autoscale.yaml");
    command.current_dir(machine.path("")).env("ACTINIC", env!("CARGO_BIN_EXE_actinic"));
    command.env_remove("KUBERNETES_SERVICE_HOST");
    Running(command.stderr(fs::File::create(machine.path("autoscale.log")).unwrap()).spawn().unwrap())
}

fn text(machine: &Machine, name: &str) -> String {
    fs::read_to_string(machine.path(name)).unwrap_or_default()
}

fn log(machine: &Machine) -> String {
    text(machine, "autoscale.log")
}

fn wait_for_log(machine: &Machine, words: &str, count: usize) {
    wait_until(words, || log(machine).matches(words).count() >= count);
}

#[test]
fn work_gets_nodes_and_scaling_down_loses_no_object() {
    let machine = Machine::new();
    let head = machine.start(&format!("--head --num-cpus 0 --gcs-folder {}", machine.path("gcs").display()));
    let config = "
provider: local
idle_seconds: 3
kinds:
  cpu: { max: 2, resources: { CPU: 1 } }
  gpu: { max: 2, resources: { CPU: 0.5, GPU: 1 } }";
    let autoscaler = autoscale(&machine, config);
    drive(&machine, &head.address, "all work", "cpu");
    wait_for_log(&machine, "is stopped", log(&machine).matches("starting actinic-").count());
    wait_until("no other process is left", || machine.processes() == [head.pid, autoscaler.0.id()].into());
    machine.run("status --check").succeeds_with(&[]);
}

#[test]
fn starts_that_fail_or_hang_give_way_to_another_kind() {
    let machine = Machine::new();
    let config = r#"
provider:
  command:
    start: |
      case $ACTINIC_KIND in
        broken) exit 7;;
        hangs) echo $$ > hangs.pid; exec sleep 1000;;
        *) test -n "$ACTINIC_TOKEN" && exec "$ACTINIC" "$@";;
      esac
    stop: echo "$ACTINIC_KIND" >> stopped
start_seconds: 8
kinds:
  broken: { max: 1, resources: { CPU: 1 } }
  hangs: { min: 1, max: 1, resources: { CPU: 0.5 } }
  works: { max: 1, resources: { CPU: 2 }, labels: { zone: a b }, args: [--lease, 20] }"#;
    let mut first = autoscale(&machine, config);
    wait_for_log(&machine, "waiting for the cluster", 1);
    let head = machine.start("--head --num-cpus 0 --gcs-replicas 1");
    drive(&machine, &head.address, "one task", "works");
    wait_for_log(&machine, "its start command has ended with exit status: 7; the kind broken pauses", 1);
    wait_until("both are stopped", || ["broken", "hangs"].iter().all(|kind| text(&machine, "stopped").contains(kind)));
    assert!(has_ended(text(&machine, "hangs.pid").trim().parse().unwrap()));

    signal("-TERM", first.0.id());
    assert!(first.0.wait().unwrap().success());
    machine.run("list nodes -F state=alive --format json").succeeds_with(&["a b"]);
    let config = "{ provider: { command: { start: 'false', stop: 'echo $ACTINIC_KIND > adopted' } }, idle_seconds: 0, \
                  kinds: { works: { max: 1 } } }";
    let _second = autoscale(&machine, config);
    wait_until("the adopted node is stopped", || text(&machine, "adopted") == "works\n");
}

#[test]
fn a_new_autoscaler_stops_an_instance_that_was_lost_before() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 0 --gcs-replicas 1");
    let [lost, drained] = ["lost", "drained"].map(|name| {
        machine.start(&format!("--join {} --label actinic/kind=cpu --label actinic/instance={name}", head.address))
    });
    machine.run(&format!("drain {}", drained.address)).succeeds_with(&[]);
    signal("-KILL", lost.pid);
    wait_until("it is dead", || machine.run("list nodes -F state=dead").text.contains(&lost.name));
    let config = "{ provider: { command: { start: 'false', stop: 'echo $ACTINIC_INSTANCE >> stopped' } }, kinds: { cpu: { max: 1 } } }";
    let _autoscaler = autoscale(&machine, config);
    wait_for_log(&machine, "lost is stopped", 1);
    assert_eq!(text(&machine, "stopped"), "lost\n");
}

#[test]
fn a_wrong_configuration_is_refused_with_its_place() {
    let machine = Machine::new();
    for (provider, kind, expected) in [
        ("local", "a: { max: 1, cpus: 2 }", "unknown field `cpus`"),
        ("local", "a: { max: 8 }, a: { max: 1 }", "duplicate"),
        ("local", "a: { max: 1, resources: { gpu: 1 } }", "write it as 'GPU'"),
        ("local", "a: &small { min: 3, max: 8 }, b: { <<: *small, max: 2 }", "kinds.b: min (3) is above max (2)"),
        ("local", "a: { min: 2, max: 1 }", "kinds.a: min (2) is above max (1)"),
        ("local", "A_b: { max: 1 }", "'A_b' is no valid name"),
        ("local", "a: { max: 1, resources: { GPU: -1 } }", "GPU cannot be -1"),
        ("local", "a: { max: 1, labels: { actinic/kind: b } }", "the autoscaler sets actinic/kind"),
        ("local", "a: { max: 1, args: [--fast] }", "args: unexpected argument '--fast'"),
        ("local", "", "at least one kind"),
        ("cloud", "a: { max: 1 }", "unknown variant `cloud`"),
        ("{ command: { start: 'true' } }", "a: { max: 1 }", "missing field `stop`"),
        ("{ kubernetes: { server: nowhere } }", "a: { max: 1 }", "name of a PodTemplate"),
        ("{ kubernetes: { server: nowhere } }", "a: { max: 1, template: t }", "does not begin with https://"),
    ] {
        let mut autoscaler = autoscale(&machine, &format!("provider: {provider}\nkinds: {{ {kind} }}"));
        wait_until("it has ended", || autoscaler.0.try_wait().unwrap().is_some());
        assert!(log(&machine).contains(expected), "{}", log(&machine));
        assert_eq!(autoscaler.0.wait().unwrap().code(), Some(1));
    }
}

/// Answers one request. Returns its method and path, its authorization, and its body.
fn serve_kubernetes(stream: &TcpStream) -> Option<(String, String, Value)> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let headers: BTreeMap<_, _> =
        head.iter().filter_map(|line| line.split_once(": ")).map(|(key, value)| (key.to_lowercase(), value)).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let request = head.first()?.trim_end_matches(" HTTP/1.1").replace("/api/v1/namespaces/team/", "");
    let pod = |name: &str, template: &str, phase: &str| {
        let labels = json!({ "actinic/kind": "gpu", "actinic/instance": name });
        let metadata = json!({ "name": name, "labels": labels, "ownerReferences": [{ "name": template }] });
        json!({ "metadata": metadata, "status": { "phase": phase } })
    };
    let answer = match request.as_str() {
        "GET podtemplates/mine" => json!({
            "metadata": { "name": "mine", "uid": "1" },
            "template": { "metadata": { "labels": { "app": "x" } }, "spec": { "containers": [{ "args": ["start"] }] } },
        }),
        "GET pods?labelSelector=actinic%2Finstance" => {
            let pods = [("ended", "mine", "Failed"), ("late", "mine", "Pending"), ("foreign", "other", "Failed")];
            json!({ "items": pods.map(|(name, template, phase)| pod(name, template, phase)) })
        }
        _ => json!({}),
    }
    .to_string();
    write!(&mut &*stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{answer}", answer.len())
        .ok()?;
    Some((request, headers["authorization"].to_owned(), serde_json::from_slice(&body).unwrap_or_default()))
}

#[test]
fn pods_come_from_the_template_and_none_is_orphaned() {
    let machine = Machine::new();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = listener.local_addr().unwrap();
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        listener
            .incoming()
            .filter_map(|stream| serve_kubernetes(&stream.ok()?))
            .try_for_each(|request| sender.send(request))
    });
    fs::write(machine.path("token"), "first\n").unwrap();
    let config = format!(
        "provider: {{ kubernetes: {{ server: 'http://{server}', namespace: team, token_file: token }} }}
start_seconds: 1
kinds:
  gpu: {{ min: 2, max: 2, resources: {{ GPU: 1 }}, labels: {{ zone: $(A) }}, args: [--lease, $(B)], template: mine }}"
    );
    let _autoscaler = autoscale(&machine, &config);
    assert_eq!(requests.recv_timeout(PATIENCE).unwrap().1, "Bearer first");
    fs::write(machine.path("next"), "second").unwrap();
    fs::rename(machine.path("next"), machine.path("token")).unwrap();
    machine.start("--head --num-cpus 0 --gcs-replicas 1");
    let mut seen = BTreeMap::new();
    while !["POST pods", "DELETE pods/ended", "DELETE pods/late"].iter().all(|request| seen.contains_key(*request)) {
        let (request, authorization, body) = requests.recv_timeout(PATIENCE).unwrap();
        seen.insert(request, (authorization, body));
    }
    assert!(!seen.contains_key("DELETE pods/foreign"));
    let (authorization, pod) = &seen["POST pods"];
    let name = pod["metadata"]["name"].as_str().unwrap();
    let instance = format!("--label=actinic/instance={name}");
    let args =
        ["start", "--resource=GPU=1", "--label=zone=$$(A)", "--label=actinic/kind=gpu", &instance, "--lease", "$(B)"];
    assert_eq!(authorization, "Bearer second");
    assert_eq!(pod["spec"], json!({ "restartPolicy": "Never", "containers": [{ "args": args }] }));
    assert_eq!(pod["metadata"]["labels"], json!({ "app": "x", "actinic/kind": "gpu", "actinic/instance": name }));
}
