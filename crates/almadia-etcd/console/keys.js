// Lists the keys a page at a time, and shows one key with its lease and history, using the permissions of the signed-in user.

import { decode, encode, post, readable, readableName, toBytes } from "./api.js";
import { byId, facts, h, show, table } from "./dom.js";
import { list } from "./folders.js";
import * as keyHistory from "./history.js";
import { bytes, count, duration } from "./words.js";

const PREVIEW_SHOWN = 80;

let found = { entries: [], next: null, gone: null };
let asked = { prefix: "", revision: 0 };
let chosen = null;

const named = (key) => readableName(decode(btoa(key)));
const link = (key, words, onclick) => h("button", { class: "row", type: "button", "data-key": key, onclick }, words);

function enter(folder) {
  byId("finder-prefix").value = named(folder);
  find(folder);
}

// Kubernetes' protobuf, encrypted, CBOR and JSON values. The beginning of one may already show a Secret.
const OBJECT = /^(k8s[\0:]|\xd9\xd9\xf7|\s*\{(?=.*"apiVersion")(?=.*"kind"))/s;
const preview = (value) => OBJECT.test(atob(value ?? "")) ? "(Kubernetes object)" : readable(decode(value)).slice(0, PREVIEW_SHOWN);

function row(entry) {
  if (entry.folder) return h("tr", { class: "folder" }, h("td", {}, link(`folder-${entry.folder}`, named(entry.folder), () => enter(entry.folder))), h("td", { class: "faint", colspan: 4 }, "folder"));
  entry.preview ??= preview(entry.value);
  return h("tr", { "aria-current": String(entry.key === chosen) },
    h("td", {}, link(`key-${entry.key}`, readableName(decode(entry.key)), () => choose(entry.key))), h("td", { class: "preview mono" }, entry.preview),
    h("td", { class: "number" }, count(entry.version)), h("td", { class: "number" }, count(entry.mod_revision)), h("td", { class: "number" }, entry.lease ? "yes" : ""));
}

function drawList(error) {
  const host = byId("keys-list");
  if (error) return show(host, h("p", { class: "error", role: "alert" }, error));
  const up = asked.prefix ? h("button", { type: "button", "data-key": "up", onclick: () => enter(asked.prefix.replace(/(^\/)?[^/]*\/?$/, "")) }, "Up") : null;
  const gone = found.gone ? h("p", { class: "gone-key" }, link("gone", readableName(decode(found.gone)), () => choose(found.gone)), " does not exist, but has history.") : null;
  if (found.entries.length === 0) return show(host, up, gone ?? h("p", { class: "faint" }, "No matching keys, or you do not have permission to read them."));
  show(host, up, gone, table([["key"], ["value"], ["version", "number"], ["revision", "number"], ["lease", "number"]], found.entries.map(row)),
    h("p", { class: "faint" }, `${count(found.entries.length)} shown${found.next ? "; more available" : ""}.`),
    found.next ? h("button", { type: "button", "data-key": "more", onclick: () => load(found.next, found.entries) }, "More") : null);
}

// The very key that was asked for, if it is not there and was once: a range does not show it.
async function goneKey(key, entries) {
  if (key === "" || entries[0]?.key === key) return null;
  try {
    if (atob(key).endsWith("/") && entries.length > 0) return null;
    return (await keyHistory.changesOf(key, null)).changes.length > 0 ? key : null;
  } catch { return null; }
}

async function load(from, earlier) {
  const question = asked;
  try {
    const page = await list(question.prefix, from, question.revision);
    const entries = [...earlier, ...page.entries];
    const gone = await goneKey(btoa(question.prefix), entries);
    if (question !== asked) return;
    found = { entries, next: page.next, gone };
    drawList();
  } catch (error) { drawList(error.message); }
}

export function find(prefix = atob(encode(toBytes(byId("finder-prefix").value)))) {
  const revision = byId("finder-revision").value.replaceAll(/[\s,]/g, "");
  if (!/^\d*$/.test(revision)) return drawList("The revision must be a number.");
  asked = { prefix, revision: revision || 0 };
  load(prefix, []);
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

export async function choose(key) {
  chosen = key;
  drawList();
  const host = byId("key-details");
  try {
    const answer = await post("kv/range", { key, revision: asked.revision });
    const kv = answer.kvs?.[0];
    const history = h("ol", { class: "history" });
    const now = kv ? [facts([["create revision", count(kv.create_revision)], ["mod revision", count(kv.mod_revision)], ["version", count(kv.version)], ["value", bytes(decode(kv.value).length)]]), await leaseOf(kv)]
      : [h("p", { class: "faint" }, asked.revision ? "The key did not exist at that revision." : "The key does not exist.")];
    show(host, h("p", { class: "mono" }, readableName(decode(key))), now, h("h3", {}, "History, newest first"), history);
    await keyHistory.append(key, asked.revision ? Number(asked.revision) + 1 : null, history);
  } catch (error) { show(host, h("p", { class: "error", role: "alert" }, error.message)); }
}

// The next user may not read what the last one saw.
export function forget() {
  chosen = null;
  show(byId("keys-list"));
  show(byId("key-details"), h("p", { class: "faint" }, "Select a key."));
}

export function begin() {
  byId("finder").addEventListener("submit", (event) => { event.preventDefault(); find(); });
}
