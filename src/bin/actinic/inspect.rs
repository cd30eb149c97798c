//! The commands that read the state API.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, Write as _},
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use actinic::{
    cluster::run_folder,
    dashboard::{Dashboard, DashboardAccess, Permission},
    state::{
        ActorRow, GpuRow, GpuWorkerRow, Listed, LogRow, ObjectRow, Row, RowKind, State, StateQuery, StateSnapshot,
        TaskRow, WorkerRow, KINDS, LIMIT_MAX,
    },
};
use actinic_actors::sorted::{OrderBy, SortedMap};
use clap::{builder::PossibleValue, Args, ValueEnum};
use serde_json::{json, Value};

use crate::{
    output::{self, Format},
    status::plain,
    Exit, Fallible, Outcome, Which, CHECK_FAILED,
};

/// Selects a running cluster or a history.
#[derive(Args)]
pub(crate) struct Subject {
    #[command(flatten)]
    which: Which,
    /// Reads the files of a cluster, which outlive it: those of --cluster or the newest, in this folder or the run directory
    #[arg(long, value_name = "FOLDER", num_args = 0..=1, require_equals = true)]
    history: Option<Option<PathBuf>>,
}

impl Subject {
    pub(crate) fn state(&self) -> Fallible<State> {
        let Some(given_folder) = &self.history else { return self.running_state() };
        let mut folder = match given_folder {
            Some(folder) => folder.clone(),
            None => run_folder()?,
        };
        if let Some(id) = &self.which.cluster {
            let prefix = format!("history-{id:.8}");
            let entries = std::fs::read_dir(&folder)?;
            let found = entries.flatten().find(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
            let history = found.ok_or_else(|| format!("{} has no history of cluster {id}", folder.display()))?;
            folder = history.path();
        }
        let state = State::open(folder)?;
        eprintln!("actinic: reading {state}");
        Ok(state)
    }

    fn running_state(&self) -> Fallible<State> {
        let remote_address = self.which.remote_address()?;
        if remote_address.is_none() {
            let clusters = self.which.clusters()?;
            if clusters.is_empty() {
                return Err(format!("{}. `--history` reads the files of an ended cluster", self.which.none()).into());
            }
        }
        self.which.state()
    }
}

#[derive(Args)]
pub(crate) struct Filters {
    /// COLUMN=A|B, or with one of != < <= > >= ~ (contains). Can be given several times; all must hold
    #[arg(long, short = 'F')]
    filter: Vec<String>,
}

impl Filters {
    fn query(&self) -> StateQuery {
        self.filter.iter().fold(StateQuery::new(), StateQuery::filter)
    }
}

#[derive(Args)]
pub(crate) struct View {
    #[command(flatten)]
    subject: Subject,
    /// The form of the output
    #[arg(long, short = 'o', default_value = "table")]
    format: Format,
}

/// A kind of row as an argument, in the plural or the singular.
#[derive(Clone)]
pub(crate) struct KindName(&'static RowKind);

impl ValueEnum for KindName {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: std::sync::LazyLock<Vec<KindName>> =
            std::sync::LazyLock::new(|| KINDS.iter().map(KindName).collect());
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let Self(kind) = self;
        Some(PossibleValue::new(kind.name).alias(kind.singular()).help(kind.doc))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Expectation {
    Some,
    None,
}

#[derive(Args)]
pub(crate) struct List {
    kind: KindName,
    #[command(flatten)]
    filters: Filters,
    /// Orders by a column; with a leading '-', in descending order
    #[arg(long, value_name = "COLUMN", allow_hyphen_values = true)]
    sort: Option<String>,
    /// The number of rows, at most 10,000
    #[arg(long, default_value = "100", value_name = "ROWS")]
    limit: usize,
    /// Continues after an earlier page
    #[arg(long)]
    cursor: Option<String>,
    /// The columns of the table, separated by commas
    #[arg(long, value_delimiter = ',')]
    columns: Vec<String>,
    /// Exits with 3 unless some rows match, or none does and all processes have answered
    #[arg(long)]
    expect: Option<Expectation>,
    #[command(flatten)]
    view: View,
}

/// Warns if a node was lost. Each node keeps the events and counts of its own tasks, so a lost node's tasks are missing.
fn remark_on_lost_nodes(state: &State) {
    if state.mode() == "cluster" && state.lost_nodes().is_ok_and(|lost| !lost.is_empty()) {
        eprintln!("actinic: the ended tasks of lost nodes are missing; `--history` on their machines has them");
    }
}

pub(crate) fn list(list: List) -> Outcome {
    let KindName(kind) = list.kind;
    let state = list.view.subject.state()?;
    let mut query = list.filters.query().limit(list.limit);
    if let Some(column) = list.sort {
        query = query.sort(column);
    }
    if let Some(cursor) = list.cursor {
        query = query.after(cursor);
    }
    let names: Vec<&str> = kind.columns.iter().map(|column| column.name).collect();
    if let Some(unknown) = list.columns.iter().find(|column| !names.contains(&column.as_str())) {
        return Err(format!("there is no column '{unknown}'; the columns are: {}", names.join(", ")).into());
    }
    let page = kind.list(&state, &query)?;
    list.view.format.print(&page, || {
        let columns = if list.columns.is_empty() { kind.brief.to_owned() } else { list.columns.join(" ") };
        say!("{}", output::table(&columns, &page.rows));
        if let Some(next) = &page.next {
            eprintln!("actinic: {} of {} rows; raise --limit, or add --cursor {next}", page.rows.len(), page.total);
        }
        output::remarks(&page);
        if matches!(kind.name, "tasks" | "functions") {
            remark_on_lost_nodes(&state);
        }
    });
    let is_as_expected = match list.expect {
        Some(Expectation::Some) => page.total > 0,
        Some(Expectation::None) => page.total == 0 && page.warnings.is_empty(),
        None => true,
    };
    if !is_as_expected {
        return Err(Exit(CHECK_FAILED).into());
    }
    Ok(())
}

pub(crate) fn get(kind: &KindName, id: &str, view: &View) -> Outcome {
    let KindName(kind) = *kind;
    if kind.columns[0].name != "id" {
        return Err(format!("{0} have no id; use `actinic list {0}`", kind.name).into());
    }
    let mut query = StateQuery::new().filter(format!("id={id}"));
    if kind.name == "tasks" {
        query = query.sort("-attempt");
    }
    let state = view.subject.state()?;
    let page = kind.list(&state, &query)?;
    match page.rows.first() {
        Some(row) if page.rows.iter().all(|other| other["id"] == row["id"]) => {
            view.format.print(row, || output::record(kind, row));
            Ok(())
        }
        Some(_) => Err(format!("several ids begin with '{id}'; give more digits").into()),
        None => {
            output::remarks(&page);
            Err(format!("none of the {0} has the id '{id}'; `actinic list {0}` shows them", kind.name).into())
        }
    }
}

fn all_rows<R: Listed>(state: &State, query: StateQuery) -> Fallible<Vec<R>> {
    let mut query = query.limit(LIMIT_MAX);
    let mut rows = Vec::new();
    loop {
        let page = state.list::<R>(&query)?;
        for warning in &page.warnings {
            eprintln!("actinic: incomplete: {}", plain(warning));
        }
        rows.extend(page.rows);
        let Some(next) = page.next else { return Ok(rows) };
        query = query.after(next);
    }
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Summarised {
    /// Counts by job and function
    Tasks,
    /// Counts by class and state
    Actors,
    /// Sizes by origin
    Objects,
}

fn actors_by_class(actors: &[ActorRow]) -> Vec<Value> {
    #[derive(Default)]
    struct Sums {
        actors: u64,
        waiting: u64,
        restarts: u64,
    }

    let mut groups = SortedMap::<_, Sums>::new();
    for actor in actors {
        let sums = groups.entry((&actor.class, actor.state)).or_default();
        sums.actors += 1;
        sums.waiting += actor.waiting;
        sums.restarts += u64::from(actor.restarts);
    }
    let mut rows = Vec::with_capacity(groups.len());
    for ((class, state), sums) in groups {
        rows.push(json!({
            "class": class,
            "state": state.to_string(),
            "actors": sums.actors,
            "waiting": sums.waiting,
            "restarts": sums.restarts,
        }));
    }
    rows
}

const ACTOR_SUMMARY: &str = "class state actors waiting restarts";

/// Groups the objects by the value of `column`. An object with several rows in a group counts once. The group with the largest total
/// size comes first.
fn objects_by(column: &str, objects: &[ObjectRow]) -> Vec<Value> {
    let mut groups = SortedMap::<String, SortedMap<_, u64>>::new();
    for object in objects {
        let key = object.to_json()[column].as_str().unwrap_or("-").to_owned();
        let sizes = groups.entry(key).or_default();
        sizes.insert(object.id, object.size_bytes);
    }
    let mut rows = Vec::with_capacity(groups.len());
    for (key, sizes) in groups {
        let size_bytes: u64 = sizes.values().sum();
        rows.push(json!({ column: key, "objects": sizes.len(), "size_bytes": size_bytes }));
    }
    rows.order_by_key(|row| std::cmp::Reverse(row["size_bytes"].as_u64()));
    rows
}

pub(crate) fn summary(kind: Summarised, filters: &Filters, view: &View) -> Outcome {
    let state = view.subject.state()?;
    let query = filters.query();
    let (columns, rows) = match kind {
        Summarised::Tasks => {
            let rows = all_rows::<actinic::state::FunctionRow>(&state, query)?;
            (actinic::state::FunctionRow::BRIEF, rows.iter().map(Row::to_json).collect())
        }
        Summarised::Actors => {
            let actors = all_rows(&state, query)?;
            (ACTOR_SUMMARY, actors_by_class(&actors))
        }
        Summarised::Objects => {
            let objects = all_rows(&state, query.filter("reference=owner"))?;
            ("made_by objects size_bytes", objects_by("made_by", &objects))
        }
    };
    view.format.print(&rows, || {
        say!("{}", output::table(columns, &rows));
        if matches!(kind, Summarised::Tasks) {
            remark_on_lost_nodes(&state);
        }
    });
    Ok(())
}

pub(crate) fn memory(filters: &Filters, view: &View) -> Outcome {
    const REFERENCES_SHOWN: usize = 30;
    let state = view.subject.state()?;
    let objects = all_rows::<ObjectRow>(&state, filters.query())?;
    let nodes = all_rows::<actinic::state::NodeRow>(&state, StateQuery::new().filter("state!=dead"))?;
    let nodes: Vec<Value> = nodes.iter().map(Row::to_json).collect();
    let processes = objects_by("worker", &objects);
    let references = objects.iter().map(Row::to_json).collect::<Vec<_>>();
    view.format.print(&json!({ "nodes": nodes, "processes": processes, "references": references }), || {
        say!("{}\n", output::table("id hostname store_used_bytes store_bytes spilled_bytes", &nodes));
        if objects.is_empty() {
            say!("no process has a reference to an object over 100 KiB");
            return;
        }
        say!("{}\n", output::table("worker objects size_bytes", &processes));
        // The default order of objects is by size, the largest first.
        let largest = &references[..references.len().min(REFERENCES_SHOWN)];
        say!("{}", output::table(ObjectRow::BRIEF, largest));
        if references.len() > REFERENCES_SHOWN {
            say!("and {} smaller ones; `actinic list objects` has all", references.len() - REFERENCES_SHOWN);
        }
    });
    Ok(())
}

#[derive(Args)]
pub(crate) struct Logs {
    /// Only lines of the job with this number. For a submission such as s1, use `actinic job logs`
    #[arg(long)]
    job: Option<u32>,
    /// Only lines under the name of the actor with this id or name, in all its lives
    #[arg(long)]
    actor: Option<String>,
    /// Only lines of this worker, such as 3fa9c2d1/4
    #[arg(long)]
    worker: Option<String>,
    /// Only lines of the workers of this node
    #[arg(long)]
    node: Option<String>,
    /// The number of lines to begin with, at most 10,000
    #[arg(long, short = 'n', default_value = "1000", value_name = "LINES")]
    tail: usize,
    /// Prints new lines until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    filters: Filters,
    #[command(flatten)]
    view: View,
}

/// The filters that select the log lines of an actor. A line has the class and the name of its actor, but not the actor's id.
fn filters_of_actor(state: &State, id: &str) -> Fallible<Vec<String>> {
    if id.contains('|') || id == "null" {
        return Err(format!("a filter cannot match the name '{id}'; choose the lines by --worker").into());
    }
    let actors_by = |column| {
        let query = StateQuery::new().filter(format!("{column}={id}")).sort("-since_at_us");
        state.list::<ActorRow>(&query)
    };
    let by_name = actors_by("name")?;
    let by_id = actors_by("id")?;
    let found = by_name.rows.into_iter().chain(by_id.rows).next();
    let actor = found.ok_or_else(|| format!("no actor has the name or id '{id}'"))?;
    let class = actor.class.rsplit("::").next().unwrap_or_default();
    let mut filters = match &actor.name {
        Some(name) => vec![format!("name={class}:{name}")],
        None => vec![format!("name={class}")],
    };
    if let Some(job) = actor.job {
        filters.push(format!("job={}", job.0));
    }
    let constructors =
        state.list::<TaskRow>(&StateQuery::new().filter(format!("actor={}", actor.id)).filter("kind=constructor"))?;
    let mut workers: Vec<String> = constructors.rows.iter().map(|task| task.worker.to_string()).collect();
    if let Some(worker) = actor.worker {
        workers.push(worker.to_string());
    }
    if actor.name.is_none() && !workers.is_empty() {
        filters.push(format!("worker={}", workers.join("|")));
    }
    Ok(filters)
}

pub(crate) fn logs(logs: &Logs) -> Outcome {
    let state = logs.view.subject.state()?;
    let mut query = logs.filters.query();
    if let Some(job) = logs.job {
        query = query.filter(format!("job={job}"));
    }
    if let Some(worker) = &logs.worker {
        query = query.filter(format!("worker={worker}"));
    }
    if let Some(node) = &logs.node {
        query = query.filter(format!("node={node}"));
    }
    if let Some(actor) = &logs.actor {
        for filter in filters_of_actor(&state, actor)? {
            query = query.filter(filter);
        }
    }
    let mut page = state.logs_after(&query.clone().limit(logs.tail), &BTreeMap::new())?;
    for warning in &page.warnings {
        eprintln!("actinic: incomplete: {}", plain(warning));
    }
    // The first page is the tail, with the newest line first.
    // Lines older than the tail are never printed, even if their node has no line in the tail.
    let oldest_us = page.rows.last().map_or(0, |line| line.written_at_us);
    let query = query.filter(format!("written_at_us>={oldest_us}")).sort("written_at_us").limit(LIMIT_MAX);
    page.rows.reverse();
    let mut last_line_by_node = BTreeMap::new();
    for line in &page.rows {
        last_line_by_node.insert(line.node, line.line);
    }
    // A query treats a limit of 0 as 1, so the page can have a line even with `--tail 0`.
    if logs.tail == 0 {
        page.rows.clear();
    }
    loop {
        for line in &page.rows {
            let text = formatted_line(line, logs.view.format)?;
            let is_output_open = crate::on_written(writeln!(std::io::stdout(), "{text}"));
            if !is_output_open {
                return Ok(());
            }
        }
        if !logs.follow {
            return Ok(());
        }
        if page.next.is_none() {
            std::thread::sleep(Duration::from_millis(200));
        }
        let dropped_before = page.dropped;
        page = state.logs_after(&query, &last_line_by_node)?;
        let mut has_gap = false;
        for line in &page.rows {
            let previous = last_line_by_node.insert(line.node, line.line).unwrap_or(0);
            if line.line != previous + 1 {
                has_gap = true;
            }
        }
        if has_gap && page.dropped > dropped_before {
            eprintln!("actinic: lines may be missing, since workers write faster than their nodes can keep them");
        }
        for warning in &page.warnings {
            eprintln!("actinic: incomplete: {}", plain(warning));
        }
    }
}

fn formatted_line(line: &LogRow, format: Format) -> Fallible<String> {
    match format {
        Format::Table => {
            let name = line.name.as_ref().map(|name| format!("{name} ")).unwrap_or_default();
            let text = line.text.replace('\t', "    ");
            Ok(plain(format!("({name}worker={}) {text}", line.worker)))
        }
        Format::Json => Ok(line.to_json().to_string()),
        Format::Yaml => {
            let yaml = serde_saphyr::to_string(&line.to_json())?;
            Ok(format!("---\n{}", yaml.trim_end()))
        }
    }
}

pub(crate) fn stack(id: &str, is_native: bool, which: &Which) -> Outcome {
    let state = which.state()?;
    let workers = state.list::<WorkerRow>(&StateQuery::new().filter(format!("id={id}")))?;
    let worker =
        workers.rows.first().ok_or_else(|| format!("there is no process '{id}'; `actinic list workers` shows them"))?;
    say!("process {} (pid {}, {} threads) is {}", worker.id, worker.pid, worker.threads, worker.state);
    let query = StateQuery::new().filter(format!("worker={}", worker.id)).filter("state=running").sort("started_at_us");
    let running = state.list::<TaskRow>(&query)?;
    let mut tasks_by_thread = SortedMap::<_, Vec<TaskRow>>::new();
    for task in running.rows {
        tasks_by_thread.entry(task.thread).or_default().push(task);
    }
    for (thread, tasks) in tasks_by_thread {
        match thread {
            Some(thread) => say!("\nstarted on thread {thread}, the outermost first:"),
            None => say!("\ntasks without an event:"),
        }
        let rows: Vec<Value> = tasks.iter().map(Row::to_json).collect();
        say!("{}", output::table("id name duration_us detail", &rows));
    }
    if !is_native {
        say!("\n--native adds the backtraces of all threads");
        return Ok(());
    }
    let local_nodes = actinic_actors::protocol::run_dir::find()?;
    let is_local = local_nodes.iter().any(|node| node.card.node == worker.node.to_string());
    if !is_local {
        return Err(format!("--native works only on the machine of node {}", worker.node.short()).into());
    }
    let pid = worker.pid.to_string();
    let traced = match Command::new("eu-stack").args(["-p", &pid]).output() {
        Ok(traced) => Ok(traced),
        Err(_) => Command::new("gdb").args(["-nx", "-batch", "-p", &pid, "-ex", "thread apply all backtrace"]).output(),
    };
    let traced = traced.map_err(|_| "--native needs eu-stack (package elfutils) or gdb")?;
    for line in String::from_utf8_lossy(&traced.stdout).lines() {
        say!("{}", plain(line));
    }
    if !traced.status.success() {
        return Err(format!(
            "the debugger has failed; it may need sudo: {}",
            String::from_utf8_lossy(&traced.stderr).trim()
        )
        .into());
    }
    Ok(())
}

pub(crate) fn timeline(file: &PathBuf, filters: &Filters, subject: &Subject) -> Outcome {
    let state = subject.state()?;
    let trace = state.timeline(&filters.query())?;
    if file.as_os_str() == "-" {
        say!("{trace}");
        return Ok(());
    }
    std::fs::write(file, trace).map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    say!("written: {}; open it at https://ui.perfetto.dev or chrome://tracing", file.display());
    Ok(())
}

pub(crate) fn explain(id: &str, view: &View) -> Outcome {
    let lines = view.subject.state()?.explain(id)?;
    view.format.print(&lines, || {
        for line in &lines {
            say!("{}", plain(line));
        }
    });
    Ok(())
}

/// The text of `actinic top`. Its rates cover the `seconds` between the two snapshots.
fn screen(state: &State, before: &StateSnapshot, now: &StateSnapshot, seconds: f64) -> String {
    let tasks = now.tasks();
    let nodes = now.nodes.iter().filter(|node| node.state != "DEAD").count();
    let newly_finished = tasks.finished.saturating_sub(before.tasks().finished);
    let rate = newly_finished as f64 / seconds;
    let pending = tasks.waiting + tasks.queued;
    let running = tasks.running;
    let finished = tasks.finished;
    let failed = tasks.failed;
    let mut text = format!("{state}: {nodes} nodes; tasks: {running} run, {pending} wait, {finished} finished ({rate:.0}/s), {failed} failed\n");
    for fault in now.faults().into_iter().chain(now.stuck_jobs()) {
        text += &format!("! {}\n", plain(fault));
    }
    let workers = now.workers.iter().map(|worker| with_cpu_load(worker, before, seconds)).collect();
    text += &top_rows("id role job pid cpu% resident_bytes actors running", workers, &["cpu%"]);
    if now.nodes.iter().any(|node| !node.resources.of("GPU").is_zero()) {
        text += &top_rows(GpuRow::BRIEF, json_rows::<GpuRow>(state), &["load_percent", "memory_used_bytes"]);
        text += &top_rows(GpuWorkerRow::BRIEF, json_rows::<GpuWorkerRow>(state), &["memory_bytes"]);
    }
    let functions = now.functions.iter().map(Row::to_json).collect();
    text += &top_rows(actinic::state::FunctionRow::BRIEF, functions, &["running", "queued", "job"]);
    text += &top_rows(ACTOR_SUMMARY, actors_by_class(&now.actors), &["waiting", "actors"]);
    text
}

/// All rows of a kind, or none if they cannot be read.
fn json_rows<R: Listed>(state: &State) -> Vec<Value> {
    let Ok(page) = state.list::<R>(&StateQuery::new().limit(LIMIT_MAX)) else { return Vec::new() };
    page.rows.iter().map(Row::to_json).collect()
}

/// The row of a worker, with the column `cpu%`: its load in the `seconds` since the snapshot `before`.
fn with_cpu_load(worker: &WorkerRow, before: &StateSnapshot, seconds: f64) -> Value {
    /// The microseconds of CPU time per second that make a load of one percent.
    const US_PER_PERCENT: f64 = 1e4;
    let earlier = before.workers.iter().find(|earlier| earlier.id == worker.id);
    let earlier_us = earlier.map_or(0, |earlier| earlier.cpu_us);
    let used_us = worker.cpu_us.saturating_sub(earlier_us);
    let percent = used_us as f64 / seconds / US_PER_PERCENT;
    let mut row = worker.to_json();
    row["cpu%"] = (percent.round() as u64).into();
    row
}

/// A table of the rows with the largest values in `sort_columns`. The text is empty if there are no rows.
fn top_rows(columns: &str, mut rows: Vec<Value>, sort_columns: &[&str]) -> String {
    const ROWS: usize = 10;
    if rows.is_empty() {
        return String::new();
    }
    rows.order_by_key(|row| {
        let values: Vec<_> = sort_columns.iter().map(|column| row[column].as_u64()).collect();
        std::cmp::Reverse(values)
    });
    rows.truncate(ROWS);
    format!("\n{}\n", output::table(columns, &rows))
}

pub(crate) fn top(is_once: bool, which: &Which) -> Outcome {
    let state = which.state()?;
    let is_live = !is_once && std::io::stdout().is_terminal();
    let mut before = state.snapshot()?;
    let mut since = Instant::now();
    loop {
        std::thread::sleep(Duration::from_secs(1));
        let now = state.snapshot()?;
        let clear_terminal = if is_live { "\x1b[H\x1b[J" } else { "" };
        let text = screen(&state, &before, &now, since.elapsed().as_secs_f64());
        write!(std::io::stdout(), "{clear_terminal}{text}")?;
        if !is_live {
            return Ok(());
        }
        before = now;
        since = Instant::now();
    }
}

#[derive(Args)]
pub(crate) struct Serve {
    /// Starts a server at this address, even if a node serves the dashboard [default: a free port of 127.0.0.1]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<String>,
    /// The link allows only reading
    #[arg(long)]
    read_only: bool,
    #[command(flatten)]
    subject: Subject,
}

pub(crate) fn dashboard(serve: &Serve) -> Outcome {
    let permission = if serve.read_only { Permission::Read } else { Permission::Full };
    let state = serve.subject.state()?;
    if serve.listen.is_none() && serve.subject.history.is_none() {
        let clusters = serve.subject.which.clusters()?;
        if let Some(served) = clusters.iter().flatten().find_map(DashboardAccess::of_node) {
            say!("{}", served.login_link(permission));
            return Ok(());
        }
    }
    // A browser trusts what an earlier server on the same port has installed, so the default is a free port.
    let address = serve.listen.as_deref().unwrap_or("127.0.0.1:0");
    let dashboard = Dashboard::start(state, address).map_err(|error| format!("cannot listen at {address}: {error}"))?;
    say!("{}", dashboard.login_link(permission));
    eprintln!("The link works once, within ten minutes. Enter prints another one, Ctrl-C ends the server.");
    if !dashboard.address().ip().is_loopback() {
        eprintln!("This is plain HTTP beyond loopback: put a proxy with TLS in front of it, or use an SSH tunnel.");
    }
    for _ in std::io::stdin().lines().map_while(Result::ok) {
        say!("{}", dashboard.login_link(permission));
    }
    // Standard input has ended, but the server runs until Ctrl-C.
    loop {
        std::thread::park();
    }
}
