// Elements, formats and tables. Texts of the cluster only ever become text nodes, so they cannot inject markup.

const SVG = new Set(["svg", "g", "path", "rect", "line", "text", "title", "svg:a"]);

export function h(tag, attributes, ...children) {
  const name = tag.replace("svg:", "");
  const element = SVG.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes ?? {})) if (value != null && value !== false) element.setAttribute(key, value);
  for (const child of children.flat(Infinity)) if (child != null && child !== false) element.append(child);
  return element;
}

// Changes the children of `parent` in place, so that focus, selection and scroll position survive each refresh.
// While the user is about to choose a link of a table, a refresh moves no row. If one would move, the table is marked as held.
export function patch(parent, children, isRefresh) {
  const wanted = children.flat(Infinity).filter(Boolean);
  const isAimedAt = isRefresh && parent.nodeName === "TBODY" && parent.querySelector("a:hover, a:focus-visible");
  const order = (rows) => rows.map((row) => row.firstChild.textContent + row.querySelector("a")?.href).join();
  if (isAimedAt && order([...parent.rows]) !== order(wanted)) return parent.setAttribute("data-held", "");
  wanted.forEach((next, at) => {
    const old = parent.childNodes[at];
    if (!old) return parent.append(next);
    if (old.nodeName !== next.nodeName) return old.replaceWith(next);
    if (old.nodeType === Node.TEXT_NODE) return void (old.data !== next.data && (old.data = next.data));
    for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    patch(old, [...next.childNodes], isRefresh);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

// --- formats ---

const digits = (value) => String(Number(value.toPrecision(3)));
export const count = (value) => Math.round(value).toLocaleString("en-US");
export const brief = (value) => (value >= 1e6 ? digits(value / 1e6) + " M" : value >= 1e4 ? digits(value / 1e3) + " k" : digits(value));
export const figure = (value) => (Number.isFinite(value) ? value.toLocaleString("en-US", Number.isInteger(value) ? {} : { maximumSignificantDigits: 5 }) : "–");
export const plural = (amount, noun) => `${count(amount)} ${noun}${amount === 1 ? "" : "s"}`;
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return `${digits(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}
export function duration(us) {
  if (us >= 6e7 && us < 36e8) return `${Math.floor(us / 6e7)} min ${Math.floor(us / 1e6) % 60} s`;
  const [size, unit] = [[864e8, "d"], [36e8, "h"], [1e6, "s"], [1e3, "ms"]].find(([size]) => us >= size) ?? [1, "µs"];
  return `${digits(us / size)} ${unit}`;
}
export function clock(us) {
  const time = new Date(us / 1000);
  const day = time.toDateString() === new Date().toDateString() ? "" : time.toLocaleDateString("sv") + " ";
  return day + time.toLocaleTimeString("en-GB");
}
// Drops colour codes, and takes a carriage return for the end of a line. Shows other control characters and changes of the text direction instead of obeying them.
export const plain = (text) => String(text).replace(/\x1b\[[\d;]*m/g, "").replace(/\r+\n?/g, "\n").replace(/[\0-\x08\x0b-\x1f\x7f-\x9f\u200e\u200f\u202a-\u202e\u2066-\u2069]/g, "\ufffd");
export const short = (name) => plain(name).split("::").pop();
export const words = (name) => (name[0].toUpperCase() + name.slice(1).toLowerCase()).replace(/(_at)?_(us|bytes)$/, "").replaceAll("_", " ");

const TONES = {
  good: "ALIVE DONE FINISHED SUCCEEDED CREATED LEADER OWNER",
  busy: "RUNNING BUSY FOLLOWER",
  wait: "WAITING QUEUED PENDING PENDING_CREATION DEPENDENCIES_UNREADY RESTARTING RESCHEDULING DRAINING LEARNER WARNING RETRIED",
  bad: "FAILED SET_ASIDE LOST UNRESPONSIVE ERROR STUCK",
};
export const tone = (state) => Object.keys(TONES).find((name) => TONES[name].split(" ").includes(state)) ?? "plain";

// --- parts ---

export function href(page, { filters = [], ...others } = {}) {
  const pairs = [...filters.map((filter) => ["filter", filter]), ...Object.entries(others).filter(([, value]) => value)];
  return `#/${page}${pairs.length ? "?" + new URLSearchParams(pairs) : ""}`;
}
export const badge = (state, style = tone(state)) => h("span", { class: `badge ${style}` }, words(state));
// The state of a row, with what its other columns add to it.
const stateOf = (row) => (row.is_stuck ? "STUCK" : row.is_retried ? "RETRIED" : row.state);
export const toneOf = (row) => (row.state === "DEAD" && (row.has_failed || row.has_left === false) ? "bad" : tone(stateOf(row)));
export const badgeOf = (row) => badge(stateOf(row), toneOf(row));
export const link = (kind, id, text = String(id).replace(/^([0-9a-f]{8})[0-9a-f]{24}/, "$1")) =>
  h("a", { class: "id", href: `#/${kind}/${encodeURIComponent(id)}` }, text);
export const empty = (text) => h("p", { class: "empty" }, text);
export const legend = (style, text) => h("span", { class: `legend ${style}` }, text);
export const card = (title, tools, ...body) =>
  h("section", { class: "card", "aria-label": title }, h("div", { class: "row" }, h("h2", { class: "grow" }, title), tools), body);
export const tile = (title, value, note, target, style = "") =>
  h(target ? "a" : "div", { class: `card tile ${style}`, href: target }, h("span", {}, title), h("strong", { "data-tile": title }, value), h("span", {}, note));

// `parts` are pairs of an amount and a tone.
export function meter(parts, total, text) {
  let x = 0;
  const rects = parts.map(([amount, style]) => {
    const width = total > 0 && amount > 0 ? Math.max((100 * amount) / total, 1.5) : 0;
    return h("rect", { class: style, x: (x += width) - width, width, height: 1 });
  });
  return h("span", { class: "meter" }, h("svg", { viewBox: `0 0 ${Math.max(x, 100)} 1`, preserveAspectRatio: "none", "aria-hidden": "true" }, rects), text);
}
export const usage = (used, total, format = brief) => meter([[used, used > 0.9 * total ? "wait" : "accent"]], total,
  h("span", {}, h("span", { class: "amount" }, format(used)), " ", h("span", { class: "amount" }, `/ ${format(total)}`)));

export function progress(row) {
  const pending = row.pending ?? row.waiting + row.queued;
  const parts = [[row.finished, "good"], [row.failed, "bad"], [row.cancelled, "plain"], [row.running, "busy"]];
  const total = parts.reduce((sum, [amount]) => sum + amount, pending);
  return meter(parts, total, `${count(total - pending - row.running)} / ${count(total)}`);
}

const LINKS = { node: "nodes", nodes: "nodes", worker: "workers", job: "jobs", jobs: "jobs", submission: "submissions", actor: "actors", parent: "tasks" };
const BADGES = ["state", "severity", "reference"];
const LONG = ["detail", "message", "entrypoint", "command", "key"];

// An error without its task and node.
export const gist = (error) => plain(error).replace(/^task `[^`]*` (?:failed on node \S+: |(panicked) on node \S+ )/, "$1 ").trim();

export function cell(kind, name, value, isWhole) {
  if (value == null || value.length === 0) return h("span", { class: "soft" }, "–");
  if (Array.isArray(value)) return value.map((item, at) => [at > 0 && (name === "supervisors" ? " › " : ", "), cell(kind, name, item, isWhole)]);
  if (typeof value === "object") {
    const entry = ([key, amount]) => (typeof amount === "string" ? `${key}=${amount}` : key.includes("memory") ? `${bytes(amount)} ${key}` : `${amount} ${key}`);
    return plain(Object.entries(value).filter(([, amount]) => amount !== 0 || name === "free").map(entry).join(", ")) || "–";
  }
  if (name === "id") return isWhole ? h("code", {}, String(value)) : link(kind, value);
  if (name === "inputs") return link("tasks", value.split(":")[0]);
  if (LINKS[name]) return link(LINKS[name], value);
  if (BADGES.includes(name) || (kind === "shards" && name === "role")) return badge(value);
  if (name.endsWith("_at_us")) return clock(value);
  if (name.endsWith("_us")) return duration(value);
  if (name.endsWith("_bytes")) return bytes(value);
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value === "number") return name === "pid" ? String(value) : count(value);
  if (name === "detail" && !isWhole) return gist(value);
  if (["role", "kind", "label", "strategy"].includes(name)) return words(value);
  const isPath = ["name", "class", "running", "origin"].includes(name) || (name === "made_by" && !value.includes(" "));
  return isPath && !isWhole ? h("span", { title: plain(value) }, short(value)) : plain(value);
}

// `columns` are names, or { title, sort, draw }. With `route`, the titles are links that sort.
export function table(kind, columns, rows, route) {
  const specs = columns.map((column) => {
    if (column.draw) return column;
    const { of, doc } = kind.columns.find(({ name }) => name === column);
    const isNumber = of === "integer" && !/_at_us$|^(id|job|shard)$/.test(column);
    const style = LONG.includes(column) ? "long" : isNumber ? "number" : null;
    return { title: words(column).replace(/^Cpu$/, "CPU time"), sort: column, doc, style, draw: (row) => (column === "state" ? badgeOf(row) : cell(kind.name, column, row[column])) };
  });
  const sorted = route && (route.sort ?? kind.sort);
  const head = ({ title, sort, doc, style }) => {
    const order = sort && (sorted === sort ? "ascending" : sorted === "-" + sort && "descending");
    const target = route && sort && href(route.page, { filters: route.filters, sort: order === "descending" ? sort : "-" + sort });
    const text = title + (order ? (order === "ascending" ? " ↑" : " ↓") : "");
    return h("th", { scope: "col", class: style === "number" && style, title: doc, "aria-sort": order }, target ? h("a", { href: target }, text) : text);
  };
  const line = (row) => h("tr", {}, specs.map(({ style, sort, draw }) => h("td", { class: style, title: style === "long" && row[sort] && plain(row[sort]) }, draw(row))));
  return h("div", { class: "scroll" }, h("table", { "data-kind": kind.name }, h("thead", {}, h("tr", {}, specs.map(head))), h("tbody", {}, rows.map(line))));
}
