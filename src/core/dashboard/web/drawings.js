// Charts, the task graph, the timeline and the flame graph, as SVG.

import { clock, count, duration, h, legend, plural, short, tone, words } from "./view.js";

// The smallest of 1, 2 or 5 times a power of `base` that is at least `value`.
function ceiling(value, base = 10) {
  const power = base ** Math.floor(Math.log(value) / Math.log(base));
  return (base === 10 ? [1, 2, 5, 10] : [1, 2]).map((factor) => factor * power).find((top) => top >= value);
}

// A longer time between two samples is a gap in the record. Those of over an hour ago are five minutes apart.
const gapUs = (age) => (age > 33e8 ? 75e7 : 15e7);

// `curves` are { name, style, value(sample, previous) }. The shortest range shrinks to the recorded time.
export function chart(samples, range, curves, format, width, base) {
  const [left, top, bottom, right] = [62, 8, 132, width - 6];
  const end = samples.at(-1).at_us;
  const span = range > 300e6 ? range : Math.min(Math.max(end - samples[0].at_us, 30e6), range);
  const first = samples.findIndex((sample) => sample.at_us >= end - span);
  const shown = samples.slice(first);
  const values = curves.map((curve) => shown.map((sample, at) => curve.value(sample, samples[first + at - 1])));
  const runs = [];
  shown.forEach(({ at_us }, at) => (at && at_us - shown[at - 1].at_us < gapUs(end - shown[at - 1].at_us) ? runs.at(-1).push(at) : runs.push([at])));
  const max = ceiling(Math.max(2, ...values.flat()), base);
  const x = (at) => (right - ((end - shown[at].at_us) / span) * (right - left)).toFixed(1);
  const y = (value) => (bottom - (value / max) * (bottom - top)).toFixed(1);
  const rules = [0, max / 2, max].map((value) => [
    h("line", { class: "rule", x1: left, x2: right, y1: y(value), y2: y(value) }),
    h("text", { x: left - 7, y: +y(value) + 4, "text-anchor": "end" }, format(value)),
  ]);
  const paths = curves.map(({ style }, index) => {
    const line = (run) => "M" + run.map((at) => `${x(at)} ${y(values[index][at])}`).join("L");
    const area = (run) => `${line(run)}V${bottom}H${x(run[0])}Z`;
    return h("g", { class: style }, h("path", { class: "area", d: runs.map(area).join("") }), h("path", { class: "curve", d: runs.map(line).join("") }));
  });
  const latest = curves.map(({ name }, index) => `${name} ${format(values[index].at(-1))}`);
  const times = [h("text", { x: left, y: 148 }, clock(end - span)), h("text", { x: (left + right) / 2, y: 148, "text-anchor": "middle" }, clock(end - span / 2)),
    h("text", { x: right, y: 148, "text-anchor": "end" }, clock(end))];
  return {
    legends: curves.map(({ style }, index) => legend(style, latest[index])),
    picture: h("svg", { class: "chart", width, height: 152, role: "img", "aria-label": latest.join(", ") }, rules, paths, times),
  };
}

// Edges as [from, to, style]: data (accent), control (plain) and stateful (busy).
function edgesOf(tasks, isByFunction) {
  const edges = [];
  const lastCall = new Map();
  for (const task of tasks) {
    const inputs = task.inputs.map((object) => object.split(":")[0]);
    for (const input of inputs) edges.push([input, task.id, "accent"]);
    if (lastCall.has(task.actor) && task.kind !== "CONSTRUCTOR") edges.push([lastCall.get(task.actor), task.id, "busy"]);
    // An edge from the driver to every task would hide the others.
    if (task.parent || !(inputs.length || lastCall.has(task.actor))) edges.push([task.parent ?? "driver", task.id, "plain"]);
    // Among functions, only the edge from the constructor tells something.
    if (task.actor && (!isByFunction || task.kind === "CONSTRUCTOR")) lastCall.set(task.actor, task.id);
  }
  return edges;
}

const URGENCY = ["FAILED", "RUNNING", "QUEUED", "WAITING", "CANCELLED", "FINISHED"];

// Layers by longest path, and orders each layer by the mean position of its predecessors (Sugiyama et al., 1981).
function arrange(boxes, edges) {
  const before = new Map([...boxes.keys()].map((key) => [key, []]));
  edges.forEach(([from, to]) => before.get(to).push(boxes.get(from)));
  const layer = (box) => {
    if (box.layer == null) {
      // A cycle among functions ends here.
      box.layer = -1;
      box.layer = Math.max(-1, ...before.get(box.key).map(layer)) + 1;
    }
    return box.layer;
  };
  const layers = [];
  boxes.forEach((box) => (layers[layer(box)] ??= []).push(box));
  const rows = Math.max(...layers.flatMap((all) => all.length));
  layers.forEach((all) => {
    const pull = (box) => before.get(box.key).reduce((sum, other, _, { length }) => sum + (other.row ?? 0) / length, 0);
    all.sort((one, other) => pull(one) - pull(other)).forEach((box, at) => (box.row = ((at + 0.5) * rows) / all.length - 0.5));
  });
  return [layers.length, rows];
}

// With `targetOfName`, the tasks of a function share one box.
export function graph(attempts, targetOfName) {
  const ordered = attempts.toSorted((one, other) => (one.started_at_us ?? 9e15) - (other.started_at_us ?? 9e15));
  const tasks = [...new Map(ordered.map((task) => [task.id, task])).values()];
  const keys = new Map([["driver", "driver"], ...tasks.map((task) => [task.id, targetOfName ? "f " + task.name : task.id])]);
  const boxes = new Map([["driver", { key: "driver", name: "driver", tasks: [] }]]);
  for (const task of tasks) {
    const key = keys.get(task.id);
    if (!boxes.has(key)) boxes.set(key, { key, name: task.name, tasks: [] });
    boxes.get(key).tasks.push(task);
  }
  const named = edgesOf(tasks, Boolean(targetOfName)).map(([from, to, style]) => [keys.get(from), keys.get(to), style]);
  const edges = [...new Map(named.filter(([from, to]) => from && from !== to).map((edge) => [edge.join("\n"), edge])).values()];
  const [columns, rows] = arrange(boxes, edges);
  const [width, height] = [156, 40];
  const corner = (box) => [2 + box.layer * (width + 56), 2 + box.row * (height + 10)];
  const curve = ([from, to, style]) => {
    const [[x1, y1], [x2, y2]] = [corner(boxes.get(from)), corner(boxes.get(to))];
    const [a, b] = [y1 + height / 2, y2 + height / 2];
    return h("path", { class: `edge ${style}`, d: `M${x1 + width} ${a}C${x1 + width + 34} ${a} ${x2 - 34} ${b} ${x2} ${b}m-5 -3l5 3l-5 3` });
  };
  const draw = (box) => {
    const [[x, y], [first]] = [corner(box), box.tasks];
    const state = URGENCY.find((state) => box.tasks.some((task) => task.state === state));
    const inState = box.tasks.filter((task) => task.state === state).length;
    const time = first?.duration_us != null ? ", " + duration(first.duration_us) : "";
    const note = !first ? "the program" : targetOfName ? `${count(inState)} of ${count(box.tasks.length)} ${state.toLowerCase()}` : words(state) + time;
    const name = short(box.name).length > 20 ? short(box.name).slice(0, 19) + "…" : short(box.name);
    const parts = [h("rect", { x, y, width, height, rx: 7 }), h("text", { class: "name", x: x + 10, y: y + 17 }, name), h("text", { x: x + 10, y: y + 32 }, note)];
    if (!first) return h("g", { class: "plain" }, parts);
    return h("svg:a", { class: tone(state), href: targetOfName?.(box.name) ?? `#/tasks/${first.id}` }, h("title", {}, short(box.name)), parts);
  };
  const size = { width: columns * (width + 56) - 52, height: rows * (height + 10) - 6 };
  return h("svg", { class: "graph", ...size, role: "group", "aria-label": "Task graph" }, edges.map(curve), [...boxes.values()].map(draw));
}

// Each process has as many lanes as tasks have run there at the same time, up to twelve.
export function timeline(attempts, width) {
  const tasks = attempts.toSorted((one, other) => one.started_at_us - other.started_at_us);
  const start = tasks[0].started_at_us;
  const span = Math.max(1, ...tasks.map((task) => task.started_at_us + task.duration_us - start));
  const names = [...new Set(tasks.map((task) => task.name))].sort();
  const style = (name) => "c" + Math.min(names.indexOf(name), 7);
  const [left, right] = [128, width - 4];
  const x = (us) => left + ((us - start) / span) * (right - left);
  let y = 22;
  const groups = [...Map.groupBy(tasks, (task) => task.worker)].sort(([one], [other]) => one.localeCompare(other, "en", { numeric: true })).map(([worker, own]) => {
    const [ends, top] = [[], y];
    const bars = own.map((task) => {
      const free = ends.findIndex((end) => end <= task.started_at_us);
      const lane = free >= 0 ? free : Math.min(ends.length, 11);
      ends[lane] = task.started_at_us + task.duration_us;
      const box = { x: x(task.started_at_us).toFixed(1), y: top + 6 + lane * 17, width: Math.max(1, x(ends[lane]) - x(task.started_at_us) - 0.5).toFixed(1), height: 14, rx: 2 };
      const about = `${short(task.name)}: ${task.state.toLowerCase()}, ${duration(task.duration_us)}`;
      return h("svg:a", { href: `#/tasks/${task.id}`, tabindex: -1, class: task.state === "FAILED" ? "bad" : style(task.name) }, h("title", {}, about), h("rect", box));
    });
    y += ends.length * 17 + 9;
    return h("g", {}, h("line", { class: "rule", x1: 0, x2: right, y1: top, y2: top }), h("text", { x: 0, y: top + 17 }, worker), bars);
  });
  const step = ceiling(span / Math.max(2, (right - left) / 110));
  const ticks = Array.from({ length: Math.ceil((0.94 * span) / step) }, (_, at) => [
    h("line", { class: "rule", x1: x(start + at * step), x2: x(start + at * step), y1: 4, y2: y }),
    h("text", { x: x(start + at * step) + 4, y: 14 }, at ? "+" + duration(at * step) : clock(start)),
  ]);
  const legends = names.slice(0, 8).map((name, at) => legend(style(name), at === 7 && names.length > 8 ? "others" : short(name)));
  return {
    legends: [legends, tasks.some((task) => task.state === "FAILED") && legend("bad", "failed")],
    picture: h("svg", { class: "lanes", width, height: y, role: "img", "aria-label": `${tasks.length} tasks in ${duration(span)}` }, ticks, groups),
  };
}

const DEPTH_MAX = 24;

// Merges the tasks with the same chain of functions above them. Deeper tasks count for their ancestor at `DEPTH_MAX`.
function stacks(attempts) {
  const tasks = new Map(attempts.map((task) => [task.id, task]));
  const frame = (name) => ({ name, total: 0, own: 0, tasks: 0, below: new Map() });
  const root = frame("all tasks");
  for (const task of attempts) {
    const chain = [task];
    while (tasks.has(chain.at(-1).parent) && chain.length <= tasks.size) chain.push(tasks.get(chain.at(-1).parent));
    const names = [...(chain.at(-1).parent ? ["a task without an event"] : []), ...chain.reverse().map(({ name }) => name)];
    let at = root;
    root.total += task.duration_us;
    for (const name of names.slice(0, DEPTH_MAX)) {
      if (!at.below.has(name)) at.below.set(name, frame(name));
      at = at.below.get(name);
      at.total += task.duration_us;
    }
    [at.own, at.tasks] = [at.own + task.duration_us, at.tasks + 1];
  }
  return root;
}

// `zoom` has the names down to the bar that fills the width. `target` gives the link for such a path.
export function flame(attempts, zoom, target, width) {
  const root = stacks(attempts);
  const names = [...new Set(attempts.map((task) => task.name))].sort();
  const bars = [];
  let rows = 0;
  const draw = (frame, path, x, size) => {
    if (size < 1) return;
    const y = 24 * path.length;
    const own = frame.tasks ? `, of which ${duration(frame.own)} in ${plural(frame.tasks, "task")} of its own` : "";
    const text = `${short(frame.name)} ${duration(frame.total)}`;
    const room = Math.floor((size - 10) / 7);
    const style = names.includes(frame.name) ? "c" + (names.indexOf(frame.name) % 7) : "c7";
    bars.push(h("svg:a", { class: style, href: target(path) }, h("title", {}, `${text}${own}`), h("rect", { x: x.toFixed(1), y, width: Math.max(size - 1, 0.5).toFixed(1), height: 22, rx: 3 }),
      room > 2 && h("text", { x: (x + 6).toFixed(1), y: y + 15 }, text.length > room ? text.slice(0, room - 1) + "…" : text)));
    rows = Math.max(rows, path.length + 1);
    const zoomed = frame.below.get(zoom[path.length]);
    if (zoomed) return draw(zoomed, [...path, zoomed.name], x, size);
    for (const inner of [...frame.below.values()].sort((one, other) => other.total - one.total)) {
      const part = (size * inner.total) / Math.max(frame.total, 1);
      draw(inner, [...path, inner.name], x, part);
      x += part;
    }
  };
  draw(root, [], 0, width);
  return h("svg", { class: "flame", width, height: 24 * rows, role: "group", "aria-label": "Flame graph of task time" }, bars);
}
