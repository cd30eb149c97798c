// The columns of each kind of row, and the cards that list rows.

import { badge, badgeOf, brief, bytes, card, cell, count, empty, figure, h, href, link, meter, plain, progress, short, table, tone, usage, words } from "./view.js";

const PAGE_ROWS = 50;
const PROGRESS = { title: "Ended / all tasks", sort: "finished", draw: progress };
const held = (node, resource) => (node.resources[resource] ?? 0) - (node.free[resource] ?? 0);
const isUp = (node) => ["ALIVE", "DRAINING"].includes(node.state);
const ofNode = (title, draw) => ({ title, draw: (node) => (isUp(node) ? draw(node) : "–") });
export const STORE = ofNode("Object store", (node) => usage(node.store_used_bytes, node.store_bytes, bytes));
export const tasksOf = (name, ...filters) => href("tasks", { filters: [`name=${name}`, ...filters] });
const SUBJECTS = { NODE: "nodes", JOB: "jobs", SUBMISSION: "submissions", ACTOR: "actors", WORKER: "workers" };
const measured = (title, name, format) => ({
  ...ofNode(title, ({ machine }) => (machine?.[name] == null ? "–" : usage(machine[name], machine[name.replace("_used", "")], format))),
  doc: "By all processes of its machine, or of the cgroup that limits the node.",
});
const hasGpus = (row) => row.resources.GPU > 0;
const LOAD = { title: "Load", sort: "load_percent", draw: ({ load_percent: load }) => (load == null ? "–" : meter([[load, "accent"]], 100, `${load} %`)) };
const GPU = { title: "GPU", sort: "gpu", doc: "Its index within the node.", draw: ({ gpu }) => String(gpu) };
const cpus = (millicpus) => brief(Math.round(millicpus / 100) / 10);

function subject({ label, subject }) {
  const kind = SUBJECTS[label.split("_")[0]];
  return kind ? link(kind, subject) : label === "LEADER_ELECTED" ? h("a", { href: "#/shards" }, `shard ${plain(subject)}`) : plain(subject);
}

// FINISHED only means that the driver has exited. Its submission has the exit code.
export function stateOfJob(job) {
  if (job.state !== "FINISHED") return badgeOf(job);
  return job.submission?.state === "SUCCEEDED" ? badge("SUCCEEDED") : h("span", { class: "badge plain", title: "The driver has exited, with any exit code." }, "Exited");
}

export async function withSubmissions(app, jobs) {
  const { rows } = await app.list("submissions", { filters: jobs.length === 1 ? [`jobs~${jobs[0].id}`] : [], limit: 1000 });
  return jobs.map((job) => ({ ...job, submission: rows.find((submission) => submission.jobs.includes(job.id)) }));
}

export async function withMachines(app, nodes) {
  const { rows } = await app.list("machines", { limit: 10000 });
  return nodes.map((node) => ({ ...node, machine: rows.find((machine) => machine.node === node.id) }));
}

const JOINS = { jobs: withSubmissions, nodes: withMachines };

function mailbox({ waiting, max_pending_calls: max }) {
  // Most mailboxes may hold millions of calls. Their bar has a logarithmic scale.
  if (max == null || max >= 1e6) return meter([[Math.log10(1 + waiting), "accent"]], 6, count(waiting));
  return meter([[waiting, waiting >= max ? "bad" : waiting > 0.8 * max ? "wait" : "accent"]], max, `${count(waiting)} / ${count(max)}`);
}

// A column with `isFor` is shown only if it applies to one of the rows.
export const COLUMNS = {
  nodes: [{ title: "Id", sort: "id", draw: (node) => [link("nodes", node.id), node.is_head && h("span", { class: "soft" }, " head")] },
    "state", { title: "Host", sort: "hostname", draw: (node) => [plain(node.hostname), h("small", { class: "soft" }, plain(node.address))] },
    measured("CPUs used", "millicpus_used", cpus), measured("Memory", "memory_used_bytes", bytes), measured("Disk", "disk_used_bytes", bytes),
    { ...ofNode("CPUs held", (node) => usage(held(node, "CPU"), node.resources.CPU ?? 0)), doc: "Reserved by tasks and actors." },
    { ...ofNode("GPUs held", (node) => (hasGpus(node) ? usage(held(node, "GPU"), node.resources.GPU) : "–")), doc: "Reserved by tasks and actors.", isFor: hasGpus },
    STORE, "workers", "started_at_us"],
  gpus: ["node", GPU, "model", LOAD,
    { title: "Memory", sort: "memory_used_bytes", draw: (gpu) => (gpu.memory_bytes == null ? "–" : usage(gpu.memory_used_bytes, gpu.memory_bytes, bytes)) }, "uuid"],
  "gpu-workers": ["worker", GPU, { title: "Actors", draw: ({ actors }) => cell("actors", "class", actors) }, LOAD, "memory_bytes"],
  workers: ["id", "role", "state", "job", "pid", "running", "actors", "resident_bytes", "cpu_us", "threads"],
  jobs: ["id", { title: "State", sort: "state", draw: stateOfJob }, { title: "Submission", draw: (job) => cell("jobs", "submission", job.submission?.id) },
    PROGRESS, "running", "failed", "started_at_us", "duration_us",
    { title: "Command", sort: "entrypoint", style: "long", draw: (job) => [plain(job.entrypoint), job.detail && h("small", { class: "soft", title: plain(job.detail) }, plain(job.detail))] }],
  submissions: ["id", "state", "exit_code", "jobs", "node", "submitted_at_us", "duration_us", "command", "detail"],
  metrics: [{ title: "Name", sort: "name", draw: ({ name, help }) => h("code", { title: plain(help) }, plain(name)) }, "kind",
    { title: "Value", style: "number", doc: "Of a histogram: the mean.", draw: (row) => (row.count === 0 ? "–" : figure(row.value / (row.count ?? 1))) }, "count", "labels"],
  functions: [{ title: "Function", draw: (row) => h("a", { href: tasksOf(row.name, `job=${row.job}`), title: plain(row.name) }, short(row.name)) },
    "job", PROGRESS, "waiting", "queued", "running", "failed", "mean_us"],
  tasks: ["id", "name", "state", "job", "worker", "started_at_us", "duration_us",
    { title: "Detail", sort: "detail", style: "long", draw: (task) => (task.origin ? h("span", { class: "soft" }, `caused by ${short(task.origin)}`) : cell("tasks", "detail", task.detail)) }],
  actors: ["id", "class", "name", "state", { title: "Mailbox", sort: "waiting", draw: mailbox },
    { title: "GPUs", style: "number", draw: (actor) => (hasGpus(actor) ? figure(actor.resources.GPU) : "–"), isFor: hasGpus }, "restarts", "job", "worker", "detail"],
  entities: ["class", "key", "is_durable", { title: "Mailbox", sort: "waiting", draw: mailbox }, "running", "job", "worker"],
  messages: [{ title: "Id", sort: "id", draw: ({ id }) => h("code", {}, id) }, "state", "class", "key", "method", "failures",
    { title: "Last error", sort: "error", style: "long", draw: ({ error }) => cell("messages", "detail", error) }],
  reminders: ["class", "key", { title: "Name", sort: "name", draw: ({ name }) => plain(name) }, "due_at_us", "period_us", "method"],
  runs: ["workflow", { title: "Id", sort: "key", draw: (run) => h("a", { href: href("runs", { filters: [`workflow=${run.workflow}`, `key=${run.key}`] }) }, plain(run.key)) },
    "state", "step", "started_at_us", { title: "Error", sort: "error", style: "long", draw: ({ error }) => cell("runs", "detail", error) }],
  objects: ["id", "size_bytes", "made_by", "worker", "reference", "node", "job", "created_at_us"],
  "placement-groups": ["id", "name", "state", "strategy", "bundles", "nodes", "job"],
  shards: ["shard", "role", "node", "address", "term", "committed", "applied", "lag", "log_bytes"],
  events: ["occurred_at_us", "severity", { title: "Subject", draw: subject }, "message"],
};

const STEP_COLUMNS = [
  { title: "Step", draw: (step) => [plain(step.name), h("small", { class: "soft" }, plain(step.kind))] },
  { title: "State", draw: (step) => badge(step.status) },
  { title: "Started", draw: (step) => cell("steps", "started_at_us", step.started_ms && step.started_ms * 1e3) },
  { title: "Duration", style: "number", draw: (step) => cell("steps", "duration_us", step.started_ms && step.ended_ms && (step.ended_ms - step.started_ms) * 1e3) },
  { title: "Failures", style: "number", draw: (step) => count(step.failures) },
  { title: "Last error", sort: "error", style: "long", draw: (step) => cell("steps", "detail", step.error) },
];
// What follows a list that has one row.
const DETAILS = { runs: (run) => table({ name: "steps" }, STEP_COLUMNS, run.steps) };

const NOTHING = {
  jobs: "No job has run yet. Start one with: actinic job submit -- PROGRAM",
  submissions: "No program was submitted. Submit one with: actinic job submit -- PROGRAM",
  metrics: "No program has a metric of its own. The module actinic::metrics defines them.",
  tasks: "No task has run yet. Each call of a #[remote] function or method appears here.",
  functions: "No task has run yet.",
  actors: "There is no actor. Each instance of a #[remote] type appears here.",
  entities: "No entity is in memory. An entity starts with its first call.",
  messages: "There is no message to show.",
  reminders: "There is no reminder to show.",
  runs: "There is no run of a workflow to show.",
  objects: "No process has a reference to an object over 100 KiB. Smaller values stay inside their process.",
  "placement-groups": "There is no placement group. A group reserves resources on several nodes at once.",
  shards: "There are no replicas. Only a running cluster replicates its control store.",
  workers: "No process runs.",
  gpus: "No node reports a GPU.",
  "gpu-workers": "No driver of a GPU reports a process of this cluster.",
  logs: "No worker has written a line. Drivers and embedded runtimes write to their own terminal.",
};

export const nothing = (name, route) => empty(route?.filters.length ? "Nothing matches these filters." : NOTHING[name] ?? "There is nothing yet.");
export const rowsOf = (app, name, rows, route) =>
  rows.length ? table(app.kinds[name], COLUMNS[name].filter(({ isFor }) => !isFor || rows.some(isFor)), rows, route) : nothing(name, route);

// `states` maps each state to its count, or to null.
export function chips(route, column, states) {
  const others = route.filters.filter((filter) => !filter.startsWith(column + "="));
  const isExit = (state) => route.page === "jobs" && state === "FINISHED";
  const chip = (state, text) => {
    const isOn = state ? route.filters.includes(`${column}=${state}`) : others.length === route.filters.length;
    const target = href(route.page, { filters: state ? [...others, `${column}=${state}`] : others, sort: route.sort });
    return h("a", { class: `chip ${state && !isExit(state) ? tone(state) : ""}`, href: target, "aria-current": isOn && "true" }, text);
  };
  return [chip(null, "All"), Object.entries(states).map(([state, amount]) => chip(state, (isExit(state) ? "Exited" : words(state)) + (amount == null ? "" : " " + count(amount))))];
}

export function filterBar(route, example, ...first) {
  const without = (filter) => href(route.page, { filters: route.filters.filter((other) => other !== filter), sort: route.sort, view: route.view });
  const active = route.filters.map((filter) => h("a", { class: "chip accent", href: without(filter), "aria-label": `Remove the filter ${filter}` }, plain(filter).slice(0, 60) + " ×"));
  const input = h("input", { name: "filter", placeholder: `Filter, such as ${example}`, "aria-label": "Add a filter", autocomplete: "off", spellcheck: "false" });
  return h("div", { class: "row" }, first, h("span", { class: "grow" }), active, h("form", { "data-action": "filter" }, input));
}

export const failedPage = (route) => [h("section", { class: "card" }, filterBar(route, "state=running"), empty("This page cannot be shown. The reason is above."))];

// For each cursor that this tab has offered: the cursor of the page before it, and the number of rows up to it.
const trail = new Map();
const TRAIL_MAX = 1000;

export function footer(route, { rows, total, next, dropped }) {
  const to = (cursor, text) => h("a", { class: "button", href: href(route.page, { filters: route.filters, sort: route.sort, cursor }) }, text);
  const { previous, skipped } = route.cursor ? trail.get(route.cursor) ?? {} : { skipped: 0 };
  // Each refresh offers a new cursor, so the one in use is stored again, as the latest.
  for (const [cursor, place] of [[route.cursor, { previous, skipped }], [next, { previous: route.cursor, skipped: skipped == null ? null : skipped + rows.length }]]) {
    trail.delete(cursor);
    trail.set(cursor, place);
  }
  if (trail.size > TRAIL_MAX) trail.delete(trail.keys().next().value);
  const range = skipped > 0 ? `${count(skipped + 1)} to ${count(skipped + rows.length)}` : count(rows.length);
  const lost = dropped > 0 ? `. ${count(dropped)} more were dropped under load or for newer ones` : "";
  return h("div", { class: "row" }, h("span", { class: "soft grow", "data-total": total }, `${range} of ${count(total)}${lost}`),
    route.cursor && to(null, "First page"), previous && to(previous, "Previous page"), next && to(next, "Next page"));
}

export async function listing(app, route, title, example, states, name = route.page) {
  const page = await app.list(name, { ...route, limit: PAGE_ROWS });
  const rows = (await JOINS[name]?.(app, page.rows)) ?? page.rows;
  return h("section", { class: "card", "aria-label": title }, filterBar(route, example, states ?? h("h2", {}, title)), rowsOf(app, name, rows, route), rows.length === 1 && DETAILS[name]?.(rows[0]), page.total > 0 && footer(route, page));
}

// A short list, with a link to the whole one.
export async function excerpt(app, title, name, filters, { limit = 12, sort, isOptional } = {}) {
  const page = await app.list(name, { filters, limit, sort });
  const all = page.total > limit && h("a", { href: href(name, { filters, sort }) }, `All ${count(page.total)}`);
  return !(isOptional && page.total === 0) && card(title, all, rowsOf(app, name, (await JOINS[name]?.(app, page.rows)) ?? page.rows));
}
