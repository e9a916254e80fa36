"""Computes the tables of a scale benchmark from its files, which may be incomplete."""

import collections
import dataclasses
import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import scale_operations as names
from harness import Row, markdown
from scale_samples import Record, read_records

P99_MS_MAX, LAG_MS_MAX, GAP_MS_MAX = 50, 100, 1000
SECONDS_MAX = {names.REPLACEMENT: 600, names.CRASH_RESTART: 20, names.CLEAN_RESTART: 20}
# The work of a compaction continues after its response. This share of the time until the next one counts towards it.
COMPACTION_SHARE = 0.2
# Memory and disk are flat if their last peak is at most this multiple of the peak with the first complete history.
GROWTH_MAX = 1.1


@dataclasses.dataclass(frozen=True)
class Span:
    """A time range, in seconds since the start of the load."""

    start: float
    end: float

    def overlaps(self, interval: Record) -> bool:
        return bool(interval["end_seconds"] > self.start and interval["start_seconds"] < self.end)


def goals_table(rows: Iterable[Row], is_short: bool) -> str:
    cells = ([row.measurement, row.goal, row.result, row.verdict(is_short)] for row in rows)
    return markdown(["Measurement", "Goal", "Result", "Met"], cells)


def publish(directory: Path, parts: Iterable[str]) -> None:
    text = "\n".join(parts) + "\n"
    try:
        print(text, flush=True)
    finally:
        (directory / "report.md").write_text(text)


def report(directory: Path) -> list[Row]:
    """Prints and saves the tables, and returns the rows with the goals."""
    records = read_records(directory / "samples.jsonl", directory / "timeline.jsonl")
    problems = [f"Problem: {problem['description']}" for problem in records["problem"]]
    if not records["interval"]:
        publish(directory, ["The load has not started.", *problems])
        return []
    results = Results(records)
    rows = [*results.load_rows(), *results.latency_rows(), *results.operation_rows(), *results.size_rows()]
    tables = [goals_table(rows, results.options["short"]), results.usage_table(), results.stage_table()]
    publish(directory, [results.title(), *tables, *results.request_tables(), *problems])
    return rows


def p99_ms(intervals: Iterable[Record], figure: str) -> float:
    """Returns the upper bound of the bucket with the 99th percentile of all intervals together."""
    buckets: collections.Counter[int] = collections.Counter()
    for interval in intervals:
        buckets.update({int(bound): count for bound, count in interval[figure]["buckets_ms"].items()})
    remaining = buckets.total() * 0.99
    for bound, count in sorted(buckets.items()):
        remaining -= count
        if remaining <= 0:
            return bound
    return math.inf


class Results:
    """The records of a run with at least one interval."""

    def __init__(self, records: dict[str, list[Record]]) -> None:
        self.options, self._start = records["options"][0], records["start"][0]
        self._records, self._intervals = records, records["interval"]
        self._seconds = self._intervals[-1]["end_seconds"]
        self._samples = [sample for sample in records["sample"] if 0 <= self._time(sample) <= self._seconds]
        self._starts = {start["name"]: start for start in records["operation_start"]}
        self._ends = {end["name"]: end for end in records["operation_end"]}
        self._spans = {
            name: Span(self._time(start), self._time(self._ends[name]) if name in self._ends else math.inf)
            for name, start in self._starts.items()
        }

    def title(self) -> str:
        options, start = self.options, self._start
        return (
            f"{options['name']}: {options['nodes']:,} nodes, {start['objects']:,} objects "
            f"({start['bytes'] / 1e9:.2f} GB, {'half ' * options['compressible']}random, "
            f"listed in {start['list_seconds']:.1f} s), mutual TLS, {options['cores']} cores, "
            f"{self._seconds:.0f} of {options['seconds']} s.\n"
        )

    def load_rows(self) -> Iterator[Row]:
        def total(field: str) -> int:
            return sum(interval[field] for interval in self._intervals)

        rate, goal = total("acknowledged_writes") / self._seconds, self._start["writes_per_second"]
        result = f"{rate:,.0f}/s; {total('failed'):,} failed, {total('dropped'):,} dropped"
        is_met = rate >= 0.99 * goal and not total("failed") + total("dropped")
        yield Row("guarded writes", f"{goal:,.0f}/s", result, is_met=is_met)

        last = (self._records["summary"] or self._intervals)[-1]
        is_complete = last["type"] == "summary"
        parts = [f"{total('events'):,} events, {last['violations']:,} violations", *last["violation_examples"][:3]]
        result = "; ".join(parts + ["the final check did not run"] * (not is_complete))
        yield Row("watch check", "no violation", result, is_met=is_complete and not last["violations"])

        operations = [record for record in (*self._starts.values(), *self._ends.values()) if self._is_loaded(record)]
        terms = [record["term"] for record in self._records["term"] + self._samples + operations if record.get("term")]
        if terms:
            planned = 0
            for name in {names.TRANSFER, names.LEADER_KILL} & self._starts.keys():
                after = self._ends.get(name, {}).get("term") or max(terms)
                planned += max(0, min(after, max(terms)) - (self._starts[name]["term"] or after))
            unplanned = max(terms) - min(terms) - planned
            result = f"{unplanned} (terms {min(terms)} to {max(terms)}, {planned} in planned leader changes)"
            yield Row("unplanned elections", "0", result, is_met=unplanned == 0)

    def latency_rows(self) -> Iterator[Row]:
        period = self.options["compaction_seconds"]
        times = range(period, self.options["seconds"], period)
        compactions = [Span(time, time + period * COMPACTION_SHARE) for time in times]
        disruptions = [span for name, span in self._spans.items() if name != names.BACKUP]
        whole = [Span(0, math.inf)]
        for name, intervals in {
            "steady state": self._select(whole, [*compactions, *self._spans.values()]),
            "compactions": self._select(compactions, disruptions),
            "all but leader changes, restarts and replacement": self._select(whole, disruptions),
        }.items():
            if intervals:
                yield _latency_row(name, intervals)
        count = sum(interval["compactions"] for interval in self._intervals)
        yield Row("whole run", "", f"{_latency_text(self._intervals)}; {count} compactions")

    def operation_rows(self) -> Iterator[Row]:
        for name, span in self._spans.items():
            end = self._ends.get(name)
            if not end or end["subject"] is None:
                yield Row(name, "succeeds", "failed" if end else "did not end", is_met=False)
            else:
                verb = "votes and serves" if name == names.REPLACEMENT else "done"
                result = f"at {span.start:.0f} s, {end['subject']}: {verb} after {end['seconds']:.1f} s"
                limit = SECONDS_MAX.get(name)
                is_met = end["seconds"] <= limit if limit else None
                if self.options["name"] != "large-member" and span.start + end["seconds"] > self._seconds:
                    result, is_met = result + ", but the load had ended", False
                yield Row(name, f"{limit} s" if limit else "", result, is_met=is_met)
            if not (intervals := self._select([span], [])):
                continue
            if name == names.BACKUP:
                yield _latency_row(f"{name}: load", intervals)
            else:
                is_met = max(interval["gap_max_ms"] for interval in intervals) <= GAP_MS_MAX
                yield Row(f"{name}: load", f"gap {GAP_MS_MAX} ms", _latency_text(intervals), is_met=is_met)

    def size_rows(self) -> Iterator[Row]:
        samples = [sample for sample in self._samples if "disk_bytes" in sample]
        if not samples:
            return
        peak, ever = (max(sample[field] for sample in samples) >> 20 for field in ("rss_bytes", "rss_peak_bytes"))
        budget = self.options["budget_mib"]
        result = f"{peak:,} MiB in the samples; {ever:,} MiB at any time, with the preload"
        yield Row("largest member's memory", f"{budget:,} MiB", result, is_met=peak <= budget)
        period = self.options["compaction_seconds"]
        for title, field in [("memory", "rss_bytes"), ("disk", "disk_bytes")]:
            peaks = [0] * math.ceil(min(self._seconds, self.options["seconds"]) / period)
            for sample in samples:
                at = min(int(self._time(sample) / period), len(peaks) - 1)
                peaks[at] = max(peaks[at], sample[field] >> 20)
            # The history grows until the second compaction. The last period may be incomplete.
            is_met = max(peaks[-2:]) <= GROWTH_MAX * max(peaks[1:3]) if len(peaks) >= 5 else None
            result = " ".join(map(str, peaks)) + " MiB"
            yield Row(f"largest member's {title}, peak of each {period} s", "flat", result, is_met=is_met)

    def usage_table(self) -> str:
        header = ["Process", "Cores", "Cores by thread name", "Disk writes MB/s", "To peers MB/s", "To clients MB/s"]
        rows = []
        for name in sorted({sample["name"] for sample in self._samples}):
            samples = [sample for sample in self._samples if sample["name"] == name]
            pairs = _pairs(samples)
            rates = [_rate(pairs, field) / 1e6 for field in ("written_bytes", "peer_sent_bytes", "client_sent_bytes")]
            row = [name, f"{_rate(pairs, 'cpu_seconds'):.2f}", _threads_text(pairs), *(f"{rate:.1f}" for rate in rates)]
            row += [
                f"{max(sample.get(field, 0) for sample in samples) >> 20:,}" for field in ("rss_bytes", "disk_bytes")
            ]
            rows.append(row)
        return markdown([*header, "Peak memory MiB", "Peak disk MiB"], rows)

    def stage_table(self) -> str:
        growth: dict[str, float] = collections.defaultdict(float)
        for a, b in _pairs(sample for sample in self._samples if "metrics" in sample):
            for series, value in b["metrics"].items():
                growth[series] += value - a["metrics"].get(series, 0)
        rows = [
            [series.split('"')[1], f"{1000 * growth.get(series.replace('_count', '_sum'), 0) / count:.2f}"]
            for series, count in growth.items()
            if count and series.startswith("almadia_write_stage_seconds_count")
        ]
        return markdown(["Stage of a write, whole run", "Mean ms"], rows)

    def request_tables(self) -> Iterator[str]:
        for summary in self._records["summary"]:
            rows = [
                [name, f"{figures['count']:,}", *(f"{figures[field]:.1f}" for field in ("p50_ms", "p99_ms", "max_ms"))]
                for name, figures in summary["requests"].items()
            ]
            yield markdown(["Request, whole run", "Count", "p50 ms", "p99 ms", "max ms"], rows)
            yield from (f"Retried {count:,} times: {reason}" for reason, count in summary["errors"].items())

    def _time(self, record: Record) -> float:
        return float(record["unix_seconds"] - self._start["unix_seconds"])

    def _is_loaded(self, record: Record) -> bool:
        return bool(self._time(record) <= self._seconds)

    def _select(self, within: Sequence[Span], outside: Sequence[Span]) -> list[Record]:
        inside = (interval for interval in self._intervals if any(span.overlaps(interval) for span in within))
        return [interval for interval in inside if not any(span.overlaps(interval) for span in outside)]


def _latency_row(name: str, intervals: Sequence[Record]) -> Row:
    is_met = p99_ms(intervals, "writes") <= P99_MS_MAX and p99_ms(intervals, "watch_lag") <= LAG_MS_MAX
    return Row(name, f"p99 {P99_MS_MAX} ms, watch lag p99 {LAG_MS_MAX} ms", _latency_text(intervals), is_met=is_met)


def _latency_text(intervals: Sequence[Record]) -> str:
    seconds = sum(interval["end_seconds"] - interval["start_seconds"] for interval in intervals)
    slowest = max(interval["writes"]["max_ms"] or 0 for interval in intervals)
    gap = max(interval["gap_max_ms"] for interval in intervals)
    return (
        f"p99 {p99_ms(intervals, 'writes'):,} ms, max {slowest:,.0f} ms, "
        f"watch lag p99 {p99_ms(intervals, 'watch_lag'):,} ms, gap {gap:,.0f} ms, over {seconds:,.0f} s"
    )


def _pairs(samples: Iterable[Record]) -> list[tuple[Record, Record]]:
    """Returns the consecutive samples of each process, because counters start again with a new one."""
    ordered = sorted(samples, key=lambda sample: sample["name"])
    return [(a, b) for a, b in itertools.pairwise(ordered) if a["pid"] == b["pid"]]


def _rate(pairs: Sequence[tuple[Record, Record]], field: str) -> float:
    known = [(a, b) for a, b in pairs if field in a and field in b]
    seconds = sum(b["unix_seconds"] - a["unix_seconds"] for a, b in known)
    return sum(max(0, b[field] - a[field]) for a, b in known) / seconds if seconds else 0.0


def _threads_text(pairs: Sequence[tuple[Record, Record]]) -> str:
    seconds = sum(b["unix_seconds"] - a["unix_seconds"] for a, b in pairs)
    cores: dict[str, float] = collections.defaultdict(float)
    for a, b in pairs:
        for thread, used in b["thread_cpu_seconds"].items():
            cores[thread.rpartition("/")[0]] += (used - a["thread_cpu_seconds"].get(thread, 0)) / seconds
    return ", ".join(f"{name} {used:.3f}" for name, used in sorted(cores.items()) if used >= 0.0005)
