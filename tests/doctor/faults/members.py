"""Kills, freezes, copies and wipes members, and shifts their clocks."""

import shutil
import time
from pathlib import Path

from lib.cluster import MemberSpec
from lib.member import Member, bootstrap
from lib.probe import seconds_until
from lib.resources import shifted_clock

from ..site import Site
from .fault import Repair, fault


@fault("clock_skew@", excludes="etcd pair")
def clock_wrong(_: Site, victim: Member) -> Repair:
    def restart(env: dict[str, str]) -> None:
        victim.kill()
        victim.env = env
        victim.spawn()

    restart(shifted_clock("+30s"))
    return lambda: restart({})


def copy_data(member: Member, target: Path) -> None:
    member.kill()
    shutil.copytree(member.data_dir, target, dirs_exist_ok=True)
    member.spawn()


@fault(excludes="etcd network names pair")
def cloned(site: Site, victim: Member) -> None:
    clone = site.cluster.add(MemberSpec(binary=site.bed.binary))
    site.cluster.remove(clone)
    copy_data(victim, clone.data_dir)
    seconds_until(victim.status, 5)
    clone.spawn()


@fault(excludes="etcd")
def rolled_back(_: Site, victim: Member) -> None:
    copy_data(victim, victim.root / "earlier")
    # The bystanders write meanwhile.
    time.sleep(3)
    victim.kill()
    victim.data_dir = victim.root / "earlier"
    victim.spawn()


def wipe(member: Member) -> None:
    member.kill()
    shutil.rmtree(member.data_dir, ignore_errors=True)
    member.spawn()


@fault("empty_data_directory@", on_etcd="member_down@")
def wiped(site: Site, victim: Member) -> Repair:
    wipe(victim)
    # On Almadia, the advice must end it.
    return None if "etcd" in site.features else lambda: None


@fault("different_clusters", excludes="auth pair")
def bootstraps_alone(_: Site, victim: Member) -> None:
    bootstrap([victim])
    wipe(victim)


@fault("member_down@")
def frozen(_: Site, victim: Member) -> Repair:
    victim.pause()
    return victim.resume


@fault("member_down@")
def killed(site: Site, victim: Member) -> Repair:
    victim.kill()
    return site.bed.heal


@fault("member_down@")
def two_killed(site: Site, victim: Member) -> Repair:
    victim.kill()
    site.neighbor(victim).kill()
    return site.bed.heal
