// Login, routing, the live connection and the keyboard. The address holds all state of a page, so every view has a link.

import { filterOf } from "./filters.js";
import { failedPage } from "./lists.js";
import { PAGES, detail } from "./pages.js";
import { card, clock, empty, h, href, patch, plain } from "./view.js";

const [nav, header, notices, main, dialog] = ["nav", "header", "#notices", "main", "dialog"].map((name) => document.querySelector(name));
const root = document.documentElement;
const app = { kinds: null, live: {}, series: [] };
const status = { isPaused: false, isConnected: false, hasWholeMenu: false, loginError: null, pageError: null, commandError: null, warnings: new Set() };
let credential = localStorage.getItem("credential");
let connection = null;
// When the latest overview has arrived, and when the figures on the page were current. Both are times of this machine.
const times = { received: null, shown: null };
// An answer may be this late before the figures count as stale.
const LATE_MS = 4000;
// A page stays in the menu once it has had something to show.
const usedPages = new Set();

async function request(path, options = {}) {
  const sent = options.credential ?? credential;
  const response = await fetch("api/v1/" + path, { headers: { Authorization: `Bearer ${sent}` }, ...options });
  if (response.ok) return response;
  if (response.status === 401 && sent === credential) useCredential(null, "The session has ended, or the token is not valid.");
  throw new Error((await response.json().catch(() => null))?.error ?? `the server has answered with status ${response.status}`);
}

const get = async (path) => (await request(path)).json();

// Adds the warnings of the page to the set `warnings`.
async function list(warnings, kind, { filters, sort, cursor, limit }) {
  const page = await get(href(kind, { filters, sort, cursor, limit }).slice(2));
  page.warnings.forEach((warning) => warnings.add(warning));
  return page;
}

function route() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const [page, id] = path.split("/");
  const values = new URLSearchParams(query);
  const [sort, cursor, view] = ["sort", "cursor", "view"].map((name) => values.get(name));
  return { page: Object.hasOwn(PAGES, page) ? page : "overview", id: id && new URLSearchParams("id=" + id).get("id"), filters: values.getAll("filter"), sort, cursor, view };
}

const NOTICES_MAX = 6;

function drawFrame() {
  const { page } = route();
  const [, title, subtitle] = credential ? PAGES[page] : [null, "Log in", "This dashboard shows nothing without a credential."];
  document.title = `${title} · Actinic`;
  const isListed = (name) => status.hasWholeMenu || name === page || usedPages.has(name);
  const item = ([name, [key, title]]) => key && isListed(name) && h("a", { href: `#/${name}`, "aria-current": name === page && "page", "aria-keyshortcuts": key }, title, h("kbd", { "aria-hidden": "true" }, key));
  patch(nav, [h("div", { class: "brand" }, h("img", { src: "icon.svg", width: 26, height: 26, alt: "" }), h("span", {}, "Actinic")), credential && [Object.entries(PAGES).map(item),
    h("button", { "data-action": "menu", "aria-expanded": String(status.hasWholeMenu) }, status.hasWholeMenu ? "Fewer pages" : "All pages")]]);
  const isOverdue = !status.isPaused && Date.now() - times.shown > (app.live.next_in_ms ?? 0) + LATE_MS;
  const isStale = Boolean(credential && times.shown && (isOverdue || !status.isConnected || app.live.error));
  main.toggleAttribute("data-stale", isStale);
  const [style, text] = !status.isConnected ? ["bad", "Not connected"] : isStale || app.live.error ? ["bad", "Out of date"] : app.live.mode === "history" ? ["plain", "History"] : status.isPaused ? ["wait", "Paused"] : main.querySelector("[data-held]") ? ["wait", "Table held"] : ["good", "Live"];
  const button = (action, label, key) => h("button", { "data-action": action, title: key && `Key: ${key}`, "aria-keyshortcuts": key }, label);
  patch(header, [
    h("div", {}, h("h1", {}, title), h("p", { class: "soft" }, subtitle)),
    credential && [h("span", { class: "soft" }, plain(app.live.title ?? "") + (app.mayChange ? "" : ", read only")), h("span", { class: `badge ${style}`, id: "live" }, text), button("pause", status.isPaused ? "Resume" : "Pause", "p")],
    button("theme", "Theme", "d"),
    credential && button("logout", "Log out"),
  ]);
  const notice = (style) => (text) => text && h("p", { class: `notice ${style}` }, plain(text[0].toUpperCase() + text.slice(1)));
  const errors = credential ? [status.liveError, app.live.error, status.pageError, status.commandError] : [status.loginError];
  const silence = !status.isConnected ? "The server has ended, or cannot be reached" : "No newer ones have arrived; the program may be paused or overloaded";
  const warnings = [...new Set(credential ? [...(isStale ? [`these figures are from ${clock(times.shown * 1e3)}. ${silence}.`] : []), ...(app.live.faults ?? []), ...status.warnings] : [])];
  const shown = warnings.length > NOTICES_MAX ? [...warnings.slice(0, NOTICES_MAX - 1), `and ${warnings.length - NOTICES_MAX + 1} more warnings`] : warnings;
  patch(notices, [[...new Set(errors)].map(notice("bad")), shown.map(notice("wait"))]);
}

function loginPage() {
  const input = h("input", { class: "grow", name: "token", type: "password", placeholder: "token", "aria-label": "Token", autocomplete: "off" });
  return h("div", { class: "login" }, card("Open a login link", null, h("div", { class: "body" },
    h("p", {}, "An embedded program prints one at its start. On a machine of a cluster, ", h("code", {}, "actinic dashboard"), " prints one. A link works once, within ten minutes."),
    h("p", {}, "Or paste a token from ", h("code", {}, "actinic token --http read"), ":"),
    h("form", { class: "row", "data-action": "token" }, input, h("button", {}, "Log in")))));
}

// Each entry of the browser's history keeps its scroll position. The browser cannot restore it, since the content comes later.
history.scrollRestoration = "manual";
const keepPlace = () => main.dataset.address === location.hash && history.replaceState({ scroll: scrollY }, "");

function goToPlace() {
  const hasTurnedPage = main.dataset.address != null && [main.dataset.address, location.hash].some((address) => address.includes("cursor="));
  if (history.state) scrollTo(0, history.state.scroll);
  else if (hasTurnedPage) [...main.querySelectorAll("[data-total]")].at(-1)?.closest("section").scrollIntoView();
}

// Only the newest drawing is shown. A refresh is left out while one is under way.
let drawings = 0;
let isDrawing = false;
async function draw() {
  const [number, now, address] = [++drawings, route(), location.hash];
  const isNew = main.dataset.address !== address;
  // The title changes at once, so the content of another page must go. Another filter only dims the rows.
  if (main.dataset.address?.split("?")[0] !== address.split("?")[0] || !credential) {
    [status.pageError, status.warnings] = [null, new Set()];
    delete main.dataset.address;
    patch(main, [credential ? h("p", { class: "empty loading" }, app.live.mode ? "Loading…" : "Connecting…") : loginPage()]);
  }
  main.setAttribute("aria-busy", isNew && Boolean(credential));
  drawFrame();
  if (!credential || !app.kinds || !app.live.mode) return;
  const [warnings, received] = [new Set(), times.received];
  let parts = isNew ? failedPage(now) : null;
  let error = null;
  isDrawing = true;
  try {
    const page = now.id && app.kinds[now.page] ? detail : PAGES[now.page][3];
    parts = await Promise.all(await page({ ...app, get, width: main.clientWidth, list: list.bind(null, warnings) }, now));
  } catch (failure) {
    error = failure instanceof TypeError && /fetch|network|load/i.test(failure.message) ? "the server does not answer" : failure.message;
  }
  if (number !== drawings) return;
  [isDrawing, status.pageError, status.warnings] = [false, error, warnings];
  const wasInFilter = document.activeElement.name === "filter";
  if (parts && credential) patch(main, parts, !isNew);
  if (!error) times.shown = received;
  if (isNew) goToPlace();
  if (wasInFilter) main.querySelector("input")?.focus();
  main.dataset.address = address;
  main.setAttribute("aria-busy", false);
  drawFrame();
}

// A stream begins with the recorded samples. Each further event has the overview and one sample.
let figures = [];
function onEvent(event) {
  const data = JSON.parse(event.slice(event.indexOf("{")));
  const named = (sample) => Object.fromEntries(figures.map((name, at) => [name, sample[at]]));
  figures = data.figures ?? figures;
  if (status.isPaused) return;
  if (data.samples) return void (app.series = data.samples.map(named));
  if (data.sample && !(named(data.sample).at_us <= app.series.at(-1)?.at_us)) app.series.push(named(data.sample));
  // A stream that connects again begins with the latest overview, however old that is.
  if (!data.error && data.now_us !== app.live.now_us) times.received = Date.now();
  if (data.unused_pages) Object.keys(PAGES).filter((name) => !data.unused_pages.includes(name)).forEach((name) => usedPages.add(name));
  // After an error, the last figures stay on the page.
  app.live = { ...app.live, error: null, ...data };
}

// Server-sent events, read with `fetch` because `EventSource` cannot send a header.
async function listen(signal) {
  while (!signal.aborted) {
    try {
      app.kinds ??= Object.fromEntries((await (await request("kinds", { signal })).json()).map((kind) => [kind.name, kind]));
      const reader = (await request("live", { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = "", part; !(part = await reader.read()).done; ) {
        const events = (rest + part.value).split("\n\n");
        rest = events.pop();
        [status.isConnected, status.liveError] = [true, null];
        events.filter((event) => event.includes("data: ")).forEach(onEvent);
        if (status.isPaused || !events.some((event) => event.startsWith("data: "))) continue;
        if (!isDrawing && !(document.hidden && main.dataset.address != null)) draw();
      }
    } catch (error) {
      [status.isConnected, status.liveError] = [false, error instanceof TypeError ? null : error.message];
      drawFrame();
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

function useCredential(next, error = null) {
  [credential, status.loginError, app.mayChange, isDrawing] = [next, error, next?.split(".")[1] === "full", false];
  if (next) localStorage.setItem("credential", next);
  else localStorage.removeItem("credential");
  connection?.abort();
  if (next) listen((connection = new AbortController()).signal);
  draw();
}

async function logIn() {
  const code = location.hash.slice("#login=".length);
  history.replaceState(null, "", "#/overview");
  try {
    const { session } = await (await request("login", { method: "POST", credential: code })).json();
    const former = credential;
    useCredential(session);
    if (former) await request("logout", { method: "POST", credential: former });
  } catch (error) {
    status.commandError = credential && error.message;
    useCredential(credential, error.message);
  }
}

const ACTIONS = {
  skip: () => main.focus(),
  pause: () => ((status.isPaused = !status.isPaused), drawFrame()),
  menu: () => ((status.hasWholeMenu = !status.hasWholeMenu), drawFrame()),
  logout: () => request("logout", { method: "POST" }).finally(() => useCredential(null)),
  token: (form) => useCredential(form.token.value.trim().replace(/[^\w.]/g, "") || null),
  theme() {
    const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    localStorage.setItem("theme", (root.dataset.theme = isDark ? "light" : "dark"));
  },
  filter(form) {
    const [text, { page, filters, sort, view }] = [form.filter.value.trim(), route()];
    // The graph, the timeline and the profile show tasks.
    if (text) location.hash = href(page, { filters: [...filters, filterOf(app.kinds[page] ?? app.kinds.tasks, text)], sort, view });
    form.reset();
  },
  async trace() {
    const trace = await (await request(href("timeline", { filters: route().filters }).slice(2))).blob();
    const url = URL.createObjectURL(trace);
    h("a", { href: url, download: "timeline.json" }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60000);
  },
  ask({ textContent: verb, dataset: { path, subject, warning } }) {
    dialog.replaceChildren(h("h2", {}, `${verb} ${subject}?`), h("p", {}, warning),
      h("div", { class: "row" }, h("button", { "data-action": "close" }, "Keep it"), h("button", { class: "bad", "data-action": "end", "data-path": path }, verb)));
    dialog.showModal();
  },
  close: () => dialog.close(),
  async end({ dataset: { path } }) {
    dialog.close();
    await request(path, { method: "POST" });
    draw();
  },
};

async function act(event, element) {
  if (!element) return;
  event.preventDefault();
  try {
    await ACTIONS[element.dataset.action](element);
  } catch (error) {
    status.commandError = error.message;
    drawFrame();
  }
}

addEventListener("click", (event) => act(event, event.target.closest("button[data-action]")));
addEventListener("submit", (event) => act(event, event.target));
// All tabs share one credential.
addEventListener("storage", () => localStorage.getItem("credential") !== credential && useCredential(localStorage.getItem("credential")));
for (const name of ["scrollend", "click"]) addEventListener(name, keepPlace, { capture: true });
// Silence causes no event.
setInterval(drawFrame, 1000);
addEventListener("resize", () => isDrawing || draw());
addEventListener("hashchange", (event) => {
  if (location.hash.startsWith("#login=")) return logIn();
  if (event.oldURL.split("?")[0] !== event.newURL.split("?")[0]) {
    scrollTo(0, 0);
    main.focus({ preventScroll: true });
  }
  status.commandError = null;
  draw();
});
addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || dialog.open) return;
  if (event.target.matches("input")) return void (event.key === "Escape" && main.focus());
  const page = Object.keys(PAGES).find((name) => PAGES[name][0] === event.key);
  const action = { p: ACTIONS.pause, d: ACTIONS.theme, "/": () => main.querySelector("input")?.focus() }[event.key];
  if (page) location.hash = `#/${page}`;
  if (action) (event.preventDefault(), action());
});

if (localStorage.getItem("theme")) root.dataset.theme = localStorage.getItem("theme");
if (location.hash.startsWith("#login=")) logIn();
else useCredential(credential);
