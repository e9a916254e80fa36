"""Follows docs/operating/backup.md."""

import shutil

from .backups import restore, retire_cluster, start_with_archive, stop_archive
from .lab import find


def test_snapshot(lab):
    old_id = lab.start()
    lab.admin.run(lab["backup:save"])
    saved = lab.data
    lab.write()
    for member in lab.members:
        lab.admin.copy("backup.db", member)
    retire_cluster(lab)
    restore(lab, lab["backup:restore"], saved, old_id)


def test_scheduled(lab):
    a, b, c = lab.members
    old_id = lab.start()
    cron = lab["backup:cron"].replace("0 * * * * ", "")
    a.run(cron)
    lab.write()
    a.run(lab["backup:max-rate"])
    saved = lab.data
    lab.write()
    a.run(lab["backup:verify-series"])
    for member in (b, c):
        shutil.copytree(a.home / "backups/almadia", member.home / "backups/almadia")
    retire_cluster(lab)
    restore(lab, lab["backup:restore-newest"], saved, old_id)
    # The entry has no --endpoints, so it depends on the flags of the restored member.
    a.run(cron)


def test_encrypted(lab):
    a = lab.members[0]
    public_key = find(r"age1\w+", a.run(lab["backup:keygen"]))
    old_id = start_with_archive(lab, lab["backup:follow-encrypted"].replace("age1…", public_key))
    stop_archive(lab)
    find("is encrypted", lab.admin.run(lab["continuous-backup:verify-archive"], code=1))
    for member in lab.members:
        a.copy("identity.txt", member)
    retire_cluster(lab)
    restore(lab, lab["backup:restore-encrypted"], lab.data, old_id)
