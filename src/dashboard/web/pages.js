// The pages. Each gets the route and `app` ({ list, kinds, live, width, mayChange }), and returns its elements.

import { chart, graph, timeline } from "./drawings.js";
import { badge, brief, bytes, card, cell, clock, count, empty, h, href, legend, link, meter, plain, progress, short, table, tile, tone, usage, words } from "./view.js";

const PAGE_ROWS = 50;
const PROGRESS = { title: "Ended / all tasks", sort: "finished", draw: progress };
const held = (node, resource) => (node.resources[resource] ?? 0) - (node.free[resource] ?? 0);
const isUp = (node) => ["ALIVE", "DRAINING"].includes(node.state);
const ofNode = (title, draw) => ({ title, draw: (node) => (isUp(node) ? draw(node) : "–") });
const STORE = ofNode("Object store", (node) => usage(node.store_used_bytes, node.store_bytes, bytes));
const tasksOf = (name, ...filters) => href("tasks", { filters: [`name=${name}`, ...filters] });
const SUBJECTS = { NODE: "nodes", JOB: "jobs", ACTOR: "actors", WORKER: "workers" };

function mailbox({ waiting, max_pending_calls: max }) {
  // Most mailboxes may hold millions of calls. Their bar has a logarithmic scale.
  if (max == null || max >= 1e6) return meter([[Math.log10(1 + waiting), "accent"]], 6, count(waiting));
  return meter([[waiting, waiting >= max ? "bad" : waiting > 0.8 * max ? "wait" : "accent"]], max, `${count(waiting)} / ${count(max)}`);
}

const COLUMNS = {
  nodes: [{ title: "Id", sort: "id", draw: (node) => [link("nodes", node.id), node.is_head && h("span", { class: "soft" }, " head")] },
    "state", "hostname", "address", ofNode("CPUs held", (node) => usage(held(node, "CPU"), node.resources.CPU ?? 0)), STORE, "workers", "started_at_us"],
  workers: ["id", "role", "state", "job", "pid", "running", "actors", "resident_bytes", "cpu_us", "threads"],
  jobs: ["id", "state", PROGRESS, "running", "failed", "started_at_us", "duration_us", "entrypoint"],
  functions: [{ title: "Function", draw: (row) => h("a", { href: tasksOf(row.name, `job=${row.job}`), title: plain(row.name) }, short(row.name)) },
    "job", PROGRESS, "waiting", "queued", "running", "failed", "mean_us"],
  tasks: ["id", "name", "state", "job", "worker", "started_at_us", "duration_us", "detail"],
  actors: ["id", "class", "name", "state", { title: "Mailbox", sort: "waiting", draw: mailbox }, "restarts", "job", "worker", "detail"],
  entities: ["class", "key", "is_durable", { title: "Mailbox", sort: "waiting", draw: mailbox }, "running", "job", "worker"],
  messages: [{ title: "Id", sort: "id", draw: ({ id }) => h("code", {}, id) }, "state", "class", "key", "method", "failures",
    { title: "Last error", sort: "error", style: "long", draw: ({ error }) => cell("messages", "detail", error) }],
  reminders: ["class", "key", { title: "Name", sort: "name", draw: ({ name }) => plain(name) }, "due_at_us", "period_us", "method"],
  objects: ["id", "size_bytes", "made_by", "worker", "reference", "node", "job", "created_at_us"],
  "placement-groups": ["id", "name", "state", "strategy", "bundles", "nodes", "job"],
  shards: ["shard", "role", "node", "address", "term", "committed", "applied", "lag", "log_bytes"],
  events: ["occurred_at_us", "severity", { title: "Subject", draw: (event) => link(SUBJECTS[event.label.split("_")[0]], event.subject) }, "message"],
};

const NOTHING = {
  jobs: "No job has run yet. Start one with: actinic job submit -- PROGRAM",
  tasks: "No task has run yet. Each call of a #[remote] function or method appears here.",
  functions: "No task has run yet.",
  actors: "There is no actor. Each instance of a #[remote] type appears here.",
  entities: "No entity is in memory. An entity starts with its first call.",
  messages: "There is no message to show.",
  reminders: "There is no reminder to show.",
  objects: "No process has a reference to an object over 100 KiB. Smaller values stay inside their process.",
  "placement-groups": "There is no placement group. A group reserves resources on several nodes at once.",
  shards: "There are no replicas. Only a running cluster replicates its control store.",
  workers: "No process runs.",
  logs: "No worker has written a line. Drivers and embedded runtimes write to their own terminal.",
};

const nothing = (name, route) => empty(route?.filters.length ? "Nothing matches these filters." : NOTHING[name] ?? "There is nothing yet.");
const rowsOf = (app, name, rows, route) =>
  rows.length ? table(app.kinds[name], COLUMNS[name], rows, route) : nothing(name, route);

// `states` maps each state to its count, or to null.
function chips(route, column, states) {
  const others = route.filters.filter((filter) => !filter.startsWith(column + "="));
  const chip = (state, text) => {
    const isOn = state ? route.filters.includes(`${column}=${state}`) : others.length === route.filters.length;
    const target = href(route.page, { filters: state ? [...others, `${column}=${state}`] : others, sort: route.sort });
    return h("a", { class: `chip ${state ? tone(state) : ""}`, href: target, "aria-current": isOn && "true" }, text);
  };
  return [chip(null, "All"), Object.entries(states).map(([state, amount]) => chip(state, words(state) + (amount == null ? "" : " " + count(amount))))];
}

function filterBar(route, example, ...first) {
  const without = (filter) => href(route.page, { filters: route.filters.filter((other) => other !== filter), sort: route.sort, view: route.view });
  const active = route.filters.map((filter) => h("a", { class: "chip accent", href: without(filter), "aria-label": `Remove the filter ${filter}` }, plain(filter).slice(0, 60) + " ×"));
  const input = h("input", { name: "filter", placeholder: `Filter, such as ${example}`, "aria-label": "Add a filter", autocomplete: "off", spellcheck: "false" });
  return h("div", { class: "row" }, first, h("span", { class: "grow" }), active, h("form", { "data-action": "filter" }, input));
}

export const failedPage = (route) => [h("section", { class: "card" }, filterBar(route, "state=running"), empty("This page cannot be shown. The reason is above."))];

function footer(route, { rows, total, next, dropped }) {
  const to = (cursor, text) => h("a", { class: "button", href: href(route.page, { filters: route.filters, sort: route.sort, cursor }) }, text);
  const lost = dropped > 0 ? `. ${count(dropped)} more were dropped under load or for newer ones` : "";
  return h("div", { class: "row" }, h("span", { class: "soft grow", "data-total": total }, `${count(rows.length)} of ${count(total)}${lost}`), route.cursor && to(null, "First page"), next && to(next, "Next page"));
}

async function listing(app, route, title, example, states, name = route.page) {
  const page = await app.list(name, { ...route, limit: PAGE_ROWS });
  return h("section", { class: "card", "aria-label": title }, filterBar(route, example, states ?? h("h2", {}, title)), rowsOf(app, name, page.rows, route), page.total > 0 && footer(route, page));
}

// A short list, with a link to the whole one.
async function excerpt(app, title, name, filters, { limit = 12, sort, isOptional } = {}) {
  const page = await app.list(name, { filters, limit, sort });
  const all = page.total > limit && h("a", { href: href(name, { filters, sort }) }, `All ${count(page.total)}`);
  return !(isOptional && page.total === 0) && card(title, all, rowsOf(app, name, page.rows));
}

function overview(app) {
  const { series, tasks, actors, nodes, dead_nodes, workers, store_bytes, jobs, events, mode } = app.live;
  if (!series) return [empty("Waiting for the first answer of the cluster.")];
  const rate = (name) => (sample, previous) => (previous ? Math.max(0, sample[name] - previous[name]) / ((sample.at_us - previous.at_us) / 1e6) : 0);
  const level = (name) => (sample) => sample[name];
  const width = (innerWidth > 860 ? (app.width - 14) / 2 : app.width) - 32;
  const plot = (title, format, curves, base) => {
    const { legends, picture } = chart(series, curves.map(([name, style, value]) => ({ name, style, value })), format, width, base);
    return card(title, legends, h("div", { class: "body" }, picture));
  };
  const now = series.at(-1);
  const inState = (state) => href("tasks", { filters: [`state=${state}`] });
  return [
    h("div", { class: "tiles" },
      tile("Nodes", count(nodes), dead_nodes ? `${dead_nodes} dead` : mode === "embedded" ? "this process" : `${count(workers)} workers`, "#/nodes"),
      tile("Running", count(tasks.running), `${count(now.pending)} more wait`, inState("RUNNING")),
      tile("Finished", count(tasks.finished), "tasks and calls", inState("FINISHED")),
      tile("Failed", count(tasks.failed), "after all retries", inState("FAILED"), tasks.failed > 0 ? "bad" : ""),
      tile("Actors", count(actors.ALIVE ?? 0), `${count(actors.RESTARTING ?? 0)} restart, ${count(actors.DEAD ?? 0)} dead`, "#/actors"),
      tile("Object store", bytes(now.store_bytes), `of ${bytes(store_bytes)}`, "#/objects")),
    mode !== "history" && h("div", { class: "pair" },
      plot("Tasks a second", brief, [["finished", "good", rate("finished")], ["failed", "bad", rate("failed")]]),
      plot("Unfinished tasks", brief, [["running", "busy", level("running")], ["waiting or queued", "wait", level("pending")]]),
      plot("CPUs", brief, [["held", "accent", level("cpus_held")], ["all", "plain", level("cpus")]]),
      plot("Memory", bytes, [["processes", "busy", level("resident_bytes")], ["object store", "c1", level("store_bytes")]], 2)),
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
  return [rows.length > 0 && card("By function", all, rowsOf(app, "functions", rows.slice(0, 8))), listing(app, route, "Tasks", "duration_us>1000", chips(route, "state", states))];
}

function branches(actors, depth) {
  const leaves = actors.filter((actor) => actor.supervisors.length === depth);
  const leaf = (actor) => h("li", {}, link("actors", actor.id), " ", short(actor.class), actor.name && ` “${plain(actor.name)}” `, " ", badge(actor.state), actor.restarts > 0 && h("span", { class: "soft" }, ` restarts: ${actor.restarts}`));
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
  listing(app, route, "References", "size_bytes>1e6")];
}

async function taskGraph(app, route) {
  const job = app.live.jobs?.[0]?.id;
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

const logLines = (rows) => h("div", { class: "scroll", tabindex: 0 }, h("table", { class: "log", "data-kind": "logs" }, h("tbody", {}, rows.map((row) =>
  h("tr", {}, h("td", { class: "soft" }, clock(row.written_at_us)), h("td", {}, link("workers", row.worker)), h("td", { class: "soft" }, plain(row.name ?? "")), h("td", { class: row.is_stderr && "wait" }, plain(row.text)))))));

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
const RELATED = {
  nodes: (app, { id }) => [excerpt(app, "Processes", "workers", [`node=${id}`]), latestOutput(app, [`node=${id}`])],
  workers: (app, { id }) => [excerpt(app, "Tasks", "tasks", [`worker=${id}`], { isOptional }), excerpt(app, "Objects", "objects", [`worker=${id}`], { isOptional }), latestOutput(app, [`worker=${id}`])],
  jobs: (app, { id }) => [excerpt(app, "Tasks by function", "functions", [`job=${id}`]), excerpt(app, "Actors", "actors", [`job=${id}`], { isOptional }), latestOutput(app, [`job=${id}`])],
  actors: (app, { id }) => [excerpt(app, "Calls", "tasks", [`actor=${id}`], { isOptional })],
  tasks: (app, { id, worker, started_at_us: start, duration_us: time }) => [
    time != null && latestOutput(app, [`worker=${worker}`, `written_at_us>=${start}`, `written_at_us<=${start + time + 2000}`], "Output of its worker meanwhile"), excerpt(app, "Tasks that it has submitted", "tasks", [`parent=${id}`], { isOptional }), excerpt(app, "Tasks that take its result", "tasks", [`inputs=${id}`], { isOptional })],
};
const ENDS = { tasks: ["Cancel task", "WAITING QUEUED RUNNING"], actors: ["Kill actor", "DEPENDENCIES_UNREADY PENDING_CREATION ALIVE RESTARTING"], jobs: ["Stop job", "RUNNING"], nodes: ["Stop node", "ALIVE DRAINING"] };

export async function detail(app, { page: name, id }) {
  const { rows } = await app.list(name, { filters: [`id=${id}`], sort: name === "tasks" ? "-attempt" : null, limit: 20 });
  const [row, kind] = [rows[0], app.kinds[name]];
  if (!row) return [h("section", { class: "card" }, empty("This has ended and its record is no longer kept, or it has never existed.")), name === "workers" && RELATED.workers(app, { id })].flat();
  const [verb, states] = ENDS[name] ?? [];
  const canEnd = app.mayChange && states?.split(" ").includes(row.state) && (app.live.mode === "cluster" || (app.live.mode === "embedded" && ["tasks", "actors"].includes(name)));
  const end = canEnd && h("button", { class: "bad", "data-action": "ask", "data-path": `${name}/${row.id}/kill` }, verb);
  const field = ({ name: column, doc }) => h("tr", { title: doc }, h("th", { scope: "row" }, words(column)), h("td", { "data-field": column }, cell(name, column, row[column], true)));
  const shown = kind.columns.filter((column) => column.name !== "detail");
  const half = Math.ceil(shown.length / 2);
  const about = row.detail && h("div", { class: "body" }, h("p", { class: `notice whole ${tone(row.state)}` }, plain(row.detail)));
  const fields = [shown.slice(0, half), shown.slice(half)].map((columns) => h("table", { class: "fields" }, h("tbody", {}, columns.map(field))));
  const title = short(row.name ?? row.class ?? row.hostname ?? `${words(name).slice(0, -1)} ${row.id}`);
  return [card(title, end, about, h("div", { class: "pair" }, fields)), rows.length > 1 && card(name === "tasks" ? "Attempts" : "All matches", null, rowsOf(app, name, rows)), ...(RELATED[name]?.(app, row) ?? [])];
}

const list = (title, example, column, states) => (app, route) =>
  [listing(app, route, title, example, states && chips(route, column, Object.fromEntries(states.split(" ").map((state) => [state, null]))))];

// name: [key, title, subtitle, page]. Pages without a key are not in the menu.
export const PAGES = {
  overview: ["o", "Overview", "What runs now, and the last five minutes.", overview],
  nodes: ["n", "Nodes", "The nodes with their resources, and their processes.", (app, route) => [listing(app, route, "Nodes", "labels=zone=a"), excerpt(app, "Processes", "workers", [], { limit: 25 })]],
  jobs: ["j", "Jobs", "Each run of a program, with the progress of its tasks.", list("Jobs", "entrypoint~train", "state", "RUNNING FINISHED STOPPED LOST")],
  tasks: ["t", "Tasks", "Tasks and actor calls by state, and what they wait for.", tasks],
  graph: ["g", "Task graph", "How the latest tasks depend on each other.", taskGraph],
  timeline: ["i", "Timeline", "When the latest tasks have run, and in which process.", taskTimeline],
  actors: ["a", "Actors", "The fullest mailbox first.", (app, route) => [listing(app, route, "Actors", "restarts>0", chips(route, "state", Object.fromEntries(Object.entries(app.live.actors ?? {}).map(([state, all]) => [state, route.filters.every((filter) => filter.startsWith("state")) ? all : null])))), excerpt(app, "Entities", "entities", [], { isOptional }), supervision(app)]],
  messages: ["m", "Messages", "Stored messages of entities that have not taken effect, and the next reminders.", (app, route) =>
    [...list("Messages", "error~timeout", "state", "WAITING SET_ASIDE")(app, route), excerpt(app, "Reminders", "reminders", [])]],
  objects: ["b", "Objects", "Large objects in shared memory, and the processes that keep them alive.", objects],
  "placement-groups": ["r", "Placement groups", "Bundles of resources that are reserved together.", list("Placement groups", "state=pending")],
  shards: ["c", "Control store", "The Raft replicas. A shard works while most of its voters do; the lag counts log entries.", list("Replicas", "lag>0")],
  logs: ["l", "Logs", "The output of workers.", logs],
  events: ["e", "Events", "Changes of nodes, jobs, workers and actors.", list("Events", "message~lost", "severity", "ERROR WARNING INFO")],
  workers: [null, "Processes", "Workers, drivers and nodes.", list("Processes", "state=busy")],
  entities: [null, "Entities", "The entities in memory, the fullest mailbox first.", list("Entities", "class=Account")],
  reminders: [null, "Reminders", "Stored reminders of entities, the earliest first.", list("Reminders", "class=Account")],
  functions: [null, "Functions", "Exact counts of tasks, for each function and job.", list("Functions", "failed>0")],
};
