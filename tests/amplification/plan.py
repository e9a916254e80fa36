"""Generates the settings and steps of an amplifying history from a seed."""

import dataclasses
import random

FAULTS = ("full", "slow", "hung", "failing")
# A fault and its volume; "shared" means that there is no --wal-dir. With four shapes, 52 seeds cover all pairs.
SITUATIONS = [("", ""), *((fault, volume) for volume in ("data", "wal", "shared") for fault in FAULTS)]
COMMANDS = ("copy", "copy", "copy_with_prev_kv", "churn", "delete", "delete_with_prev_kv", "revoke", "fill")


@dataclasses.dataclass(frozen=True)
class RecordShape:
    # A prefix of all keys, which the index and the segments store compactly.
    shared_key_bytes: int = 0
    random_key_bytes: int = 8
    value_bytes: int = 1
    is_compressible: bool = False

    def __str__(self) -> str:
        values = f"{self.value_bytes} {'equal' if self.is_compressible else 'random'} bytes"
        return f"keys of {self.shared_key_bytes} shared and {self.random_key_bytes} random bytes, values of {values}"


@dataclasses.dataclass(frozen=True)
class HistoryPlan:
    seed: int
    shape: RecordShape
    budget_mib: int
    data_mib: int
    # 0 keeps the WAL on the data volume.
    wal_mib: int
    has_retention: bool
    steps: tuple[str, ...]
    member_count: int = 1
    fault: str = ""
    faulty_volume: str = ""

    def __str__(self) -> str:
        parts = [f"{self.member_count} member(s)", f"budget {self.budget_mib} MiB", f"data {self.data_mib} MiB"]
        parts += [f"WAL {self.wal_mib} MiB"] if self.wal_mib else []
        parts += ["retention 1h"] if self.has_retention else []
        parts += [f"{self.faulty_volume} volume {self.fault}"] if self.fault else []
        return f"seed {self.seed}: {', '.join(parts)}, {self.shape}\n  {' '.join(self.steps)}"


def draw_history(seed: int) -> HistoryPlan:
    rng = random.Random(f"history {seed}")
    shapes = [
        RecordShape(),
        RecordShape(value_bytes=rng.choice([16, 128, 900]) << 10, is_compressible=rng.random() < 0.5),
        RecordShape(random_key_bytes=rng.choice([200, 500, 4000]), value_bytes=rng.choice([1, 100])),
        RecordShape(shared_key_bytes=rng.choice([1000, 4000, 30000])),
    ]
    fault, volume = SITUATIONS[seed % len(SITUATIONS)]
    has_retention = rng.random() < 0.5
    has_wal_dir = volume != "shared" if fault else rng.random() < 0.5
    commands = COMMANDS if has_retention else (*COMMANDS, "compact")
    steps = [rng.choice(["fill", "fill_partly"]), *rng.choices((*commands, "restart"), k=2)]
    during = rng.sample(["churn", "copy", *rng.choices(commands, k=2)], 4)
    steps += ["begin_fault", *during, rng.choice(["end_fault", "end_fault", "crash_in_fault"])] if fault else during
    steps += ["verify_available", "delete_all", *rng.choice([[], [], ["restart"]])]
    steps += ["resume", "restart", "verify"]
    return HistoryPlan(
        seed,
        shapes[seed % len(shapes)],
        budget_mib=rng.choice([8, 16, 32, 64]),
        data_mib=rng.choice([96, 128, 256, 512]),
        wal_mib=rng.choice([96, 256, 1024]) if has_wal_dir else 0,
        has_retention=has_retention,
        steps=tuple(steps),
        member_count=rng.choice([1, 3]),
        fault=fault,
        faulty_volume=volume,
    )


def draw_fill(seed: int) -> HistoryPlan:
    rng = random.Random(f"fill {seed}")
    record_bytes = int(2 ** rng.uniform(9, 17))
    key_bytes = int(record_bytes * rng.choice([0, 1, rng.random(), rng.random()]))
    deletions = rng.choices(["delete", "revoke"], k=rng.randrange(3))
    return HistoryPlan(
        seed,
        RecordShape(rng.choice([0, 0, record_bytes // 4]), key_bytes, record_bytes - key_bytes),
        budget_mib=256,
        data_mib=rng.randrange(64, 129),
        wal_mib=rng.choice([0, 0, 128]),
        has_retention=rng.random() < 0.5,
        steps=("fill_until_rejected", *deletions, "delete_all", "resume", "restart", "verify"),
    )
