"""Degrades the links between members, and to their witness."""

import itertools

from lib.member import Member
from lib.network import Link, set_loss

from ..site import Site
from .fault import Repair, fault


def degrade(site: Site, links: list[Link], **settings: float) -> Repair:
    for link in links:
        vars(link).update(settings)
    return site.bed.heal


@fault("cut_off@", needs="network", excludes="pair")
def cut_off(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.both_ways(victim), loss=1)


@fault("cut_off@", needs="network", excludes="pair")
def cannot_send(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.links(source=victim), loss=1)


@fault("cut_off", needs="network")
def cannot_receive(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.links(target=victim), loss=1)


@fault("cut_off", needs="network", is_one_link=True)
def link_cut(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.both_ways(victim, site.neighbor(victim)), loss=1)


@fault("cut_off", needs="network", is_one_link=True)
def link_one_way(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.links(victim, site.neighbor(victim)), loss=1)


@fault("cut_off", on_etcd="", needs="network")
def receives_no_large_packets(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.links(target=victim), mtu=1500)


# Between two followers of etcd, nothing reveals this before one of them leads.
@fault("cut_off", needs="network", excludes="etcd")
def link_drops_large_packets(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.links(victim, site.neighbor(victim)), mtu=1500)


@fault("slow_link@", on_etcd="", needs="network", excludes="pair")
def links_slow(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.links(victim), delay_seconds=0.2)


@fault(needs="network")
def links_narrow(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.both_ways(victim), bytes_per_second=10_000)


@fault(needs="network")
def links_lossy(site: Site, victim: Member) -> Repair:
    return degrade(site, site.bed.both_ways(victim), loss=0.2)


@fault(needs="network")
def links_flap(site: Site, victim: Member) -> None:
    losses = itertools.cycle([1, 0])
    site.bed.probe([victim], lambda _: set_loss(site.bed.both_ways(victim), next(losses)), 1.5)


@fault("witness_no_failover", needs="pair network")
def witness_cut_off(site: Site, victim: Member) -> Repair:
    site.witness.cut(victim)
    return site.witness.heal


@fault("witness_no_failover", needs="pair")
def witness_down(site: Site, _: Member) -> Repair:
    site.witness.member.kill()
    return site.witness.member.spawn
