// The pages. Each gets the route and `app` ({ get, list, kinds, live, series, width, mayChange }), and returns its elements.

import { chart, flame, graph, timeline } from "./drawings.js";
import { causes, driverLog, outcome, recentFailures } from "./failures.js";
import { data, serve, tune } from "./libraries.js";
import { STORE, chips, excerpt, filterBar, footer, listing, nothing, rowsOf, stateOfJob, tasksOf, withSubmissions } from "./lists.js";
import { badgeOf, brief, bytes, card, cell, clock, count, empty, h, href, legend, link, meter, plain, plural, short, table, tile, toneOf, words } from "./view.js";

// The ranges of the charts, in seconds.
const RANGES = { "5min": 300, "1h": 3600, "6h": 21600, "24h": 86400 };

function charts(app, route) {
  const range = Object.hasOwn(RANGES, route.view) ? route.view : "5min";
  const rate = (name) => (sample, previous) => (previous ? Math.max(0, sample[name] - previous[name]) / ((sample.at_us - previous.at_us) / 1e6) : 0);
  const level = (name, unit = 1) => (sample) => sample[name] / unit;
  const width = (innerWidth > 860 ? (app.width - 14) / 2 : app.width) - 32;
  const plot = (title, format, curves, base) => {
    const { legends, picture } = chart(app.series, RANGES[range] * 1e6, curves.map(([name, style, value]) => ({ name, style, value })), format, width, base);
    return card(title, legends, h("div", { class: "body" }, picture));
  };
  const choice = (name) => h("a", { class: "chip", href: href("overview", { view: name }), "aria-current": name === range && "true" }, name.replace(/\d+/, "$& "));
  return [h("div", { class: "row" }, Object.keys(RANGES).map(choice), h("span", { class: "soft" }, `Recorded since ${clock(app.series[0].at_us)}. An older point shows the highest level of its interval.`)),
    h("div", { class: "pair" },
      plot("Tasks a second", brief, [["finished", "good", rate("finished")], ["failed", "bad", rate("failed")]]),
      plot("Unfinished tasks", brief, [["running", "busy", level("running")], ["waiting or queued", "wait", level("pending")]]),
      plot("CPUs", brief, [["used", "c2", level("millicpus_used", 1e3)], ["held", "accent", level("millicpus_held", 1e3)], ["offered", "plain", level("millicpus", 1e3)]]),
      plot("Memory", bytes, [["machines", "plain", level("memory_used_bytes")], ["processes", "busy", level("resident_bytes")], ["object store", "c1", level("store_bytes")]], 2),
      app.series.some((sample) => sample.milligpus > 0) && [
        plot("GPUs", brief, [["used", "c2", level("milligpus_used", 1e3)], ["held", "accent", level("milligpus_held", 1e3)], ["offered", "plain", level("milligpus", 1e3)]]),
        plot("GPU memory", bytes, [["used", "busy", level("gpu_memory_used_bytes")], ["all", "plain", level("gpu_memory_bytes")]], 2)])];
}

function overview(app, route) {
  const { tasks, actors, actor_restarts, nodes, dead_nodes, lost_nodes, stuck_jobs, workers, store_bytes, jobs, events, mode } = app.live;
  const now = app.series.at(-1);
  if (!tasks || !now) return [empty("Waiting for the first answer of the cluster.")];
  const inState = (state) => href("tasks", { filters: [`state=${state}`] });
  const ofActors = [actors.RESTARTING && `${count(actors.RESTARTING)} restarting`, `${count(actors.DEAD ?? 0)} dead`, plural(actor_restarts, "past restart")];
  return [
    h("div", { class: "tiles" },
      tile("Nodes", count(nodes), dead_nodes ? `${dead_nodes} dead` : mode === "embedded" ? "this process" : plural(workers, "worker"), "#/nodes", lost_nodes > 0 ? "bad" : ""),
      stuck_jobs > 0 && tile("Stuck jobs", count(stuck_jobs), "see the reasons", href("jobs", { filters: ["is_stuck=true"] }), "bad"),
      tile("Running tasks", count(tasks.running), `${count(now.pending)} more wait`, inState("RUNNING|QUEUED|WAITING")),
      tile("Finished tasks", count(tasks.finished), "with actor calls", inState("FINISHED")),
      tile("Failed tasks", count(tasks.failed), "after all retries", inState("FAILED"), tasks.failed > 0 ? "bad" : ""),
      tile("Living actors", count(actors.ALIVE ?? 0), ofActors.filter(Boolean).join(", "), "#/actors"),
      now.milligpus > 0 && tile("GPUs held", brief(now.milligpus_held / 1e3), `of ${brief(now.milligpus / 1e3)}`, "#/nodes"),
      tile("Object store", bytes(now.store_bytes), `of ${bytes(store_bytes)}`, "#/objects")),
    recentFailures(app.live),
    ...(mode === "history" ? [] : charts(app, route)),
    card("Jobs", h("a", { href: "#/jobs" }, "All jobs"), rowsOf(app, "jobs", jobs)),
    card("Latest events", h("a", { href: "#/events" }, "All events"), rowsOf(app, "events", events)),
  ];
}

async function tasks(app, route) {
  const filters = route.filters.filter((filter) => /^(job|name)\b/.test(filter));
  const { rows } = await app.list("functions", { filters, limit: 10000 });
  const isCounted = route.filters.every((filter) => /^(job|name|state)\b/.test(filter));
  const sum = (state) => rows.reduce((total, row) => total + row[state.toLowerCase()], 0);
  const states = Object.fromEntries(["WAITING", "QUEUED", "RUNNING", "FINISHED", "FAILED", "CANCELLED"].map((state) => [state, isCounted ? sum(state) : null]));
  const all = rows.length > 8 && h("a", { href: href("functions", { filters }) }, `All ${count(rows.length)}`);
  const hasFailures = route.filters.some((filter) => /^state=failed$/i.test(filter));
  return [hasFailures && causes(app, route.filters.filter((filter) => !filter.startsWith("state"))),
    rows.length > 0 && card("By function", all, rowsOf(app, "functions", rows.slice(0, 8))), listing(app, route, "Tasks", "duration>90ms", chips(route, "state", states))];
}

function branches(actors, depth) {
  const leaves = actors.filter((actor) => actor.supervisors.length === depth);
  const leaf = (actor) => h("li", {}, link("actors", actor.id), " ", short(actor.class), actor.name && ` “${plain(actor.name)}” `, " ", badgeOf(actor), actor.restarts > 0 && h("span", { class: "soft" }, ` restarts: ${actor.restarts}`));
  const inner = Map.groupBy(actors.filter((actor) => actor.supervisors.length > depth), (actor) => `${actor.supervisors[depth]}${depth ? "" : ` of job ${actor.job ?? "–"}`}`);
  return [leaves.slice(0, 12).map(leaf), leaves.length > 12 && h("li", { class: "soft" }, `and ${leaves.length - 12} more`),
    [...inner].sort().map(([name, below]) => h("li", {}, h("strong", {}, name), h("ul", {}, branches(below, depth + 1))))];
}

async function supervision(app) {
  const { rows, total } = await app.list("actors", { filters: ["supervisors~supervisor"], sort: "id", limit: 500 });
  const note = h("span", { class: "soft" }, total > rows.length ? `${rows.length} of ${count(total)} actors` : "A supervisor restarts its actors by its strategy");
  return total > 0 && card("Supervision tree", note, h("div", { class: "body scroll" }, h("ul", { class: "tree" }, branches(rows, 0))));
}

async function objects(app, route) {
  const [nodes, owned] = await Promise.all([app.list("nodes", { filters: ["state!=DEAD"], sort: "-store_used_bytes", limit: 12 }), app.list("objects", { filters: ["reference=OWNER"], limit: 2000 })]);
  const size = (all) => all.reduce((sum, object) => sum + object.size_bytes, 0);
  const origins = [...Map.groupBy(owned.rows, (object) => object.made_by)].map(([name, all]) => ({ name, all })).sort((one, other) => size(other.all) - size(one.all));
  const columns = [{ title: "Made by", draw: ({ name }) => cell("objects", "made_by", name) }, { title: "Objects", style: "number", draw: ({ all }) => count(all.length) },
    { title: "Size", draw: ({ all }) => meter([[size(all), "accent"]], size(owned.rows), bytes(size(all))) }];
  const scope = owned.next && h("span", { class: "soft" }, "of the 2,000 largest");
  return [h("div", { class: "pair" },
    card("By node", null, table(app.kinds.nodes, ["id", STORE, "spilled_bytes"], nodes.rows)),
    card("By origin", scope, origins.length ? table({ name: "origins" }, columns, origins.slice(0, 12)) : empty("No large object has an owner."))),
  listing(app, route, "References", "size>1MiB")];
}

async function latestJobWithTasks(app) {
  const { rows } = await app.list("functions", { filters: [], sort: "-job", limit: 1 });
  return rows[0]?.job;
}

async function taskGraph(app, route) {
  const job = await latestJobWithTasks(app);
  const isScoped = job == null || route.filters.some((filter) => filter.startsWith("job"));
  const filters = isScoped ? route.filters : [`job=${job}`, ...route.filters];
  // Tasks that have not started have no time, so they would never be among the latest.
  const pages = await Promise.all(["!=", "="].map((operator) => app.list("tasks", { filters: [...filters, `started_at_us${operator}null`], limit: route.view === "tasks" ? 30 : 1000 })));
  const [rows, total] = [pages.flatMap((page) => page.rows), pages[0].total + pages[1].total];
  const view = route.view ?? (total > 60 ? "functions" : "tasks");
  const choice = (name) => h("a", { class: "chip", href: href("graph", { filters: route.filters, view: name }), "aria-current": view === name && "true" }, `By ${name.slice(0, -1)}`);
  const picture = rows.length ? h("div", { class: "body scroll", tabindex: 0 }, graph(rows, view === "functions" && ((name) => tasksOf(name, ...filters)) || null)) : nothing("tasks", route);
  const scope = `${count(rows.length)} of ${count(total)} tasks${isScoped ? "" : ` of job ${job}`}`;
  return [h("section", { class: "card" }, filterBar(route, "job=1", choice("functions"), choice("tasks")), picture,
    h("div", { class: "row" }, h("span", { class: "soft grow", "data-total": total }, scope), legend("accent", "passes a result"), legend("plain", "submits"), legend("busy", "next call of the same actor")))];
}

async function taskTimeline(app, route) {
  const page = await app.list("tasks", { filters: [...route.filters, "duration_us>=0"], cursor: route.cursor, limit: 1000 });
  const drawing = page.rows.length && timeline(page.rows, Math.max(app.width - 32, 560));
  const save = h("button", { "data-action": "trace", title: "For ui.perfetto.dev, which can zoom" }, "Download as a Chrome trace");
  return [h("section", { class: "card" }, filterBar(route, "name=square", save),
    drawing ? [h("div", { class: "body scroll", tabindex: 0 }, drawing.picture), h("div", { class: "row" }, drawing.legends), footer(route, page)] : nothing("tasks", route))];
}

// The events of a profile are large, so they are read less often than a page is drawn.
const PROFILE_FOR_MS = 10000;
let profiled = {};

async function profile(app, route) {
  const job = await latestJobWithTasks(app);
  const isScoped = job == null || route.filters.some((filter) => filter.startsWith("job"));
  const filters = [...(isScoped ? [] : [`job=${job}`]), ...route.filters, "duration_us>=0"];
  if (profiled.key !== filters.join() || performance.now() > profiled.until) {
    profiled = { key: filters.join(), page: await app.list("tasks", { filters, limit: 5000 }), until: performance.now() + PROFILE_FOR_MS };
  }
  const { rows, total } = profiled.page;
  const to = (path) => href("profile", { filters: route.filters, view: path.join("\n") });
  const title = [h("h2", {}, "Task time by parent"), route.view && h("a", { class: "chip", href: to([]) }, "Zoom out")];
  const picture = rows.length ? h("div", { class: "body scroll", tabindex: 0 }, flame(rows, route.view?.split("\n") ?? [], to, Math.max(app.width - 32, 560))) : nothing("tasks", route);
  return [h("section", { class: "card" }, filterBar({ ...route, view: null }, "job=1", title), picture,
    h("div", { class: "row" }, h("span", { class: "soft", "data-total": total }, `${count(rows.length)} of ${count(total)} tasks${isScoped ? "" : ` of job ${job}`}. `,
      "A bar is as wide as the time of its tasks and of those below, which they have submitted. The time of a task includes its waits. A click zooms in.")))];
}

const logLines = (rows) => h("div", { class: "scroll", tabindex: 0 }, h("table", { class: "log", "data-kind": "logs" }, h("tbody", {}, rows.map((row) =>
  h("tr", {}, h("td", { class: "soft" }, clock(row.written_at_us)), h("td", {}, link("workers", row.worker)), h("td", { class: "soft" }, plain(row.name ?? "")), h("td", { class: row.is_stderr && "wait" }, plain(row.text).trimEnd()))))));

async function logs(app, route) {
  const page = await app.list("logs", { ...route, limit: 200 });
  const title = [h("h2", {}, "The latest first"), legend("wait", "standard error")];
  return [h("section", { class: "card" }, filterBar(route, "text~error", title), page.total ? [logLines(page.rows), footer(route, page)] : nothing("logs", route))];
}

async function latestOutput(app, filters, title = "Latest output") {
  const { rows } = await app.list("logs", { filters, limit: 15 });
  return rows.length > 0 && card(title, h("a", { href: href("logs", { filters }) }, "All lines"), logLines(rows), h("div", { class: "body" }));
}

const isOptional = true;
const ofJobs = (app, ids) => [excerpt(app, "Tasks by function", "functions", [`job=${ids}`]), excerpt(app, "Actors", "actors", [`job=${ids}`], { isOptional }), latestOutput(app, [`job=${ids}`], "Latest output of workers")];
const eventsOf = (app, id) => excerpt(app, "Events", "events", [`subject=${id}`], { isOptional });
const gpuUsers = (app, filters) => excerpt(app, "Processes on GPUs", "gpu-workers", filters, { isOptional });
const gpus = (app, filters) => [excerpt(app, "GPUs", "gpus", filters, { isOptional }), gpuUsers(app, filters)];
const ofLivingNode = (app, id) => [excerpt(app, "Use", "nodes", [`id=${id}`]), ...gpus(app, [`node=${id}`]), excerpt(app, "Processes", "workers", [`node=${id}`])];
// Errors and events name a node by the beginning of its id.
const ofDeadNode = (app, { id, has_left }) => [
  !has_left && h("p", { class: "notice whole wait" }, "The records of its finished tasks and its output were lost with it. On its machine, ", h("code", {}, "actinic dashboard --history"), " shows them."),
  excerpt(app, "Attempts that were lost with it, or have failed there", "tasks", ["state=FAILED", `detail~${id.slice(0, 8)}`], { isOptional }),
  excerpt(app, "Actors that have died with it", "actors", [`detail~${id.slice(0, 8)}`], { isOptional })];
const RELATED = {
  nodes: (app, node) => [excerpt(app, "Events", "events", [`message~${node.id.slice(0, 8)}`], { isOptional }), ...(node.state === "DEAD" ? ofDeadNode(app, node) : ofLivingNode(app, node.id)),
    excerpt(app, "Jobs with their driver here", "jobs", [`node=${node.id}`], { isOptional }), latestOutput(app, [`node=${node.id}`])],
  workers: (app, { id }) => [gpuUsers(app, [`worker=${id}`]), excerpt(app, "Tasks", "tasks", [`worker=${id}`], { isOptional }), excerpt(app, "Objects", "objects", [`worker=${id}`], { isOptional }), latestOutput(app, [`worker=${id}`])],
  jobs: (app, { id }) => ofJobs(app, id),
  submissions: (app, { jobs }) => (jobs.length ? ofJobs(app, jobs.join("|")) : []),
  actors: (app, { id, worker }) => [eventsOf(app, id), worker && gpuUsers(app, [`worker=${worker}`]), excerpt(app, "Calls", "tasks", [`actor=${id}`], { isOptional })],
  tasks: (app, { id, worker, started_at_us: start, duration_us: time }) => [
    time != null && latestOutput(app, [`worker=${worker}`, `written_at_us>=${start}`, `written_at_us<=${start + time + 2000}`], "Output of its worker meanwhile"), excerpt(app, "Tasks that it has submitted", "tasks", [`parent=${id}`], { isOptional }), excerpt(app, "Tasks that take its result", "tasks", [`inputs=${id}`], { isOptional })],
};

const FINAL = "Work that depends on it fails. This cannot be undone.";
// kind: [label, command, the states in which it applies, warning]
const COMMANDS = {
  tasks: [["Cancel task", "kill", "WAITING QUEUED RUNNING", FINAL]],
  actors: [["Kill actor", "kill", "DEPENDENCIES_UNREADY PENDING_CREATION ALIVE RESTARTING", FINAL]],
  jobs: [["Stop job", "kill", "RUNNING", FINAL]],
  submissions: [["Stop submission", "kill", "QUEUED RUNNING", "Its driver ends, and is not started again."]],
  nodes: [["Drain node", "drain", "ALIVE", "The node takes no further work, and its actors and objects move to other nodes."], ["Stop node", "kill", "ALIVE DRAINING", FINAL]],
};

// The row in words, such as: Mailer “mail” (3fa9c2d1).
function subjectOf(row) {
  const names = [row.class && short(row.class), row.name && (row.class ? `“${plain(row.name)}”` : short(row.name)), row.hostname, row.command ?? row.entrypoint].filter(Boolean);
  return `${plain(names.join(" ")).slice(0, 120)} (${String(row.id).slice(0, 8)})`;
}

function commands({ mayChange, live: { mode } }, name, row) {
  const { id, state } = row;
  const button = ([label, command, states, warning]) => states.split(" ").includes(state) &&
    h("button", { class: command === "kill" && "bad", "data-action": "ask", "data-path": `${name}/${id}/${command}`, "data-subject": subjectOf(row), "data-warning": warning }, label);
  return mayChange && (mode === "cluster" || (mode === "embedded" && ["tasks", "actors"].includes(name))) && COMMANDS[name]?.map(button);
}

// Each resource that a node has, also if nothing of it is free.
const freeOf = ({ resources, free }) => Object.fromEntries(Object.keys(resources).filter((name) => resources[name] > 0).map((name) => [name, free[name] ?? 0]));

function fields(app, name, found) {
  const row = name === "nodes" ? { ...found, free: freeOf(found) } : found;
  const value = (column) => (column !== "state" ? cell(name, column, row[column], true) : name === "jobs" ? stateOfJob(row) : badgeOf(row));
  const field = ({ name: column, doc }) => h("tr", { title: doc }, h("th", { scope: "row" }, words(column)), h("td", { "data-field": column }, value(column)));
  const shown = app.kinds[name].columns.filter((column) => column.name !== "detail");
  const half = Math.ceil(shown.length / 2);
  return h("div", { class: "pair" }, [shown.slice(0, half), shown.slice(half)].map((columns) => h("table", { class: "fields" }, h("tbody", {}, columns.map(field)))));
}

// The page of a job or a submission begins with what an incident needs: the outcome, the first error and the driver's log.
async function run(app, name, found) {
  const [row] = name === "jobs" ? await withSubmissions(app, [found]) : [found];
  const [job, submission] = name === "jobs" ? [row, row.submission] : [null, row];
  const jobs = (job ? [job.id] : submission.jobs).join("|");
  const views = jobs && ["tasks", "graph", "timeline", "profile", "logs"].map((page) => h("a", { class: "button", href: href(page, { filters: [`job=${jobs}`] }) }, PAGES[page][1]));
  return [card(`${words(name).slice(0, -1)} ${row.id}`, [views || null, commands(app, name, row)], outcome(job, submission)),
    jobs && causes(app, [`job=${jobs}`], true),
    job?.state === "FAILED" && excerpt(app, "Cancelled tasks, the earliest first", "tasks", [`job=${jobs}`, "state=CANCELLED"], { sort: "started_at_us", limit: 5, isOptional }),
    driverLog(app, submission), ...RELATED[name](app, row), card("Details", null, fields(app, name, row))];
}

export async function detail(app, { page: name, id }) {
  const { rows } = await app.list(name, { filters: [`id=${id}`], sort: name === "tasks" ? "-attempt" : null, limit: 20 });
  const [row] = rows;
  if (!row) return [h("section", { class: "card" }, empty("This has ended and its record is no longer kept, or it has never existed.")), name === "workers" && RELATED.workers(app, { id })].flat();
  if (name === "jobs" || name === "submissions") return run(app, name, row);
  // The detail of a row that is alive says what it waits for.
  const about = row.detail && h("div", { class: "body" }, h("p", { class: `notice whole ${row.state === "ALIVE" ? "wait" : toneOf(row)}` }, plain(row.detail)));
  const title = short(row.name ?? row.class ?? row.hostname ?? `${words(name).slice(0, -1)} ${row.id}`);
  return [card(title, commands(app, name, row), about, fields(app, name, row)), rows.length > 1 && card(name === "tasks" ? "Attempts" : "All matches", null, rowsOf(app, name, rows)), ...(RELATED[name]?.(app, row) ?? [])];
}

const list = (title, example, column, states) => (app, route) =>
  [listing(app, route, title, example, states && chips(route, column, Object.fromEntries(states.split(" ").map((state) => [state, null]))))];

// name: [key, title, subtitle, page]. Pages without a key are not in the menu, and unused ones only on request.
export const PAGES = {
  overview: ["o", "Overview", "What has failed, what runs now, and up to a day of load.", overview],
  nodes: ["n", "Nodes", "What each machine uses, what tasks and actors hold there, and the processes.", (app, route) => [listing(app, route, "Nodes", "labels=zone=a"), ...gpus(app, []), excerpt(app, "Processes", "workers", [], { limit: 25 })]],
  jobs: ["j", "Jobs", "Each run of a program, with the progress of its tasks.", list("Jobs", "entrypoint~train", "state", "RUNNING FINISHED FAILED STOPPED LOST")],
  submissions: ["s", "Submissions", "Programs that the cluster runs as drivers, with their exit codes.", list("Submissions", "command~train", "state", "QUEUED RUNNING SUCCEEDED FAILED STOPPED LOST")],
  tasks: ["t", "Tasks", "Tasks and actor calls by state, and what they wait for.", tasks],
  graph: ["g", "Task graph", "How the latest tasks depend on each other.", taskGraph],
  timeline: ["i", "Timeline", "When the latest tasks have run, and in which process.", taskTimeline],
  profile: ["f", "Task profile", "A flame graph of the wall time of tasks. It does not sample the code within a task.", profile],
  actors: ["a", "Actors", "The fullest mailbox first.", (app, route) => [listing(app, route, "Actors", "restarts>0", chips(route, "state", Object.fromEntries(Object.entries(app.live.actors ?? {}).map(([state, all]) => [state, route.filters.every((filter) => filter.startsWith("state")) ? all : null])))), supervision(app)]],
  entities: ["y", "Entities", "The entities in memory, the fullest mailbox first.", list("Entities", "class=Account")],
  messages: ["m", "Messages", "Stored messages of entities that have not taken effect, and the next reminders.", (app, route) =>
    [...list("Messages", "error~timeout", "state", "WAITING SET_ASIDE")(app, route), excerpt(app, "Reminders", "reminders", [])]],
  runs: ["x", "Workflows", "The stored runs. Select one to see its steps.", list("Runs", "workflow=order", "state", "QUEUED RUNNING STOPPED DONE FAILED CANCELLED")],
  objects: ["b", "Objects", "Large objects in shared memory, and the processes that keep them alive.", objects],
  "placement-groups": ["r", "Placement groups", "Bundles of resources that are reserved together.", list("Placement groups", "state=pending")],
  serve: ["v", "Serve", "The deployments of actinic-serve.", serve],
  data: ["w", "Data", "The pipelines of actinic-data.", data],
  tune: ["u", "Tune", "The searches of actinic-tune.", tune],
  metrics: ["k", "Metrics", "The counters, gauges and histograms of programs and libraries.", list("Metrics", "name~serve")],
  shards: ["c", "Control store", "The Raft replicas. A shard works while most of its voters do; the lag counts log entries.", list("Replicas", "lag>0")],
  logs: ["l", "Logs", "The output of workers.", logs],
  events: ["e", "Events", "Changes of nodes, jobs, workers and actors, and elections of the control store.", list("Events", "message~lost", "severity", "ERROR WARNING INFO")],
  workers: [null, "Processes", "Workers, drivers and nodes.", list("Processes", "state=busy")],
  gpus: [null, "GPUs", "What all processes of a machine use of each GPU.", list("GPUs", "load_percent<10")],
  "gpu-workers": [null, "Processes on GPUs", "Workers and drivers, each with the processes that it has started.", list("Processes on GPUs", "memory>1GiB")],
  reminders: [null, "Reminders", "Stored reminders of entities, the earliest first.", list("Reminders", "class=Account")],
  functions: [null, "Functions", "Exact counts of tasks, for each function and job.", list("Functions", "failed>0")],
};
