// Why work has failed: the failures of the overview, the outcome of a job, failed tasks by cause, and the log of a driver.

import { stateOfJob } from "./lists.js";
import { badge, bytes, card, cell, clock, count, duration, empty, gist, h, href, link, plain, plural, short, table } from "./view.js";

const ATTEMPTS_READ = 1000;
const CAUSES_SHOWN = 5;
const LOG_BYTES = 16384;

// The rows are submissions, and jobs without one.
export function recentFailures({ failures, failures_total: total }) {
  const isJob = (row) => "entrypoint" in row;
  const why = (row) => (isJob(row) ? plain(row.state !== "RUNNING" && row.detail || plural(row.failed, "failed task")) : row.exit_code == null ? plain(row.detail ?? "–") : `exit code ${row.exit_code}`);
  const columns = [
    { title: "Run", draw: (row) => (isJob(row) ? link("jobs", row.id, `job ${row.id}`) : link("submissions", row.id, `submission ${row.id}`)) },
    { title: "State", draw: (row) => (isJob(row) ? stateOfJob(row) : badge(row.state)) },
    { title: "Failure", sort: "detail", style: "long", draw: why },
    { title: "Started", draw: (row) => clock(row.started_at_us ?? row.submitted_at_us) },
    { title: "Duration", style: "number", draw: (row) => cell("jobs", "duration_us", row.duration_us) },
    { title: "Command", style: "long", draw: (row) => cell("jobs", "command", row.command ?? row.entrypoint) },
  ];
  const more = total > failures.length && [h("span", { class: "soft" }, `${failures.length} of ${count(total)}`),
    h("a", { href: href("submissions", { filters: ["state=FAILED|LOST"] }) }, "Submissions"), h("a", { href: href("jobs", { filters: ["failed>0"] }) }, "Jobs")];
  return total > 0 && h("section", { class: "card alarm", "aria-label": "Failures" },
    h("div", { class: "row" }, h("h2", { class: "grow" }, "Failures of the last 24 hours"), more), table({ name: "failures" }, columns, failures));
}

// One of `job` and `submission` can be missing.
export function outcome(job, submission) {
  const run = job ?? submission;
  const facts = [
    ["State", job ? stateOfJob(job) : badge(submission.state)],
    submission && ["Exit code", cell("submissions", "exit_code", submission.exit_code)],
    submission && ["Attempts", count(submission.attempt)],
    submission && (job ? ["Submission", [link("submissions", submission.id), " ", badge(submission.state)]] : ["Jobs", cell("submissions", "jobs", submission.jobs)]),
    ["Started", cell("jobs", "started_at_us", run.started_at_us)],
    ["Duration", cell("jobs", "duration_us", run.duration_us)],
    ["Command", h("code", {}, cell("jobs", "command", submission?.command ?? job.entrypoint))],
  ];
  const reasons = [...new Set([job?.detail, submission?.detail])].filter(Boolean);
  return [h("div", { class: "body" }, h("dl", { class: "facts" }, facts.filter(Boolean).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", { "data-fact": name }, value))))),
    reasons.map((reason) => h("div", { class: "body" }, h("p", { class: "notice whole wait", "data-fact": "Reason" }, plain(reason))))];
}

export async function driverLog(app, submission) {
  const title = "The driver's log";
  if (!submission) return card(title, null, empty("This driver writes to its own terminal. The cluster keeps the log of a program that actinic job submit starts."));
  if (submission.state === "QUEUED" && submission.started_at_us == null) return card(title, null, empty("The driver has not started."));
  // The rest of the page is useful without the log.
  const { start, text, error } = await app.get(`submissions/${encodeURIComponent(submission.id)}/log?tail=${LOG_BYTES}`).catch((error) => ({ error }));
  if (error || !text) return card(title, null, empty(error ? `The log cannot be read: ${plain(error.message)}` : "The driver has written nothing."));
  const cut = start > 0 && h("span", { class: "soft" }, `The last ${bytes(LOG_BYTES)}. All of it: `, h("code", {}, `actinic job logs ${submission.id}`));
  return card(title, cut, h("pre", { id: "driver-log", tabindex: 0 }, plain(text).trimEnd()));
}

const endOf = (task) => task.started_at_us + (task.duration_us ?? 0);
const errorOf = (task) => (task.detail ?? "").split("\n  passed on by ")[0];

// Errors have the same cause if their beginnings differ only in numbers and ids.
function byCause(attempts) {
  const key = (task) => `${task.job} ${errorOf(task).replace(/node \w+|[0-9a-f]*\d[0-9a-f]*/g, "#").slice(0, 200)}`;
  return [...Map.groupBy(attempts.toSorted((one, other) => endOf(one) - endOf(other)), key).values()].map((all) => {
    const { origins = [], dependents = [] } = Object.groupBy(all, (task) => (task.origin ? "dependents" : "origins"));
    return { first: origins[0] ?? all[0], origins, dependents, isRetried: all.every((task) => task.is_retried) };
  });
}

function cause({ first, origins, dependents, isRetried }) {
  const failed = (name, text) => h("a", { href: href("tasks", { filters: [`job=${first.job}`, `name=${name}`, "state=FAILED"] }) }, text);
  const more = origins.length > 1 && [", and ", failed(first.name, `${plural(origins.length - 1, "more attempt")} with such an error`)];
  // An attempt without a duration has not run in the process that reports it.
  const where = [first.duration_us == null ? " reported by " : " in ", link("workers", first.worker), " of ", link("jobs", first.job, `job ${first.job}`), ` at ${clock(endOf(first))}`, first.duration_us != null && ` after ${duration(first.duration_us)}`];
  const below = [...Map.groupBy(dependents, (task) => task.name)].map(([name, all]) => h("li", {}, failed(name, short(name)), `: ${plural(all.length, "task")} failed because of it`));
  return h("div", { class: "cause" },
    h("p", {}, h("strong", {}, short(first.origin ?? first.name)), " ",
      h("span", { class: "soft" }, origins.length ? [link("tasks", first.id), where, more] : "is not among these attempts", isRetried && ". A retry has followed each of them.")),
    h("p", { class: `notice whole ${isRetried ? "wait" : "bad"}` }, gist(errorOf(first))), below.length > 0 && h("ul", {}, below));
}

// With `isFromStart` the first cause leads, otherwise the latest. Errors that were retried come last.
export async function causes(app, filters, isFromStart) {
  const sort = isFromStart ? "started_at_us" : "-started_at_us";
  // Origins are read apart, so that the attempts which inherit their errors cannot crowd them out.
  const pages = await Promise.all(["origin=null", "origin!=null"].map((origin) => app.list("tasks", { filters: [...filters, "state=FAILED", origin], sort, limit: ATTEMPTS_READ })));
  const [rows, total] = [pages.flatMap((page) => page.rows), pages[0].total + pages[1].total];
  const all = byCause(rows).sort((one, other) => one.isRetried - other.isRetried || (isFromStart ? 1 : -1) * (endOf(one.first) - endOf(other.first)));
  const part = total > rows.length ? `, among the ${isFromStart ? "first" : "latest"} ${count(rows.length)}` : "";
  const scope = [h("span", { class: "soft" }, `${all.length > CAUSES_SHOWN ? `${CAUSES_SHOWN} of ` : ""}${plural(all.length, "cause")}${part}`),
    h("a", { href: href("tasks", { filters: [...filters, "state=FAILED"] }) }, plural(total, "failed attempt"))];
  const gaps = [pages[0].dropped > 0 && "Records of tasks were dropped, so some attempts may be missing. The first error of each function is kept.",
    app.live.lost_nodes > 0 && "The errors on lost nodes are unknown, and may be earlier."].filter(Boolean);
  return all.length > 0 && card(isFromStart ? "Errors of tasks, the earliest first" : "Failures by cause", scope,
    gaps.length > 0 && h("div", { class: "body" }, h("p", { class: "soft" }, gaps.join(" "))), all.slice(0, CAUSES_SHOWN).map(cause));
}
