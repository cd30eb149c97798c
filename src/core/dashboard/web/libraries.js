// The pages Serve, Data and Tune. They are drawn from the metrics of these libraries, which docs/reference/metrics.md lists.

import { brief, card, count, duration, empty, figure, h, link, meter, plain, table } from "./view.js";

const metrics = async (app, prefix) => (await app.list("metrics", { filters: [`name~${prefix}`], limit: 10000 })).rows.filter((row) => row.name.startsWith(prefix));
const sum = (rows, name, state) => rows.filter((row) => row.name === name && (!state || row.labels.state === state)).reduce((total, row) => total + Number(row.value), 0);
const number = (title, draw, doc) => ({ title, style: "number", draw, doc });
const total = (title, name, state) => number(title, (rows) => count(sum(rows, name, state)));
const label = (title, name) => ({ title, draw: ([row]) => plain(row.labels[name] ?? "") });
const tableOf = (name, columns, groups, nothing) => (groups.length ? table({ name }, columns, groups) : empty(nothing));

// The rows with the same values of these labels. Rows without the last label are left out.
function groups(rows, ...labels) {
  const all = Map.groupBy(rows.filter((row) => labels.at(-1) in row.labels), (row) => labels.map((name) => row.labels[name]).join(" "));
  return [...all].sort(([one], [other]) => one.localeCompare(other, "en", { numeric: true })).map(([, group]) => group);
}

// Returns a function that draws the job and the process of a gauge.
async function owners(app) {
  const { rows } = await app.list("workers", { limit: 10000 });
  return ([{ labels }]) => {
    const job = rows.find((worker) => worker.id === labels.worker)?.job;
    return [job != null && [link("jobs", job, `job ${job}`), " in "], link("workers", labels.worker)];
  };
}

// The upper bound of the bucket that has this quantile, over the histograms of all nodes.
function quantile(rows, name, part) {
  const histograms = rows.filter((row) => row.name === name);
  const all = histograms.reduce((total, row) => total + row.count, 0);
  if (all === 0) return "–";
  const bounds = histograms[0].buckets.map(([bound]) => duration(bound * 1e6));
  const at = bounds.findIndex((_, at) => histograms.reduce((total, row) => total + (row.buckets[at]?.[1] ?? 0), 0) >= part * all);
  return at < 0 ? `> ${bounds.at(-1)}` : `≤ ${bounds[at]}`;
}

// The readings of the last seconds, for rates.
const RATE_MS = 10000;
let readings = [];

export async function serve(app) {
  const [rows, now] = [await metrics(app, "serve_"), performance.now()];
  readings = [...readings.filter(({ at }) => now - at < RATE_MS), { at: now, rows }];
  const rate = (name) => (own) => {
    const before = readings[0].rows.filter((row) => row.labels.deployment === own[0].labels.deployment);
    return now - readings[0].at < 900 ? "–" : brief((1000 * Math.max(0, sum(own, name) - sum(before, name))) / (now - readings[0].at));
  };
  const replicas = (own) => {
    if (!own.some((row) => row.name === "serve_replicas")) return "Ended";
    const [running, target] = [sum(own, "serve_replicas"), sum(own, "serve_target_replicas")];
    return meter([[running, running < target ? "wait" : "good"]], target, `${count(running)} / ${count(target)}`);
  };
  const latency = (title, part) => number(title, (own) => quantile(own, "serve_latency_seconds", part), "Of all answers so far.");
  const columns = [label("Deployment", "deployment"), { title: "Running / intended replicas", draw: replicas },
    total("Queued", "serve_queued_requests"), total("At replicas", "serve_ongoing_requests"),
    number("Requests a second", rate("serve_requests_total")), number("Errors a second", rate("serve_errors_total")),
    total("Requests", "serve_requests_total"), total("Errors", "serve_errors_total"), latency("Median latency", 0.5), latency("99th percentile", 0.99)];
  return [card("Deployments", null, tableOf("deployments", columns, groups(rows, "deployment"), "No deployment has started."))];
}

export async function data(app) {
  const [rows, owner] = await Promise.all([metrics(app, "data_"), owners(app)]);
  const pipeline = (own) => {
    const [blocks, expected] = [sum(own, "data_pipeline_blocks"), sum(own, "data_pipeline_expected_blocks")];
    const steps = groups(own, "position", "step").filter((step) => sum(step, "data_step_blocks") > 0);
    const progress = expected > 0 ? meter([[blocks, "good"]], expected, `${count(blocks)} of about ${count(expected)} blocks`) : `${count(blocks)} blocks`;
    return card(`Pipeline ${plain(own[0].labels.pipeline)}`, [h("span", { class: "soft" }, owner(own)), progress],
      tableOf("steps", [label("Step", "step"), total("Rows", "data_step_rows"), total("Blocks", "data_step_blocks")], steps, "No step has given a block yet."));
  };
  const running = groups(rows, "worker", "pipeline").filter((own) => sum(own, "data_pipeline_running") > 0);
  const totals = groups(rows.filter((row) => row.kind === "COUNTER"), "step");
  return [running.length ? running.slice(0, 20).map(pipeline) : card("Pipelines", null, empty("No pipeline runs.")),
    totals.length > 0 && card("All pipelines so far", null, table({ name: "step-totals" }, [label("Step", "step"), total("Rows", "data_rows_total"), total("Blocks", "data_blocks_total")], totals))];
}

export async function tune(app) {
  const [rows, owner] = await Promise.all([metrics(app, "tune_"), owners(app)]);
  const progress = (own) => {
    const [of, all] = [(state) => sum(own, "tune_trials", state), sum(own, "tune_trials")];
    const parts = [[of("finished"), "good"], [of("stopped"), "plain"], [of("failed"), "bad"], [of("running"), "busy"]];
    return meter(parts, all, `${count(all - of("waiting") - of("running"))} / ${count(all)}`);
  };
  const states = (name, ...all) => all.map((state) => total(state, name, state.toLowerCase()));
  const columns = [label("Search", "search"), { title: "Runs in", draw: owner }, { title: "Ended / all trials", draw: progress },
    ...states("tune_trials", "Waiting", "Running", "Finished", "Stopped", "Failed"), number("Best score", (own) => figure(sum(own, "tune_best_score")), "Of the ended trials.")];
  const ended = rows.filter((row) => row.kind === "COUNTER");
  return [card("Searches", null, tableOf("searches", columns, groups(rows, "worker", "search"), "No running program has a search.")),
    ended.length > 0 && card("Trials of all searches so far", null, table({ name: "trials" }, states("tune_ended_trials_total", "Finished", "Stopped", "Failed"), [ended]))];
}
