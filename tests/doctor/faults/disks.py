"""Injects slow, failing and full disks, and damages the files of running members."""

import shutil

from lib.member import Member
from lib.sync_delay import HANG

from ..site import Site
from .fault import Repair, fault


def damage(victim: Member, pattern: str, offset: int) -> None:
    for path in victim.data_dir.glob(pattern):
        with path.open("r+b") as file:
            file.seek(offset)
            file.write(b"damaged!")


# Nothing outside an etcd can see the state of its files.
@fault(excludes="etcd")
def segments_damaged(site: Site, victim: Member) -> None:
    # Each writes a checkpoint, so that the fallback has segments too.
    for _ in range(2):
        site.root(victim).try_call("kv/put", 2, key="AQ==")
        site.root(victim).try_call("maintenance/defragment", 2)
    damage(victim, "seg/*.seg", 60)


@fault(excludes="etcd")
def manifests_damaged(_: Site, victim: Member) -> None:
    damage(victim, "MANIFEST-*", 20)


@fault(excludes="etcd")
def wal_damaged(_: Site, victim: Member) -> None:
    damage(victim, "wal/0*.wal", 2 * 4096 + 20)


@fault("cannot_restart@", excludes="etcd")
def identity_damaged(_: Site, victim: Member) -> None:
    damage(victim, "IDENT", 20)


@fault("cannot_restart@", excludes="etcd")
def marker_deleted(_: Site, victim: Member) -> None:
    (victim.data_dir / "member").unlink()


@fault("files_lost@", excludes="etcd")
def wal_deleted(_: Site, victim: Member) -> None:
    shutil.rmtree(victim.data_dir / "wal")


@fault("disk_full@", excludes="etcd")
def volume_full(site: Site, victim: Member) -> Repair:
    site.bed.fill_volumes(victim)
    return site.bed.heal


@fault("disk_full@", excludes="etcd")
def two_volumes_full(site: Site, victim: Member) -> Repair:
    site.bed.fill_volumes(victim, site.neighbor(victim))
    return site.bed.heal


@fault("slow_disk@", needs="syncs")
def disk_slow(site: Site, victim: Member) -> Repair:
    site.bed.delay_syncs(0.3, [victim])
    return site.bed.heal


@fault("slow_disk@", needs="syncs")
def all_disks_slow(site: Site, _: Member) -> Repair:
    site.bed.delay_syncs(1.5)
    return site.bed.heal


@fault("disk_stalled@", on_etcd="", needs="syncs")
def disk_hangs(site: Site, victim: Member) -> Repair:
    site.bed.delay_syncs(HANG, [victim])
    return site.bed.heal


@fault(needs="syncs", excludes="etcd")
def checkpoints_fail(site: Site, victim: Member) -> None:
    disk = site.bed.disks[victim]
    disk.directory, disk.fails = victim.data_dir / "seg", True
    site.root(victim).try_call("maintenance/defragment", 2)


@fault("member_down@", needs="syncs")
def sync_fails(site: Site, victim: Member) -> Repair:
    site.bed.disks[victim].fails = True
    return site.bed.heal
