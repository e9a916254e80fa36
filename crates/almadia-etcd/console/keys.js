// Lists the keys a page at a time, and shows one key with its lease and history, using the permissions of the signed-in user.

import { decode, encode, post, readable, readableName, toBytes } from "./api.js";
import { byId, facts, h, show, table } from "./dom.js";
import { list, search } from "./folders.js";
import * as keyHistory from "./history.js";
import * as route from "./route.js";
import { bytes, count, duration, plural } from "./words.js";

const PREVIEW_SHOWN = 80;

const FIELDS = ["prefix", "contains", "revision"];

// What the URL asks for, as strings of bytes.
export let asked = { prefix: "", contains: "", revision: "", key: "" };
let found = null;
// The numbers of the latest requests. The response to an earlier one is dropped.
const latest = { list: 0, key: 0 };

const named = (key) => readableName(decode(btoa(key)));
const link = (key, words, onclick) => h("button", { class: "row", type: "button", "data-key": key, onclick }, words);

function navigate(changes, isStale) {
  route.push("keys", { ...asked, ...changes });
  follow(isStale);
}

const enter = (prefix) => navigate({ prefix });

// Kubernetes' protobuf, encrypted, CBOR and JSON values. The beginning of one may already show a Secret.
const OBJECT = /^(k8s[\0:]|\xd9\xd9\xf7|\s*\{(?=.*"apiVersion")(?=.*"kind"))/s;
const preview = (value) => OBJECT.test(atob(value ?? "")) ? "(Kubernetes object)" : readable(decode(value)).slice(0, PREVIEW_SHOWN);

function row(entry) {
  if (entry.folder) return h("tr", { class: "folder" }, h("td", {}, link(`folder-${entry.folder}`, named(entry.folder), () => enter(entry.folder))), h("td", { class: "faint", colspan: 4 }, "folder"));
  entry.preview ??= preview(entry.value);
  return h("tr", { "aria-current": String(entry.key === btoa(asked.key)) },
    h("td", {}, link(`key-${entry.key}`, readableName(decode(entry.key)), () => choose(entry.key))), !asked.contains && h("td", { class: "preview mono" }, entry.preview),
    h("td", { class: "number" }, count(entry.version)), h("td", { class: "number" }, count(entry.mod_revision)), h("td", { class: "number" }, entry.lease ? "yes" : ""));
}

function summary({ entries, next, examined }) {
  if (asked.contains) {
    const result = `${plural(entries.length, "match", "matches")} in ${plural(examined, "key")} that you may read.`;
    return next ? `${result} The search stopped early, at ${named(next)}.` : `${result} The search is complete.`;
  }
  return entries.length === 0 ? "No matching keys, or you do not have permission to read them." : `${count(entries.length)} shown${next ? "; more available" : ""}.`;
}

function drawList() {
  if (!found) return;
  const up = asked.prefix ? h("button", { type: "button", "data-key": "up", onclick: () => enter(asked.prefix.replace(/(^\/)?[^/]*\/?$/, "")) }, "Up") : null;
  const gone = found.gone ? h("p", { class: "gone-key" }, link("gone", readableName(decode(found.gone)), () => choose(found.gone)), " does not exist, but has history.") : null;
  const heads = [["key"], !asked.contains && ["value"], ["version", "number"], ["revision", "number"], ["lease", "number"]].filter(Boolean);
  const [page, hasRows] = [found, found.entries.length > 0];
  show(byId("keys-list"), up, gone, hasRows && table(heads, page.entries.map(row)), (hasRows || !gone) && h("p", { id: "keys-summary", class: "faint", role: "status" }, summary(page)),
    page.next && h("button", { type: "button", "data-key": "more", onclick: () => load(page) }, asked.contains ? "Continue" : "More"));
}

// The very key that was asked for, if it is not there and was once: a range does not show it.
async function goneKey(key, entries) {
  if (key === "" || entries[0]?.key === key) return null;
  try {
    if (atob(key).endsWith("/") && entries.length > 0) return null;
    return (await keyHistory.changesOf(key, null)).changes.length > 0 ? key : null;
  } catch { return null; }
}

// Loads the first page, or the one that follows `earlier`.
async function load(earlier = null) {
  const [question, number] = [asked, ++latest.list];
  found = earlier;
  show(byId(earlier ? "keys-summary" : "keys-list"), h("span", { class: "faint" }, "Loading…"));
  try {
    if (!/^\d*$/.test(question.revision)) throw new Error("The revision must be a number.");
    const page = await (question.contains ? search : list)(question, earlier?.next ?? question.prefix);
    const entries = [...earlier?.entries ?? [], ...page.entries];
    const gone = question.contains ? null : await goneKey(btoa(question.prefix), entries);
    if (number !== latest.list) return;
    found = { entries, next: page.next, gone, examined: (earlier?.examined ?? 0) + (page.examined ?? 0) };
    drawList();
  } catch (error) { if (number === latest.list) show(byId("keys-list"), h("p", { class: "error", role: "alert" }, error.message)); }
}

// Shows what the URL asks for. An unchanged list keeps its pages, unless it is stale.
export function follow(isStale = false) {
  const [before, { parameters }] = [asked, route.current()];
  asked = Object.fromEntries(Object.keys(asked).map((name) => [name, parameters[name] ?? ""]));
  for (const name of FIELDS) byId(`finder-${name}`).value = named(asked[name]);
  if (isStale || FIELDS.some((name) => asked[name] !== before[name])) load();
  else drawList();
  loadKey(btoa(asked.key), Number(asked.revision) === 0 ? 0 : asked.revision);
}

async function leaseOf(kv) {
  if (!kv.lease) return h("p", { class: "faint" }, "No lease is attached; the key does not expire.");
  const hex = BigInt.asUintN(64, BigInt(kv.lease)).toString(16);
  try {
    const lease = await post("lease/timetolive", { ID: kv.lease, keys: true });
    const left = Number(lease.TTL ?? 0);
    const others = (lease.keys ?? []).length;
    return facts([["lease", h("span", { class: "mono" }, hex)], ["remaining TTL", left < 0 ? "expired" : duration(left * 1000)], ["granted TTL", duration(Number(lease.grantedTTL ?? 0) * 1000)], ["attached keys", count(others)]]);
  } catch (error) {
    return facts([["lease", h("span", { class: "mono" }, hex)], ["remaining TTL", `unavailable: ${error.message}`]]);
  }
}

// `key` is in base64.
export const choose = (key) => navigate({ key: atob(key) });

async function loadKey(key, revision) {
  const number = ++latest.key;
  const draw = (...content) => { if (number === latest.key) show(byId("key-details"), content); };
  draw(h("p", { class: "faint" }, key ? "Loading…" : "Select a key."));
  if (!key) return;
  try {
    const answer = await post("kv/range", { key, revision });
    const kv = answer.kvs?.[0];
    const history = h("ol", { class: "history" });
    const now = kv ? [facts([["create revision", count(kv.create_revision)], ["mod revision", count(kv.mod_revision)], ["version", count(kv.version)], ["value", bytes(decode(kv.value).length)]]), await leaseOf(kv)]
      : [h("p", { class: "faint" }, revision ? "The key did not exist at that revision." : "The key does not exist.")];
    draw(h("p", { class: "mono" }, readableName(decode(key))), now, h("h3", {}, "History, newest first"), history);
    await keyHistory.append(key, revision ? Number(revision) + 1 : null, history);
  } catch (error) { draw(h("p", { class: "error", role: "alert" }, error.message)); }
}

// The next user may not read what the last one saw.
export function forget() {
  latest.list += 1;
  found = null;
  show(byId("keys-list"));
  loadKey("");
}

// A field that shows bytes in hexadecimal still means those bytes.
function entered(name) {
  const { value } = byId(`finder-${name}`);
  return value === named(asked[name]) ? asked[name] : atob(encode(toBytes(name === "revision" ? value.replaceAll(/[\s,]/g, "") : value)));
}

export function begin() {
  byId("finder").addEventListener("submit", (event) => {
    event.preventDefault();
    navigate(Object.fromEntries(FIELDS.map((name) => [name, entered(name)])), true);
  });
}
