// Turns what a user types or pastes into a filter of the API. The page accepts the words in which it shows its rows.

import { COLUMNS } from "./lists.js";
import { words } from "./view.js";

// The column that a text without an operator searches. For other kinds it is `name`.
const SEARCHED = { logs: "text", events: "message", jobs: "entrypoint", submissions: "command", entities: "key", messages: "key", reminders: "key", runs: "key", actors: "class", nodes: "hostname", objects: "made_by", workers: "running", shards: "address", gpus: "model", "gpu-workers": "actors" };
// The badges that are not a value of `state`.
const BADGES = { "jobs stuck": "is_stuck=true", "jobs exited": "state=FINISHED", "tasks retried": "is_retried=true" };

function filterOfId(kind, text) {
  const has = (name) => kind.columns.some((column) => column.name === name);
  if (kind.name === "jobs" || kind.name === "submissions") return /^s?\d+$/.test(text) && text.startsWith("s") === (kind.name === "submissions") && `id=${text}`;
  if (/^[0-9a-f]{8}\/\w+$/.test(text)) return kind.name === "workers" ? `id=${text}` : has("worker") && `worker=${text}`;
  if (!/^[0-9a-f]{8,32}(:\d+)?$/.test(text)) return null;
  if (kind.name === "events") return `subject~${text}`;
  return kind.name === "workers" ? `node=${text}` : has("id") && `id=${kind.name === "tasks" ? text.split(":")[0] : text}`;
}

// A time as `clock` shows it, in microseconds. Any other text stays as it is.
function timeOf(text) {
  const [, day = new Date().toLocaleDateString("sv"), time] = text.match(/^(?:(\d{4}-\d\d-\d\d) )?(\d\d:\d\d(?::\d\d)?)$/) ?? [];
  return time ? new Date(`${day}T${time}`).getTime() * 1e3 : text;
}

export function filterOf(kind, text) {
  const [, title, operator, value] = text.match(/^(\w[\w ]*?)\s*(!=|[<>]=?|[=~])\s*(.*)$/) ?? [];
  const isTitle = (other) => other.toLowerCase() === title?.toLowerCase();
  const name = kind.columns.find((column) => isTitle(column.name) || isTitle(words(column.name)))?.name ?? COLUMNS[kind.name]?.find((column) => column.sort && isTitle(column.title))?.sort;
  if (name === "state" && operator === "=") return BADGES[`${kind.name} ${value.toLowerCase()}`] ?? `state=${value}`;
  if (name) return name + operator + (name.endsWith("_at_us") ? timeOf(value) : value);
  // The answer to an unknown column lists the columns. A line of output, though, may well contain an operator.
  if (title && kind.name !== "logs") return text;
  return filterOfId(kind, text) || `${SEARCHED[kind.name] ?? "name"}~${text}`;
}
