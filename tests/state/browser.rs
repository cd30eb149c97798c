//! The dashboard in Chromium, driven over the W3C WebDriver protocol.

use std::{
    io::{BufRead, BufReader},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use actinic::{
    cluster::Cluster,
    dashboard::{Dashboard, Permission},
    metrics::{Counter, Gauge, Histogram},
    prelude::*,
    state::State,
};
use serde_json::{json, Value};

use crate::{
    failures::Scale,
    machine::{output_of, Machine, Running, PROGRAM},
    processes::{here, holds, let_go, signal, wait_until, PATIENCE},
    program::{fails, has_tool, known, sleeps, square, Clerk},
};

const TAB: &str = "\u{e004}";
const ENTER: &str = "\u{e007}";

/// Starts the driver, and ends its process group when the standard input closes. So nothing is left if the test is killed.
///
/// The driver picks a port that is free for IPv6, and exits if it is in use for IPv4. After the last try, the output closes.
const LAUNCH: &str =
    "for try in 1 2 3 4 5; do chromedriver --port=0; done </dev/null & exec >/dev/null; cat; kill -KILL 0";

pub(crate) struct Browser {
    driver: Child,
    session: String,
    _folder: tempfile::TempDir,
}

fn post(url: &str, body: &Value) -> Value {
    let request = ureq::post(url).config().proxy(None).http_status_as_error(false).build();
    let text = request.send(body.to_string()).unwrap().body_mut().read_to_string().unwrap();
    serde_json::from_str::<Value>(&text).unwrap()["value"].take()
}

impl Browser {
    pub(crate) fn open(test: &str, link: &str) -> Option<Self> {
        has_tool(test, "chromedriver").then_some(())?;
        let folder = tempfile::tempdir().unwrap();
        let mut launch = Command::new("sh");
        launch.args(["-c", LAUNCH]).process_group(0).env("TMPDIR", folder.path()).env("HOME", folder.path());
        let mut driver = launch.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(driver.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let port =
            lines.find_map(|line| Some(line.split_once("successfully on port ")?.1.trim_end_matches('.').to_owned()));
        let flags = "headless no-sandbox disable-gpu disable-dev-shm-usage disable-quic no-first-run no-proxy-server \
                     disable-background-networking disable-component-update disable-sync window-size=1400,1000";
        let options = json!({ "args": flags.split(' ').collect::<Vec<_>>() });
        let wanted = json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": options, "goog:loggingPrefs": { "browser": "ALL" } } } });
        let sessions = format!("http://127.0.0.1:{}/session", port.unwrap());
        let created = post(&sessions, &wanted);
        let session = format!("{sessions}/{}", created["sessionId"].as_str().unwrap_or_else(|| panic!("{created}")));
        let browser = Self { driver, session, _folder: folder };
        browser.command("url", &json!({ "url": link }));
        browser.shows("#live", "Live");
        Some(browser)
    }

    fn command(&self, name: &str, body: &Value) -> Value {
        post(&format!("{}/{name}", self.session), body)
    }

    pub(crate) fn evaluate(&self, expression: &str) -> Value {
        self.command("execute/sync", &json!({ "script": format!("return {expression}"), "args": [] }))
    }

    pub(crate) fn press(&self, keys: &str) {
        let strokes: Vec<Value> =
            keys.chars().flat_map(|key| ["keyDown", "keyUp"].map(|of| json!({ "type": of, "value": key }))).collect();
        self.command("actions", &json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": strokes }] }));
    }

    /// Presses Tab until the focused element has this text, and then Enter.
    fn choose(&self, text: &str) {
        let is_focused = || self.evaluate("document.activeElement.textContent") == text;
        assert!(
            (0..200).any(|_| is_focused() || {
                self.press(TAB);
                false
            }),
            "the keyboard does not reach '{text}'"
        );
        self.press(ENTER);
    }

    /// Clicks with the pointer, once the element is there.
    fn click(&self, selector: &str) {
        self.shows(selector, "");
        let found = self.command("element", &json!({ "using": "css selector", "value": selector }));
        let element = found.as_object().unwrap().values().next().unwrap().as_str().unwrap();
        assert_eq!(self.command(&format!("element/{element}/click"), &json!({})), Value::Null);
    }

    pub(crate) fn wait_for(&self, expression: &str) {
        let began = Instant::now();
        while self.evaluate(expression) != true {
            assert!(began.elapsed() < PATIENCE, "not true: {expression}\n{}", self.evaluate("document.body.innerText"));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub(crate) fn shows(&self, selector: &str, text: &str) {
        self.wait_for(&format!(
            "[...document.querySelectorAll({selector:?})].some((one) => one.textContent.includes({text:?}))"
        ));
    }

    fn counts(&self, selector: &str, count: usize) {
        self.wait_for(&format!("document.querySelectorAll({selector:?}).length === {count}"));
    }

    pub(crate) fn tile(&self, name: &str, text: &str) {
        self.wait_for(&format!("document.querySelector('[data-tile=\"{name}\"]')?.textContent === {text:?}"));
    }

    pub(crate) fn has_no_errors(&self) {
        assert_eq!(self.command("se/log", &json!({ "type": "browser" })), json!([]));
        assert_eq!(self.evaluate("document.querySelectorAll('main img, .notice.bad:not(.cause *)').length"), 0);
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.driver.wait();
    }
}

#[test]
fn each_page_shows_a_known_program_by_keyboard_alone() {
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[&[("CPU", 1.0)][..]; 3]).unwrap();
    let dashboard = Dashboard::start(State::connect(cluster.address()).unwrap(), "127.0.0.1:0").unwrap();
    let rt = Runtime::builder().address(&cluster.nodes()[1].card.address).log_to_driver(false).init().unwrap();
    let known = known(&rt);
    let link = dashboard.login_link(Permission::Full);
    let Some(browser) = Browser::open("each_page_shows_a_known_program_by_keyboard_alone", &link) else { return };
    assert_eq!(browser.evaluate("location.hash"), "#/overview", "the code has left the address");
    for (name, text) in [
        ("Nodes", "3"),
        ("Running tasks", "2"),
        ("Finished tasks", "14"),
        ("Failed tasks", "2"),
        ("Living actors", "1"),
    ] {
        browser.tile(name, text);
    }
    browser.counts(".chart", 4);
    browser.counts("nav a[href='#/placement-groups'], nav a[href='#/serve']", 1);
    browser.choose("6 h");
    browser.shows(".chip[aria-current]", "6 h");
    browser.has_no_errors();
    for (key, selector, count, text) in [
        ("n", "[data-kind=nodes] tbody tr", 3, "head"),
        ("n", "[data-kind=nodes] .meter", 15, "CPUs used"),
        ("s", "main .empty", 1, "No program was submitted"),
        ("j", "[data-kind=jobs] tbody tr", 1, "16 / 24"),
        ("g", ".graph rect", 25, "24 of 24 tasks"),
        ("i", ".lanes rect", 18, "square"),
        ("f", ".flame a[href*=stall]", 1, "18 of 18 tasks"),
        ("y", "main .empty", 1, "No entity is in memory"),
        ("k", "[data-kind=metrics]", 1, "parcel_grams"),
        ("a", ".tree li li", 1, "5 / 10"),
        ("m", "main .empty", 2, "no message to show"),
        ("b", "[data-kind=objects] tbody tr", 2, "put at tests/state/program.rs"),
        ("r", "[data-kind=placement-groups] tbody tr", 1, "Created"),
        ("c", "[data-kind=shards] tbody tr", 3, "Leader"),
        // The third line is the warning about the stuck call.
        ("l", "[data-kind=logs] tr", 3, "a line <img src=x"),
        ("e", "[data-kind=events] a[href^='#/nodes']", 3, "job 1 has started"),
        ("t", "[data-kind=tasks] tbody tr", 24, "waits for its argument"),
    ] {
        browser.press(key);
        browser.counts(selector, count);
        browser.shows("main", text);
        browser.has_no_errors();
    }
    browser.press(&format!("/Name=sleeps{ENTER}"));
    browser.counts("[data-kind=tasks] tbody tr", 1);
    browser.choose(&known.sleeping.id().to_string()[..8]);
    browser.shows("main", "Tasks that take its result");
    browser.choose("Cancel task");
    browser.shows("dialog h2", "Cancel task sleeps (");
    browser.press(&format!("{TAB}{ENTER}"));
    browser.shows("[data-field=state]", "Cancelled");
    browser.has_no_errors();

    browser.press("o");
    cluster.nodes()[0].kill().unwrap();
    browser.tile("Nodes", "2");
    browser.shows("[data-kind=events]", "is dead");
    browser.shows(".notice", "lack the tasks and the output of the lost node");
    browser.press("e");
    browser.shows("[data-kind=events]", "the control store has elected");
    browser.press("o");
    browser.counts(".chart", 4);
    browser.command("window/rect", &json!({ "width": 500, "height": 800 }));
    browser.wait_for("innerWidth <= 500 && document.documentElement.scrollWidth <= innerWidth");
}

#[remote]
struct Fragile;

#[remote]
impl Fragile {
    fn new() -> Self {
        Self
    }

    fn work(&mut self, is_fatal: bool) {
        if is_fatal {
            std::process::exit(7);
        }
    }
}

/// Not a test: the driver of the submissions below.
#[test]
fn a_failing_driver() {
    let Ok(program) = std::env::var(PROGRAM) else { return };
    let rt = Runtime::init().unwrap();
    if program == "fails" {
        let fragile = Fragile::options().max_restarts(2).remote();
        let origin = fails.remote();
        let dependents: Vec<_> = (0..3).map(|_| square.remote(&origin)).collect();
        for dependent in &dependents {
            dependent.get().unwrap_err();
        }
        fragile.work(false).get().unwrap();
        fragile.raw().restart();
        wait_until("it has restarted", || rt.state().snapshot().unwrap().actors[0].restarts == 1);
        fragile.work(true).get().unwrap_err();
        wait_until("it has restarted again", || fragile.work(false).get().is_ok());
        panic!("the driver gives up");
    }
}

#[test]
fn two_clicks_lead_to_the_error_and_the_log_of_a_failed_job() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1 --dashboard 127.0.0.1:0");
    let submit = |program: &str| {
        let mut submit = machine.actinic(&format!("job submit --env {PROGRAM}={program} --"));
        submit.arg(std::env::current_exe().unwrap()).args(["--exact", "browser::a_failing_driver", "--nocapture"]);
        output_of(submit)
    };
    submit("fails").fails_with(PATIENCE, &["the driver gives up"]);
    submit("succeeds").succeeds_with(&[]);
    let said = machine.run("dashboard").text;
    let link = said.split_whitespace().find(|word| word.contains("#login=")).unwrap();
    let Some(browser) = Browser::open("two_clicks_lead_to_the_error_and_the_log_of_a_failed_job", link) else { return };
    browser.shows("[data-kind=failures]", "exit code 101");
    browser.shows("[data-kind=jobs] .badge.good", "Succeeded");
    // The title and the content as they are directly after the click, before any answer.
    let note = "window.seen = ['h1', 'main'].map((name) => document.querySelector(name).textContent)";
    browser.evaluate(&format!("addEventListener('hashchange', () => {note}, {{ once: true }})"));
    for first_click in ["[data-kind=failures] a", "[data-kind=jobs] a[href='#/jobs/1']"] {
        browser.click(first_click);
        browser.shows("[data-fact=State]", "Failed");
        browser.shows("[data-fact='Exit code']", "101");
        browser.shows("[data-fact=Attempts]", "1");
        browser.shows("#driver-log", "the driver gives up");
        let first = "document.querySelector('.cause').textContent";
        browser.wait_for(&format!("/^fails .*on purpose.*square: 3 tasks failed because of it$/s.test({first})"));
        browser.has_no_errors();
        browser.press("o");
    }
    assert_eq!(browser.evaluate("window.seen"), json!(["Submissions", "Loading…"]));
    browser.press("g");
    browser.shows("[data-total]", "tasks of job 1");
    browser.press("e");
    browser.shows("[data-kind=events]", "Fragile: restart number 1: ");
    browser.shows("[data-kind=events]", "Fragile: restart number 2: its worker");

    machine.run("job submit --no-wait -- sleep 1000").succeeds_with(&["s3"]);
    browser.press("s");
    browser.click("[data-kind=submissions] a[href='#/submissions/s3']");
    browser.click("button[data-path='submissions/s3/kill']");
    browser.click("dialog .bad");
    browser.shows("[data-fact=State]", "Stopped");

    let other = machine.start(&format!("--join {} --num-cpus 1", head.address));
    browser.press("n");
    browser.click(&format!("[data-kind=nodes] a[href^='#/nodes/{}']", other.name));
    browser.click("button[data-path$=drain]");
    browser.click("dialog .bad");
    browser.wait_for("/Draining|Dead/.test(document.querySelector('[data-field=state]').textContent)");
}

/// Not a test: an embedded program with a dashboard, which runs until it is killed.
#[test]
fn a_program_with_a_dashboard() {
    if std::env::var(PROGRAM).is_err() {
        return;
    }
    let rt = Runtime::builder().dashboard("127.0.0.1:0").init().unwrap();
    let scale = Scale::options().name("kitchen").max_restarts(2).remote();
    for why in ["too <b>heavy", "too\rlight"] {
        scale.tip(why.to_owned()).get().unwrap_err();
        scale.weigh(1).get().unwrap();
    }
    let origin = fails.remote();
    scale.weigh(&origin).get().unwrap_err();
    rt.get((0..120).map(|n| square.remote(n)).collect::<Vec<_>>()).unwrap();
    println!("\n{}", rt.dashboard().unwrap().login_link(Permission::Full));
    loop {
        std::thread::park();
    }
}

// Guarantee: the page shows the cause of each restart, and marks its figures as stale while the program does not answer.
#[test]
fn a_restart_has_its_reason_and_a_paused_program_is_stale() {
    let machine = Machine::new();
    let mut command = machine.program(std::env::current_exe().unwrap());
    command.args(["--exact", "browser::a_program_with_a_dashboard", "--nocapture"]).env(PROGRAM, "embedded");
    let mut program = Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut lines = BufReader::new(program.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let link = lines.find(|line| line.contains("#login=")).unwrap();
    let Some(browser) = Browser::open("a_restart_has_its_reason_and_a_paused_program_is_stale", &link) else { return };
    browser.press("a");
    browser.click("[data-kind=actors] tbody a");
    browser.wait_for(
        r"/number 2: .*too\nlight.*number 1: .*too <b>heavy/s.test(document.querySelector('main').textContent)",
    );
    browser.click("button[data-path$=kill]");
    browser.shows("dialog h2", "Kill actor Scale “kitchen”");
    browser.click("dialog [data-action=close]");

    browser.evaluate("location.hash = '#/jobs/1'");
    browser.shows(".cause li", "weigh: 1 task failed because of it");

    browser.press("t");
    browser.shows("[data-total]", "50 of ");
    browser.click("a[href*='cursor=']");
    browser.shows("[data-total]", "51 to 100 of ");
    let id = browser.evaluate("document.querySelector('[data-kind=tasks] tbody tr:last-child a').textContent");
    browser.evaluate("document.querySelector('[data-total]').scrollIntoView()");
    let place = browser.evaluate("Math.round(scrollY)");
    assert_ne!(place, 0);
    browser.click("[data-kind=tasks] tbody tr:last-child a");
    browser.shows("[data-field=state]", "");
    browser.command("back", &json!({}));
    browser.shows("[data-total]", "51 to 100 of ");
    browser.wait_for(&format!("Math.round(scrollY) === {place}"));
    browser.press(&format!("/{}{ENTER}", id.as_str().unwrap()));
    browser.counts("[data-kind=tasks] tbody tr", 1);

    browser.click("nav a[href='#/overview']");
    browser.shows("[data-kind=jobs]", "Running");
    browser.has_no_errors();
    signal("-STOP", program.0.id());
    browser.shows("#live", "Out of date");
    browser.shows(".notice", "These figures are from");
    browser.counts("main[data-stale]", 1);
    signal("-CONT", program.0.id());
    browser.shows("#live", "Live");
    browser.counts("main[data-stale]", 0);
    drop(program);
    browser.shows(".notice", "The server has ended");
    browser.counts("main[data-stale]", 1);
}

/// Not a test: a driver that is not submitted. It fails when its task is cancelled.
#[test]
fn a_driver_that_needs_a_unicorn() {
    if std::env::var(PROGRAM).is_ok() {
        let _rt = Runtime::init().unwrap();
        square.options().resource("unicorn", 1.0).remote(3).get().unwrap();
    }
}

// Guarantee: the page and the command say why a job is stuck, and why it has failed.
#[test]
fn a_stuck_job_and_a_failed_job_show_their_reasons() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1 --dashboard 127.0.0.1:0");
    let mut command = machine.program(std::env::current_exe().unwrap());
    command.args(["--exact", "browser::a_driver_that_needs_a_unicorn"]).env(PROGRAM, "stuck");
    let _driver = Running(command.env("ACTINIC_ADDRESS", &head.address).stdout(Stdio::null()).spawn().unwrap());
    wait_until("the job is stuck", || machine.run("list jobs -F is_stuck=true --expect some").succeeded);
    machine.run("list jobs").succeeds_with(&["unicorn", "fits on no node"]);
    machine.run("status").succeeds_with(&["job 1 is stuck"]);
    let said = machine.run("dashboard").text;
    let link = said.split_whitespace().find(|word| word.contains("#login=")).unwrap();
    let Some(browser) = Browser::open("a_stuck_job_and_a_failed_job_show_their_reasons", link) else { return };
    browser.tile("Stuck jobs", "1");
    browser.shows(".notice", "Job 1 is stuck: ");
    browser.shows("[data-kind=jobs] .badge.bad", "Stuck");
    browser.press("t");
    browser.click("[data-kind=tasks] tbody a");
    browser.click("button[data-path$=kill]");
    browser.click("dialog .bad");
    browser.press("o");
    browser.shows("[data-kind=failures]", "has exited with code 101");
    browser.click("[data-kind=failures] a");
    browser.shows("[data-fact=Reason]", "has exited with code 101");
    browser.shows("[data-kind=tasks]", "was cancelled");
    browser.has_no_errors();
}

#[test]
fn the_page_of_a_lost_node_shows_its_retried_work() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 0.0)], &[("CPU", 1.0), ("GPU", 1.0)]]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let rt = Runtime::builder().address(cluster.address()).dashboard("127.0.0.1:0").init().unwrap();
    let link = rt.dashboard().unwrap().login_link(Permission::Read);
    let Some(browser) = Browser::open("the_page_of_a_lost_node_shows_its_retried_work", &link) else { return };
    browser.command("window/rect", &json!({ "width": 1_280, "height": 800 }));
    browser.press("n");
    browser.shows("[data-kind=nodes] th", "GPUs held");
    browser
        .wait_for("(({ scrollWidth, clientWidth }) => scrollWidth <= clientWidth)(document.querySelector('.scroll'))");
    let _task = holds.remote(folder.path().to_owned());
    wait_until("it runs", || here(folder.path()).len() == 1);
    let node = cluster.nodes()[1].card.node.clone();
    cluster.nodes()[1].kill().unwrap();
    let_go(folder.path());
    browser.evaluate(&format!("location.hash = '#/nodes/{node}'"));
    browser.shows("[data-field=state] .bad", "Dead");
    browser.shows("[data-kind=tasks] .badge.wait", "Retried");
    browser.shows("main", "were lost with it");
    rt.shutdown();
}

/// The tests of the libraries check that these have such metrics.
fn publish_like_the_libraries() {
    let labelled = |name, labels: &[(&str, &str)]| {
        labels.iter().fold(Gauge::new(name, ""), |gauge, (label, value)| gauge.with(label, value))
    };
    let model = ("deployment", "model");
    let pipeline = ("pipeline", "1");
    let search = ("search", "1");
    for (name, labels, value) in [
        ("serve_replicas", &[model][..], 2.0),
        ("serve_target_replicas", &[model], 3.0),
        ("data_pipeline_running", &[pipeline], 1.0),
        ("data_step_rows", &[pipeline, ("position", "1"), ("step", "read")], 4_500.0),
        ("data_step_blocks", &[pipeline, ("position", "1"), ("step", "read")], 9.0),
        ("tune_trials", &[search, ("state", "finished")], 7.0),
        ("tune_trials", &[search, ("state", "waiting")], 5.0),
        ("tune_best_score", &[search], 0.125),
    ] {
        labelled(name, labels).set(value);
    }
    Counter::new("serve_errors_total", "").with(model.0, model.1).add(1_234.0);
    Histogram::new("serve_latency_seconds", "", &[0.01, 0.1]).with(model.0, model.1).observe(0.05);
}

#[test]
fn pages_are_quick_with_many_tasks_and_actors() {
    let rt = Runtime::builder().task_events(100_000).dashboard("127.0.0.1:0").init().unwrap();
    let link = rt.dashboard().unwrap().login_link(Permission::Read);
    let Some(browser) = Browser::open("pages_are_quick_with_many_tasks_and_actors", &link) else { return };
    let clerks: Vec<_> = (0..10_000).map(|_| Clerk::remote()).collect();
    rt.get((0..50_000).map(|n| square.remote(n)).collect::<Vec<_>>()).unwrap();
    let blocker = sleeps.remote();
    let _waiting: Vec<_> = (0..39_999).map(|_| square.remote(&blocker)).collect();
    browser.tile("Living actors", "10,000");
    for (key, text) in
        [("t", "50 of 100,000"), ("a", "50 of 10,000"), ("g", "2,000 of 100,000"), ("i", "1,000 of 60,001")]
    {
        let began = Instant::now();
        browser.press(key);
        browser.shows("[data-total]", text);
        println!("page {key}: {:?}", began.elapsed());
        assert!(began.elapsed() < Duration::from_secs(30), "also on a busy machine, and without optimisation");
    }
    browser.evaluate(&format!("location.hash = '#/actors/{}'", clerks[0].raw().id().unwrap()));
    browser.shows("[data-field=state]", "Alive");
    browser.counts("main button", 0);
    publish_like_the_libraries();
    for (key, selector, text) in [
        ("v", "[data-kind=deployments] tbody", "model2 / 3"),
        ("v", "[data-kind=deployments] tbody", "1,234≤ 100 ms"),
        ("w", "[data-kind=steps] tbody", "read4,5009"),
        ("u", "[data-kind=searches] tbody", "7 / 12507000.125"),
    ] {
        browser.press(key);
        browser.shows(selector, text);
    }
    browser.press("n");
    browser.counts("[data-kind=nodes] .meter", 5);
    browser.has_no_errors();
    rt.shutdown();
}

#[cfg(feature = "sqlite")]
#[test]
fn a_click_on_a_run_shows_its_steps() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("folder:{}", folder.path().display());
    let start = || Runtime::builder().storage(&url).init().unwrap();
    drop(start());
    let state = json!({ "phase": "Running", "steps": { "run <b>charge 1": { "failures": 2, "error": "busy" } } });
    let run = |id| json!({ "kind": "entity", "class": "actinic.Run", "key": ["order", id], "version": 2, "state": state, "events": [] });
    actinic::entity::Store::import(&url, "default", json!([run("<i>1"), run("<i>2")]).to_string().as_bytes()).unwrap();
    let rt = start();
    let dashboard = Dashboard::start(rt.state(), "127.0.0.1:0").unwrap();
    let Some(browser) = Browser::open("a_click_on_a_run_shows_its_steps", &dashboard.login_link(Permission::Read))
    else {
        return;
    };
    browser.press("x");
    browser.counts("[data-kind=runs] tbody tr", 2);
    browser.click("[data-kind=runs] tbody a");
    browser.shows("[data-kind=steps]", "<b>charge");
    browser.has_no_errors();
}
