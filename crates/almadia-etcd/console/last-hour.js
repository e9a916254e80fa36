// Draws the errors, resources and load of the last hour, which each member records whether or not a page is open.

import { get } from "./api.js";
import { byId } from "./dom.js";
import { LineChart } from "./line-chart.js";
import { list } from "./words.js";

const EVERY_MS = 15_000;
// One for each colour but the last. Rarer reasons are added to "other".
const REASONS_MAX = 5;

// From a sample, and its length in seconds, to a chart's value.
const VALUES = {
  "hour-writes": ([, writes], seconds) => writes / seconds,
  "hour-sync": ([, , , , sync]) => sync / 1000,
  "hour-memory": ([, , , , , memory]) => memory && memory / 2 ** 20,
  "hour-disk": ([, , , , , , free]) => free && free / 2 ** 30,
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

// `moments` has the counts by reason of each member that has a sample at that time.
function errorSeries(moments, seconds) {
  const totals = new Map();
  for (const [reason, count] of moments.flat().flatMap(Object.entries)) totals.set(reason, (totals.get(reason) ?? 0) + count);
  const named = [...totals.keys()].filter((reason) => reason !== "other").sort((one, other) => totals.get(other) - totals.get(one)).slice(0, REASONS_MAX).sort();
  const labelOf = (reason) => named.includes(reason) ? reason : "other";
  const labels = totals.size === 0 ? ["none"] : [...new Set([...named, ...totals.keys()].map(labelOf))];
  const rate = (counts, label) => counts.flatMap(Object.entries).reduce((sum, [reason, count]) => labelOf(reason) === label ? sum + count : sum, 0) / seconds;
  return labels.map((label, colour) => ({ label, colour, values: moments.map((counts) => counts.length > 0 ? rate(counts, label) : null) }));
}

function draw({ now_ms: now, interval_ms: interval, members }) {
  const known = members.filter(({ samples }) => samples).sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  const oldest = Math.min(3_600_000, Math.max(interval, ...known.map(({ samples }) => samples[0]?.[0] ?? 0)));
  const ages = Array.from({ length: Math.floor(oldest / interval) + 1 }, (_, index) => index * interval).reverse();
  const update = (id, series) => {
    if (!charts.has(id)) charts.set(id, new LineChart(byId(id)));
    charts.get(id).update(ages.map((age) => now - age), series);
  };
  const errors = known.map((member) => aligned(member.errors ?? [], ages, interval));
  update("hour-errors", errorSeries(ages.map((_, at) => errors.flatMap((counts) => counts[at] ?? [])), interval / 1000));
  for (const [id, valueOf] of Object.entries(VALUES)) {
    update(id, known.map(({ name, samples }, index) =>
      ({ label: name, colour: index % 6, values: aligned(samples, ages, interval).map((sample) => sample && valueOf(sample, interval / 1000)) })));
  }
  const missing = (what, from) => from.length > 0 ? `No ${what} from ${list(from.map(({ name }) => name))}. ` : "";
  byId("hour-missing").textContent = missing("data", members.filter(({ name, samples }) => name && !samples)) + missing("error counts", known.filter((member) => !member.errors));
}

export function refresh() {
  if (performance.now() - askedAt < EVERY_MS) return;
  askedAt = performance.now();
  get("console/hour").then(draw, (error) => { byId("hour-missing").textContent = `Not updated: ${error.message}`; });
}
