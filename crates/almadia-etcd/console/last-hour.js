// Draws the load of the last hour, which each member records whether or not a page is open.

import { get } from "./api.js";
import { byId } from "./dom.js";
import { LineChart } from "./line-chart.js";
import { list } from "./words.js";

const EVERY_MS = 15_000;

// From a sample, and its length in seconds, to a chart's value.
const VALUES = {
  "hour-writes": ([, writes], seconds) => writes / seconds,
  "hour-reads": ([reads], seconds) => reads / seconds,
  "hour-latency": ([, , read, write]) => read === null && write === null ? null : Math.max(read, write) / 1000,
  "hour-sync": ([, , , , sync]) => sync / 1000,
};

const charts = new Map();
let askedAt = -Infinity;

// The newest sample at each age. Members sample at different moments, and a paused member leaves a gap.
function aligned(samples, ages, interval) {
  let next = 0;
  return ages.map((age) => {
    while (next < samples.length && samples[next][0] >= age) next += 1;
    return next > 0 && samples[next - 1][0] - age < 2 * interval ? samples[next - 1][1] : null;
  });
}

function draw({ now_ms: now, interval_ms: interval, members }) {
  const known = members.filter(({ samples }) => samples).sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  const oldest = Math.min(3_600_000, Math.max(interval, ...known.map(({ samples }) => samples[0]?.[0] ?? 0)));
  const ages = Array.from({ length: Math.floor(oldest / interval) + 1 }, (_, index) => index * interval).reverse();
  for (const [id, valueOf] of Object.entries(VALUES)) {
    if (!charts.has(id)) charts.set(id, new LineChart(byId(id)));
    charts.get(id).update(ages.map((age) => now - age), known.map(({ name, samples }, index) =>
      ({ label: name, colour: index % 6, values: aligned(samples, ages, interval).map((sample) => sample && valueOf(sample, interval / 1000)) })));
  }
  const missing = members.filter(({ name, samples }) => name && !samples).map(({ name }) => name);
  byId("hour-missing").textContent = missing.length > 0 ? `No data from ${list(missing)}.` : "";
}

export function refresh() {
  if (performance.now() - askedAt < EVERY_MS) return;
  askedAt = performance.now();
  get("console/hour").then(draw, (error) => { byId("hour-missing").textContent = `Not updated: ${error.message}`; });
}
