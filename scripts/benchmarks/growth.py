"""Measures the cost of each event under each count, at a usual size and at ten times that. Needs Go.

Without ALMADIA_ETCD_BIN, etcd is left out. A count is built on one member. Each of its items has its own prefix with up
to ten keys, and authentication is enabled only for users, roles and permissions. The build is measured, and then:

  puts             500 or 5,000 puts, spread over the prefixes
  change of users  an unrelated user and its role are added and deleted
  reconnection     all connections break; watchers resume and get one event each, leases are renewed, and lock waiters
                   queue again
  restart          the same, after the member has stopped and started
  leader change    the leadership moves to a second member, which joins only for this event, and back
  large deletion   one request deletes all keys
  compaction       the whole history is compacted
  tear-down        the items are removed one by one, and the keys are deleted and compacted

The `resume` and `deletion` counts have other events, and must also need at most etcd's CPU time. In the former, the
watchers share a stream, and resume after a restart, which is not counted, over changes of 512 B to other keys. In the
latter, each unwatched prefix has 50 keys, and one transaction deletes all of these prefixes.

Each event runs once. It ends when every watcher has received exactly its events, the lock has passed to the next
waiter, and the members are idle again. The figures are the members' CPU time, and the peak resident memory of the
largest one. An event is abandoned after 10 s of CPU time, and growth is calculated from at least 10 ms. A wrong key,
item or event, or a stall, ends the benchmark, except on etcd, where it is reported in its cell.
"""

import dataclasses
import functools
from collections.abc import Iterator, Sequence

import harness
from growth_run import Cost, Run, Step, Unfinished, started
from harness import Options, Row

from lib.outcome import retryable

GROWTH_MAX = 15
# The CPU time after which a cell is abandoned, and the same for the steps around it.
CELL_SECONDS, SET_UP_SECONDS = 10, 60
# A smaller cost is mostly that of timers and probes, so growth is taken from this one.
NOISE_SECONDS = 0.01
USUAL_PUTS = 500


@dataclasses.dataclass(frozen=True)
class Event:
    """Only `steps` are measured. `after` restores what the next event needs."""

    name: str
    steps: Sequence[Step]
    before: Sequence[Step] = ()
    after: Sequence[Step] = ()


BUILD = Event("build", ("build",))
DELETION = Event("large deletion", ("delete",), after=("fill",))
EVENTS = (
    BUILD,
    Event("puts", ("puts",)),
    Event("change of users", ("change-users",)),
    Event("reconnection", ("disconnect", "reconnect")),
    Event("restart", ("disconnect", Run.restart, "reconnect")),
    Event("leader change", ("move-leader",), before=(Run.add_member,), after=(Run.remove_member,)),
    DELETION,
    # In etcd, a compaction fails a lock call whose watch has not yet caught up.
    Event("compaction", ("compact",), before=(Run.settle,)),
    Event("tear-down", ("tear-down",)),
)
RESUME = Event("resume over 50 changes each", ("reconnect",), before=("history", "disconnect", Run.restart))
UNWATCHED = Event("deletion of 128 unwatched prefixes", ("delete-unwatched",), before=("fill-unwatched",))


@dataclasses.dataclass(frozen=True)
class Count:
    title: str = dataclasses.field(compare=False)
    # Those of scripts/etcd/growth.
    populations: str
    usual_size: int
    keys_each: int = 1
    # With other events than these, the goal is also to need no more CPU time than etcd.
    events: Sequence[Event] = EVENTS
    # Almadia's memory budget at the usual size. It grows with the size, because the index must fit.
    budget_mib: int = dataclasses.field(default=0, compare=False)


COUNTS = {
    "keys": Count("keys", "keys", 10_000),
    "versions": Count("versions of one key", "versions", 2000),
    "watchers": Count("watchers on one stream", "watchers", 1000, 2),
    "streams": Count("streams", "streams", 500, 4),
    "connections": Count("connections", "connections", 200, 10),
    "leases": Count("leases", "leases", 2000),
    "lock-waiters": Count("lock waiters", "lock-waiters", 300),
    "users": Count("users with a role each", "users", 200),
    "roles": Count("roles of one user", "roles", 100),
    "permissions": Count("permissions of one role", "permissions", 300),
    "user-watchers": Count("watchers with a permission each", "permissions watchers", 100),
    "quotas": Count("quotas", "quotas", 1000, 2),
    "resume": Count("watchers", "watchers", 1000, 1, (RESUME,)),
    "resume-disk": Count("watchers, history on disk", "watchers", 1000, 1, (RESUME,), budget_mib=16),
    "resume-prefix": Count("watchers of 5 keys each", "prefix-watchers", 1000, 5, (RESUME,)),
    "deletion": Count("watchers of every fourth key, on one stream", "watchers", 5000, 4, (UNWATCHED, DELETION)),
    "deletion-prefix": Count("watchers of 100 keys each, a stream each", "streams", 100, 100, (DELETION,)),
}

Cell = Cost | Unfinished


@functools.cache
def measure(count: Count, scale: float, binary: str, flags: Sequence[str], settle: bool) -> dict[Event, Cell]:
    """After an unfinished event, the others continue on a new member. Counts that are equal for etcd share its run."""
    arguments = [f"-size={count.usual_size * scale:.0f}", f"-group-size={count.keys_each}"]
    arguments += [f"-puts={USUAL_PUTS * scale:.0f}", *count.populations.split()]
    cells: dict[Event, Cell] = {}
    while events := [event for event in count.events if event not in cells]:
        with started(binary, flags, arguments) as run:
            for event in events:
                build = BUILD.steps if event is events[0] and event is not BUILD else ()
                try:
                    phase = "set-up "
                    run.measure([*build, *event.before], SET_UP_SECONDS, settle and bool(build or event.before))
                    phase = ""
                    cells[event] = run.measure(event.steps, CELL_SECONDS, settle)
                    phase = "check "
                    run.measure([*event.after, "check"], SET_UP_SECONDS, settle and bool(event.after))
                except Unfinished as reason:
                    cells[event] = Unfinished(f"{phase}{reason}") if phase else reason
                    if event is BUILD:
                        return dict.fromkeys(events, Unfinished("not reached")) | cells
                    break
    return cells


def rows(count: Count, options: Options) -> Iterator[Row]:
    scales = (0.02, 0.2) if options.short else (1, 10)
    runs: dict[str, list[dict[Event, Cell]]] = {}
    for name, binary in options.systems().items():
        for scale in () if (name, count.populations) == ("etcd", "quotas") else scales:
            budget_mib = 0 if name == "etcd" else count.budget_mib * max(scale, 1)
            flags = (f"--memory-budget-bytes={budget_mib}MiB",) if budget_mib else ()
            runs.setdefault(name, []).append(measure(count, scale, binary, flags, not options.short))
    sizes = " → ".join(f"{count.usual_size * scale:,.0f}" for scale in scales)
    for event in count.events:
        cells = {name: [run[event] for run in both] for name, both in runs.items()}
        if options.short and growth(*cells["Almadia"]) is None:
            retryable(f"{count.title}: {event.name} was not checked: {cells['Almadia']}")
        yield row(f"{sizes} {count.title}: {event.name}", cells, count.events is not EVENTS and "etcd" in cells)


def row(title: str, cells: dict[str, list[Cell]], must_match_etcd: bool) -> Row:
    def column(form: str) -> str:
        return "; ".join(
            f"{name} " + " → ".join(form.format(cell) if isinstance(cell, Cost) else str(cell) for cell in both)
            for name, both in cells.items()
        )

    ratios = {name: ratio for name, both in cells.items() if (ratio := growth(*both)) is not None}
    is_met = "Almadia" in ratios and ratios["Almadia"] <= GROWTH_MAX
    if must_match_etcd:
        pairs = zip(cells["Almadia"], cells["etcd"], strict=True)
        is_met = is_met and all(ours.cpu_seconds <= etcd.cpu_seconds for ours, etcd in pairs)
    goal = f"{GROWTH_MAX}x" + "; at most etcd's CPU time" * must_match_etcd
    result = "; ".join(f"{name} {ratio:.1f}x" for name, ratio in ratios.items())
    return Row(title, goal, result, column("{0.cpu_seconds:.3f} s"), column("{0.memory_mib:.0f} MiB"), is_met)


def growth(usual: Cell, tenfold: Cell) -> float | None:
    if isinstance(usual, Cost) and isinstance(tenfold, Cost):
        return tenfold.cpu_seconds / max(usual.cpu_seconds, NOISE_SECONDS)
    return None


def main() -> None:
    benchmarks = {name: functools.partial(rows, count) for name, count in COUNTS.items()}
    for name, count in COUNTS.items():
        events = "all events" if count.events is EVENTS else ", ".join(event.name for event in count.events)
        benchmarks[name].__doc__ = f"{count.usual_size:,} {count.title}: {events}."
    harness.main(__doc__, benchmarks)
