// A table of what each member's process uses and has left.

import { byId, h, show, table } from "./dom.js";
import { findingOf, nameOf, state } from "./state.js";
import { bytes, duration, plural } from "./words.js";

const CPU_SAMPLES = 10; // five seconds
const DAY = 86_400;
const CERTIFICATE_DAYS_MIN = 14;

const HEADS = [["member"], ...["health", "memory", "free disk", "CPU", "uptime", "version", "alarms", "certificate"].map((head) => [head, "number"])];

const cell = (value, words, isBad) => h("td", { class: isBad ? "number error" : "number" }, value === null || value === undefined ? "–" : words(value));

function cpuShare(id) {
  const samples = state.samples.slice(-CPU_SAMPLES).filter((sample) => sample.members[id]);
  if (samples.length < 2) return null;
  const [first, last] = [samples[0], samples.at(-1)];
  const share = (last.members[id].cpu - first.members[id].cpu) / ((last.at - first.at) / 1000);
  return share >= 0 ? share : null;
}

function row({ id, name, report }) {
  const figures = report?.figures ?? {};
  const problem = figures.health?.problem ?? findingOf({ name })?.kind;
  const now = state.look.now_ms / 1000;
  const days = figures.certificate_ends_at ? Math.floor((figures.certificate_ends_at - now) / DAY) : null;
  return h("tr", {}, h("td", {}, nameOf(id)),
    cell(problem ?? figures.health, () => problem?.replaceAll("_", " ") ?? "ok", problem),
    cell(figures.memory_bytes, bytes), cell(figures.disk_free_bytes, bytes),
    cell(report ? cpuShare(id) : null, (share) => `${Math.round(share * 100)} %`),
    cell(figures.started_at, (at) => duration(Math.max(0, now - at) * 1000)), cell(figures.release, String),
    cell(figures.alarms, (alarms) => alarms.join(", ") || "none", figures.alarms?.length),
    cell(days, () => days < 0 ? "expired" : `${plural(days, "day")} left`, days !== null && days < CERTIFICATE_DAYS_MIN));
}

export function draw() {
  const members = [...state.look.members].sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  const host = byId("resources");
  const scrolled = host.firstChild?.scrollLeft ?? 0;
  show(host, table(HEADS, members.map(row)));
  host.firstChild.scrollLeft = scrolled;
}
