// Shows who uses the store: size by prefix, the busiest prefixes, keys and clients, and quotas. Polls only while it is visible.

import { decodeFromAddress, encodeForAddress, get, readableName, toBytes } from "./api.js";
import { byId, h, show, table } from "./dom.js";
import { addressed } from "./shell.js";
import { bytes, count, list, plural } from "./words.js";

const EVERY_MS = 2000;
const TOP_ROWS = 10;
// The threshold of the alert.
const NEARLY_FULL = 0.8;

const GROUPS = { prefixes: "prefix", keys: "key", clients: "client" };
const MEASURES = [["writes", "writes/s", count], ["written_bytes", "written/s", bytes], ["reads", "reads/s", count], ["read_bytes", "read/s", bytes],
  ["watch_events", "events/s", count], ["rejected", "rejected/s", count]];

let timer = null;
let group = "prefixes";
let order = "writes";
let top = null;
// The latest request for each element; an earlier response is discarded.
const requests = new Map();

const nameOf = (encoded) => encoded === "" ? "(all keys)" : readableName(decodeFromAddress(encoded));
const number = (...content) => h("td", { class: "number" }, content);
const meter = (value, max, more) => h("meter", { min: 0, max: Math.max(max, 1), value, "aria-hidden": "true", ...more });

async function load(id, path, draw) {
  const request = {};
  requests.set(id, request);
  let draws;
  try {
    const response = await get(path);
    draws = () => draw(response);
  } catch (error) { draws = () => show(byId(id), h("p", { class: "error", role: "alert" }, error.message)); }
  if (requests.get(id) === request) draws();
}

function drawSizes({ total, prefixes, other_prefixes: others }) {
  const sizeOf = (usage) => usage.live_bytes + usage.history_bytes;
  const cells = (usage) => [number(count(usage.keys)), number(bytes(usage.live_bytes)), number(bytes(usage.history_bytes)), h("td", {}, meter(sizeOf(usage), sizeOf(total)))];
  const enter = (prefix) => { byId("du-prefix").value = prefix === "" ? "" : nameOf(prefix); loadSizes(prefix); };
  const row = (usage) => h("tr", {}, h("td", {}, h("button", { class: "row", type: "button", onclick: () => enter(usage.prefix) }, nameOf(usage.prefix))), cells(usage));
  show(byId("du"), table([["prefix"], ["keys", "number"], ["live", "number"], ["history", "number"], ["share"]], [...prefixes.map(row), h("tr", { class: "total" }, h("td", {}, "total"), cells(total))]),
    others > 0 ? h("p", { class: "faint" }, `${plural(others, "smaller prefix", "smaller prefixes")} not shown.`) : null);
}

// Unlike the other two it is not polled, because it costs the member more.
const loadSizes = (prefix = encodeForAddress(toBytes(byId("du-prefix").value))) => load("du", `console/usage/du?prefix=${prefix}`, drawSizes);

// Adds up the members' rates per second by name.
function summed(members, rowsOf) {
  const sums = new Map();
  for (const { name, activity } of members) {
    for (const row of activity ? rowsOf(activity) : []) {
      const sum = sums.get(row.name) ?? { name: row.name, members: [] };
      for (const [measure] of MEASURES) sum[measure] = (sum[measure] ?? 0) + row[measure] * 1000 / Math.max(activity.interval_ms, 1);
      sum.members.push(name);
      sums.set(row.name, sum);
    }
  }
  return [...sums.values()];
}

function drawTop(response = top) {
  top = response;
  const choice = (name, label, isChosen, choose) => h("button", { type: "button", "aria-pressed": String(isChosen), "data-key": name, onclick: () => { choose(); drawTop(); } }, label);
  // A member of an earlier release reports only itself.
  const members = top.members ?? [{ name: "this member", activity: top }];
  const missing = members.filter(({ name, activity }) => name && !activity).map(({ name }) => name);
  const cells = (activity) => MEASURES.map(([measure, , format]) => number(format(Math.ceil(activity[measure]))));
  const rows = summed(members, (activity) => activity[group]).toSorted((one, other) => other[order] - one[order]).slice(0, TOP_ROWS);
  const heads = MEASURES.map(([measure, label]) => [choice(measure, label, measure === order, () => { order = measure; }), "number"]);
  show(byId("top"), h("div", { class: "choices" }, Object.keys(GROUPS).map((name) => choice(name, name, name === group, () => { group = name; }))),
    rows.length === 0 ? h("p", { class: "faint" }, "No requests in the last few seconds.")
      : table([[GROUPS[group]], ...heads, ["members"]], [...rows.map((activity) => h("tr", {}, h("td", { class: "mono" }, nameOf(activity.name)), cells(activity), h("td", {}, activity.members.join(", ")))),
        h("tr", { class: "total" }, h("td", {}, "total"), cells(summed(members, ({ total }) => [total])[0]), h("td"))]),
    missing.length > 0 ? h("p", { class: "faint" }, `No data from ${list(missing)}.`) : null);
}

function drawQuotas({ quotas, total }) {
  if (quotas.length === 0) return show(byId("quotas"), h("p", { class: "faint" }, "No quotas. Set one with ", h("code", {}, addressed("almadia quota set PREFIX --bytes 1GiB")), "."));
  const used = (amount, limit, format) => limit === null ? number(format(amount))
    : h("td", { class: amount >= limit * NEARLY_FULL ? "number error" : "number" }, `${format(amount)} of ${format(limit)}`, meter(amount, limit));
  const row = (quota) => h("tr", {}, h("td", { class: "mono" }, nameOf(quota.prefix)), used(quota.used_bytes, quota.bytes, bytes), used(quota.used_keys, quota.keys, count),
    h("td", {}, quota.priority ?? "–"), number(quota.writes_per_second === null ? "–" : count(quota.writes_per_second)));
  show(byId("quotas"), table([["prefix"], ["size", "number"], ["keys", "number"], ["priority"], ["writes/s", "number"]], quotas.map(row)),
    total > quotas.length ? h("p", { class: "faint" }, `The ${count(quotas.length)} fullest of ${count(total)} quotas.`) : null);
}

function poll() {
  if (document.hidden || byId("sign-in").open) return;
  load("top", "console/usage/top", drawTop);
  load("quotas", "console/usage/quotas", drawQuotas);
}

export function open() {
  clearInterval(timer);
  loadSizes();
  poll();
  timer = setInterval(poll, EVERY_MS);
}

// Also removes the data, which the next user may not be allowed to see.
export function close() {
  clearInterval(timer);
  for (const id of requests.keys()) show(byId(id));
  requests.clear();
}

export function begin() {
  byId("du-finder").addEventListener("submit", (event) => { event.preventDefault(); loadSizes(); });
}
