"""Declares a fault of the drill."""

import dataclasses
from collections.abc import Callable

from lib.member import Member

from ..site import Site

# Ends the fault, if that is possible.
Repair = Callable[[], object] | None
Injector = Callable[[Site, Member], Repair]


@dataclasses.dataclass
class Fault:
    name: str
    inject: Injector
    # If this is a round's only fault, doctor must report one of these kinds. With "@", it must name the victim.
    causes: list[str]
    causes_on_etcd: list[str]
    # Features of the cluster.
    needs: set[str]
    excludes: set[str]
    flags: list[str]
    # It affects only the link between the victim and its neighbor.
    is_one_link: bool


def fault(
    causes: str = "",
    *,
    on_etcd: str | None = None,
    needs: str = "",
    excludes: str = "",
    flags: str = "",
    is_one_link: bool = False,
) -> Callable[[Injector], Fault]:
    """Each string is a list of words."""
    expected = causes.split(), (causes if on_etcd is None else on_etcd).split()
    features = set(needs.split()), set(excludes.split())
    settings = *expected, *features, flags.split(), is_one_link
    return lambda inject: Fault(inject.__name__.replace("_", "-"), inject, *settings)
