"""Draws the cluster and the faults of a round from its seed."""

import dataclasses
import random

from .faults import clients, credentials, disks, links, members
from .faults.fault import Fault

# In the order of injection: those that need a working cluster come first.
FAULTS = [
    one
    for module in (clients, credentials, disks, links, members)
    for one in vars(module).values()
    if isinstance(one, Fault)
]
# The chance that a cluster has a feature that no fault needs.
FEATURES = {"tls": 0.05, "auth": 0.15, "five": 0.05, "pair": 0.08}


@dataclasses.dataclass
class Plan:
    seed: int
    # Each with the rank of its victim, which is 0 for the leader.
    faults: list[tuple[Fault, int]]
    features: set[str]

    def __str__(self) -> str:
        return f"{self.seed}-" + "+".join(fault.name for fault, _ in self.faults)


def cluster_size(features: set[str]) -> int:
    return 2 if "pair" in features else 5 if "five" in features else 3


def features_of(faults: list[Fault], *more: str) -> set[str] | None:
    """Returns the features of a cluster that suits these faults, if there is one."""
    features = set(more).union(*(fault.needs for fault in faults))
    if {"pair", "etcd"} <= features or any(fault.excludes & features for fault in faults):
        return None
    return features


def draw(seed: int, system: str) -> Plan:
    """Consecutive seeds deal the first fault from a shuffled deck. Except from every fourth deck, it gets a second."""
    deck = [fault for fault in FAULTS if features_of([fault], system)]
    number, position = divmod(seed, len(deck))
    random.Random(f"deck {number}").shuffle(deck)
    rng, faults = random.Random(seed), [deck.pop(position)]
    if number % 4:
        faults.append(rng.choice([fault for fault in deck if features_of([*faults, fault], system)]))
    features = features_of(faults, system) or set()
    for feature, chance in FEATURES.items():
        if rng.random() < chance:
            features = features_of(faults, *features, feature) or features
    faults.sort(key=FAULTS.index)
    return Plan(seed, [(fault, rng.randrange(cluster_size(features))) for fault in faults], features)
